/* Blocks of dicts: encoded as a mapper gives them, and later turned into the blocks that a join shuffles.
 *
 * The join makes no object of each row.  It takes a block only if all rows have the columns and the kinds of key of
 * the first.  So Python, which notes both, needs to see only that row. */
#include "unpacking.h"

#define MAX_COLUMNS 64
/* Larger rows are left to Python, which weighs them and holds fewer copies. */
#define MAX_ROW_BYTES (16 << 10)

/* -- storing ----------------------------------------------------------------------------------------- */

static inline Outcome put_row(Buffer *buffer, PyObject *pair, PyObject *atoms) {
    if (!is_pair(pair) || PyTuple_GET_ITEM(pair, 0) != Py_None) return DECLINED;
    if (!PyDict_CheckExact(PyTuple_GET_ITEM(pair, 1)) && !is_copied_row(PyTuple_GET_ITEM(pair, 1))) return DECLINED;
    TRY(check_small(pair, atoms));
    size_t before = buffer->size;
    Outcome outcome = pack_marked(buffer, PyTuple_GET_ITEM(pair, 1));
    if (outcome != DONE) buffer->size = before;
    return outcome;
}

PyObject *core_next_rows(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pairs, *atoms, *pair = NULL;
    Py_ssize_t wanted, count = 0;
    if (!PyArg_ParseTuple(args, "OnO!", &pairs, &wanted, &PySet_Type, &atoms) || !check_iterator(pairs)) return NULL;
    Buffer buffer = {0};
    for (; count < wanted && (pair = PyIter_Next(pairs)) != NULL && put_row(&buffer, pair, atoms) == DONE; count++)
        Py_CLEAR(pair);
    PyObject *rows = finish_buffer(&buffer, PyErr_Occurred() ? FAILED : DONE);
    PyObject *result = rows == NULL ? NULL : Py_BuildValue(pair != NULL ? "Nn(O)" : "Nn()", rows, count, pair);
    Py_XDECREF(pair);
    return result;
}

/* -- joining ----------------------------------------------------------------------------------------- */

/* The encoded names and cells of a dict. */
typedef struct {
    Span whole, names[MAX_COLUMNS], cells[MAX_COLUMNS];
    size_t width;
} Row;

static inline Outcome read_span(Cursor *in, Span *span) {
    span->data = in->at;
    TRY(skip(in, 1, 3)); /* a cell will lie in a column, a pair and a row */
    span->size = in->at - span->data;
    return DONE;
}

static inline Outcome read_row(Cursor *in, Row *row) {
    Head head;
    row->whole.data = in->at;
    TRY(read_head(in, &head));
    if (head.kind == ATOM && in->at[-1] == CSV_ROW) { /* a join takes it as a plain dict */
        row->whole.data = in->at;
        TRY(read_head(in, &head));
    }
    if (head.kind != MAP || head.number > MAX_COLUMNS) return DECLINED;
    row->width = head.number;
    for (size_t i = 0; i < row->width; i++) {
        TRY(read_span(in, &row->names[i]));
        TRY(read_span(in, &row->cells[i]));
    }
    row->whole.size = in->at - row->whole.data;
    return row->whole.size <= MAX_ROW_BYTES ? DONE : DECLINED;
}

/* Return STR, BIN or SIGNED, whose values are keys as they are, and can all match; else OTHER. */
static inline Kind kind_of_key(Span cell) {
    Cursor in = cursor_of(cell);
    Head head;
    if (read_head(&in, &head) != DONE) return OTHER;
    if (head.kind == UNSIGNED && head.number <= INT64_MAX) return SIGNED;
    return head.kind == STR || head.kind == BIN || head.kind == SIGNED ? head.kind : OTHER;
}

static Outcome find_column(const Row *row, PyObject *packed_name, size_t *column) {
    for (*column = 0; PyBytes_CheckExact(packed_name) && *column < row->width; ++*column)
        if (compare_images(row->names[*column], span_of(packed_name)) == 0) return DONE;
    return DECLINED;
}

static inline bool has_same_names(const Row *one, const Row *other) {
    if (one->width != other->width) return false;
    for (size_t i = 0; i < one->width; i++)
        if (compare_images(one->names[i], other->names[i]) != 0) return false;
    return true;
}

static inline Outcome put_key(Buffer *keys, const Row *row, const Row *first, const size_t *columns, size_t width) {
    size_t start = keys->size;
    TRY(put_array_size(keys, width));
    for (size_t i = 0; i < width; i++) {
        Kind kind = kind_of_key(row->cells[columns[i]]);
        if (kind == OTHER || kind != kind_of_key(first->cells[columns[i]])) return DECLINED;
        TRY(put_span(keys, row->cells[columns[i]]));
    }
    return wrap_in_extension(keys, start, EXT_TUPLE);
}

static inline Outcome put_value(Buffer *values, int side, const Row *row) {
    size_t start = values->size;
    TRY(put_array_size(values, 2));
    TRY(pack_int(values, side));
    TRY(put_span(values, row->whole));
    return wrap_in_extension(values, start, EXT_TUPLE);
}

static Outcome put_pairs(Cursor in, PyObject *key, int side, Row *first, Buffer *keys, Buffer *values) {
    uint64_t count;
    size_t columns[MAX_COLUMNS], width = PyTuple_GET_SIZE(key);
    TRY(read_array_size(&in, &count));
    Cursor start = in;
    TRY(count > 0 && width <= MAX_COLUMNS ? read_row(&start, first) : DECLINED);
    for (size_t i = 0; i < width; i++) TRY(find_column(first, PyTuple_GET_ITEM(key, i), &columns[i]));
    TRY(put_array_size(keys, count));
    TRY(put_array_size(values, count));
    for (Row row; count > 0; count--) {
        TRY(read_row(&in, &row));
        TRY(has_same_names(&row, first) ? put_key(keys, &row, first, columns, width) : DECLINED);
        TRY(put_value(values, side, &row));
    }
    return in.at == in.end ? DONE : DECLINED;
}

PyObject *core_join_columns(PyObject *Py_UNUSED(module), PyObject *args) {
    Py_buffer data;
    PyObject *key, *found;
    int side;
    if (!PyArg_ParseTuple(args, "y*O!i", &data, &PyTuple_Type, &key, &side)) return NULL;
    Buffer keys = {0}, values = {0}, example = {0};
    Row first;
    Outcome outcome = put_pairs(cursor_of((Span){data.buf, data.len}), key, side, &first, &keys, &values);
    if (outcome == DONE) outcome = put_array_size(&example, 1);
    if (outcome == DONE) outcome = put_span(&example, first.whole);
    if (outcome != DONE) found = none_unless_failed(outcome);
    else found = Py_BuildValue("NNN", buffer_bytes(&keys), buffer_bytes(&values), buffer_bytes(&example));
    PyMem_Free(keys.data);
    PyMem_Free(values.data);
    PyMem_Free(example.data);
    PyBuffer_Release(&data);
    return found;
}
