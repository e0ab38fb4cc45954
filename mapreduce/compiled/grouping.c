/* Numbers the distinct values of a column of strings, in order of their first appearance.
 *
 * An open hash table holds 32 bits of each value's hash and its number.  The distinct values are copied side by
 * side, so that comparing with them seldom leaves the cache.  Rows are hashed a batch ahead of their lookup.
 */
#include "core.h"

#define BATCH_ROWS 64
#define FIRST_SLOTS 1024
/* At most half the slots are used, so only values that were made to collide probe this far. */
#define MAX_PROBES 256

typedef struct {
    uint32_t hash, number; /* numbers start at 1; 0 marks a free slot */
} Slot;

typedef struct {
    Slot *slots;
    size_t mask, count;
    Buffer ends, data; /* value n is data[ends[n - 1]:ends[n]] */
} Distinct;

static inline uint64_t load(const unsigned char *data, size_t size) {
    uint64_t word = 0;
    memcpy(&word, data, size);
    return word;
}

/* With the size, this identifies a value of up to eight bytes.  Of a longer one it is the last eight. */
static inline uint64_t last_word(Span value) {
    if (value.size >= 8) return load(value.data + value.size - 8, 8);
    if (value.size >= 4) return load(value.data, 4) ^ __builtin_bswap64(load(value.data + value.size - 4, 4));
    return value.size ? value.data[0] | value.data[value.size / 2] << 8 | value.data[value.size - 1] << 16 : 0;
}

static inline uint32_t hash_of(Span value) {
    uint64_t bits = mix(value.size);
    for (size_t at = 0; at + 8 < value.size; at += 8) bits = mix(mix(bits ^ load(value.data + at, 8)));
    return (uint32_t)mix(mix(bits ^ last_word(value)));
}

static inline bool equals(const Distinct *distinct, uint32_t number, Span value) {
    const uint32_t *ends = (uint32_t *)distinct->ends.data + number;
    return ends[0] - ends[-1] == value.size && !memcmp(distinct->data.data + ends[-1], value.data, value.size);
}

static Outcome resize(Distinct *distinct, size_t size) {
    Slot *slots = PyMem_Calloc(size, sizeof *slots);
    if (slots == NULL) {
        PyErr_NoMemory();
        return FAILED;
    }
    for (size_t i = 0; distinct->slots != NULL && i <= distinct->mask; i++) {
        if (!distinct->slots[i].number) continue;
        size_t at = distinct->slots[i].hash;
        while (slots[at &= size - 1].number) at++;
        slots[at] = distinct->slots[i];
    }
    PyMem_Free(distinct->slots);
    distinct->slots = slots;
    distinct->mask = size - 1;
    return DONE;
}

static inline Outcome put_end(Distinct *distinct) {
    uint32_t end = (uint32_t)distinct->data.size;
    return put(&distinct->ends, &end, sizeof end);
}

static inline Outcome find(Distinct *distinct, Span value, uint32_t hash, int64_t *id) {
    for (size_t probe = 0; probe < MAX_PROBES; probe++) {
        Slot *slot = &distinct->slots[(hash + probe) & distinct->mask];
        if (!slot->number) {
            TRY(put(&distinct->data, value.data, value.size));
            TRY(put_end(distinct));
            *slot = (Slot){hash, (uint32_t)++distinct->count};
        } else if (slot->hash != hash || !equals(distinct, slot->number, value)) {
            continue;
        }
        *id = slot->number - 1;
        return DONE;
    }
    return DECLINED;
}

static Outcome group(const Column *column, Distinct *distinct, char *out) {
    if (!column->count || column->count > INT32_MAX || !column->data.len) return DECLINED;
    TRY(resize(distinct, FIRST_SLOTS));
    TRY(put_end(distinct));
    for (size_t start = 0; start < column->count; start += BATCH_ROWS) {
        size_t rows = Py_MIN(BATCH_ROWS, column->count - start);
        Span values[BATCH_ROWS];
        uint32_t hashes[BATCH_ROWS];
        int64_t ids[BATCH_ROWS];
        if (2 * (distinct->count + rows) > distinct->mask) TRY(resize(distinct, 4 * (distinct->mask + 1)));
        for (size_t i = 0; i < rows; i++) {
            TRY(value_at(column, start + i, &values[i]));
            hashes[i] = hash_of(values[i]);
            __builtin_prefetch(&distinct->slots[hashes[i] & distinct->mask]);
        }
        for (size_t i = 0; i < rows; i++) TRY(find(distinct, values[i], hashes[i], &ids[i]));
        memcpy(out + start * sizeof *ids, ids, rows * sizeof *ids);
    }
    return DONE;
}

PyObject *core_group_strings(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *pair;
    Column column = {0};
    Distinct distinct = {0};
    if (!PyArg_ParseTuple(args, "O", &pair) || !open_column(pair, &column)) return NULL;
    PyObject *ids = PyBytes_FromStringAndSize(NULL, column.count * sizeof(int64_t));
    Outcome outcome = ids == NULL ? FAILED : group(&column, &distinct, PyBytes_AS_STRING(ids));
    close_column(&column);
    PyMem_Free(distinct.slots);
    PyMem_Free(distinct.ends.data);
    PyMem_Free(distinct.data.data);
    return finish_codes(ids, distinct.count, outcome);
}
