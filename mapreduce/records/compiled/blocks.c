/* The blocks of a partition, sorted while they are still msgpack: the compiled form of shuffle/gathering.py.
 *
 * Objects that are made in order of arrival and visited in key order cost a cache miss at each visit, and another
 * when they are freed.  So `sort` only copies each key of a block, with its values behind it, into a *record*, and
 * sorts pointers to these.  `take` decodes some groups at a time, just before the reducer needs them.  It can
 * prefetch a record in one piece.
 *
 * `sort` checks every byte and declines what is not plain, so `take` never meets a value that it does not know.
 * Where no reducer needs groups, `next_lines` and `next_pairs` walk through the pairs instead.
 */
#include "unpacking.h"

#include <sys/mman.h>

#define HUGE_PAGE_BYTES ((uintptr_t)2 << 20)

typedef struct {
    PyObject *constant; /* owned: the one value of a constant column, else NULL */
    const unsigned char *encoded_constant;
    bool keys_have_tuples, values_have_tuples; /* whether arrays that are not marked become tuples */
} Block;

/* The start of a record, at any alignment.  The key follows, then the values unless the block has a constant. */
typedef struct __attribute__((packed, may_alias)) {
    uint32_t count, block;
} Record;

typedef struct {
    PyObject_HEAD
    Builder builder;
    Block *blocks;
    unsigned char *data, *end; /* of all records */
    const Record **records;    /* once sorted, in (key, block, position) order */
    uint32_t *starts;          /* where in `records` each group begins, and where the last one ends */
    size_t block_count, record_count, group_count;
    /* The next pair of the walk: its record, how many values of that have passed, and where the last one ended. */
    size_t position;
    uint32_t passed;
    const unsigned char *passed_end;
} SortedBlocks;

/* -- sorting ----------------------------------------------------------------------------------------- */

static inline void copy_in(SortedBlocks *sorted, Span span) {
    memcpy(sorted->end, span.data, span.size);
    sorted->end += span.size;
}

static Outcome add_records(SortedBlocks *sorted, PyObject *given, uint32_t number) {
    BlockReader reader;
    Block *block = &sorted->blocks[number];
    TRY(open_block(given, &reader));
    block->keys_have_tuples = !(reader.key_form & MARKED);
    block->values_have_tuples = (reader.value_form & (TUPLES | MARKED)) == TUPLES;
    if (reader.constant.size) {
        Cursor in = cursor_of(reader.constant);
        if ((block->constant = decoded(&in, block->values_have_tuples, &sorted->builder)) == NULL) return FAILED;
        block->encoded_constant = sorted->end;
        copy_in(sorted, reader.constant);
    }
    for (uint64_t left = reader.key_count; left > 0; left--) {
        Entry entry;
        TRY(read_entry(&reader, &entry, true));
        Record *record = (Record *)sorted->end;
        *record = (Record){entry.count, number};
        sorted->records[sorted->record_count++] = record;
        sorted->end += sizeof *record;
        copy_in(sorted, entry.key);
        copy_in(sorted, entry.values);
    }
    return reader.values_left == 0 ? DONE : DECLINED;
}

static inline Cursor at_key(const SortedBlocks *sorted, const Record *record) {
    return (Cursor){(const unsigned char *)(record + 1), sorted->end};
}

static inline PyObject *key_of(SortedBlocks *sorted, const Record *record) {
    Cursor in = at_key(sorted, record);
    return decoded(&in, sorted->blocks[record->block].keys_have_tuples, &sorted->builder);
}

/* Keys that are all strings, or all bytes, sort as they lie in their records. */
static Outcome find_own_images(const SortedBlocks *sorted, Span *images) {
    Head head, first = {NIL, 0};
    for (size_t i = 0; i < sorted->record_count; i++) {
        if (i + 4 * AHEAD < sorted->record_count) __builtin_prefetch(sorted->records[i + 4 * AHEAD] + 1);
        Cursor in = at_key(sorted, sorted->records[i]);
        TRY(read_head(&in, &head));
        if (i == 0) first = head;
        if (head.kind != first.kind || (head.kind != STR && head.kind != BIN)) return DECLINED;
        images[i] = (Span){in.at, head.number};
    }
    return DONE;
}

static Outcome make_images(SortedBlocks *sorted, Span *images, Buffer *buffer) {
    for (size_t i = 0, before = 0; i < sorted->record_count; i++, before = buffer->size) {
        PyObject *key = key_of(sorted, sorted->records[i]);
        if (key == NULL) return FAILED;
        Outcome outcome = is_plain_key(key, 0) ? put_image(buffer, key) : DECLINED;
        Py_DECREF(key);
        TRY(outcome);
        images[i].size = buffer->size - before;
    }
    for (size_t i = 0, at = 0; i < sorted->record_count; at += images[i++].size) images[i].data = buffer->data + at;
    return DONE;
}

static void find_groups(SortedBlocks *sorted, const Span *images, const uint32_t *order) {
    Span before = {0};
    for (size_t i = 0; i < sorted->record_count; i++) {
        if (i + 2 * AHEAD < sorted->record_count) {
            __builtin_prefetch(&images[order[i + 2 * AHEAD]]);
            __builtin_prefetch(images[order[i + AHEAD]].data);
        }
        Span image = images[order[i]];
        sorted->starts[sorted->group_count] = i;
        sorted->group_count += i == 0 || image.size != before.size || memcmp(image.data, before.data, image.size);
        before = image;
    }
    sorted->starts[sorted->group_count] = sorted->record_count;
}

static Outcome sort_records(SortedBlocks *sorted) {
    size_t count = sorted->record_count;
    Span *images = PyMem_New(Span, count);
    uint32_t *order = PyMem_New(uint32_t, count);
    Buffer buffer = {0};
    Outcome outcome = images != NULL && order != NULL ? find_own_images(sorted, images) : out_of_memory();
    if (outcome == DECLINED) outcome = make_images(sorted, images, &buffer);
    if (outcome == DONE) outcome = sort_spans(images, count, order);
    if (outcome == DONE) {
        if (sorted->starts != NULL) find_groups(sorted, images, order);
        for (size_t i = 0; i < count; i++) images[i].data = (const unsigned char *)sorted->records[order[i]];
        for (size_t i = 0; i < count; i++) sorted->records[i] = (const Record *)images[i].data;
    }
    PyMem_Free(buffer.data);
    PyMem_Free(order);
    PyMem_Free(images);
    return outcome;
}

/* Records are visited in key order, and on small pages most visits would miss the TLB. */
static unsigned char *allocate_records(size_t size) {
    unsigned char *data = PyMem_Malloc(size);
#ifdef MADV_HUGEPAGE
    uintptr_t start = ((uintptr_t)data + HUGE_PAGE_BYTES - 1) & -HUGE_PAGE_BYTES;
    uintptr_t stop = ((uintptr_t)data + size) & -HUGE_PAGE_BYTES;
    if (data != NULL && start < stop) madvise((void *)start, stop - start, MADV_HUGEPAGE);
#endif
    return data;
}

static Outcome sort_blocks(SortedBlocks *sorted, PyObject *given, bool finds_groups) {
    size_t block_count = PyTuple_GET_SIZE(given);
    uint64_t count = 0, size = 0;
    for (size_t i = 0; i < block_count; i++) {
        BlockReader reader;
        TRY(open_block(PyTuple_GET_ITEM(given, i), &reader));
        count += reader.key_count;
        size += reader.key_count * sizeof(Record) + (reader.values.end - reader.keys.at);
    }
    if (count >= UINT32_MAX || block_count >= UINT32_MAX || size > PY_SSIZE_T_MAX) return DECLINED;
    if ((sorted->blocks = PyMem_Calloc(block_count, sizeof(Block))) == NULL) return out_of_memory();
    sorted->block_count = block_count;
    sorted->data = sorted->end = allocate_records(size);
    sorted->records = PyMem_New(const Record *, count);
    if (sorted->data == NULL || sorted->records == NULL) return out_of_memory();
    if (finds_groups && (sorted->starts = PyMem_New(uint32_t, count + 1)) == NULL) return out_of_memory();
    for (size_t i = 0; i < block_count; i++) TRY(add_records(sorted, PyTuple_GET_ITEM(given, i), i));
    return sort_records(sorted);
}

/* -- the type ---------------------------------------------------------------------------------------- */

static void blocks_dealloc(PyObject *self) {
    SortedBlocks *sorted = (SortedBlocks *)self;
    PyTypeObject *type = Py_TYPE(self);
    for (size_t i = 0; i < sorted->block_count; i++) Py_XDECREF(sorted->blocks[i].constant);
    close_builder(&sorted->builder);
    PyMem_Free(sorted->blocks);
    PyMem_Free(sorted->data);
    PyMem_Free(sorted->records);
    PyMem_Free(sorted->starts);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyObject *blocks_sort(PyObject *type, PyObject *args) {
    PyObject *given, *built;
    int finds_groups = true;
    if (!PyArg_ParseTuple(args, "OO|p", &given, &built, &finds_groups)) return NULL;
    if (!PyTuple_CheckExact(given)) return PyErr_Format(PyExc_TypeError, "blocks must come in a tuple");
    SortedBlocks *sorted = (SortedBlocks *)PyType_GenericAlloc((PyTypeObject *)type, 0);
    if (sorted == NULL) return NULL;
    sorted->builder.built = Py_NewRef(built);
    Outcome outcome = sort_blocks(sorted, given, finds_groups);
    if (outcome == DONE) return (PyObject *)sorted;
    Py_DECREF(sorted);
    return none_unless_failed(outcome);
}

static inline const Record *streamed_record(const SortedBlocks *sorted, size_t position) {
    if (position + AHEAD < sorted->record_count) {
        uintptr_t later = (uintptr_t)sorted->records[position + AHEAD];
        __builtin_prefetch((void *)later);
        __builtin_prefetch((void *)(later + 64));
        __builtin_prefetch((void *)(later + 128));
    }
    return sorted->records[position];
}

static PyObject *values_of(SortedBlocks *sorted, size_t start, size_t stop) {
    uint64_t count = 0;
    for (size_t i = start; i < stop; i++) count += streamed_record(sorted, i)->count;
    PyObject *values = count < PY_SSIZE_T_MAX ? PyList_New(count) : PyErr_NoMemory();
    if (values == NULL) return NULL;
    PyObject_GC_UnTrack(values); /* as in table.c: only the engine sees this list, and it is in no cycle */
    PyObject **next = PySequence_Fast_ITEMS(values);
    for (size_t i = start; i < stop; i++) {
        const Record *record = sorted->records[i];
        const Block *block = &sorted->blocks[record->block];
        Cursor in = at_key(sorted, record);
        skip(&in, 1, 0);
        for (uint32_t left = record->count; left > 0; left--, next++) {
            *next = block->constant ? Py_NewRef(block->constant)
                                    : decoded(&in, block->values_have_tuples, &sorted->builder);
            if (*next != NULL) continue;
            Py_DECREF(values);
            return NULL;
        }
    }
    return values;
}

static PyObject *blocks_take(PyObject *self, PyObject *args) {
    SortedBlocks *sorted = (SortedBlocks *)self;
    Py_ssize_t start, stop;
    if (!PyArg_ParseTuple(args, "nn", &start, &stop)) return NULL;
    if (start < 0 || stop < start || (size_t)stop > sorted->group_count)
        return PyErr_Format(PyExc_IndexError, "there are no groups %zd to %zd", start, stop);
    PyObject *keys = PyList_New(stop - start), *columns = keys ? PyList_New(stop - start) : NULL;
    for (Py_ssize_t i = 0; columns != NULL && i < stop - start; i++) {
        const uint32_t *borders = &sorted->starts[start + i];
        PyObject *key = key_of(sorted, sorted->records[borders[0]]);
        PyObject *values = key ? values_of(sorted, borders[0], borders[1]) : NULL;
        PyList_SET_ITEM(keys, i, key);
        PyList_SET_ITEM(columns, i, values);
        if (values == NULL) Py_CLEAR(columns);
    }
    return Py_BuildValue("NN", keys, columns);
}

static inline Cursor at_next_value(const SortedBlocks *sorted, const Record *record) {
    const unsigned char *constant = sorted->blocks[record->block].encoded_constant;
    if (constant != NULL || sorted->passed > 0) return (Cursor){constant ? constant : sorted->passed_end, sorted->end};
    Cursor in = at_key(sorted, record);
    skip(&in, 1, 0);
    return in;
}

static inline void pass_value(SortedBlocks *sorted, const Record *record, Cursor behind) {
    sorted->passed_end = behind.at;
    if (++sorted->passed < record->count) return;
    sorted->passed = 0;
    sorted->position++;
}

static PyObject *blocks_next_pairs(PyObject *self, PyObject *args) {
    SortedBlocks *sorted = (SortedBlocks *)self;
    Py_ssize_t left;
    int has_keys;
    if (!PyArg_ParseTuple(args, "np", &left, &has_keys)) return NULL;
    PyObject *pairs = PyList_New(0), *key = NULL;
    for (; pairs != NULL && left > 0 && sorted->position < sorted->record_count; left--) {
        const Record *record = streamed_record(sorted, sorted->position);
        const Block *block = &sorted->blocks[record->block];
        Cursor in = at_next_value(sorted, record);
        if (key == NULL || sorted->passed == 0) Py_XSETREF(key, has_keys ? key_of(sorted, record) : Py_NewRef(Py_None));
        PyObject *value = key == NULL     ? NULL
                        : block->constant ? Py_NewRef(block->constant)
                                          : decoded(&in, block->values_have_tuples, &sorted->builder);
        if (value == NULL || append_new(pairs, PyTuple_Pack(2, key, value)) != DONE) Py_CLEAR(pairs);
        else pass_value(sorted, record, in);
        Py_XDECREF(value);
    }
    Py_XDECREF(key);
    return pairs;
}

static PyObject *blocks_next_lines(PyObject *self, PyObject *args) {
    SortedBlocks *sorted = (SortedBlocks *)self;
    int layout;
    unsigned int size_bytes;
    if (!PyArg_ParseTuple(args, "iI", &layout, &size_bytes)) return NULL;
    Buffer buffer = {0};
    Outcome outcome = reserve(&buffer, size_bytes);
    while (outcome == DONE && buffer.size < size_bytes && sorted->position < sorted->record_count) {
        const Record *record = streamed_record(sorted, sorted->position);
        Cursor in = at_next_value(sorted, record);
        size_t before = buffer.size;
        bool has_tuples = sorted->blocks[record->block].values_have_tuples;
        outcome = put_encoded_line(&buffer, layout, at_key(sorted, record), &in, has_tuples);
        if (outcome == DONE) pass_value(sorted, record, in);
        else buffer.size = before;
    }
    return finish_buffer(&buffer, outcome == FAILED ? FAILED : DONE);
}

static Py_ssize_t blocks_length(PyObject *self) { return ((SortedBlocks *)self)->group_count; }

static PyMethodDef blocks_methods[] = {
    {"sort", blocks_sort, METH_VARARGS | METH_CLASS, NULL},
    {"take", blocks_take, METH_VARARGS, NULL},
    {"next_pairs", blocks_next_pairs, METH_VARARGS, NULL},
    {"next_lines", blocks_next_lines, METH_VARARGS, NULL},
    {0},
};

static PyType_Slot blocks_slots[] = {
    {Py_tp_dealloc, blocks_dealloc},
    {Py_tp_methods, blocks_methods},
    {Py_sq_length, blocks_length},
    {0},
};

PyType_Spec blocks_spec = {
    .name = "mapreduce.records.compiled._core.SortedBlocks",
    .basicsize = sizeof(SortedBlocks),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    .slots = blocks_slots,
};
