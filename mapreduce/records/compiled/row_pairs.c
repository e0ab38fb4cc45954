/* The pair that a ready-made step shuffles for a dict: the compiled form of `PlainForm.map` in steps/plain.py.
 *
 * Python notes the columns and the types of keys that it meets.  These shortcuts take rows that have no new ones.
 */
#include "steps.h"

static bool is_plain_value(PyObject *value, int depth) {
    if (is_scalar(value)) return true;
    if (depth >= MAX_DEPTH) return false;
    if (is_sequence(value)) {
        for (Py_ssize_t i = 0; i < Py_SIZE(value); i++)
            if (!is_plain_value(PySequence_Fast_GET_ITEM(value, i), depth + 1)) return false;
        return true;
    }
    if (!PyDict_CheckExact(value)) return atom_of(value) != NO_ATOM;
    PyObject *name, *cell;
    for (Py_ssize_t position = 0; PyDict_Next(value, &position, &name, &cell);)
        if (!is_scalar(name) || !is_plain_value(cell, depth + 1)) return false;
    return true;
}

/* Python must note each new column, and refuses some values even in a column that no result needs. */
static Outcome check_row(PyObject *row, PyObject *seen) {
    if (!PyDict_CheckExact(row)) return DECLINED;
    PyObject *name, *cell;
    for (Py_ssize_t position = 0; PyDict_Next(row, &position, &name, &cell);) {
        if (!is_str(name) || !is_plain_value(cell, 1)) return DECLINED;
        int is_seen = PySet_Contains(seen, name);
        if (is_seen <= 0) return is_seen < 0 ? FAILED : DECLINED;
    }
    return DONE;
}

/* Give a new reference to a row's cell, if it has one of the types in `field`: (name, types).
 * Python gives a time in a zone's repeated hour a fixed offset. */
static Outcome take_cell(PyObject *row, PyObject *field, PyObject **cell) {
    if (!is_pair(field) || !PyTuple_CheckExact(PyTuple_GET_ITEM(field, 1))) return DECLINED;
    PyObject *types = PyTuple_GET_ITEM(field, 1), *found = PyDict_GetItemWithError(row, PyTuple_GET_ITEM(field, 0));
    if (found == NULL && PyErr_Occurred()) return FAILED;
    *cell = Py_NewRef(found != NULL ? found : Py_None);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(types); i++)
        if (PyTuple_GET_ITEM(types, i) == (PyObject *)Py_TYPE(*cell)) return check_unambiguous(*cell);
    return DECLINED;
}

/* Give (the row's key, NULL). */
static Outcome begin_pair(PyObject *row, PyObject *seen, PyObject *fields, PyObject **pair) {
    TRY(PyTuple_CheckExact(fields) ? check_row(row, seen) : DECLINED);
    TRY(made(PyTuple_New(2), pair));
    TRY(made(PyTuple_New(PyTuple_GET_SIZE(fields)), PySequence_Fast_ITEMS(*pair)));
    PyObject **cells = PySequence_Fast_ITEMS(PyTuple_GET_ITEM(*pair, 0));
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(fields); i++) {
        TRY(take_cell(row, PyTuple_GET_ITEM(fields, i), &cells[i]));
        if (is_negative_zero(cells[i])) return DECLINED; /* Python puts it in the group of 0.0 */
    }
    return DONE;
}

static Outcome first_state(PyObject *row, int function, PyObject *field, PyObject **state) {
    if (field == Py_None) return made(PyLong_FromLong(1), state);
    TRY(take_cell(row, field, state));
    PyObject *cell = *state;
    if (function == COUNT) *state = PyLong_FromLong(cell != Py_None);
    else if ((function == MIN || function == MAX) && is_nan(cell)) *state = Py_NewRef(Py_None);
    else return DONE;
    Py_DECREF(cell);
    return *state != NULL ? DONE : FAILED;
}

static Outcome first_states(PyObject *row, PyObject *functions, PyObject *fields, PyObject **states) {
    if (!PyBytes_CheckExact(functions) || !PyTuple_CheckExact(fields) || Py_SIZE(functions) != Py_SIZE(fields))
        return DECLINED;
    TRY(made(PyTuple_New(PyTuple_GET_SIZE(fields)), states));
    PyObject **items = PySequence_Fast_ITEMS(*states);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(fields); i++)
        TRY(first_state(row, PyBytes_AS_STRING(functions)[i], PyTuple_GET_ITEM(fields, i), &items[i]));
    return DONE;
}

PyObject *core_aggregate_pair(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 6)) return NULL;
    PyObject *row = args[5], *pair = NULL;
    Outcome outcome = begin_pair(row, args[1], args[2], &pair);
    if (outcome == DONE) outcome = first_states(row, args[3], args[4], PySequence_Fast_ITEMS(pair) + 1);
    return result_or_pure(outcome, pair, args, count);
}

PyObject *core_top_pair(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 5)) return NULL;
    PyObject *row = args[4], *pair = NULL, *cell = NULL;
    Outcome outcome = begin_pair(row, args[1], args[2], &pair);
    if (outcome == DONE) outcome = take_cell(row, args[3], &cell);
    if (outcome == DONE && (cell == Py_None || is_nan(cell))) outcome = DECLINED; /* such a row has no pair */
    if (outcome == DONE) PyTuple_SET_ITEM(pair, 1, Py_NewRef(row));
    Py_XDECREF(cell);
    return result_or_pure(outcome, pair, args, count);
}

/* Give a copy of a row with only the columns in the set `sent`, or with all if that is None. */
static Outcome narrow_row(PyObject *row, PyObject *sent, PyObject **narrow) {
    if (sent == Py_None) return made(PyDict_Copy(row), narrow);
    TRY(made(PyDict_New(), narrow));
    PyObject *name, *cell;
    for (Py_ssize_t position = 0; PyDict_Next(row, &position, &name, &cell);) {
        if (!is_str(name)) return DECLINED; /* a finalizer may have changed the row since its check */
        int is_sent = PySet_Contains(sent, name);
        if (is_sent < 0 || (is_sent && PyDict_SetItem(*narrow, name, cell) < 0)) return FAILED;
    }
    return DONE;
}

PyObject *core_join_pair(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 6)) return NULL;
    PyObject *row = args[5], *pair = NULL, *narrow = NULL;
    Outcome outcome = begin_pair(row, args[1], args[2], &pair);
    if (outcome == DONE) outcome = narrow_row(row, args[4], &narrow);
    if (outcome == DONE) outcome = made(PyTuple_Pack(2, args[3], narrow), PySequence_Fast_ITEMS(pair) + 1);
    Py_XDECREF(narrow);
    return result_or_pure(outcome, pair, args, count);
}
