/* Columns of numbers: exact sums and the best rows of groups, and numbers parsed from text.
 *
 * Each row has the 64-bit number of its group, which is checked before it is followed.
 */
#include "core.h"

#include <float.h>

/* Floats are added and divided here only if each operation rounds once, to a double. */
#if FLT_EVAL_METHOD == 0 && !defined(__FAST_MATH__)
#define HAS_EXACT_DOUBLES true
#else
#define HAS_EXACT_DOUBLES false
#endif
/* Sums of smaller floats cannot overflow. */
#define HUGE_FLOAT 0x1p960

typedef struct {
    Py_buffer state, ids, values;
} Sums;

static Outcome wrong_sizes(void) {
    PyErr_SetString(PyExc_ValueError, "each row needs a value and the number of a group");
    return FAILED;
}

static void close_sums(Sums *sums) {
    PyBuffer_Release(&sums->state);
    PyBuffer_Release(&sums->ids);
    PyBuffer_Release(&sums->values);
}

static inline void add_word(void *words, size_t index, uint64_t more) {
    more += word_at(words, index);
    memcpy((char *)words + 8 * index, &more, sizeof more);
}

/* The states of many groups do not fit in the cache, so that of a later row is fetched ahead. */
static inline void prefetch_state(const void *states, size_t state_bytes, const Py_buffer *ids, size_t row) {
    if (row + 3 * AHEAD < (size_t)ids->len / 8)
        __builtin_prefetch((void *)((uintptr_t)states + state_bytes * word_at(ids->buf, row + 3 * AHEAD)), 1);
}

/* -- integers ---------------------------------------------------------------------------------------- */

static inline Outcome add_halves(const Sums sums, size_t width, bool is_signed) {
    size_t count = sums.ids.len / 8, groups = sums.state.len / (16 * width);
    if ((size_t)sums.values.len != 8 * width * count) return wrong_sizes();
    for (size_t row = 0; row < count; row++) {
        uint64_t id = word_at(sums.ids.buf, row);
        if (id >= groups) return wrong_sizes();
        prefetch_state(sums.state.buf, 16 * width, &sums.ids, row);
        for (size_t word = 0; word < width; word++) {
            uint64_t value = word_at(sums.values.buf, row * width + word);
            uint64_t upper = is_signed && word + 1 == width ? (uint64_t)((int64_t)value >> 32) : value >> 32;
            add_word(sums.state.buf, 2 * (id * width + word), (uint32_t)value);
            add_word(sums.state.buf, 2 * (id * width + word) + 1, upper);
        }
    }
    return DONE;
}

static Outcome count_rows(const Sums sums) {
    for (size_t row = 0; row < (size_t)sums.ids.len / 8; row++) {
        uint64_t id = word_at(sums.ids.buf, row);
        if (id >= (size_t)sums.state.len / 8) return wrong_sizes();
        prefetch_state(sums.state.buf, 8, &sums.ids, row);
        add_word(sums.state.buf, id, 1);
    }
    return DONE;
}

PyObject *core_add_integers(PyObject *Py_UNUSED(module), PyObject *args) {
    Sums sums;
    int width, is_signed;
    if (!PyArg_ParseTuple(args, "w*y*y*ip", &sums.state, &sums.ids, &sums.values, &width, &is_signed)) return NULL;
    Outcome outcome = width < 0 || width > 4    ? wrong_sizes()
                      : width == 0              ? count_rows(sums)
                      : width == 1 && is_signed ? add_halves(sums, 1, true)
                                                : add_halves(sums, width, is_signed);
    close_sums(&sums);
    return none_unless_failed(outcome);
}

/* -- floats ------------------------------------------------------------------------------------------ */

/* Add to `*sum`, and return exactly what rounding has dropped (Knuth's TwoSum). */
static inline double two_sum(double *sum, double term) {
    double before = *sum, after = *sum = before + term, taken = after - before;
    return (before - (after - taken)) + (term - taken);
}

static Outcome add_floats(const Sums sums, Buffer *left_over) {
    size_t count = sums.ids.len / 8, groups = sums.state.len / 16;
    if (!HAS_EXACT_DOUBLES) return DECLINED;
    if (sums.values.len != sums.ids.len) return wrong_sizes();
    for (size_t row = 0; row < count; row++) {
        uint64_t id = word_at(sums.ids.buf, row);
        if (id >= groups) return wrong_sizes();
        prefetch_state(sums.state.buf, 16, &sums.ids, row);
        double high, low, rest;
        char *pair = (char *)sums.state.buf + 16 * id;
        memcpy(&rest, (char *)sums.values.buf + 8 * row, 8);
        if (fabs(rest) < HUGE_FLOAT) {
            memcpy(&high, pair, 8);
            memcpy(&low, pair + 8, 8);
            rest = two_sum(&low, two_sum(&high, rest));
            if (__builtin_expect(rest != 0, 0)) { /* make room in the lower float */
                low = two_sum(&high, low);
                rest = two_sum(&low, rest);
            }
            memcpy(pair, &high, 8);
            memcpy(pair + 8, &low, 8);
            if (rest == 0) continue;
        }
        TRY(put(left_over, &id, sizeof id));
        TRY(put(left_over, &rest, sizeof rest));
    }
    return DONE;
}

PyObject *core_add_floats(PyObject *Py_UNUSED(module), PyObject *args) {
    Sums sums;
    Buffer left_over = {0};
    if (!PyArg_ParseTuple(args, "w*y*y*", &sums.state, &sums.ids, &sums.values)) return NULL;
    Outcome outcome = add_floats(sums, &left_over);
    close_sums(&sums);
    return finish_buffer(&left_over, outcome);
}

/* -- the best rows ----------------------------------------------------------------------------------- */

typedef struct {
    int64_t code, row;
} Candidate;

/* A group's candidates so far.  Once they fill their room, they are a heap with the worst at its root. */
typedef struct {
    uint32_t start, room, size;
} Heap;

static inline bool is_worse(Candidate one, Candidate other) {
    return one.code != other.code ? one.code > other.code : one.row > other.row;
}

static inline void sift_down(Candidate *heap, size_t size, size_t at, Candidate item) {
    for (size_t child; (child = 2 * at + 1) < size; at = child) {
        child += child + 1 < size && is_worse(heap[child + 1], heap[child]);
        if (!is_worse(heap[child], item)) break;
        heap[at] = heap[child];
    }
    heap[at] = item;
}

static void keep_best(const Py_buffer *ids, const Py_buffer *codes, Heap *heaps, Candidate *all) {
    for (Py_ssize_t row = 0; row < ids->len / 8; row++) {
        prefetch_state(heaps, sizeof *heaps, ids, row);
        if (row + AHEAD < ids->len / 8) __builtin_prefetch(all + heaps[word_at(ids->buf, row + AHEAD)].start, 1);
        Heap *of = &heaps[word_at(ids->buf, row)];
        Candidate *heap = all + of->start, item = {(int64_t)word_at(codes->buf, row), row};
        if (of->size == of->room) {
            if (item.code < heap[0].code) sift_down(heap, of->size, 0, item);
            continue;
        }
        heap[of->size++] = item;
        for (size_t at = of->size == of->room ? of->size / 2 : 0; at--;) sift_down(heap, of->size, at, heap[at]);
    }
}

static Outcome best_rows(const Py_buffer *ids, const Py_buffer *codes, Heap *heaps, size_t groups, size_t n, Buffer *rows) {
    size_t total = 0;
    for (Py_ssize_t row = 0; row < ids->len / 8; row++) {
        uint64_t id = word_at(ids->buf, row);
        if (id >= groups) return wrong_sizes();
        prefetch_state(heaps, sizeof *heaps, ids, row);
        heaps[id].room += heaps[id].room < n;
    }
    for (size_t id = 0; id < groups; total += heaps[id++].room) heaps[id].start = (uint32_t)total;
    TRY(reserve(rows, 8 * total));
    Candidate *all = PyMem_New(Candidate, total);
    if (all == NULL) {
        PyErr_NoMemory();
        return FAILED;
    }
    keep_best(ids, codes, heaps, all);
    for (const Heap *of = heaps; of < heaps + groups; of++)
        for (size_t size = of->size; size--;) {
            Candidate *heap = all + of->start;
            memcpy(rows->data + 8 * (of->start + size), &heap[0].row, 8);
            sift_down(heap, size, 0, heap[size]);
        }
    rows->size = 8 * total;
    PyMem_Free(all);
    return DONE;
}

PyObject *core_best_rows(PyObject *Py_UNUSED(module), PyObject *args) {
    Py_buffer ids, codes;
    Py_ssize_t groups, n;
    Buffer rows = {0};
    if (!PyArg_ParseTuple(args, "y*y*nn", &ids, &codes, &groups, &n)) return NULL;
    Outcome outcome = ids.len != codes.len || ids.len / 8 > INT32_MAX || groups < 0 || n < 1 ? wrong_sizes() : DONE;
    Heap *heaps = outcome == DONE ? PyMem_Calloc(groups, sizeof *heaps) : NULL;
    if (heaps != NULL) outcome = best_rows(&ids, &codes, heaps, groups, n, &rows);
    else if (outcome == DONE) outcome = (PyErr_NoMemory(), FAILED);
    PyMem_Free(heaps);
    PyBuffer_Release(&ids);
    PyBuffer_Release(&codes);
    return finish_buffer(&rows, outcome);
}

/* -- parsing ----------------------------------------------------------------------------------------- */

/* A float holds 15 digits and their power of ten exactly, so their quotient is rounded once (Clinger 1990). */
static inline Outcome parse(Span text, bool is_float, char *out) {
    static const double powers[] = {1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15};
    if (!text.size) return DECLINED;
    const unsigned char *end = text.data + text.size, *point = NULL;
    uint64_t is_negative = text.data[0] == '-', number = 0;
    for (const unsigned char *at = text.data + is_negative; at < end; at++) {
        unsigned digit = *at - '0';
        if (digit <= 9) number = 10 * number + digit;
        else if (*at == '.' && is_float && point == NULL) point = at;
        else return DECLINED;
    }
    size_t digits = text.size - is_negative - (point != NULL);
    if (!digits || digits > (is_float ? 15 : 18)) return DECLINED;
    if (is_float) {
        double value = (double)(int64_t)number / powers[point != NULL ? end - point - 1 : 0];
        memcpy(&number, &value, 8);
        number |= is_negative << 63;
    } else if (is_negative) {
        number = -number;
    }
    memcpy(out, &number, 8);
    return DONE;
}

PyObject *core_parse_numbers(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pair;
    int is_float;
    Column column = {0};
    if (!PyArg_ParseTuple(args, "Op", &pair, &is_float) || !open_column(pair, &column)) return NULL;
    PyObject *numbers = PyBytes_FromStringAndSize(NULL, 8 * column.count);
    Outcome outcome = numbers == NULL ? FAILED : HAS_EXACT_DOUBLES ? DONE : DECLINED;
    for (size_t row = 0; outcome == DONE && row < column.count; row++) {
        Span text;
        if ((outcome = value_at(&column, row, &text)) == DONE)
            outcome = parse(text, is_float, PyBytes_AS_STRING(numbers) + 8 * row);
    }
    close_column(&column);
    if (outcome != DONE) Py_XSETREF(numbers, none_unless_failed(outcome));
    return numbers;
}
