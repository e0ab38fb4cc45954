/* Pairs from user code: checking keys, and copying values before the generator resumes (values/keeping.py). */
#include "core.h"

bool is_plain_key(PyObject *key, int depth) {
    int64_t number;
    if (is_str(key) || PyBytes_CheckExact(key) || key == Py_None || PyBool_Check(key)) return true;
    if (PyLong_CheckExact(key)) return as_int64(key, &number) == DONE;
    if (PyFloat_CheckExact(key)) return !isnan(PyFloat_AS_DOUBLE(key));
    if (!PyTuple_CheckExact(key)) return is_atom_key(key);
    if (depth >= MAX_DEPTH) return false;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(key); i++)
        if (!is_plain_key(PyTuple_GET_ITEM(key, i), depth + 1)) return false;
    return true;
}

static Outcome copy_value(PyObject *value, PyObject *atoms, int depth, PyObject **copy);

/* Replace the items of a list or tuple that nobody else holds by their copies. */
static Outcome copy_items(PyObject *sequence, PyObject *atoms, int depth) {
    PyObject **items = PySequence_Fast_ITEMS(sequence), *copy;
    for (Py_ssize_t i = 0; i < PySequence_Fast_GET_SIZE(sequence); i++) {
        if (is_scalar(items[i])) continue;
        TRY(copy_value(items[i], atoms, depth + 1, &copy));
        Py_SETREF(items[i], copy);
    }
    return DONE;
}

/* The same for the values of a dict. */
static Outcome copy_entries(PyObject *dict, PyObject *atoms, int depth) {
    PyObject *key, *value, *copy;
    for (Py_ssize_t position = 0; PyDict_Next(dict, &position, &key, &value);) {
        if (!is_scalar(key) && atom_of(key) == NO_ATOM) return DECLINED;
        if (is_scalar(value)) continue;
        TRY(copy_value(value, atoms, depth + 1, &copy));
        int status = PyDict_SetItem(dict, key, copy);
        Py_DECREF(copy);
        if (status < 0) return FAILED;
    }
    return DONE;
}

static inline Outcome check_atom(PyObject *value, PyObject *atoms) {
    if (is_scalar(value)) return DONE;
    if (is_sequence(value) || PyDict_CheckExact(value)) return DECLINED;
    if (atom_of(value) != NO_ATOM) return DONE;
    int found = PySet_Contains(atoms, (PyObject *)Py_TYPE(value));
    return found < 0 ? FAILED : found ? DONE : DECLINED;
}

static Outcome check_never_changes(PyObject *value, PyObject *atoms) {
    if (!PyTuple_CheckExact(value)) return check_atom(value, atoms);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(value); i++) TRY(check_atom(PyTuple_GET_ITEM(value, i), atoms));
    return DONE;
}

static PyObject *shallow_copy(PyObject *container) {
    if (PyDict_CheckExact(container)) return PyDict_Copy(container);
    if (PyDict_Check(container)) return PyObject_CallOneArg((PyObject *)Py_TYPE(container), container);
    if (PyList_CheckExact(container)) return PyList_GetSlice(container, 0, PY_SSIZE_T_MAX);
    PyObject *copy = PyTuple_New(PyTuple_GET_SIZE(container));
    for (Py_ssize_t i = 0; copy != NULL && i < PyTuple_GET_SIZE(copy); i++)
        PyTuple_SET_ITEM(copy, i, Py_NewRef(PyTuple_GET_ITEM(container, i)));
    return copy;
}

/* Give a new reference to the value if it never changes, else to a deep copy; NULL unless DONE.
 * The shallow copy comes first: an allocation may run a finalizer, which may change the original. */
static Outcome copy_value(PyObject *value, PyObject *atoms, int depth, PyObject **copy) {
    Outcome outcome = check_never_changes(value, atoms);
    *copy = outcome == DONE ? Py_NewRef(value) : NULL;
    if (outcome != DECLINED) return outcome;
    if (depth >= MAX_DEPTH || !(is_sequence(value) || PyDict_CheckExact(value) || is_copied_row(value))) return DECLINED;
    if ((*copy = shallow_copy(value)) == NULL) return FAILED;
    outcome = is_sequence(value) ? copy_items(*copy, atoms, depth) : copy_entries(*copy, atoms, depth);
    if (outcome != DONE) Py_CLEAR(*copy);
    return outcome;
}

PyObject *core_kept(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *value, *atoms, *copy;
    if (!PyArg_ParseTuple(args, "OO!", &value, &PySet_Type, &atoms)) return NULL;
    Outcome outcome = copy_value(value, atoms, 0, &copy);
    return outcome == DONE ? copy : none_unless_failed(outcome);
}

PyObject *core_kept_row(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 3)) return NULL;
    PyObject *copy;
    if (!PyDict_CheckExact(args[2]) && is_marked_row(args[2]) && !is_copied_row(args[2])) {
        if ((copy = PyDict_Copy(args[2])) == NULL) return NULL; /* a plain dict */
        Outcome outcome = copy_entries(copy, args[1], 0);
        if (outcome != DONE) Py_CLEAR(copy);
        return outcome == DECLINED ? call_pure(args, count) : copy;
    }
    return copy_value(args[2], args[1], 0, &copy) == DECLINED ? call_pure(args, count) : copy;
}

bool check_iterator(PyObject *object) {
    if (PyIter_Check(object)) return true;
    PyErr_SetString(PyExc_TypeError, "pairs must come from an iterator");
    return false;
}

/* Give new references to the next key and its kept value.  False: the end, an error, or a declined item. */
bool read_pair(PairReader *reader, PyObject **key, PyObject **value) {
    PyObject *item = PyIter_Next(reader->iterator);
    if (item == NULL) return false;
    PyObject **parts = is_sequence(item) && Py_SIZE(item) == 2 ? PySequence_Fast_ITEMS(item) : NULL;
    if (parts == NULL || !(is_str(parts[0]) || is_plain_key(parts[0], 0))) {
        reader->declined = item;
        return false;
    }
    *key = Py_NewRef(parts[0]);
    *value = Py_NewRef(parts[1]);
    Py_DECREF(item);
    if (is_scalar(*value)) return true;
    PyObject *original = *value;
    if (copy_value(original, reader->atoms, 0, value) == DECLINED)
        *value = PyObject_CallFunctionObjArgs(reader->keep, *key, original, NULL);
    Py_DECREF(original);
    if (*value == NULL) Py_DECREF(*key);
    return *value != NULL;
}

/* Return (declined item,) or (); NULL if an exception is set. */
PyObject *finish_reading(PairReader *reader) {
    PyObject *result = NULL;
    if (!PyErr_Occurred()) result = reader->declined ? PyTuple_Pack(1, reader->declined) : PyTuple_New(0);
    Py_CLEAR(reader->declined);
    return result;
}

PyObject *core_pile(PyObject *Py_UNUSED(module), PyObject *args) {
    PairReader reader = {0};
    PyObject *keys, *values, *key, *value;
    if (!PyArg_ParseTuple(args, "OO!OO!O!", &reader.iterator, &PySet_Type, &reader.atoms, &reader.keep,
                          &PyList_Type, &keys, &PyList_Type, &values) ||
        !check_iterator(reader.iterator))
        return NULL;
    for (bool ok = true; ok && read_pair(&reader, &key, &value);) {
        ok = PyList_Append(keys, key) == 0 && PyList_Append(values, value) == 0;
        Py_DECREF(key);
        Py_DECREF(value);
    }
    return finish_reading(&reader);
}

typedef PyObject *Keeper(PyObject *item, PyObject *atoms, PyObject *own_pair);

/* [keeper(item) for item in items] */
static PyObject *keep_each(Keeper keeper, PyObject *items, PyObject *atoms, PyObject *own_pair) {
    PyObject *iterator = PyObject_GetIter(items), *item;
    if (iterator == NULL) return NULL;
    PyObject *kept = PyList_New(0);
    while (kept != NULL && (item = PyIter_Next(iterator)) != NULL) {
        if (append_new(kept, keeper(item, atoms, own_pair)) != DONE) Py_CLEAR(kept);
        Py_DECREF(item);
    }
    Py_DECREF(iterator);
    if (PyErr_Occurred()) Py_CLEAR(kept);
    return kept;
}

static PyObject *kept_pair(PyObject *pair, PyObject *atoms, PyObject *own_pair) {
    PyObject *copy;
    Outcome outcome = is_pair(pair) ? copy_value(PyTuple_GET_ITEM(pair, 1), atoms, 0, &copy) : DECLINED;
    if (outcome != DONE) return outcome == FAILED ? NULL : PyObject_CallOneArg(own_pair, pair);
    bool is_same = copy == PyTuple_GET_ITEM(pair, 1);
    PyObject *kept = is_same ? Py_NewRef(pair) : PyTuple_Pack(2, PyTuple_GET_ITEM(pair, 0), copy);
    Py_DECREF(copy);
    return kept;
}

static PyObject *kept_pairs(PyObject *pairs, PyObject *atoms, PyObject *own_pair) {
    return keep_each(kept_pair, pairs, atoms, own_pair);
}

PyObject *core_kept_pairs(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pairs, *atoms, *own_pair;
    if (!PyArg_ParseTuple(args, "OO!O", &pairs, &PySet_Type, &atoms, &own_pair)) return NULL;
    return kept_pairs(pairs, atoms, own_pair);
}

PyObject *core_kept_lists(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *results, *atoms, *own_pair;
    if (!PyArg_ParseTuple(args, "OO!O", &results, &PySet_Type, &atoms, &own_pair)) return NULL;
    return keep_each(kept_pairs, results, atoms, own_pair);
}

PyObject *core_are_plain_pairs(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pairs;
    if (!PyArg_ParseTuple(args, "O!", &PyList_Type, &pairs)) return NULL;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(pairs); i++) {
        PyObject *pair = PyList_GET_ITEM(pairs, i);
        if (!is_pair(pair) || !is_plain_key(PyTuple_GET_ITEM(pair, 0), 0)) Py_RETURN_FALSE;
    }
    Py_RETURN_TRUE;
}
