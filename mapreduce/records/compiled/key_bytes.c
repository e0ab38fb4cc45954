/* Python's equality and order as bytes, for the usual keys of datasets: the compiled form of values/key_bytes.py. */
#include "core.h"

#define EXACT_INTEGERS (INT64_C(1) << 53) /* up to here, each is a float */

static void invert(unsigned char *data, size_t size) {
    for (size_t i = 0; i < size; i++) data[i] = ~data[i];
}

static Outcome put_text(Buffer *buffer, Span text) {
    TRY(put_terminated(buffer, text));
    return put_byte(buffer, 0);
}

static inline Outcome put_nearest(Buffer *buffer, double near, char side) {
    double size = fabs(near);
    uint64_t bits;
    memcpy(&bits, &size, sizeof bits);
    TRY(near < 0 ? put_tagged(buffer, 'm', ~bits, 8) : put_tagged(buffer, 'n', bits, 8));
    return put_byte(buffer, side);
}

static Outcome put_integer(Buffer *buffer, PyObject *value) {
    int64_t number;
    TRY(as_int64(value, &number));
    if (number >= -EXACT_INTEGERS && number <= EXACT_INTEGERS) return put_nearest(buffer, number, '=');
    double near = PyLong_AsDouble(value);
    uint64_t size = number < 0 ? -(uint64_t)number : (uint64_t)number, near_size = (uint64_t)fabs(near);
    if (size == near_size) return put_nearest(buffer, near, '=');
    TRY(put_nearest(buffer, near, (size < near_size) == (number > 0) ? '<' : '>'));
    char digits[20], *end = digits + sizeof digits, *first = end;
    for (; size > 0; size /= 10) *--first = '0' + size % 10;
    size_t start = buffer->size;
    TRY(put_tagged(buffer, 0x80, end - first, 7));
    while (end[-1] == '0') end--;
    TRY(put(buffer, first, end - first));
    TRY(put_byte(buffer, 0));
    if (number < 0) invert(buffer->data + start, buffer->size - start);
    return DONE;
}

Outcome put_key_bytes(Buffer *buffer, PyObject *value, int depth) {
    if (is_str(value)) {
        TRY(put_byte(buffer, 's'));
        return put_utf8(buffer, value, put_text);
    }
    if (PyLong_CheckExact(value) || PyBool_Check(value)) return put_integer(buffer, value);
    if (PyFloat_CheckExact(value))
        return isnan(PyFloat_AS_DOUBLE(value)) ? DECLINED : put_nearest(buffer, PyFloat_AS_DOUBLE(value), '=');
    if (PyBytes_CheckExact(value)) {
        TRY(put_byte(buffer, 'b'));
        return put_text(buffer, span_of(value));
    }
    if (value == Py_None) return put_byte(buffer, 1);
    if (!is_sequence(value)) return put_moment_bytes(buffer, value);
    if (depth >= MAX_DEPTH) return DECLINED;
    TRY(put_byte(buffer, PyTuple_CheckExact(value) ? 't' : 'l'));
    for (Py_ssize_t i = 0; i < Py_SIZE(value); i++) {
        PyObject *item = Py_NewRef(PySequence_Fast_GET_ITEM(value, i)); /* a list belongs to user code */
        Outcome outcome = put_key_bytes(buffer, item, depth + 1);
        Py_DECREF(item);
        TRY(outcome);
    }
    return put_byte(buffer, 0);
}

static inline Outcome put_directed(Buffer *buffer, PyObject *value, PyObject *reverse) {
    size_t start = buffer->size;
    TRY(PyBool_Check(reverse) ? put_key_bytes(buffer, value, 0) : DECLINED);
    if (reverse == Py_True) invert(buffer->data + start, buffer->size - start);
    return DONE;
}

static Outcome put_parts(Buffer *buffer, PyObject *parts, PyObject *reverse) {
    if (!PyTuple_CheckExact(parts) || Py_SIZE(parts) != Py_SIZE(reverse)) return DECLINED;
    for (Py_ssize_t i = 0; i < Py_SIZE(parts); i++)
        TRY(put_directed(buffer, PyTuple_GET_ITEM(parts, i), PyTuple_GET_ITEM(reverse, i)));
    return DONE;
}

/* One small buffer serves call after call.  A call takes it away meanwhile, since another thread may get its turn. */
#define KEPT_BYTES 8192
static Buffer kept;

PyObject *core_key_bytes(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (count != 2) return PyErr_Format(PyExc_TypeError, "key_bytes takes a value, and whether to reverse its order");
    Buffer buffer = {kept.data, 0, kept.capacity};
    kept = (Buffer){0};
    Outcome outcome = (PyTuple_CheckExact(args[1]) ? put_parts : put_directed)(&buffer, args[0], args[1]);
    if (outcome == FAILED || buffer.capacity > KEPT_BYTES || kept.data != NULL) return finish_buffer(&buffer, outcome);
    kept = buffer;
    return outcome == DONE ? buffer_bytes(&buffer) : Py_NewRef(Py_None);
}
