/* The groups of `aggregate` and `top`: the compiled form of steps/plain_summaries.py and steps/sums.py.
 *
 * All functions are shortcuts; see interface.py.  They give the very states that Python gives, so a group that one
 * declines, such as a sum beyond 64 bits, goes on in Python, and peers with and without the core write equal runs.
 */
#include "steps.h"

#define MAX_PARTS 48
/* No list is long enough for a sum of such floats to overflow. */
#define MAX_TERM 1e280
/* The best rows are kept in order by insertion.  For more, Python's heap is quicker. */
#define MAX_BEST_ROWS 2048

static inline bool is_integer(PyObject *value) { return PyLong_CheckExact(value) || PyBool_Check(value); }

static inline bool is_number(PyObject *value) { return PyFloat_CheckExact(value) || is_integer(value); }

/* -- exact sums -------------------------------------------------------------------------------------- */

/* The floats add up to the sum of `parts`, which are not zero, ascend in size, and share no binary digit.
 * See Shewchuk, "Adaptive Precision Floating-Point Arithmetic and Fast Robust Geometric Predicates". */
typedef struct {
    int64_t count, integer;
    bool has_integer, has_float;
    int size;
    double *parts;
} Sum;

/* Return a + b, and give what its rounding has lost. */
static inline double two_sum(double a, double b, double *lost) {
    double sum = a + b, b_in_sum = sum - a;
    *lost = (a - (sum - b_in_sum)) + (b - b_in_sum);
    return sum;
}

static inline Outcome add_float(Sum *sum, double number) {
    if (!HAS_EXACT_DOUBLES || !(fabs(number) <= MAX_TERM) || sum->size == MAX_PARTS) return DECLINED;
    int size = 0;
    for (int i = 0; i < sum->size; i++) {
        double lost;
        number = two_sum(number, sum->parts[i], &lost);
        if (lost != 0) sum->parts[size++] = lost;
    }
    if (number != 0) sum->parts[size++] = number;
    sum->size = size;
    return DONE;
}

static double nearest_float(const Sum *sum) {
    double near = 0, lost = 0;
    int below = sum->size;
    while (below > 0 && lost == 0) near = two_sum(near, sum->parts[--below], &lost);
    if (below == 0 || (lost < 0) != (sum->parts[below - 1] < 0)) return near;
    /* If `lost` is half the way to the next float, the smaller parts break that tie. */
    double next = near + 2 * lost;
    return next - near == 2 * lost ? next : near;
}

static inline Outcome add_integer(int64_t *total, PyObject *value) {
    int64_t number;
    TRY(is_integer(value) ? as_int64(value, &number) : DECLINED);
    return __builtin_add_overflow(*total, number, total) ? DECLINED : DONE;
}

static inline Outcome add_term(Sum *sum, PyObject *term) {
    if (PyFloat_CheckExact(term)) {
        sum->has_float = true;
        return add_float(sum, PyFloat_AS_DOUBLE(term));
    }
    sum->has_integer = true;
    return add_integer(&sum->integer, term);
}

/* A state is None, one term, or (count, *terms). */
static inline Outcome add_state(Sum *sum, PyObject *state) {
    if (state == Py_None) return DONE;
    if (!PyTuple_CheckExact(state))
        return __builtin_add_overflow(sum->count, 1, &sum->count) ? DECLINED : add_term(sum, state);
    TRY(PyTuple_GET_SIZE(state) > 1 ? add_integer(&sum->count, PyTuple_GET_ITEM(state, 0)) : DECLINED);
    for (Py_ssize_t i = 1; i < PyTuple_GET_SIZE(state); i++) TRY(add_term(sum, PyTuple_GET_ITEM(state, i)));
    return DONE;
}

/* As `shortened`: each float is the nearest to what those before it leave. */
static Outcome state_of_sum(Sum *sum, PyObject **state) {
    double terms[MAX_PARTS] = {0};
    int size = 0;
    for (; sum->size > 0; size++) {
        if (size == MAX_PARTS) return DECLINED;
        terms[size] = nearest_float(sum);
        TRY(add_float(sum, -terms[size]));
    }
    if (sum->has_float && size == 0) size = 1;
    TRY(made(PyTuple_New(1 + sum->has_integer + size), state));
    PyObject_GC_UnTrack(*state); /* numbers are in no cycle */
    PyObject **item = PySequence_Fast_ITEMS(*state);
    TRY(made(PyLong_FromLongLong(sum->count), item++));
    if (sum->has_integer) TRY(made(PyLong_FromLongLong(sum->integer), item++));
    for (int i = 0; i < size; i++) TRY(made(PyFloat_FromDouble(terms[i]), item++));
    return DONE;
}

static Outcome result_of_sum(Sum *sum, int function, PyObject **result) {
    if (function == SUM && !sum->has_float) return made(PyLong_FromLongLong(sum->integer), result);
    int64_t low = sum->integer % (INT64_C(1) << 32); /* each half is a float */
    TRY(add_float(sum, (double)low));
    TRY(add_float(sum, (double)(sum->integer - low)));
    double total = nearest_float(sum);
    return made(PyFloat_FromDouble(function == MEAN ? total / (double)sum->count : total), result);
}

/* -- totals ------------------------------------------------------------------------------------------ */

static inline Sum sum_of_total(const Total *total, double *parts) {
    memcpy(parts, total->parts, sizeof total->parts);
    return (Sum){total->count, total->integer, total->has_integer, total->has_float, total->size, parts};
}

Outcome add_to_totals(Total *totals, PyObject *functions, PyObject *states) {
    Py_ssize_t width = PyBytes_GET_SIZE(functions);
    if (!PyTuple_CheckExact(states) || PyTuple_GET_SIZE(states) != width) return DECLINED;
    Total added[MAX_TOTALS];
    for (Py_ssize_t i = 0; i < width; i++) {
        double parts[MAX_PARTS];
        Sum sum = sum_of_total(&totals[i], parts);
        PyObject *state = PyTuple_GET_ITEM(states, i);
        TRY(PyBytes_AS_STRING(functions)[i] == COUNT ? add_integer(&sum.integer, state) : add_state(&sum, state));
        if (sum.size > TOTAL_PARTS || (uint64_t)sum.count > UINT32_MAX) return DECLINED;
        /* `states_of_totals` cannot decline, so the whole sum must be a valid term. */
        if (sum.size > 0 && fabs(parts[sum.size - 1]) > MAX_TERM / 4) return DECLINED;
        added[i] = (Total){sum.integer, {0}, sum.count, sum.size, sum.has_integer, sum.has_float};
        memcpy(added[i].parts, parts, sizeof added[i].parts);
    }
    for (Py_ssize_t i = 0; i < width; i++) totals[i] = added[i];
    return DONE;
}

Outcome states_of_totals(const Total *totals, PyObject *functions, PyObject **states) {
    TRY(made(PyTuple_New(PyBytes_GET_SIZE(functions)), states));
    PyObject_GC_UnTrack(*states); /* numbers are in no cycle */
    for (Py_ssize_t i = 0; i < PyBytes_GET_SIZE(functions); i++) {
        double parts[MAX_PARTS];
        Sum sum = sum_of_total(&totals[i], parts);
        PyObject **state = &PySequence_Fast_ITEMS(*states)[i];
        if (PyBytes_AS_STRING(functions)[i] == COUNT) TRY(made(PyLong_FromLongLong(sum.integer), state));
        else if (sum.count == 0) *state = Py_NewRef(Py_None);
        else TRY(state_of_sum(&sum, state));
    }
    return DONE;
}

/* -- order ------------------------------------------------------------------------------------------- */

/* Tell whether one value is strictly better than another.  As in `_order`, -0.0 is less than any other zero. */
static Outcome beats(PyObject *one, PyObject *other, bool wants_smallest, bool *is_better) {
    PyObject *low = wants_smallest ? one : other, *high = wants_smallest ? other : one;
    if (is_number(low) && is_number(high)) {
        if (is_nan(low) || is_nan(high)) return DECLINED;
    } else if (Py_TYPE(low) != Py_TYPE(high)) {
        return DECLINED;
    } else if (!is_str(low) && !PyBytes_CheckExact(low) && (atom_of(low) == NO_ATOM || atom_of(high) == NO_ATOM)) {
        return DECLINED;
    }
    int is_less = PyObject_RichCompareBool(low, high, is_negative_zero(low) && !is_negative_zero(high) ? Py_LE : Py_LT);
    *is_better = is_less > 0;
    if (is_less >= 0) return DONE;
    if (!PyErr_ExceptionMatches(PyExc_TypeError) && !PyErr_ExceptionMatches(PyExc_ArithmeticError)) return FAILED;
    PyErr_Clear(); /* such as times with and without a zone: Python has the message */
    return DECLINED;
}

/* -- groups ------------------------------------------------------------------------------------------ */

/* Whether it is (a key of rows, a list of values).  The key of an announcement is a number. */
static inline bool is_group(PyObject *group) {
    return is_pair(group) && PyTuple_CheckExact(PyTuple_GET_ITEM(group, 0)) &&
           PyList_CheckExact(PyTuple_GET_ITEM(group, 1));
}

static inline PyObject *state_at(PyObject *values, Py_ssize_t row, Py_ssize_t column) {
    return PyTuple_GET_ITEM(PyList_GET_ITEM(values, row), column);
}

static Outcome merge_counts(PyObject *values, Py_ssize_t column, PyObject **merged) {
    int64_t total = 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) TRY(add_integer(&total, state_at(values, i, column)));
    return made(PyLong_FromLongLong(total), merged);
}

static Outcome merge_extremes(PyObject *values, Py_ssize_t column, bool wants_smallest, PyObject **merged) {
    PyObject *best = Py_None;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) {
        PyObject *state = state_at(values, i, column);
        bool is_better = best == Py_None;
        if (!is_better && state != Py_None) TRY(beats(state, best, wants_smallest, &is_better));
        if (is_better) best = state;
    }
    return made(Py_NewRef(best), merged);
}

static Outcome merge(PyObject *values, Py_ssize_t column, int function, bool is_final, PyObject **merged) {
    if (function == COUNT) return merge_counts(values, column, merged);
    if (function == MIN || function == MAX) return merge_extremes(values, column, function == MIN, merged);
    double parts[MAX_PARTS];
    Sum sum = {.parts = parts};
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) TRY(add_state(&sum, state_at(values, i, column)));
    if (sum.count == 0) return made(Py_NewRef(Py_None), merged);
    return is_final ? result_of_sum(&sum, function, merged) : state_of_sum(&sum, merged);
}

/* Give the merged states of a group or, if `is_final`, the cells of its key and its results. */
static Outcome merge_group(PyObject *functions, bool is_final, PyObject *group, PyObject **merged) {
    if (!PyBytes_CheckExact(functions) || !is_group(group)) return DECLINED;
    PyObject *key = PyTuple_GET_ITEM(group, 0), *values = PyTuple_GET_ITEM(group, 1);
    Py_ssize_t width = PyBytes_GET_SIZE(functions), first = is_final ? PyTuple_GET_SIZE(key) : 0;
    if (!is_final && PyList_GET_SIZE(values) < 2) return DECLINED; /* Python leaves a single value as it is */
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) {
        PyObject *states = streamed_item(values, i);
        if (!PyTuple_CheckExact(states) || PyTuple_GET_SIZE(states) != width) return DECLINED;
    }
    TRY(made(PyTuple_New(first + width), merged));
    PyObject **cells = PySequence_Fast_ITEMS(*merged);
    for (Py_ssize_t i = 0; i < first; i++) cells[i] = Py_NewRef(PyTuple_GET_ITEM(key, i));
    for (Py_ssize_t i = 0; i < width; i++)
        TRY(merge(values, i, PyBytes_AS_STRING(functions)[i], is_final, &cells[first + i]));
    return DONE;
}

PyObject *core_aggregate_group(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 4)) return NULL;
    bool is_final = args[2] == Py_True;
    PyObject *group = args[3], *merged = NULL, *pairs = NULL;
    Outcome outcome = merge_group(args[1], is_final, group, &merged);
    if (outcome == DONE) outcome = made(PyList_New(0), &pairs);
    if (outcome == DONE)
        outcome = append_new(pairs, PyTuple_Pack(2, is_final ? Py_None : PyTuple_GET_ITEM(group, 0), merged));
    Py_XDECREF(merged);
    return result_or_pure(outcome, pairs, args, count);
}

/* Borrowed from a group's values. */
typedef struct {
    PyObject *row, *cell;
} Ranked;

/* The best rows so far, the best first.  Of equal ones, the earlier is the better. */
typedef struct {
    Ranked *rows;
    Py_ssize_t size, capacity;
    bool wants_smallest;
} Ranking;

static Outcome rank_row(Ranking *ranking, PyObject *row, PyObject *column) {
    PyObject *cell = PyDict_CheckExact(row) ? PyDict_GetItemWithError(row, column) : NULL;
    if (cell == NULL) return PyErr_Occurred() ? FAILED : DECLINED;
    Py_ssize_t low = 0, high = ranking->size;
    /* The search begins at the last row, which most rows do not beat. */
    for (Py_ssize_t middle = high - 1; low < high; middle = (low + high) / 2) {
        bool is_better;
        TRY(beats(cell, ranking->rows[middle].cell, ranking->wants_smallest, &is_better));
        if (is_better) high = middle;
        else low = middle + 1;
    }
    if (low == ranking->capacity) return DONE;
    if (ranking->size < ranking->capacity) ranking->size++;
    memmove(ranking->rows + low + 1, ranking->rows + low, (ranking->size - low - 1) * sizeof(Ranked));
    ranking->rows[low] = (Ranked){row, cell};
    return DONE;
}

/* `tuple(map(row.get, names))` */
static PyObject *cells_of(PyObject *row, PyObject *names) {
    PyObject *cells = PyTuple_New(PyTuple_GET_SIZE(names));
    for (Py_ssize_t i = 0; cells != NULL && i < PyTuple_GET_SIZE(names); i++) {
        PyObject *cell = PyDict_GetItemWithError(row, PyTuple_GET_ITEM(names, i));
        if (cell == NULL && PyErr_Occurred()) Py_CLEAR(cells);
        else PyTuple_SET_ITEM(cells, i, Py_NewRef(cell != NULL ? cell : Py_None));
    }
    return cells;
}

static Outcome rank_group(Ranking *ranking, PyObject *column, PyObject *names, PyObject *group, PyObject **pairs) {
    PyObject *key = PyTuple_GET_ITEM(group, 0), *values = PyTuple_GET_ITEM(group, 1);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) TRY(rank_row(ranking, streamed_item(values, i), column));
    TRY(made(PyList_New(0), pairs));
    for (Py_ssize_t i = 0; i < ranking->size; i++) {
        PyObject *row = ranking->rows[i].row;
        if (PyTuple_CheckExact(names)) TRY(append_new(*pairs, pair_with_new(Py_None, cells_of(row, names))));
        else TRY(append_new(*pairs, PyTuple_Pack(2, key, row)));
    }
    return DONE;
}

PyObject *core_top_group(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (!check_count(count, 6)) return NULL;
    PyObject *group = args[5], *pairs = NULL;
    int64_t wanted;
    if (!is_group(group) || !PyLong_CheckExact(args[1]) || as_int64(args[1], &wanted) != DONE)
        return call_pure(args, count);
    wanted = Py_MIN(wanted, PyList_GET_SIZE(PyTuple_GET_ITEM(group, 1)));
    if (wanted < 1 || wanted > MAX_BEST_ROWS) return call_pure(args, count);
    Ranking ranking = {PyMem_New(Ranked, wanted), 0, wanted, args[3] == Py_True};
    if (ranking.rows == NULL) return PyErr_NoMemory();
    Outcome outcome = rank_group(&ranking, args[2], args[4], group, &pairs);
    PyMem_Free(ranking.rows);
    return result_or_pure(outcome, pairs, args, count);
}
