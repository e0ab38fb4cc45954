/* Columns of strings in Arrow's layout: value i is data[offsets[i]:offsets[i + 1]], with 32-bit offsets.
 *
 * User code can build such buffers by hand, so every offset is checked before it is followed.
 */
#include "core.h"

#ifdef __SSE2__
#include <emmintrin.h>
#endif

/* Values up to this size are copied by one fixed move, which is far cheaper than a call. */
#define MOVE_BYTES 48

typedef struct {
    Buffer offsets, data;
} Builder;

/* Append bytes that lie within `source`. */
static inline Outcome append(Buffer *buffer, Span value, const Py_buffer *source) {
    TRY(reserve(buffer, value.size + MOVE_BYTES));
    if (value.size <= MOVE_BYTES && (unsigned char *)source->buf + source->len - value.data >= MOVE_BYTES)
        memcpy(buffer->data + buffer->size, value.data, MOVE_BYTES);
    else if (value.size) memcpy(buffer->data + buffer->size, value.data, value.size);
    buffer->size += value.size;
    return DONE;
}

static inline Outcome put_offset(Builder *builder) {
    int32_t offset = (int32_t)builder->data.size;
    return builder->data.size > INT32_MAX ? DECLINED : put(&builder->offsets, &offset, sizeof offset);
}

/* Free a builder, and return (offsets, data) if all went well. */
static PyObject *finish_column(Builder *builder, Outcome outcome) {
    if (outcome == DONE) outcome = put_offset(builder);
    PyObject *offsets = finish_buffer(&builder->offsets, outcome), *data = finish_buffer(&builder->data, outcome);
    if (outcome == DONE) return Py_BuildValue("NN", offsets, data);
    Py_XDECREF(data);
    return offsets;
}

/* -- taking and joining ------------------------------------------------------------------------------ */

static inline uint64_t position_at(const Py_buffer *positions, size_t index) {
    uint64_t position;
    memcpy(&position, (char *)positions->buf + 8 * index, sizeof position);
    return position;
}

/* Each value costs two cache misses, for its offset and its bytes; both are prefetched. */
static Outcome take(const Column *column, const Py_buffer *positions, Builder *builder) {
    size_t count = positions->len / 8;
    Span value;
    for (size_t i = 0; i < count; i++) {
        if (i + 2 * AHEAD < count) {
            uintptr_t later = (uintptr_t)column->offsets.buf + 4 * position_at(positions, i + 2 * AHEAD);
            __builtin_prefetch((void *)later);
            TRY(value_at(column, position_at(positions, i + AHEAD), &value));
            __builtin_prefetch(value.data);
        }
        TRY(value_at(column, position_at(positions, i), &value));
        TRY(put_offset(builder));
        TRY(append(&builder->data, value, &column->data));
    }
    return DONE;
}

PyObject *core_take_strings(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pair;
    Py_buffer positions;
    Column column = {0};
    Builder builder = {0};
    if (!PyArg_ParseTuple(args, "Oy*", &pair, &positions)) return NULL;
    Outcome outcome = open_column(pair, &column) ? take(&column, &positions, &builder) : FAILED;
    close_column(&column);
    PyBuffer_Release(&positions);
    return finish_column(&builder, outcome);
}

static Outcome join(PyObject *pairs, Column *columns, Py_ssize_t rows, Builder *builder) {
    Py_ssize_t width = PyTuple_GET_SIZE(pairs);
    for (Py_ssize_t i = 0; i < width; i++)
        if (!open_column(PyTuple_GET_ITEM(pairs, i), &columns[i])) return FAILED;
    for (Py_ssize_t row = 0; row < rows; row++) {
        TRY(put_offset(builder));
        for (Column *column = columns; column < columns + width; column++) {
            Span value;
            TRY(value_at(column, column->count == 1 ? 0 : row, &value));
            TRY(append(&builder->data, value, &column->data));
        }
    }
    return DONE;
}

PyObject *core_join_strings(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pairs;
    Py_ssize_t rows;
    if (!PyArg_ParseTuple(args, "O!n", &PyTuple_Type, &pairs, &rows)) return NULL;
    Column *columns = PyMem_Calloc(PyTuple_GET_SIZE(pairs), sizeof *columns);
    if (columns == NULL) return PyErr_NoMemory();
    Builder builder = {0};
    Outcome outcome = join(pairs, columns, rows, &builder);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(pairs); i++) close_column(&columns[i]);
    PyMem_Free(columns);
    return finish_column(&builder, outcome);
}

/* -- CSV --------------------------------------------------------------------------------------------- */

typedef struct {
    Py_buffer text;
    int delimiter, quote;
    const char *is_wanted;
    Py_ssize_t width;
} Csv;

/* Return the first newline or `wanted` byte from `at` on.  The text ends with a newline. */
static inline const unsigned char *find(const unsigned char *at, const unsigned char *end, unsigned char wanted) {
#ifdef __SSE2__ /* most fields are so short that calling memchr would cost more than the search */
    for (; end - at >= 16; at += 16) {
        __m128i bytes = _mm_loadu_si128((const __m128i *)at);
        int found = _mm_movemask_epi8(
            _mm_or_si128(_mm_cmpeq_epi8(bytes, _mm_set1_epi8(wanted)), _mm_cmpeq_epi8(bytes, _mm_set1_epi8('\n'))));
        if (found) return at + __builtin_ctz(found);
    }
#endif
    for (uint64_t word, ones = UINT64_MAX / 0xFF; end - at >= 8; at += 8) {
        memcpy(&word, at, sizeof word);
        uint64_t one = word ^ ones * wanted, other = word ^ ones * '\n';
        if ((((one - ones) & ~one) | ((other - ones) & ~other)) & ones << 7) break; /* either has a zero byte */
    }
    while (*at != wanted && *at != '\n') at++;
    return at;
}

/* Move `*at` to the end of the field that begins there, and append its value unless `kept` is NULL. */
static inline Outcome read_field(const Csv *csv, const unsigned char **at, const unsigned char *end, Buffer *kept) {
    const unsigned char *start = *at;
    if (*start != csv->quote) {
        *at = find(start, end, csv->delimiter);
        return kept != NULL ? append(kept, (Span){start, *at - start}, &csv->text) : DONE;
    }
    for (bool is_doubled = true; is_doubled;) {
        start = *at + 1;
        const unsigned char *quote = find(start, end, csv->quote);
        if (*quote == '\n') return DECLINED;
        *at = quote + 1;
        is_doubled = **at == csv->quote;
        if (kept != NULL) TRY(append(kept, (Span){start, quote - start + is_doubled}, &csv->text));
    }
    return DONE;
}

/* `csv` is a copy, so that the compiler keeps it in registers while bytes are written. */
static Outcome split(const Csv csv, Builder *builders) {
    const unsigned char *at = csv.text.buf, *end = at + csv.text.len;
    if (at == end || end[-1] != '\n' || !csv.width || csv.delimiter == '\n' || csv.quote == '\n') return DECLINED;
    if (memchr(at, '\r', end - at) || memchr(at, 0, end - at)) return DECLINED;
    while (at < end)
        for (Py_ssize_t i = 0; i < csv.width; i++) {
            if (csv.is_wanted[i]) TRY(put_offset(&builders[i]));
            TRY(read_field(&csv, &at, end, csv.is_wanted[i] ? &builders[i].data : NULL));
            if (*at++ != (i + 1 < csv.width ? csv.delimiter : '\n')) return DECLINED;
        }
    return DONE;
}

PyObject *core_split_fields(PyObject *Py_UNUSED(module), PyObject *args) {
    Csv csv;
    if (!PyArg_ParseTuple(args, "s*iiy#", &csv.text, &csv.delimiter, &csv.quote, &csv.is_wanted, &csv.width))
        return NULL;
    Builder *builders = PyMem_Calloc(csv.width, sizeof *builders);
    PyObject *columns = builders != NULL ? PyList_New(0) : PyErr_NoMemory();
    Outcome outcome = columns == NULL ? FAILED : csv.text.len > INT32_MAX ? DECLINED : split(csv, builders);
    for (Py_ssize_t i = 0; builders != NULL && i < csv.width; i++)
        if (csv.is_wanted[i] && append_new(columns, finish_column(&builders[i], outcome)) == FAILED)
            outcome = FAILED;
    PyMem_Free(builders);
    PyBuffer_Release(&csv.text);
    if (outcome != DONE) Py_XSETREF(columns, none_unless_failed(outcome));
    return columns;
}
