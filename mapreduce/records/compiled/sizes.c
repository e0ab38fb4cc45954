/* Weighing keys and values, and chunks that end by weight (values/sizes.py). */
#include "core.h"

#define LARGE_BYTES 1024
#define ITEM_BYTES 32
#define MAX_WEIGHT_BYTES (64 << 20)

static Outcome add_weight(PyObject *value, PyObject *atoms, int depth, Py_ssize_t *total);

/* The same, without a call for the usual items of a container. */
static inline Outcome add_item_weight(PyObject *item, PyObject *atoms, int depth, Py_ssize_t *total) {
    if (is_str(item)) *total += PyUnicode_GET_LENGTH(item);
    else if (PyBytes_CheckExact(item)) *total += PyBytes_GET_SIZE(item);
    else if (!PyLong_CheckExact(item) && item != Py_None) return add_weight(item, atoms, depth, total);
    return DONE;
}

/* Add the weight of a plain value.  Runs no Python code, so borrowed references stay valid. */
static Outcome add_weight(PyObject *value, PyObject *atoms, int depth, Py_ssize_t *total) {
    if (is_str(value)) *total += PyUnicode_GET_LENGTH(value);
    else if (PyBytes_CheckExact(value)) *total += PyBytes_GET_SIZE(value);
    else if (is_scalar(value)) return PyUnicode_CheckExact(value) ? DECLINED : DONE;
    else if (depth + 1 >= MAX_DEPTH) return DECLINED;
    else if (is_sequence(value)) {
        PyObject **items = PySequence_Fast_ITEMS(value);
        *total += ITEM_BYTES * Py_SIZE(value);
        for (Py_ssize_t i = 0; i < Py_SIZE(value) && *total < MAX_WEIGHT_BYTES; i++)
            TRY(add_item_weight(items[i], atoms, depth + 1, total));
    } else if (PyDict_CheckExact(value) || is_marked_row(value)) {
        PyObject *key, *item;
        *total += 2 * ITEM_BYTES * PyDict_Size(value);
        for (Py_ssize_t at = 0; *total < MAX_WEIGHT_BYTES && PyDict_Next(value, &at, &key, &item);) {
            TRY(add_item_weight(key, atoms, depth + 1, total));
            TRY(add_item_weight(item, atoms, depth + 1, total));
        }
    } else if (atom_of(value) == NO_ATOM) {
        /* A class with a metaclass may have a hash that is written in Python. */
        PyObject *kind = (PyObject *)Py_TYPE(value);
        int is_atom = PyType_CheckExact(kind) ? PySet_Contains(atoms, kind) : 0;
        return is_atom < 0 ? FAILED : is_atom ? DONE : DECLINED;
    }
    return DONE;
}

Outcome check_small(PyObject *item, PyObject *atoms) {
    Py_ssize_t total = 0;
    TRY(add_weight(item, atoms, 0, &total));
    return total < LARGE_BYTES ? DONE : DECLINED;
}

static __attribute__((noinline)) Py_ssize_t any_large_weight(PyObject *item, PyObject *atoms, PyObject *weigh) {
    Py_ssize_t total = 0;
    Outcome outcome = add_weight(item, atoms, 0, &total);
    if (outcome == FAILED) return -1;
    if (outcome == DECLINED) {
        Py_INCREF(item);
        PyObject *weight = PyObject_CallOneArg(weigh, item);
        Py_DECREF(item);
        total = weight == NULL ? -1 : PyLong_AsSsize_t(weight);
        Py_XDECREF(weight);
        if (total == -1 && PyErr_Occurred()) return -1;
    }
    return total < LARGE_BYTES ? 0 : Py_MIN(total, MAX_WEIGHT_BYTES);
}

/* Return the weight of a string, a number or None; LARGE_BYTES for anything else. */
static inline size_t scalar_weight(PyObject *value) {
    if (is_str(value)) return PyUnicode_GET_LENGTH(value);
    if (PyLong_CheckExact(value) || value == Py_None || PyFloat_CheckExact(value)) return 0;
    return PyBytes_CheckExact(value) ? PyBytes_GET_SIZE(value) : LARGE_BYTES;
}

/* The same, also for a tuple of these.  Adding stops at LARGE_BYTES. */
static inline size_t flat_weight(PyObject *value) {
    if (!PyTuple_CheckExact(value)) return scalar_weight(value);
    size_t total = 0;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(value) && total < LARGE_BYTES; i++)
        total += ITEM_BYTES + scalar_weight(PyTuple_GET_ITEM(value, i));
    return total;
}

/* Return the weight of a large item, 0 for a small one, -1 with an exception.  `weigh` takes what is not plain.
 * Nearly all items are small and flat, or pairs of such, and are not worth a call. */
static inline Py_ssize_t large_weight(PyObject *item, PyObject *atoms, PyObject *weigh) {
    size_t weight = !is_pair(item) ? flat_weight(item)
                  : 2 * ITEM_BYTES + flat_weight(PyTuple_GET_ITEM(item, 0)) + flat_weight(PyTuple_GET_ITEM(item, 1));
    return weight < LARGE_BYTES ? 0 : any_large_weight(item, atoms, weigh);
}

PyObject *core_large_bytes(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *items, *atoms, *weigh;
    Py_ssize_t max_bytes, total = 0;
    if (!PyArg_ParseTuple(args, "O!nO!O", &PyList_Type, &items, &max_bytes, &PySet_Type, &atoms, &weigh))
        return NULL;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(items) && total < max_bytes; i++) {
        Py_ssize_t weight = large_weight(streamed_item(items, i), atoms, weigh);
        if (weight < 0) return NULL;
        total += weight;
    }
    return PyLong_FromSsize_t(total);
}

typedef struct {
    PyObject_HEAD
    PyObject *items, *atoms, *weigh;
    Py_ssize_t max_items, max_bytes, count, large_bytes;
} Chunk;

static PyObject *chunk_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords)) {
    PyObject *items, *atoms, *weigh;
    Py_ssize_t max_items, max_bytes;
    if (!PyArg_ParseTuple(args, "OnnO!O", &items, &max_items, &max_bytes, &PySet_Type, &atoms, &weigh) ||
        !check_iterator(items))
        return NULL;
    Chunk *chunk = (Chunk *)type->tp_alloc(type, 0);
    if (chunk == NULL) return NULL;
    chunk->items = Py_NewRef(items);
    chunk->atoms = Py_NewRef(atoms);
    chunk->weigh = Py_NewRef(weigh);
    chunk->max_items = max_items;
    chunk->max_bytes = max_bytes;
    return (PyObject *)chunk;
}

static PyObject *chunk_next(PyObject *self) {
    Chunk *chunk = (Chunk *)self;
    if (chunk->count >= chunk->max_items || chunk->large_bytes >= chunk->max_bytes) return NULL;
    PyObject *item = Py_TYPE(chunk->items)->tp_iternext(chunk->items);
    Py_ssize_t weight = item == NULL ? -1 : large_weight(item, chunk->atoms, chunk->weigh);
    if (weight < 0) {
        chunk->max_items = 0;
        Py_XDECREF(item);
        return NULL;
    }
    chunk->count++;
    chunk->large_bytes += weight;
    return item;
}

static int chunk_traverse(PyObject *self, visitproc visit, void *arg) {
    Py_VISIT(Py_TYPE(self));
    Py_VISIT(((Chunk *)self)->items);
    Py_VISIT(((Chunk *)self)->atoms);
    Py_VISIT(((Chunk *)self)->weigh);
    return 0;
}

static void chunk_dealloc(PyObject *self) {
    PyTypeObject *type = Py_TYPE(self);
    PyObject_GC_UnTrack(self);
    Py_XDECREF(((Chunk *)self)->items);
    Py_XDECREF(((Chunk *)self)->atoms);
    Py_XDECREF(((Chunk *)self)->weigh);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyObject *chunk_count(PyObject *self, void *Py_UNUSED(closure)) {
    return PyLong_FromSsize_t(((Chunk *)self)->count);
}

static PyObject *chunk_large_bytes(PyObject *self, void *Py_UNUSED(closure)) {
    return PyLong_FromSsize_t(((Chunk *)self)->large_bytes);
}

static PyGetSetDef chunk_attributes[] = {
    {.name = "count", .get = chunk_count},
    {.name = "large_bytes", .get = chunk_large_bytes},
    {0},
};

static PyType_Slot chunk_slots[] = {
    {Py_tp_new, chunk_new},
    {Py_tp_dealloc, chunk_dealloc},
    {Py_tp_traverse, chunk_traverse},
    {Py_tp_iter, PyObject_SelfIter},
    {Py_tp_iternext, chunk_next},
    {Py_tp_getset, chunk_attributes},
    {0},
};

PyType_Spec chunk_spec = {
    .name = "mapreduce.records.compiled._core.Chunk",
    .basicsize = sizeof(Chunk),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_HAVE_GC,
    .slots = chunk_slots,
};
