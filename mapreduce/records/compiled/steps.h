/* What row_pairs.c, summaries.c and table.c share.
 *
 * Their functions give new references through pointers.  The caller releases those, whatever the outcome. */
#ifndef RINGREDUCE_STEPS_H
#define RINGREDUCE_STEPS_H

#include "core.h"

/* As `_CODES` in steps/plain_summaries.py. */
enum { COUNT = 'c', SUM = 's', MEAN = 'a', MIN = '<', MAX = '>' };

static inline Outcome made(PyObject *object, PyObject **result) {
    *result = object;
    return object != NULL ? DONE : FAILED;
}

static inline bool is_nan(PyObject *value) { return PyFloat_CheckExact(value) && isnan(PyFloat_AS_DOUBLE(value)); }

static inline bool is_negative_zero(PyObject *value) {
    return PyFloat_CheckExact(value) && float_bits(value) == SIGN_BIT;
}

/* End a shortcut.  Takes the reference to `result`, which may be NULL or half filled unless all went well. */
static inline PyObject *result_or_pure(Outcome outcome, PyObject *result, PyObject *const *args, Py_ssize_t count) {
    if (outcome == DONE) return result;
    Py_XDECREF(result);
    return outcome == FAILED ? NULL : call_pure(args, count);
}

/* summaries.c: the count or exact sum of one result, in few enough bytes to keep one for each key.  Starts as {0}. */
#define TOTAL_PARTS 3
#define MAX_TOTALS 8
typedef struct {
    int64_t integer;
    double parts[TOTAL_PARTS];
    uint32_t count;
    uint8_t size;
    bool has_integer, has_float;
} Total;

#pragma GCC visibility push(hidden)
/* `functions` are bytes of COUNT, SUM or MEAN, one for each total.  If it declines, no total has changed. */
Outcome add_to_totals(Total *totals, PyObject *functions, PyObject *states);
Outcome states_of_totals(const Total *totals, PyObject *functions, PyObject **states);
#pragma GCC visibility pop

#endif
