/* Joins of Python rows: the compiled form of `JoinForm` in steps/plain.py, and of the functions around a join of pairs
 * in interfaces/datasets/verb_functions.py.  All are shortcuts; see interface.py. */
#include "core.h"

/* As in steps/operations.py. */
enum { RIGHT, LEFT, UNMATCHED, SIDES };

/* A group that gives more rows is left to Python, which yields them one at a time. */
#define MAX_JOINED_ROWS 16384

/* `dict.get(row, name)` as a new reference.  A row that is NULL has no columns. */
static inline PyObject *cell_of(PyObject *row, PyObject *name) {
    PyObject *cell = row != NULL ? PyDict_GetItemWithError(row, name) : NULL;
    return cell != NULL ? Py_NewRef(cell) : PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* Return the side that a pair (side, …) names, else SIDES. */
static inline int side_of(PyObject *pair) {
    int64_t side;
    if (!is_pair(pair) || !PyLong_CheckExact(PyTuple_GET_ITEM(pair, 0))) return SIDES;
    return as_int64(PyTuple_GET_ITEM(pair, 0), &side) == DONE && side >= 0 && side < SIDES ? side : SIDES;
}

/* Append (None, cells).  Each source is (side, name), where the side of a key column is None. */
static Outcome add_joined(PyObject *joined, PyObject *sources, PyObject *left, PyObject *right) {
    PyObject *cells = PyTuple_New(PyTuple_GET_SIZE(sources));
    PyObject *with_key = left != NULL && PyDict_Size(left) > 0 ? left : right;
    for (Py_ssize_t i = 0; cells != NULL && i < PyTuple_GET_SIZE(sources); i++) {
        PyObject *source = PyTuple_GET_ITEM(sources, i);
        int side = side_of(source);
        PyObject *cell = cell_of(side == LEFT ? left : side == RIGHT ? right : with_key, PyTuple_GET_ITEM(source, 1));
        PyTuple_SET_ITEM(cells, i, cell);
        if (cell == NULL) Py_CLEAR(cells);
    }
    return append_new(joined, pair_with_new(Py_None, cells));
}

typedef struct {
    PyObject *sources;
    bool keeps_left, keeps_right, is_anti, is_semi;
} Join;

/* The rows of side s are rows[starts[s]] up to rows[starts[s + 1]]. */
static Outcome add_all_joined(PyObject *joined, Join join, PyObject **rows, const Py_ssize_t *starts) {
    Py_ssize_t rights = join.is_semi ? Py_MIN(1, starts[LEFT]) : starts[LEFT], lefts = starts[UNMATCHED] - starts[LEFT];
    if (join.is_anti && rights > 0) return DONE;
    if (rights * lefts > MAX_JOINED_ROWS) return DECLINED;
    for (Py_ssize_t i = starts[LEFT]; i < starts[UNMATCHED]; i++) {
        for (Py_ssize_t k = 0; k < rights; k++) TRY(add_joined(joined, join.sources, rows[i], rows[k]));
        if (rights == 0 && join.keeps_left) TRY(add_joined(joined, join.sources, rows[i], NULL));
    }
    for (Py_ssize_t i = starts[UNMATCHED]; i < starts[SIDES]; i++) TRY(add_joined(joined, join.sources, NULL, rows[i]));
    if (lefts == 0 && join.keeps_right)
        for (Py_ssize_t k = 0; k < rights; k++) TRY(add_joined(joined, join.sources, NULL, rows[k]));
    return DONE;
}

static Outcome join_group(PyObject *joined, Join join, PyObject *values) {
    if (!PyList_CheckExact(values) || PyList_GET_SIZE(values) > MAX_JOINED_ROWS || !PyTuple_CheckExact(join.sources))
        return DECLINED;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(join.sources); i++)
        if (!is_pair(PyTuple_GET_ITEM(join.sources, i))) return DECLINED;
    Py_ssize_t count = PyList_GET_SIZE(values), sizes[SIDES] = {0};
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *value = PyList_GET_ITEM(values, i);
        int side = side_of(value);
        if (side == SIDES || !PyDict_CheckExact(PyTuple_GET_ITEM(value, 1))) return DECLINED;
        sizes[side]++;
    }
    PyObject **rows = PyMem_New(PyObject *, count);
    if (rows == NULL) {
        PyErr_NoMemory();
        return FAILED;
    }
    Py_ssize_t starts[] = {0, sizes[RIGHT], sizes[RIGHT] + sizes[LEFT], count}, next[SIDES];
    memcpy(next, starts, sizeof next);
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *value = PyList_GET_ITEM(values, i);
        rows[next[side_of(value)]++] = PyTuple_GET_ITEM(value, 1);
    }
    Outcome outcome = add_all_joined(joined, join, rows, starts);
    PyMem_Free(rows);
    return outcome;
}

PyObject *core_joined_group(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 7)) return NULL;
    Join join = {args[1], args[2] == Py_True, args[3] == Py_True, args[4] == Py_True, args[5] == Py_True};
    PyObject *joined = PyList_New(0);
    Outcome outcome = joined != NULL ? join_group(joined, join, args[6]) : FAILED;
    if (outcome == DONE) return joined;
    Py_XDECREF(joined);
    return outcome == FAILED ? NULL : call_pure(args, count);
}

/* -- joins of pairs ---------------------------------------------------------------------------------- */

PyObject *core_side_row(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 4)) return NULL;
    PyObject *key_column = args[1], *side = args[2], *pair = args[3];
    if (!is_pair(pair)) return call_pure(args, count);
    PyObject *key = PyTuple_GET_ITEM(pair, 0);
    PyObject *encoded = key == Py_None ? Py_NewRef(Py_None) : core_key_bytes(module, (PyObject *[]){key, Py_False}, 2);
    if (encoded == NULL) return NULL;
    if (encoded == Py_None && key != Py_None) {
        Py_DECREF(encoded);
        return call_pure(args, count);
    }
    PyObject *row = PyDict_New();
    if (row != NULL && (PyDict_SetItem(row, key_column, encoded) < 0 || PyDict_SetItem(row, side, pair) < 0))
        Py_CLEAR(row);
    Py_DECREF(encoded);
    return row;
}

static inline PyObject *value_or_none(PyObject *pair) { return pair == Py_None ? pair : PyTuple_GET_ITEM(pair, 1); }

static inline bool is_pair_or_none(PyObject *cell) { return cell == Py_None || is_pair(cell); }

PyObject *core_joined_pair(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 4)) return NULL;
    if (!PyDict_CheckExact(args[3])) return call_pure(args, count);
    PyObject *left = cell_of(args[3], args[1]), *right = left != NULL ? cell_of(args[3], args[2]) : NULL;
    PyObject *with_key = left != Py_None ? left : right, *pair = NULL;
    if (right != NULL && is_pair(with_key) && is_pair_or_none(right))
        pair = pair_with_new(PyTuple_GET_ITEM(with_key, 0), PyTuple_Pack(2, value_or_none(left), value_or_none(right)));
    else if (right != NULL) pair = call_pure(args, count);
    Py_XDECREF(left);
    Py_XDECREF(right);
    return pair;
}
