/* A stable sort of plain keys, or of a column of strings, in the order of values/keys.py.
 *
 * Each key gets an *image*: bytes that compare as the key does.  In a column of only bytes or only strings,
 * most keys are their own image.  A most-significant-digit radix sort then works on seven bytes of each image
 * at a time, which it keeps beside the key's index, so it rarely touches an object.  The index
 * breaks ties, which makes the sort stable.
 */
#include "core.h"

#define HEAD_BYTES 7
#define FEW_ITEMS 24
/* More items are distributed in place, which is slower but needs no second array. */
#define SPARE_ITEMS 16384
/* Keys with a longer common prefix are compared instead.  This bounds the recursion to 72 levels. */
#define MAX_OFFSET (7 * HEAD_BYTES)

typedef struct {
    union {
        uint64_t head;   /* seven bytes, padded with zeros, then how many are left (at most 8) */
        PyObject *image; /* for qsort, whose comparison has no context */
        const Span *span;
    };
    Py_ssize_t index;
} Item;

typedef struct {
    PyObject **objects; /* this or `spans` is NULL */
    const Span *spans;
    bool may_mix_ties;
} Images;

static inline Span image_at(Images images, Py_ssize_t index) {
    return images.objects != NULL ? span_of(images.objects[index]) : images.spans[index];
}

/* -- images ------------------------------------------------------------------------------------------ */

enum { END, RANK_NONE, RANK_NUMBER, RANK_STR, RANK_BYTES, RANK_TUPLE };

/* A zero byte ends a string.  One inside it is followed by 0xFF, which is above END and every rank. */
Outcome put_terminated(Buffer *buffer, Span span) {
    const unsigned char *at = span.data, *end = at + span.size, *zero;
    for (; (zero = memchr(at, 0, end - at)) != NULL; at = zero + 1) {
        TRY(put(buffer, at, zero + 1 - at));
        TRY(put_byte(buffer, 0xFF));
    }
    TRY(put(buffer, at, end - at));
    return put_byte(buffer, END);
}

static Outcome put_atom_image(Buffer *buffer, PyObject *key) {
    Place place;
    TRY(place_of_atom(key, &place));
    TRY(put_tagged(buffer, RANK_NONE + place.rank, place.high ^ SIGN_BIT, 8));
    return put_tagged(buffer, 0, place.low, 8);
}

/* A number is the largest float that is not above it, and from 2^53 on the rest, which is below 1024.
 * One byte replaces the float's last three if they are all 0 or all 0xFF, so that usual integers fit in a head. */
static inline Outcome put_number_image(Buffer *buffer, double below, unsigned rest) {
    uint64_t bits = 0; /* also of -0.0 */
    if (below != 0) memcpy(&bits, &below, sizeof bits);
    bits = bits & SIGN_BIT ? ~bits : bits | SIGN_BIT;
    uint64_t first = bits >> 24, last = bits & 0xFFFFFF;
    if (last == 0 || last == 0xFFFFFF) TRY(put_tagged(buffer, RANK_NUMBER, first << 8 | (last ? 2 : 0), 6));
    else {
        TRY(put_tagged(buffer, RANK_NUMBER, first, 5));
        TRY(put_tagged(buffer, 1, last, 3));
    }
    return fabs(below) < 0x1p53 ? DONE : put_tagged(buffer, rest >> 8, rest & 0xFF, 1);
}

static inline Outcome put_integer_image(Buffer *buffer, int64_t number) {
    double below = (double)number;
    if (below >= 0x1p63 || (int64_t)below > number) below = nextafter(below, -INFINITY);
    return put_number_image(buffer, below, (unsigned)(number - (int64_t)below));
}

Outcome put_image(Buffer *buffer, PyObject *key) {
    if (key == Py_None) return put_byte(buffer, RANK_NONE);
    if (PyLong_CheckExact(key) || PyBool_Check(key)) return put_integer_image(buffer, PyLong_AsLongLong(key));
    if (PyFloat_CheckExact(key)) return put_number_image(buffer, PyFloat_AS_DOUBLE(key), 0);
    if (PyUnicode_CheckExact(key)) {
        TRY(put_byte(buffer, RANK_STR));
        return put_utf8(buffer, key, put_terminated);
    }
    if (PyBytes_CheckExact(key)) {
        TRY(put_byte(buffer, RANK_BYTES));
        return put_terminated(buffer, span_of(key));
    }
    if (!PyTuple_CheckExact(key)) return put_atom_image(buffer, key);
    TRY(put_byte(buffer, RANK_TUPLE));
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(key); i++) TRY(put_image(buffer, PyTuple_GET_ITEM(key, i)));
    return put_byte(buffer, END);
}

static inline uint64_t head_of(Span span, size_t offset) {
    size_t left = span.size - offset;
    uint64_t head = 0;
    if (PY_LITTLE_ENDIAN && left > HEAD_BYTES) {
        memcpy(&head, span.data + offset, sizeof head);
        return __builtin_bswap64(head) >> 8 << 8 | (HEAD_BYTES + 1);
    }
    for (size_t i = 0; i < HEAD_BYTES; i++) head = head << 8 | (i < left ? span.data[offset + i] : 0);
    return head << 8 | Py_MIN(left, HEAD_BYTES + 1);
}

/* Give a key's image.  It is a new reference unless it is the key itself.
 * With `only`, all keys must be of that type: str or bytes.  UTF-8 sorts as code points do. */
static inline Outcome make_image(PyObject *key, PyTypeObject *only, Buffer *scratch, PyObject **image) {
    if ((only != NULL && Py_TYPE(key) != only) || !is_plain_key(key, 0)) return DECLINED;
    if (only == &PyUnicode_Type && !PyUnicode_IS_ASCII(key)) return as_utf8(key, image);
    if (only != NULL) {
        *image = key;
        return DONE;
    }
    scratch->size = 0;
    TRY(put_image(scratch, key));
    return (*image = buffer_bytes(scratch)) != NULL ? DONE : FAILED;
}

/* -- sorting ----------------------------------------------------------------------------------------- */

static int compare_items(const void *left, const void *right) {
    const Item *one = left, *other = right;
    int order = compare_images(span_of(one->image), span_of(other->image));
    return order ? order : (one->index > other->index) - (one->index < other->index);
}

static int compare_spans(const void *left, const void *right) {
    const Item *one = left, *other = right;
    int order = compare_images(*one->span, *other->span);
    return order ? order : (one->index > other->index) - (one->index < other->index);
}

static inline bool continues(Item item) { return (item.head & 0xFF) > HEAD_BYTES; }

static inline bool is_before(Item one, Item other, Images images) {
    if (one.head != other.head) return one.head < other.head;
    int order = continues(one) ? compare_images(image_at(images, one.index), image_at(images, other.index)) : 0;
    return order ? order < 0 : one.index < other.index;
}

static void insertion_sort(Item *items, size_t count, Images images) {
    /* The runs of many tasks repeat their keys, and only the images tell equal keys from similar ones. */
    if (images.spans != NULL && count > 2 && continues(items[0]) && items[0].head == items[count - 1].head)
        for (size_t i = 0; i < count; i++) __builtin_prefetch(images.spans[items[i].index].data);
    for (size_t i = 1; i < count; i++) {
        Item item = items[i];
        size_t at = i;
        for (; at > 0 && is_before(item, items[at - 1], images); at--) items[at] = items[at - 1];
        items[at] = item;
    }
}

static uint64_t differing_bits(const Item *items, size_t count) {
    uint64_t bits = 0;
    for (size_t i = 1; i < count; i++) bits |= items[i].head ^ items[0].head;
    return bits;
}

static bool are_in_index_order(const Item *items, size_t count) {
    for (size_t i = 1; i < count; i++)
        if (items[i].index < items[i - 1].index) return false;
    return true;
}

/* Order items by one byte of their heads.  `next` has the start of each digit before, and its end after. */
static __attribute__((noinline)) void distribute(Item *items, Item *spare, size_t count, int shift, size_t *next) {
    if (count <= SPARE_ITEMS) {
        for (size_t i = 0; i < count; i++) spare[next[items[i].head >> shift & 0xFF]++] = items[i];
        memcpy(items, spare, count * sizeof(Item));
        return;
    }
    size_t ends[256];
    memcpy(ends, next + 1, sizeof ends);
    for (int digit = 0; digit < 256; digit++)
        while (next[digit] < ends[digit])
            /* Each swap puts one item into its place.  The item that it brings waits for the next pass. */
            for (size_t at = next[digit]; at < ends[digit]; at++) {
                Item item = items[at], *place = &items[next[item.head >> shift & 0xFF]++];
                items[at] = *place;
                *place = item;
            }
}

/* Sort items whose images agree before `offset`, where their heads begin. */
static void radix_sort(Item *items, Item *spare, size_t count, Images images, size_t offset) {
    if (count <= FEW_ITEMS) {
        insertion_sort(items, count, images);
        return;
    }
    uint64_t bits;
    while ((bits = differing_bits(items, count)) == 0) {
        if (!continues(items[0])) {
            if (images.may_mix_ties || are_in_index_order(items, count)) return;
            for (size_t i = 0; i < count; i++) items[i].head = (uint64_t)items[i].index << 8;
            continue;
        }
        if ((offset += HEAD_BYTES) > MAX_OFFSET) {
            for (Item *item = items; item < items + count; item++)
                if (images.objects != NULL) item->image = images.objects[item->index];
                else item->span = &images.spans[item->index];
            qsort(items, count, sizeof(Item), images.objects != NULL ? compare_items : compare_spans);
            return;
        }
        for (size_t i = 0; i < count; i++) {
            if (i + 2 * AHEAD < count && images.objects == NULL) {
                __builtin_prefetch(&images.spans[items[i + 2 * AHEAD].index]);
                __builtin_prefetch(images.spans[items[i + AHEAD].index].data + offset);
            }
            if (i + AHEAD < count && images.objects != NULL) __builtin_prefetch(images.objects[items[i + AHEAD].index]);
            items[i].head = head_of(image_at(images, items[i].index), offset);
        }
    }
    int shift = Py_MAX(0, 56 - __builtin_clzll(bits));
    size_t next[257] = {0};
    for (size_t i = 0; i < count; i++) next[(items[i].head >> shift & 0xFF) + 1]++;
    for (int digit = 1; digit <= 256; digit++) next[digit] += next[digit - 1];
    distribute(items, spare, count, shift, next);
    for (size_t digit = 0, start = 0; digit < 256; start = next[digit++])
        if (next[digit] - start > 1) radix_sort(items + start, spare, next[digit] - start, images, offset);
}

/* Fill `items` with the indexes of the keys, in key order. */
static Outcome sort_items(PyObject *keys, PyTypeObject *only, Item *items) {
    Py_ssize_t count = PyList_GET_SIZE(keys), made = 0;
    bool are_own_images = only == &PyBytes_Type;
    PyObject **images = are_own_images ? PySequence_Fast_ITEMS(keys) : PyMem_New(PyObject *, count);
    Item *spare = PyMem_New(Item, Py_MIN(count, SPARE_ITEMS));
    Buffer scratch = {0};
    Outcome outcome = images != NULL && spare != NULL ? DONE : FAILED;
    if (outcome == FAILED) PyErr_NoMemory();
    for (; outcome == DONE && made < count; made++) {
        if ((outcome = make_image(streamed_item(keys, made), only, &scratch, &images[made])) != DONE) break;
        items[made] = (Item){.head = head_of(span_of(images[made]), 0), .index = made};
    }
    if (outcome == DONE) radix_sort(items, spare, count, (Images){.objects = images}, 0);
    for (Py_ssize_t i = 0; i < made; i++)
        if (images[i] != PyList_GET_ITEM(keys, i)) Py_DECREF(images[i]);
    PyMem_Free(scratch.data);
    PyMem_Free(spare);
    if (!are_own_images) PyMem_Free(images);
    return outcome;
}

/* Reorder a list in place, which changes no reference count.  Overwrites the items' heads. */
static void reorder(PyObject *list, Item *items) {
    PyObject **objects = PySequence_Fast_ITEMS(list);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list); i++) items[i].image = objects[items[i].index];
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list); i++) objects[i] = items[i].image;
}

PyObject *core_sort(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *keys, *rows;
    if (!PyArg_ParseTuple(args, "O!O!", &PyList_Type, &keys, &PyList_Type, &rows)) return NULL;
    Py_ssize_t count = PyList_GET_SIZE(keys);
    if (count == 0 || count != PyList_GET_SIZE(rows) || keys == rows) Py_RETURN_FALSE;
    Item *items = PyMem_New(Item, count);
    if (items == NULL) return PyErr_NoMemory();
    PyTypeObject *first = Py_TYPE(PyList_GET_ITEM(keys, 0));
    Outcome outcome = DECLINED;
    if (first == &PyUnicode_Type || first == &PyBytes_Type) outcome = sort_items(keys, first, items);
    if (outcome == DECLINED) outcome = sort_items(keys, NULL, items);
    if (outcome == DONE) {
        reorder(keys, items);
        reorder(rows, items);
    }
    PyMem_Free(items);
    return outcome == FAILED ? NULL : PyBool_FromLong(outcome == DONE);
}

/* Fill `order` with the indexes of the images, sorted stably. */
Outcome sort_spans(const Span *images, size_t count, uint32_t *order) {
    Item *items = PyMem_New(Item, count + Py_MIN(count, SPARE_ITEMS));
    if (items == NULL) {
        PyErr_NoMemory();
        return FAILED;
    }
    for (size_t i = 0; i < count; i++) {
        if (i + 4 * AHEAD < count) __builtin_prefetch(images[i + 4 * AHEAD].data);
        items[i] = (Item){.head = head_of(images[i], 0), .index = i};
    }
    radix_sort(items, items + count, count, (Images){.spans = images}, 0);
    for (size_t i = 0; i < count; i++) order[i] = items[i].index;
    PyMem_Free(items);
    return DONE;
}

/* -- columns of strings ------------------------------------------------------------------------------ */

/* `items` is followed by its spare ones. */
static Outcome rank(const Column *column, Span *spans, Item *items, char *out, int64_t *highest) {
    size_t count = column->count;
    if (!count || !column->data.len) return DECLINED;
    for (size_t i = 0; i < count; i++) {
        TRY(value_at(column, i, &spans[i]));
        items[i] = (Item){.head = head_of(spans[i], 0), .index = i};
    }
    radix_sort(items, items + count, count, (Images){.spans = spans, .may_mix_ties = true}, 0);
    Span before = spans[items[0].index];
    for (size_t i = 0; i < count; i++) {
        if (i + 2 * AHEAD < count) {
            __builtin_prefetch(&spans[items[i + 2 * AHEAD].index]);
            __builtin_prefetch(spans[items[i + AHEAD].index].data);
        }
        Span value = spans[items[i].index];
        *highest += value.size != before.size || memcmp(value.data, before.data, value.size);
        memcpy(out + items[i].index * sizeof *highest, highest, sizeof *highest);
        before = value;
    }
    return DONE;
}

PyObject *core_rank_strings(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pair;
    Column column = {0};
    int64_t highest = 0;
    if (!PyArg_ParseTuple(args, "O", &pair) || !open_column(pair, &column)) return NULL;
    Span *spans = PyMem_New(Span, column.count);
    Item *items = PyMem_New(Item, column.count + Py_MIN(column.count, SPARE_ITEMS));
    PyObject *ranks = spans && items ? PyBytes_FromStringAndSize(NULL, column.count * sizeof highest) : PyErr_NoMemory();
    Outcome outcome = ranks == NULL ? FAILED : rank(&column, spans, items, PyBytes_AS_STRING(ranks), &highest);
    PyMem_Free(spans);
    PyMem_Free(items);
    close_column(&column);
    return finish_codes(ranks, highest + 1, outcome);
}
