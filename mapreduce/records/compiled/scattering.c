/* Pairs and blocks, dealt to partitions as encoded blocks: the compiled form of shuffle/open_runs.py.
 *
 * A partition is a range of keys, or the keys of one hash.
 * Each has a *bucket* with the three columns of its next block.  A mapper's pair is encoded into its bucket
 * as it comes, so it is neither copied nor kept as an object.  The entries of a block are moved as bytes.
 * A full bucket is *sealed*: it becomes a payload, which waits for `take`.
 */
#include "unpacking.h"

/* Smaller than other blocks, because all buckets are open at once. */
#define BUCKET_BYTES (256 << 10)
#define BUCKET_VALUES (1 << 18)
/* Larger pairs are left to Python, which weighs them and holds fewer copies. */
#define MAX_PAIR_BYTES (64 << 10)

/* The images of all borders in order, and the first eight bytes of each as a number. */
typedef struct {
    Buffer bytes;
    Span *images;
    uint64_t *heads;
} Borders;

typedef struct {
    Buffer keys, counts, values;
    uint64_t key_count, value_count;
} Bucket;

typedef struct {
    PyObject_HEAD
    Builder builder;
    Borders general, own; /* `own` serves keys of `own_kind`, which are their own image */
    Kind own_kind;        /* STR or BIN if all borders are that, else NIL */
    size_t border_count, bucket_count;
    int isolates; /* a key that equals a border has a bucket of its own */
    Digest *digest; /* NULL if there are borders */
    int has_rows;   /* keys are the key columns of rows, and a single column is hashed by itself */
    Bucket *buckets;
    int key_form, value_form; /* of all buckets */
    Buffer constant;          /* their one value, if the form says so */
    Buffer image;
    PyObject *sealed;
} Scatter;

/* -- finding a key's bucket -------------------------------------------------------------------------- */

static inline uint64_t first_bytes(Span image) {
    if (PY_LITTLE_ENDIAN && image.size >= 8) return __builtin_bswap64(word_at(image.data, 0));
    uint64_t head = 0;
    for (size_t i = 0; i < 8; i++) head = head << 8 | (i < image.size ? image.data[i] : 0);
    return head;
}

static Outcome put_own_image(Buffer *buffer, PyObject *key) {
    return is_str(key) ? put_utf8(buffer, key, put_span) : put_span(buffer, span_of(key));
}

static Outcome fill_borders(Borders *borders, PyObject *keys, Outcome (*write)(Buffer *, PyObject *)) {
    size_t count = PyTuple_GET_SIZE(keys);
    borders->images = PyMem_New(Span, count);
    borders->heads = PyMem_New(uint64_t, count);
    if (borders->images == NULL || borders->heads == NULL) return out_of_memory();
    for (size_t i = 0, before = 0; i < count; i++, before = borders->bytes.size) {
        TRY(write(&borders->bytes, PyTuple_GET_ITEM(keys, i)));
        borders->images[i].size = borders->bytes.size - before;
    }
    for (size_t i = 0, at = 0; i < count; at += borders->images[i++].size) {
        borders->images[i].data = borders->bytes.data + at;
        borders->heads[i] = first_bytes(borders->images[i]);
    }
    return DONE;
}

static inline size_t search(const Scatter *scatter, const Borders *borders, Span image) {
    uint64_t head = first_bytes(image);
    size_t low = 0, high = scatter->border_count;
    if (high == 0) return 0;
    /* Without a branch on the data, which would be mispredicted every second time. */
    for (size_t left = high; left > 1; left -= left / 2) low += (borders->heads[low + left / 2 - 1] < head) * (left / 2);
    low += borders->heads[low] < head;
    if (low == high || borders->heads[low] != head) return low << scatter->isolates;
    while (low < high) {
        size_t middle = (low + high) / 2;
        int order = compare_images(borders->images[middle], image);
        if (order == 0 && scatter->isolates) return 2 * middle + 1;
        if (order < 0) low = middle + 1;
        else high = middle;
    }
    return low << scatter->isolates;
}

static inline Outcome find_bucket_by_hash(Scatter *scatter, PyObject *key, size_t *index) {
    if (!is_plain_key(key, 0) || (scatter->has_rows && !PyTuple_CheckExact(key))) return DECLINED;
    if (scatter->has_rows && PyTuple_GET_SIZE(key) == 1) key = PyTuple_GET_ITEM(key, 0);
    scatter->image.size = 0;
    TRY(pack_for_hash(&scatter->image, key));
    *index = scatter->digest(scatter->image.data, scatter->image.size) % scatter->bucket_count;
    return DONE;
}

static inline Outcome find_bucket(Scatter *scatter, PyObject *key, size_t *index) {
    if (scatter->digest != NULL) return find_bucket_by_hash(scatter, key, index);
    Kind kind = PyBytes_CheckExact(key) ? BIN : is_str(key) && PyUnicode_IS_ASCII(key) ? STR : OTHER;
    if (kind == scatter->own_kind) {
        *index = search(scatter, &scatter->own, span_of(key));
        return DONE;
    }
    scatter->image.size = 0;
    TRY(is_plain_key(key, 0) ? put_image(&scatter->image, key) : DECLINED);
    *index = search(scatter, &scatter->general, (Span){scatter->image.data, scatter->image.size});
    return DONE;
}

static inline Outcome find_bucket_of_encoded(Scatter *scatter, Span encoded, int form, size_t *index) {
    Cursor in = cursor_of(encoded), content = in;
    Head head;
    TRY(read_head(&content, &head));
    if (head.kind == scatter->own_kind && head.kind != NIL) {
        *index = search(scatter, &scatter->own, (Span){content.at, head.number});
        return DONE;
    }
    PyObject *key = decoded(&in, !(form & MARKED), &scatter->builder);
    if (key == NULL) return FAILED;
    Outcome outcome = find_bucket(scatter, key, index);
    Py_DECREF(key);
    return outcome;
}

/* -- sealing ----------------------------------------------------------------------------------------- */

static void empty_bucket(Bucket *bucket) {
    PyMem_Free(bucket->keys.data);
    PyMem_Free(bucket->counts.data);
    PyMem_Free(bucket->values.data);
    *bucket = (Bucket){0};
}

/* Return a block's payload, as `RunWriter` of shuffle/run_format.py lays it out. */
static PyObject *payload_of(const Scatter *scatter, const Bucket *bucket) {
    bool is_constant = scatter->value_form & CONSTANT, has_counts = bucket->value_count > bucket->key_count;
    unsigned char room[3][16]; /* enough that these buffers never grow */
    Buffer heads[3] = {{room[0], 0, 16}, {room[1], 0, 16}, {room[2], 0, 16}};
    put_array_size(&heads[0], bucket->key_count);
    if (has_counts) put_array_size(&heads[1], bucket->key_count);
    if (is_constant) pack_int(&heads[2], bucket->value_count);
    put_array_size(&heads[2], is_constant ? 1 : bucket->value_count);
    Buffer bodies[3] = {bucket->keys, has_counts ? bucket->counts : (Buffer){0},
                        is_constant ? scatter->constant : bucket->values};
    unsigned char layout[15] = {[12] = scatter->key_form, [14] = scatter->value_form};
    size_t total = sizeof layout;
    for (int column = 0; column < 3; column++) {
        size_t size = heads[column].size + bodies[column].size;
        for (int i = 0; i < 4; i++) layout[4 * column + i] = (unsigned char)(size >> 8 * i);
        total += size;
    }
    PyObject *payload = PyBytes_FromStringAndSize(NULL, total);
    if (payload == NULL) return NULL;
    Buffer out = {(unsigned char *)PyBytes_AS_STRING(payload), 0, total + 1};
    put(&out, layout, sizeof layout);
    for (int column = 0; column < 3; column++) {
        put(&out, heads[column].data, heads[column].size);
        if (bodies[column].size) put(&out, bodies[column].data, bodies[column].size);
    }
    return payload;
}

static Outcome seal(Scatter *scatter, size_t index) {
    Bucket *bucket = &scatter->buckets[index];
    if (bucket->key_count == 0) return DONE;
    unsigned long long keys = bucket->key_count, values = bucket->value_count;
    TRY(append_new(scatter->sealed, Py_BuildValue("nNKK", (Py_ssize_t)index, payload_of(scatter, bucket), keys, values)));
    if (bucket->keys.size + bucket->values.size > 2 * BUCKET_BYTES) empty_bucket(bucket);
    bucket->keys.size = bucket->counts.size = bucket->values.size = bucket->key_count = bucket->value_count = 0;
    return DONE;
}

static Outcome seal_all(Scatter *scatter) {
    for (size_t i = 0; i < scatter->bucket_count; i++) {
        TRY(seal(scatter, i));
        empty_bucket(&scatter->buckets[i]);
    }
    return DONE;
}

/* A block has one form for each column, so other forms begin new blocks. */
static Outcome use_forms(Scatter *scatter, int key_form, int value_form, Span constant) {
    bool is_same = key_form == scatter->key_form && value_form == scatter->value_form &&
                   constant.size == scatter->constant.size;
    if (is_same && (constant.size == 0 || memcmp(constant.data, scatter->constant.data, constant.size) == 0)) return DONE;
    TRY(seal_all(scatter));
    scatter->key_form = key_form;
    scatter->value_form = value_form;
    scatter->constant.size = 0;
    return constant.size ? put_span(&scatter->constant, constant) : DONE;
}

/* Count the key that a bucket has just got, with so many values. */
static inline Outcome end_entry(Scatter *scatter, size_t index, uint64_t count) {
    Bucket *bucket = &scatter->buckets[index];
    if (count > 1 || bucket->counts.size > 0) {
        while (bucket->counts.size < bucket->key_count) TRY(put_byte(&bucket->counts, 1)); /* of the earlier keys */
        TRY(pack_int(&bucket->counts, count));
    }
    bucket->key_count++;
    bucket->value_count += count;
    /* The processor does not foresee writes to so many buckets. */
    __builtin_prefetch((void *)((uintptr_t)bucket->keys.data + bucket->keys.size + 64), 1);
    __builtin_prefetch((void *)((uintptr_t)bucket->values.data + bucket->values.size + 64), 1);
    __builtin_prefetch((void *)((uintptr_t)bucket->values.data + bucket->values.size + 128), 1);
    bool is_full = bucket->keys.size + bucket->values.size >= BUCKET_BYTES || bucket->value_count >= BUCKET_VALUES;
    return is_full ? seal(scatter, index) : DONE;
}

/* -- adding ------------------------------------------------------------------------------------------ */

static inline bool is_long_text(PyObject *value) {
    return (is_str(value) || PyBytes_CheckExact(value)) && span_of(value).size > MAX_PAIR_BYTES;
}

static inline Outcome add_pair(Scatter *scatter, PyObject *pair, PyObject *keys, Py_ssize_t *left_bytes) {
    if (!is_pair(pair)) return DECLINED;
    PyObject *key = PyTuple_GET_ITEM(pair, 0), *value = PyTuple_GET_ITEM(pair, 1);
    if (is_long_text(key) || is_long_text(value)) return DECLINED;
    size_t index;
    TRY(find_bucket(scatter, key, &index));
    Bucket *bucket = &scatter->buckets[index];
    size_t keys_before = bucket->keys.size, values_before = bucket->values.size;
    Outcome outcome = pack_marked(&bucket->keys, key);
    if (outcome == DONE) outcome = pack_marked(&bucket->values, value);
    size_t size = bucket->keys.size - keys_before + bucket->values.size - values_before;
    if (outcome != DONE || size > MAX_PAIR_BYTES) {
        bucket->keys.size = keys_before;
        bucket->values.size = values_before;
        return outcome == FAILED ? FAILED : DECLINED;
    }
    *left_bytes -= size;
    return PyList_Append(keys, key) < 0 ? FAILED : end_entry(scatter, index, 1);
}

static PyObject *scatter_add_pairs(PyObject *self, PyObject *args) {
    Scatter *scatter = (Scatter *)self;
    PyObject *pairs, *keys, *pair;
    Py_ssize_t left, left_bytes;
    if (!PyArg_ParseTuple(args, "OnnO!", &pairs, &left, &left_bytes, &PyList_Type, &keys) || !check_iterator(pairs) ||
        use_forms(scatter, MARKED, MARKED, (Span){0}) != DONE)
        return NULL;
    for (; left > 0 && left_bytes > 0 && (pair = PyIter_Next(pairs)) != NULL; left--) {
        Outcome outcome = add_pair(scatter, pair, keys, &left_bytes);
        if (outcome == DECLINED) return Py_BuildValue("(N)", pair);
        Py_DECREF(pair);
        if (outcome == FAILED) return NULL;
    }
    return PyErr_Occurred() ? NULL : PyTuple_New(0);
}

typedef struct {
    Entry entry;
    size_t index;
} Move;

/* All moves are found before the first is made, so that a block is declined as a whole. */
static Outcome add_block(Scatter *scatter, BlockReader *reader, Move *moves) {
    Move *end = moves + reader->key_count;
    for (Move *move = moves; move < end; move++) {
        TRY(read_entry(reader, &move->entry, false));
        TRY(find_bucket_of_encoded(scatter, move->entry.key, reader->key_form, &move->index));
    }
    if (reader->values_left > 0) return DECLINED;
    TRY(use_forms(scatter, reader->key_form & ~CONSTANT, reader->value_form, reader->constant));
    for (Move *move = moves; move < end; move++) {
        TRY(put_span(&scatter->buckets[move->index].keys, move->entry.key));
        TRY(put_span(&scatter->buckets[move->index].values, move->entry.values));
        TRY(end_entry(scatter, move->index, move->entry.count));
    }
    return DONE;
}

static PyObject *scatter_add_block(PyObject *self, PyObject *given) {
    BlockReader reader;
    Outcome outcome = open_block(given, &reader);
    if (outcome == DONE) {
        Move *moves = PyMem_New(Move, reader.key_count);
        outcome = moves != NULL ? add_block((Scatter *)self, &reader, moves) : out_of_memory();
        PyMem_Free(moves);
    }
    return outcome == FAILED ? NULL : PyBool_FromLong(outcome == DONE);
}

/* -- the type ---------------------------------------------------------------------------------------- */

static PyObject *scatter_take(PyObject *self, PyObject *everything) {
    Scatter *scatter = (Scatter *)self;
    if (everything == Py_True && seal_all(scatter) != DONE) return NULL;
    PyObject *fresh = PyList_New(0), *taken = scatter->sealed;
    if (fresh == NULL) return NULL;
    scatter->sealed = fresh;
    return taken;
}

static PyObject *scatter_held_bytes(PyObject *self, PyObject *Py_UNUSED(args)) {
    Scatter *scatter = (Scatter *)self;
    size_t total = 0;
    for (Bucket *bucket = scatter->buckets; bucket < scatter->buckets + scatter->bucket_count; bucket++)
        total += bucket->keys.size + bucket->counts.size + bucket->values.size;
    return PyLong_FromSize_t(total);
}

static Outcome make_buckets(Scatter *scatter, size_t count) {
    if ((scatter->buckets = PyMem_Calloc(count, sizeof(Bucket))) == NULL) return out_of_memory();
    scatter->bucket_count = count;
    return (scatter->sealed = PyList_New(0)) != NULL ? DONE : FAILED;
}

static Outcome prepare_scatter(Scatter *scatter, PyObject *borders) {
    size_t count = scatter->border_count = PyTuple_GET_SIZE(borders), strings = 0, bytes = 0;
    for (size_t i = 0; i < count; i++) {
        if (!is_plain_key(PyTuple_GET_ITEM(borders, i), 0)) return DECLINED;
        strings += is_str(PyTuple_GET_ITEM(borders, i));
        bytes += PyBytes_CheckExact(PyTuple_GET_ITEM(borders, i));
    }
    scatter->own_kind = bytes == count ? BIN : strings == count ? STR : NIL;
    TRY(fill_borders(&scatter->general, borders, put_image));
    if (scatter->own_kind != NIL) TRY(fill_borders(&scatter->own, borders, put_own_image));
    return make_buckets(scatter, (count << scatter->isolates) + 1);
}

static PyObject *scatter_between(PyObject *type, PyObject *args) {
    PyObject *borders, *built;
    int isolates;
    if (!PyArg_ParseTuple(args, "O!pO", &PyTuple_Type, &borders, &isolates, &built)) return NULL;
    Scatter *scatter = (Scatter *)PyType_GenericAlloc((PyTypeObject *)type, 0);
    if (scatter == NULL) return NULL;
    scatter->builder.built = Py_NewRef(built);
    scatter->isolates = isolates;
    Outcome outcome = prepare_scatter(scatter, borders);
    if (outcome == DONE) return (PyObject *)scatter;
    Py_DECREF(scatter);
    return none_unless_failed(outcome);
}

static PyObject *scatter_by_hash(PyObject *type, PyObject *args) {
    Py_ssize_t count;
    int has_rows;
    const char *library;
    PyObject *built;
    if (!PyArg_ParseTuple(args, "npyO", &count, &has_rows, &library, &built)) return NULL;
    Digest *digest = exported_digest(library);
    if (digest == NULL || count < 1) Py_RETURN_NONE;
    Scatter *scatter = (Scatter *)PyType_GenericAlloc((PyTypeObject *)type, 0);
    if (scatter == NULL) return NULL;
    scatter->builder.built = Py_NewRef(built);
    scatter->own_kind = NIL;
    scatter->digest = digest;
    scatter->has_rows = has_rows;
    if (make_buckets(scatter, count) != DONE) Py_CLEAR(scatter);
    return (PyObject *)scatter;
}

static void free_borders(Borders *borders) {
    PyMem_Free(borders->bytes.data);
    PyMem_Free(borders->images);
    PyMem_Free(borders->heads);
}

static void scatter_dealloc(PyObject *self) {
    Scatter *scatter = (Scatter *)self;
    PyTypeObject *type = Py_TYPE(self);
    for (size_t i = 0; i < scatter->bucket_count; i++) empty_bucket(&scatter->buckets[i]);
    free_borders(&scatter->general);
    free_borders(&scatter->own);
    close_builder(&scatter->builder);
    PyMem_Free(scatter->buckets);
    PyMem_Free(scatter->constant.data);
    PyMem_Free(scatter->image.data);
    Py_XDECREF(scatter->sealed);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyMethodDef scatter_methods[] = {
    {"between", scatter_between, METH_VARARGS | METH_CLASS, NULL},
    {"by_hash", scatter_by_hash, METH_VARARGS | METH_CLASS, NULL},
    {"add_pairs", scatter_add_pairs, METH_VARARGS, NULL},
    {"add_block", scatter_add_block, METH_O, NULL},
    {"take", scatter_take, METH_O, NULL},
    {"held_bytes", scatter_held_bytes, METH_NOARGS, NULL},
    {0},
};

static PyType_Slot scatter_slots[] = {{Py_tp_dealloc, scatter_dealloc}, {Py_tp_methods, scatter_methods}, {0}};

PyType_Spec scatter_spec = {
    .name = "mapreduce.records.compiled._core.Scatter",
    .basicsize = sizeof(Scatter),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    .slots = scatter_slots,
};
