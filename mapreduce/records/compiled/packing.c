/* msgpack of plain data, byte for byte as the library writes it: columns, parts, and keys to be partitioned. */
#include "core.h"

#include <dlfcn.h>

/* As in values/columns.py. */
enum { PLAIN = 0, TUPLES = 1, MARKED = 2 };

/* What becomes of tuples and atoms: arrays and declined; marked; or arrays and their places, for a hash. */
typedef enum { BARE, WITH_MARKS, AS_KEY } Style;

static Outcome pack_scalar(Buffer *buffer, PyObject *value) {
    if (is_str(value)) return put_utf8(buffer, value, pack_str);
    if (PyLong_CheckExact(value)) {
        int64_t number;
        TRY(as_int64(value, &number));
        return pack_int(buffer, number);
    }
    if (PyBytes_CheckExact(value)) {
        TRY(put_size(buffer, 0xC4, PyBytes_GET_SIZE(value)));
        return put(buffer, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value));
    }
    if (PyFloat_CheckExact(value)) return put_tagged(buffer, 0xCB, float_bits(value), 8);
    if (value == Py_None) return put_byte(buffer, 0xC0);
    return PyBool_Check(value) ? put_byte(buffer, value == Py_True ? 0xC3 : 0xC2) : DECLINED;
}

/* Equal numbers have one partition, so a float is hashed as an integer of 64 bits if it equals one. */
static inline Outcome pack_hashed_float(Buffer *buffer, uint64_t bits) {
    double number;
    memcpy(&number, &bits, sizeof number);
    if (is_whole(number)) return pack_int(buffer, (int64_t)number);
    if (number >= 0x1p63 && number < 0x1p64) return put_tagged(buffer, 0xCF, (uint64_t)number, 8);
    return put_tagged(buffer, 0xCB, bits, 8);
}

/* Wrap the bytes from `start` on in an extension: write its header behind them, then move it to the front. */
Outcome wrap_in_extension(Buffer *buffer, size_t start, int code) {
    size_t size = buffer->size - start;
    bool is_fixed = size <= 16 && (size & (size - 1)) == 0;
    TRY(is_fixed ? put_byte(buffer, 0xD4 + __builtin_ctzll(size)) : put_size(buffer, 0xC7, size));
    TRY(put_byte(buffer, code));
    unsigned char header[6], *content = buffer->data + start;
    size_t header_size = buffer->size - start - size;
    memcpy(header, content + size, header_size);
    memmove(content + header_size, content, size);
    memcpy(content, header, header_size);
    return DONE;
}

static Outcome pack_compound(Buffer *buffer, PyObject *value, Style style, int depth);

/* A value may still belong to user code.  Packing an atom may start the collector, and a finalizer or another
 * thread may then change the containers around it.  So these are held, and declined if their size changes. */
static inline Outcome pack(Buffer *buffer, PyObject *value, Style style, int depth) {
    if (style == AS_KEY && PyFloat_CheckExact(value)) return pack_hashed_float(buffer, float_bits(value));
    if (style == AS_KEY && PyBool_Check(value)) return pack_int(buffer, value == Py_True);
    if (is_scalar(value)) return pack_scalar(buffer, value);
    Py_INCREF(value);
    Outcome outcome = pack_compound(buffer, value, style, depth);
    Py_DECREF(value);
    return outcome;
}

static Outcome pack_dict(Buffer *buffer, PyObject *dict, Style style, int depth) {
    Py_ssize_t left = PyDict_Size(dict);
    TRY(left < 16 ? put_byte(buffer, 0x80 | left) : put_wide_size(buffer, 0xDE, left));
    PyObject *key, *item;
    for (Py_ssize_t position = 0; PyDict_Next(dict, &position, &key, &item); left--) {
        Py_INCREF(item);
        Outcome outcome = pack(buffer, key, style, depth + 1);
        if (outcome == DONE) outcome = pack(buffer, item, style, depth + 1);
        Py_DECREF(item);
        TRY(outcome);
    }
    return left == 0 ? DONE : DECLINED;
}

static Outcome pack_compound(Buffer *buffer, PyObject *value, Style style, int depth) {
    if (style == WITH_MARKS && depth + 1 < MAX_DEPTH && !PyDict_CheckExact(value) && is_copied_row(value)) {
        size_t before = buffer->size;
        TRY(pack_dict(buffer, value, style, depth + 1));
        return wrap_in_extension(buffer, before, CSV_ROW);
    }
    if (!is_sequence(value) && !PyDict_CheckExact(value))
        return style == BARE ? DECLINED : style == AS_KEY ? pack_place(buffer, value) : pack_atom(buffer, value);
    if (depth >= MAX_DEPTH) return DECLINED;
    if (PyDict_CheckExact(value)) return pack_dict(buffer, value, style, depth);
    size_t start = buffer->size;
    Py_ssize_t size = Py_SIZE(value);
    TRY(put_array_size(buffer, size));
    for (Py_ssize_t i = 0; i < size; i++)
        TRY(Py_SIZE(value) == size ? pack(buffer, PySequence_Fast_GET_ITEM(value, i), style, depth + 1) : DECLINED);
    return style == WITH_MARKS && PyTuple_CheckExact(value) ? wrap_in_extension(buffer, start, EXT_TUPLE) : DONE;
}

Outcome pack_marked(Buffer *buffer, PyObject *value) { return pack(buffer, value, WITH_MARKS, 1); }

/* Pack a column of scalars, or with `row_type` a column of flat tuples or of flat lists. */
static Outcome pack_flat(Buffer *buffer, PyObject *values, PyTypeObject *row_type) {
    TRY(put_array_size(buffer, PyList_GET_SIZE(values)));
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) {
        PyObject *value = streamed_item(values, i);
        if (row_type == NULL) TRY(pack_scalar(buffer, value));
        else TRY(Py_TYPE(value) == row_type ? pack(buffer, value, BARE, MAX_DEPTH - 1) : DECLINED);
    }
    return DONE;
}

PyObject *core_pack_column(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *values;
    if (!PyArg_ParseTuple(args, "O!", &PyList_Type, &values)) return NULL;
    PyObject *first = PyList_GET_SIZE(values) ? PyList_GET_ITEM(values, 0) : Py_None;
    int form = PyTuple_CheckExact(first) ? TUPLES : PLAIN;
    Buffer buffer = {0};
    Outcome outcome = pack_flat(&buffer, values, is_sequence(first) ? Py_TYPE(first) : NULL);
    if (outcome == DECLINED) {
        form = MARKED;
        buffer.size = 0;
        outcome = pack(&buffer, values, WITH_MARKS, 0);
    }
    PyObject *packed = finish_buffer(&buffer, outcome);
    return outcome == DONE ? Py_BuildValue("iN", form, packed) : packed;
}

static Outcome pack_pair(Buffer *buffer, PyObject *key, PyObject *value) {
    TRY(put_array_size(buffer, 2));
    TRY(pack(buffer, key, BARE, 0));
    return pack(buffer, value, BARE, 0);
}

PyObject *core_encode_msgpack(PyObject *Py_UNUSED(module), PyObject *args) {
    return encode_pairs(args, pack_pair);
}

/* The hash is the xxhash library's: partitions are a stored format, and must have one definition. */
static Outcome call_digest(PyObject *digest, Span key, uint64_t *hash) {
    PyObject *packed = PyBytes_FromStringAndSize((const char *)key.data, key.size);
    PyObject *number = packed ? PyObject_CallOneArg(digest, packed) : NULL;
    Py_XDECREF(packed);
    if (number == NULL) return FAILED;
    *hash = PyLong_AsUnsignedLongLongMask(number);
    Py_DECREF(number);
    return *hash == UINT64_MAX && PyErr_Occurred() ? FAILED : DONE;
}

#define BATCH_ROWS 64

Outcome pack_for_hash(Buffer *buffer, PyObject *key) { return pack(buffer, key, AS_KEY, 0); }

/* Return XXH3 of a library that is loaded already, if it exports that: a call through Python takes far longer. */
Digest *exported_digest(const char *path) {
    void *library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD);
    if (library == NULL) return NULL;
    Digest *digest = (Digest *)dlsym(library, "XXH3_64bits");
    dlclose(library);
    return digest;
}

/* Keys are packed a batch at a time: to hash bytes right after writing them stalls the processor. */
static Outcome partition_keys(PyObject *keys, Py_ssize_t count, PyObject *fallback, Digest *digest, Buffer *scratch,
                              PyObject *indexes) {
    for (Py_ssize_t start = 0; start < PyList_GET_SIZE(keys); start += BATCH_ROWS) {
        size_t ends[BATCH_ROWS + 1] = {0}, rows = Py_MIN(BATCH_ROWS, PyList_GET_SIZE(keys) - start);
        scratch->size = 0;
        for (size_t i = 0; i < rows; ends[++i] = scratch->size)
            TRY(pack(scratch, streamed_item(keys, start + i), AS_KEY, 0));
        for (size_t i = 0; i < rows; i++) {
            Span key = {scratch->data + ends[i], ends[i + 1] - ends[i]};
            uint64_t hash = digest != NULL ? digest(key.data, key.size) : 0;
            if (digest == NULL) TRY(call_digest(fallback, key, &hash));
            TRY(append_new(indexes, PyLong_FromSsize_t(hash % count)));
        }
    }
    return DONE;
}

PyObject *core_partitions(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *keys, *digest;
    Py_ssize_t count;
    const char *library = NULL;
    if (!PyArg_ParseTuple(args, "O!nO|y", &PyList_Type, &keys, &count, &digest, &library)) return NULL;
    if (count < 1) return PyErr_Format(PyExc_ValueError, "there must be at least one partition");
    PyObject *indexes = PyList_New(0);
    if (indexes == NULL) return NULL;
    Buffer scratch = {0};
    Digest *exported = library != NULL && PyList_GET_SIZE(keys) >= BATCH_ROWS ? exported_digest(library) : NULL;
    Outcome outcome = partition_keys(keys, count, digest, exported, &scratch, indexes);
    if (outcome != DONE) Py_SETREF(indexes, none_unless_failed(outcome));
    PyMem_Free(scratch.data);
    return indexes;
}

static Outcome divide(PyObject *indexes, PyObject *items, Py_ssize_t count, PyObject *parts) {
    for (Py_ssize_t i = 0; i < count; i++) TRY(append_new(parts, PyList_New(0)));
    if (PyList_GET_SIZE(indexes) != PyList_GET_SIZE(items)) return DECLINED;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(items); i++) {
        Py_ssize_t index = PyLong_AsSsize_t(PyList_GET_ITEM(indexes, i));
        if (index < 0 || index >= count) return PyErr_Occurred() ? FAILED : DECLINED;
        if (PyList_Append(PyList_GET_ITEM(parts, index), streamed_item(items, i)) < 0) return FAILED;
    }
    return DONE;
}

PyObject *core_divided(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *indexes, *items;
    Py_ssize_t count;
    if (!PyArg_ParseTuple(args, "O!O!n", &PyList_Type, &indexes, &PyList_Type, &items, &count)) return NULL;
    PyObject *parts = PyList_New(0);
    Outcome outcome = parts != NULL ? divide(indexes, items, count, parts) : FAILED;
    if (outcome == DECLINED) PyErr_SetString(PyExc_ValueError, "each item needs the index of a partition");
    if (outcome != DONE) Py_CLEAR(parts);
    return parts;
}

/* -- partitions of rows ------------------------------------------------------------------------------ */

/* A key column; `row_partitions` in interface.py lists the kinds.  Numbers lie in `cells.data`. */
typedef struct {
    int kind;
    Column cells;
    Py_buffer is_valid;
} KeyColumn;

static inline Outcome pack_cell(Buffer *buffer, const KeyColumn *column, size_t row) {
    if (row < (size_t)column->is_valid.len && !((char *)column->is_valid.buf)[row]) return put_byte(buffer, 0xC0);
    if (column->kind == 'i' || column->kind == 'u' || column->kind == 'f') {
        if (row >= (size_t)column->cells.data.len / 8) return DECLINED;
        uint64_t bits = word_at(column->cells.data.buf, row);
        if (column->kind == 'f') return pack_hashed_float(buffer, bits);
        return column->kind == 'u' && bits > INT64_MAX ? put_tagged(buffer, 0xCF, bits, 8) : pack_int(buffer, bits);
    }
    Span value;
    TRY(value_at(&column->cells, row, &value));
    if (column->kind == 's') TRY(value.size < 32 ? put_byte(buffer, 0xA0 | value.size) : put_size(buffer, 0xD9, value.size));
    if (column->kind == 'b') TRY(put_size(buffer, 0xC4, value.size));
    return append(buffer, value, &column->cells.data);
}

typedef struct {
    KeyColumn *columns;
    Py_ssize_t width, rows, count;
    PyObject *digest;
    const char *library;
} KeyRows;

static Outcome partition_rows(const KeyRows keys, Buffer *scratch, char *out) {
    Digest *digest = exported_digest(keys.library);
    for (Py_ssize_t start = 0; start < keys.rows; start += BATCH_ROWS) {
        size_t ends[BATCH_ROWS + 1] = {0}, rows = Py_MIN(BATCH_ROWS, keys.rows - start);
        scratch->size = 0;
        TRY(reserve(scratch, 1));
        for (size_t i = 0; i < rows; ends[++i] = scratch->size) {
            if (keys.width > 1) TRY(put_array_size(scratch, keys.width));
            for (Py_ssize_t at = 0; at < keys.width; at++) TRY(pack_cell(scratch, &keys.columns[at], start + i));
        }
        for (size_t i = 0; i < rows; i++) {
            Span key = {scratch->data + ends[i], ends[i + 1] - ends[i]};
            uint64_t hash = digest != NULL ? digest(key.data, key.size) : 0;
            if (digest == NULL) TRY(call_digest(keys.digest, key, &hash));
            hash %= keys.count;
            memcpy(out + (start + i) * sizeof hash, &hash, sizeof hash);
        }
    }
    return DONE;
}

PyObject *core_row_partitions(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *given, *pair;
    KeyRows keys;
    if (!PyArg_ParseTuple(args, "O!nnOy", &PyTuple_Type, &given, &keys.rows, &keys.count, &keys.digest, &keys.library))
        return NULL;
    if (keys.count < 1 || keys.rows < 0 || keys.rows > PY_SSIZE_T_MAX / 8)
        return PyErr_Format(PyExc_ValueError, "there must be at least one partition, and a number of rows");
    keys.width = PyTuple_GET_SIZE(given);
    if ((keys.columns = PyMem_Calloc(keys.width, sizeof *keys.columns)) == NULL) return PyErr_NoMemory();
    PyObject *found = PyBytes_FromStringAndSize(NULL, 8 * keys.rows);
    Outcome outcome = found != NULL ? DONE : FAILED;
    for (Py_ssize_t at = 0; outcome == DONE && at < keys.width; at++) {
        KeyColumn *column = &keys.columns[at];
        if (!PyArg_Parse(PyTuple_GET_ITEM(given, at), "(COy*)", &column->kind, &pair, &column->is_valid) ||
            !open_column(pair, &column->cells))
            outcome = FAILED;
    }
    Buffer scratch = {0};
    if (outcome == DONE) outcome = partition_rows(keys, &scratch, PyBytes_AS_STRING(found));
    PyMem_Free(scratch.data);
    for (Py_ssize_t at = 0; at < keys.width; at++) {
        close_column(&keys.columns[at].cells);
        PyBuffer_Release(&keys.columns[at].is_valid);
    }
    PyMem_Free(keys.columns);
    if (outcome != DONE) Py_XSETREF(found, none_unless_failed(outcome));
    return found;
}
