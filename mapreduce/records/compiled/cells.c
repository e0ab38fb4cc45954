/* Lines of CSV: the compiled form of `csv_lines` in outputs/cells.py. */
#include "core.h"

typedef struct {
    PyObject *cell_of; /* takes the values that are not handled here */
    int delimiter, escapes_formulas;
} Dialect;

static inline bool is_among(Py_UCS4 character, const char *characters) {
    return character > 0 && character < 128 && strchr(characters, character) != NULL;
}

/* Quote the bytes from `start` on, if they need it or `must`. */
static Outcome quote(Buffer *buffer, size_t start, unsigned char delimiter, bool must) {
    unsigned char found = must;
    for (size_t i = start; i < buffer->size; i++) {
        unsigned char byte = buffer->data[i];
        found |= (byte == delimiter) | (byte == '"') | (byte == '\r') | (byte == '\n');
    }
    if (!found) return DONE;
    size_t added = 2, from = buffer->size;
    for (size_t i = start; i < buffer->size; i++) added += buffer->data[i] == '"';
    TRY(reserve(buffer, added));
    buffer->size += added;
    unsigned char *to = buffer->data + buffer->size;
    *--to = '"';
    while (from > start) {
        *--to = buffer->data[--from];
        if (*to == '"') *--to = '"';
    }
    *--to = '"';
    return DONE;
}

/* Writes nothing if it declines. */
static Outcome put_plain_cell(Buffer *buffer, PyObject *value, Dialect dialect) {
    size_t start = buffer->size;
    if (value == Py_None) return DONE;
    if (!is_str(value)) {
        TRY(is_scalar(value) ? put_json(buffer, value, 0) : DECLINED);
        return quote(buffer, start, dialect.delimiter, false);
    }
    Py_ssize_t length = PyUnicode_GET_LENGTH(value);
    if (length == 0) return put(buffer, "\"\"", 2);
    Py_UCS4 first = PyUnicode_READ_CHAR(value, 0), last = PyUnicode_READ_CHAR(value, length - 1);
    if (dialect.escapes_formulas && is_among(first, "'=+-@\t\r\n")) return DECLINED;
    TRY(put_utf8(buffer, value, put_span));
    return quote(buffer, start, dialect.delimiter, Py_UNICODE_ISSPACE(first) || Py_UNICODE_ISSPACE(last));
}

static Outcome put_cell(Buffer *buffer, PyObject *value, Dialect dialect) {
    Outcome outcome = put_plain_cell(buffer, value, dialect);
    if (outcome != DECLINED) return outcome;
    PyObject *text = PyObject_CallOneArg(dialect.cell_of, value);
    if (text == NULL) return FAILED;
    outcome = is_str(text) ? put_utf8(buffer, text, put_span) : DECLINED;
    Py_DECREF(text);
    return outcome;
}

static Outcome add_lines(PyObject *lines, Buffer *buffer, PyObject *rows, Dialect dialect) {
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(rows); i++) {
        PyObject *row = PyList_GET_ITEM(rows, i);
        if (!PyTuple_CheckExact(row)) return DECLINED;
        buffer->size = 0;
        for (Py_ssize_t k = 0; k < PyTuple_GET_SIZE(row); k++) {
            if (k > 0) TRY(put_byte(buffer, dialect.delimiter));
            TRY(put_cell(buffer, PyTuple_GET_ITEM(row, k), dialect));
        }
        TRY(append_new(lines, PyUnicode_DecodeUTF8((char *)buffer->data, buffer->size, NULL)));
    }
    return DONE;
}

PyObject *core_csv_lines(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *rows;
    Dialect dialect;
    if (!PyArg_ParseTuple(args, "O!CpO", &PyList_Type, &rows, &dialect.delimiter, &dialect.escapes_formulas,
                          &dialect.cell_of))
        return NULL;
    if (dialect.delimiter >= 128) Py_RETURN_NONE;
    Buffer buffer = {0};
    PyObject *lines = PyList_New(0);
    Outcome outcome = lines != NULL ? add_lines(lines, &buffer, rows, dialect) : FAILED;
    PyMem_Free(buffer.data);
    if (outcome != DONE) Py_XSETREF(lines, none_unless_failed(outcome));
    return lines;
}
