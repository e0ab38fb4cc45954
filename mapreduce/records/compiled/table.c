/* Values grouped under plain keys: the compiled form of shuffle/groups.py.
 *
 * Entries lie in order of arrival, and an open-addressed array of slots points at them.  Grouping is bound by
 * cache misses, which three things avoid:
 *
 * - An entry holds a 16-byte tag of its key.  For numbers and short strings the tag is the whole key, so a
 *   lookup does not touch the stored key object.
 * - While all values of a key are one object, as in (word, 1), the entry only counts them.
 * - Pairs are inserted in batches, after their slots and entries were prefetched.
 *
 * For `reduce_by_key(operator.add)`, a table can also add a key's first values as they come, while they are all
 * floats or all integers.  It adds from left to right, as the combiner would, which then goes on from that sum.
 * It does the same with the states of an `aggregate` that only counts and adds.
 *
 * Hashes never decide an order, so results do not depend on them.  A table holds only immutable objects and
 * private copies.  It is in no reference cycle, so the garbage collector need not know it or its lists.
 */
#include "steps.h"

#ifdef __GLIBC__
#include <malloc.h>
#endif

#define BATCH 32
#define MANY_ENTRIES 32768
#define SHORT_BYTES 15
/* A slot has 32 bits for its entry.  So many keys would take over 150 GB; tasks spill long before. */
#define MAX_ENTRIES ((size_t)1 << 31)

/* The top byte of `high` is the kind; for short keys, the kind plus their size. */
typedef struct {
    uint64_t low, high;
} Tag;
enum { HASHED = 0, NONE, INTEGER, FLOAT, SHORT_STR = 0x10, SHORT_RAW = 0x20, IN_TUPLE = 0x40 };

typedef struct {
    Tag tag;
    int64_t repeats; /* how often `values` is this key's value; 0: `values` is the list of them */
    PyObject *values, *key;
} Entry;

typedef struct {
    uint32_t hash, number; /* the entry's index plus 1; 0: the slot is free */
} Slot;

/* The sum of an entry's first value and `added` more.  While it is open, the entry holds only that first value. */
typedef struct {
    union {
        int64_t integer;
        double real;
        size_t offset; /* in `totals`, once a state was added */
    };
    uint32_t added;
    enum { CLOSED, OF_INTEGERS, OF_FLOATS, OF_STATES } kind;
} Sum;

typedef struct {
    PyObject_HEAD
    Slot *slots;
    Entry *entries;
    Sum *sums; /* one for each entry, if it `adds` */
    size_t slot_count, used, capacity;
    bool adds;
    PyObject *functions; /* those of the aggregate whose states it adds, or NULL */
    Buffer totals;
} Table;

/* A key with its values, waiting in a batch; borrowed references. */
typedef struct {
    PyObject *key, **values;
    Py_ssize_t count;
    Tag tag;
    uint32_t hash;
} Pending;

/* -- keys -------------------------------------------------------------------------------------------- */

static inline uint64_t hash_of(Tag tag) { return mix(mix(mix(tag.low) + tag.high)); }

static inline uint64_t four_bytes(const unsigned char *data) {
    return data[0] | data[1] << 8 | data[2] << 16 | (uint32_t)data[3] << 24;
}

static inline uint64_t eight_bytes(const unsigned char *data) {
    return four_bytes(data) | four_bytes(data + 4) << 32;
}

/* Overlapping loads cover every byte and read none outside the key. */
static inline Tag short_tag(Span key, uint64_t kind) {
    Tag tag = {0, (kind + key.size) << 56};
    const unsigned char *end = key.data + key.size;
    if (key.size > 8) {
        tag.low = eight_bytes(key.data);
        tag.high |= eight_bytes(end - 8) >> 8;
    } else if (key.size >= 4) {
        tag.low = four_bytes(key.data) | four_bytes(end - 4) << 32;
    } else if (key.size > 0) {
        tag.low = key.data[0] | key.data[key.size / 2] << 8 | end[-1] << 16;
    }
    return tag;
}

/* The two functions that compare keys cannot return a failure: it leaves an exception, for `insert_batch`. */
static Place place_or_none(PyObject *key) {
    Place place;
    return !PyErr_Occurred() && place_of_atom(key, &place) == DONE ? place : (Place){0};
}

static bool is_one_atom(PyObject *left, PyObject *right) {
    Place one = place_or_none(left), other = place_or_none(right);
    return one.rank == other.rank && one.high == other.high && one.low == other.low;
}

static inline bool is_number_key(PyObject *key) {
    return PyLong_CheckExact(key) || PyFloat_CheckExact(key) || PyBool_Check(key);
}

/* Equal numbers have one tag: that of the integer, if there is one. */
static inline Tag number_tag(PyObject *key) {
    if (!PyFloat_CheckExact(key)) return (Tag){PyLong_AsLongLong(key), (uint64_t)INTEGER << 56};
    double number = PyFloat_AS_DOUBLE(key);
    if (is_whole(number)) return (Tag){(int64_t)number, (uint64_t)INTEGER << 56};
    return (Tag){float_bits(key), (uint64_t)FLOAT << 56};
}

static Tag tag_of(PyObject *key) {
    bool is_raw = PyBytes_CheckExact(key);
    if (is_raw || PyUnicode_CheckExact(key)) {
        Span span = span_of(key);
        if (span.size <= SHORT_BYTES && (is_raw || PyUnicode_KIND(key) == PyUnicode_1BYTE_KIND))
            return short_tag(span, is_raw ? SHORT_RAW : SHORT_STR);
        return (Tag){PyObject_Hash(key), HASHED};
    }
    if (is_number_key(key)) return number_tag(key);
    if (key == Py_None) return (Tag){0, (uint64_t)NONE << 56};
    if (!PyTuple_CheckExact(key)) {
        Place place = place_or_none(key);
        return (Tag){mix(place.high) + place.low, HASHED};
    }
    if (PyTuple_GET_SIZE(key) == 1 && is_scalar(PyTuple_GET_ITEM(key, 0))) { /* as the key of most rows is */
        Tag tag = tag_of(PyTuple_GET_ITEM(key, 0));
        if (tag.high != HASHED) tag.high |= (uint64_t)IN_TUPLE << 56;
        return tag;
    }
    uint64_t hash = 1;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(key); i++)
        hash = mix(hash) + hash_of(tag_of(PyTuple_GET_ITEM(key, i)));
    return (Tag){hash, HASHED};
}

static bool is_one_key(PyObject *left, PyObject *right) {
    if (left == right) return true;
    if (is_number_key(left) && is_number_key(right)) {
        Tag one = number_tag(left), other = number_tag(right);
        return one.low == other.low && one.high == other.high;
    }
    if (Py_TYPE(left) != Py_TYPE(right)) return false;
    if (PyUnicode_CheckExact(left) && PyUnicode_KIND(left) != PyUnicode_KIND(right)) return false;
    if (PyUnicode_CheckExact(left) || PyBytes_CheckExact(left)) {
        Span one = span_of(left), other = span_of(right);
        return one.size == other.size && memcmp(one.data, other.data, one.size) == 0;
    }
    if (!PyTuple_CheckExact(left)) return is_one_atom(left, right);
    if (PyTuple_GET_SIZE(left) != PyTuple_GET_SIZE(right)) return false;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(left); i++)
        if (!is_one_key(PyTuple_GET_ITEM(left, i), PyTuple_GET_ITEM(right, i))) return false;
    return true;
}

/* -- sums -------------------------------------------------------------------------------------------- */

/* Return the sum of one value.  Under a key of bytes, `by_key` gives (the user's key, the value). */
static inline Sum sum_of(PyObject *key, PyObject *value) {
    Sum sum = {.kind = CLOSED};
    if (PyBytes_CheckExact(key)) {
        if (!is_pair(value)) return sum;
        value = PyTuple_GET_ITEM(value, 1);
    }
    if (PyLong_CheckExact(value) && as_int64(value, &sum.integer) == DONE) sum.kind = OF_INTEGERS;
    /* The compiler would choose which of two NaNs is their sum. */
    if (HAS_EXACT_DOUBLES && PyFloat_CheckExact(value) && !isnan(PyFloat_AS_DOUBLE(value)))
        sum = (Sum){.real = PyFloat_AS_DOUBLE(value), .kind = OF_FLOATS};
    return sum;
}

/* Add to an open sum; false if Python must do that. */
static inline bool add_to(Sum *sum, Sum more) {
    int64_t total;
    if (more.kind != sum->kind || sum->added == UINT32_MAX) return false;
    if (sum->kind == OF_FLOATS) sum->real += more.real;
    else if (__builtin_add_overflow(sum->integer, more.integer, &total)) return false;
    else sum->integer = total;
    sum->added++;
    return true;
}

static inline Total *totals_of(const Table *table, const Sum *sum) { return (Total *)(table->totals.data + sum->offset); }

/* A key gets its totals with its second value, so keys that never repeat cost no memory. */
static inline Outcome add_states(Table *table, Sum *sum, const Entry *entry, PyObject *states) {
    if (sum->added == UINT32_MAX) return DECLINED;
    size_t new_bytes = sum->added ? 0 : PyBytes_GET_SIZE(table->functions) * sizeof(Total);
    if (new_bytes > 0) {
        TRY(reserve(&table->totals, new_bytes));
        sum->offset = table->totals.size;
        TRY(add_to_totals(memset(totals_of(table, sum), 0, new_bytes), table->functions, entry->values));
    }
    TRY(add_to_totals(totals_of(table, sum), table->functions, states));
    table->totals.size += new_bytes;
    sum->added++;
    return DONE;
}

/* Make a sum its entry's first value. */
static Outcome close_sum(const Table *table, Sum *sum, Entry *entry) {
    if (sum->kind == OF_STATES && sum->added > 0) {
        PyObject *states = NULL;
        Outcome outcome = states_of_totals(totals_of(table, sum), table->functions, &states);
        if (outcome != DONE) {
            Py_XDECREF(states);
            if (outcome == DECLINED) PyErr_SetString(PyExc_SystemError, "a total has no state");
            return FAILED;
        }
        Py_SETREF(entry->values, states);
    } else if (sum->kind != CLOSED && sum->added > 0) {
        PyObject *total = sum->kind == OF_FLOATS ? PyFloat_FromDouble(sum->real) : PyLong_FromLongLong(sum->integer);
        if (PyTuple_CheckExact(entry->values)) total = pair_with_new(PyTuple_GET_ITEM(entry->values, 0), total);
        if (total == NULL) return FAILED;
        Py_SETREF(entry->values, total);
    }
    sum->kind = CLOSED;
    return DONE;
}

static Outcome close_sums(Table *table) {
    for (size_t i = 0; table->adds && i < table->used; i++) {
        if (i + AHEAD < table->used) __builtin_prefetch(table->entries[i + AHEAD].values);
        TRY(close_sum(table, &table->sums[i], &table->entries[i]));
    }
    return DONE;
}

/* -- inserting --------------------------------------------------------------------------------------- */

/* Make room for a batch of new keys; at least a third of the slots stays free. */
static bool make_room(Table *table) {
    size_t needed = table->used + BATCH;
    if (needed > table->capacity) {
        size_t capacity = needed + needed / 2;
        if (needed > MAX_ENTRIES || capacity > PY_SSIZE_T_MAX / sizeof(Entry)) return false;
        Entry *entries = PyMem_Realloc(table->entries, capacity * sizeof(Entry));
        if (entries == NULL) return false;
        table->entries = entries;
        if (table->adds) {
            Sum *sums = PyMem_Realloc(table->sums, capacity * sizeof(Sum));
            if (sums == NULL) return false;
            table->sums = sums;
        }
        table->capacity = capacity;
    }
    if (needed + needed / 2 <= table->slot_count) return true;
    size_t count = table->slot_count ? 2 * table->slot_count : 4 * BATCH;
    Slot *slots = PyMem_Calloc(count, sizeof(Slot));
    if (slots == NULL) return false;
    for (size_t i = 0; i < table->slot_count; i++) {
        if (table->slots[i].number == 0) continue;
        size_t at = table->slots[i].hash & (count - 1);
        while (slots[at].number) at = (at + 1) & (count - 1);
        slots[at] = table->slots[i];
    }
    PyMem_Free(table->slots);
    table->slots = slots;
    table->slot_count = count;
    return true;
}

/* Turn an entry's repeated value into a list, with `last` behind it unless that is NULL. */
static Outcome to_list(Entry *entry, PyObject *last) {
    PyObject *list = entry->repeats < PY_SSIZE_T_MAX ? PyList_New(entry->repeats + !!last) : PyErr_NoMemory();
    if (list == NULL) return FAILED;
    PyObject_GC_UnTrack(list);
    PyList_SET_ITEM(list, 0, entry->values);
    for (Py_ssize_t i = 1; i < entry->repeats; i++) PyList_SET_ITEM(list, i, Py_NewRef(entry->values));
    if (last != NULL) PyList_SET_ITEM(list, entry->repeats, Py_NewRef(last));
    entry->values = list;
    entry->repeats = 0;
    return DONE;
}

static inline Outcome add_values(Table *table, Entry *entry, const Pending *pair, Py_ssize_t first) {
    PyObject **values = pair->values;
    Sum *sum = table->adds ? &table->sums[entry - table->entries] : NULL;
    for (Py_ssize_t i = first; i < pair->count; i++) {
        if (sum != NULL && sum->kind == OF_STATES) {
            Outcome outcome = add_states(table, sum, entry, values[i]);
            if (outcome == DONE) continue;
            TRY(outcome == FAILED ? FAILED : close_sum(table, sum, entry));
        } else if (sum != NULL && sum->kind != CLOSED) {
            if (add_to(sum, sum_of(pair->key, values[i]))) continue;
            TRY(close_sum(table, sum, entry));
        }
        if (entry->repeats == 0) {
            if (PyList_Append(entry->values, values[i]) < 0) return FAILED;
        } else if (entry->values == values[i]) {
            entry->repeats++;
        } else {
            TRY(to_list(entry, values[i]));
        }
    }
    return DONE;
}

static inline Outcome insert(Table *table, const Pending *pair) {
    size_t mask = table->slot_count - 1, at = pair->hash & mask;
    for (; table->slots[at].number; at = (at + 1) & mask) {
        if (table->slots[at].hash != pair->hash) continue;
        Entry *entry = &table->entries[table->slots[at].number - 1];
        if (entry->tag.low == pair->tag.low && entry->tag.high == pair->tag.high &&
            (pair->tag.high != HASHED || is_one_key(entry->key, pair->key)))
            return add_values(table, entry, pair, 0);
    }
    /* The key of an aggregate's announcement is a number. */
    if (table->functions) table->sums[table->used] = (Sum){.kind = PyTuple_CheckExact(pair->key) ? OF_STATES : CLOSED};
    else if (table->adds) table->sums[table->used] = sum_of(pair->key, pair->values[0]);
    Entry *entry = &table->entries[table->used++];
    *entry = (Entry){pair->tag, 1, Py_NewRef(pair->values[0]), Py_NewRef(pair->key)};
    table->slots[at] = (Slot){pair->hash, (uint32_t)table->used};
    return add_values(table, entry, pair, 1);
}

static Outcome insert_batch(Table *table, Pending *batch, int size) {
    if (!make_room(table)) {
        PyErr_NoMemory();
        return FAILED;
    }
    size_t mask = table->slot_count - 1;
    for (int i = 0; i < size; i++) {
        batch[i].tag = tag_of(batch[i].key);
        batch[i].hash = (uint32_t)hash_of(batch[i].tag);
        __builtin_prefetch(&table->slots[batch[i].hash & mask]);
    }
    for (int i = 0; i < size; i++) {
        uint32_t number = table->slots[batch[i].hash & mask].number;
        Entry *likely = &table->entries[number - (number > 0)];
        __builtin_prefetch(&likely->tag);
        __builtin_prefetch(&likely->values);
        if (table->adds) __builtin_prefetch(&table->sums[likely - table->entries]);
    }
    for (int i = 0; table->functions != NULL && i < size; i++) {
        uint32_t number = table->slots[batch[i].hash & mask].number;
        if (number == 0) continue;
        const Sum *sum = &table->sums[number - 1];
        uintptr_t held = sum->added ? (uintptr_t)totals_of(table, sum) : (uintptr_t)table->entries[number - 1].values;
        __builtin_prefetch((void *)held);
        __builtin_prefetch((void *)(held + 64));
    }
    for (int i = 0; i < size; i++) TRY(insert(table, &batch[i]));
    return PyErr_Occurred() ? FAILED : DONE;
}

static PyObject *table_add_pairs(PyObject *self, PyObject *args) {
    PairReader reader = {0};
    if (!PyArg_ParseTuple(args, "OO!O", &reader.iterator, &PySet_Type, &reader.atoms, &reader.keep) ||
        !check_iterator(reader.iterator))
        return NULL;
    Pending batch[BATCH];
    PyObject *values[BATCH], *type, *error, *trace;
    Outcome outcome = DONE;
    for (int size = BATCH; size == BATCH && outcome == DONE;) {
        for (size = 0; size < BATCH && read_pair(&reader, &batch[size].key, &values[size]); size++) {
            batch[size].values = &values[size];
            batch[size].count = 1;
        }
        /* Pairs that came before an exception are grouped, too. */
        PyErr_Fetch(&type, &error, &trace);
        outcome = insert_batch((Table *)self, batch, size);
        if (type != NULL) PyErr_Restore(type, error, trace);
        for (int i = 0; i < size; i++) {
            Py_DECREF(batch[i].key);
            Py_DECREF(values[i]);
        }
    }
    return finish_reading(&reader);
}

/* The number of values of a block's key; 0 if it is not an int of 64 bits. */
static inline int64_t count_at(PyObject *counts, Py_ssize_t index) {
    if (counts == Py_None) return 1;
    int64_t count;
    PyObject *item = PyList_GET_ITEM(counts, index);
    return PyLong_CheckExact(item) && as_int64(item, &count) == DONE ? count : 0;
}

/* Counts come from a file, so they are checked before they are used as offsets. */
static bool is_plain_block(PyObject *keys, PyObject *counts, Py_ssize_t values_left) {
    if (counts != Py_None && !(PyList_CheckExact(counts) && Py_SIZE(counts) == Py_SIZE(keys))) return false;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(keys); i++) {
        int64_t count = count_at(counts, i);
        if (count < 1 || count > values_left || !is_plain_key(streamed_item(keys, i), 0)) return false;
        values_left -= count;
    }
    return values_left == 0;
}

static PyObject *table_add_block(PyObject *self, PyObject *args) {
    PyObject *keys, *counts, *values;
    if (!PyArg_ParseTuple(args, "O!OO!", &PyList_Type, &keys, &counts, &PyList_Type, &values)) return NULL;
    if (!is_plain_block(keys, counts, PyList_GET_SIZE(values))) Py_RETURN_FALSE;
    PyObject **next = PySequence_Fast_ITEMS(values);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(keys);) {
        Pending batch[BATCH];
        int size = 0;
        for (; size < BATCH && i < PyList_GET_SIZE(keys); size++, i++) {
            batch[size] = (Pending){.key = streamed_item(keys, i), .values = next, .count = count_at(counts, i)};
            next += batch[size].count;
        }
        if (insert_batch((Table *)self, batch, size) != DONE) return NULL;
    }
    Py_RETURN_TRUE;
}

/* -- reading ----------------------------------------------------------------------------------------- */

static void clear(Table *table) {
    while (table->used > 0) {
        Entry *entry = &table->entries[--table->used];
        Py_XDECREF(entry->key);
        Py_XDECREF(entry->values);
    }
    PyMem_Free(table->slots);
    PyMem_Free(table->entries);
    PyMem_Free(table->sums);
    PyMem_Free(table->totals.data);
    table->totals = (Buffer){0};
    table->sums = NULL;
    table->slots = NULL;
    table->entries = NULL;
    table->slot_count = table->capacity = 0;
}

/* [of(entry) for entry in table] */
static inline PyObject *column(Table *table, PyObject *(*of)(Entry *)) {
    PyObject *list = PyList_New(table->used);
    for (size_t i = 0; list != NULL && i < table->used; i++) {
        PyObject *item = of(&table->entries[i]);
        if (item == NULL) Py_CLEAR(list);
        else PyList_SET_ITEM(list, i, item);
    }
    return list;
}

static PyObject *key_of(Entry *entry) { return Py_NewRef(entry->key); }

static PyObject *first_value(Entry *entry) {
    return Py_NewRef(entry->repeats ? entry->values : PyList_GET_ITEM(entry->values, 0));
}

/* Moving a reference does not touch its object.  The table must be cleared afterwards. */
static PyObject *moved(PyObject **field) {
    PyObject *object = *field;
    *field = NULL;
    return object;
}

static PyObject *moved_key(Entry *entry) { return moved(&entry->key); }

static PyObject *moved_values(Entry *entry) {
    return entry->repeats && to_list(entry, NULL) != DONE ? NULL : moved(&entry->values);
}

static PyObject *table_keys(PyObject *self, PyObject *Py_UNUSED(args)) { return column((Table *)self, key_of); }

static PyObject *table_counts(PyObject *self, PyObject *Py_UNUSED(args)) {
    Table *table = (Table *)self;
    PyObject *counts = PyList_New(table->used);
    for (size_t i = 0; counts != NULL && i < table->used; i++) {
        Entry *entry = &table->entries[i];
        int64_t held = entry->repeats ? entry->repeats : PyList_GET_SIZE(entry->values);
        PyObject *count = PyLong_FromLongLong(held + (table->adds ? table->sums[i].added : 0));
        if (count == NULL) Py_CLEAR(counts);
        else PyList_SET_ITEM(counts, i, count);
    }
    return counts;
}

static PyObject *table_take(PyObject *self, PyObject *Py_UNUSED(args)) {
    Table *table = (Table *)self;
    if (close_sums(table) != DONE) return NULL;
    PyMem_Free(table->slots); /* first, so that the lists can have its memory */
    table->slots = NULL;
#ifdef __GLIBC__
    /* A task's memory peaks here.  Lists come from Python's arenas, and cannot reuse what malloc has kept. */
    if (table->used >= MANY_ENTRIES) malloc_trim(0);
#endif
    PyObject *keys = column(table, moved_key), *columns = keys ? column(table, moved_values) : NULL;
    clear(table);
    return Py_BuildValue("NN", keys, columns);
}

static Outcome move_several(Table *table, PyObject *repeat, PyObject *indexes, PyObject *columns) {
    for (size_t i = 0; i < table->used; i++) {
        Entry *entry = &table->entries[i];
        long long repeats = entry->repeats;
        if (repeats == 1) continue;
        TRY(append_new(indexes, PyLong_FromSize_t(i)));
        /* A short list is cheaper to make than an itertools.repeat. */
        if (repeats <= 8) TRY(append_new(columns, moved_values(entry)));
        else TRY(append_new(columns, PyObject_CallFunction(repeat, "OL", entry->values, repeats)));
    }
    return DONE;
}

static PyObject *table_take_to_combine(PyObject *self, PyObject *repeat) {
    Table *table = (Table *)self;
    if (close_sums(table) != DONE) return NULL;
    PyObject *keys = column(table, moved_key), *firsts = keys ? column(table, first_value) : NULL;
    PyObject *indexes = firsts ? PyList_New(0) : NULL, *columns = indexes ? PyList_New(0) : NULL;
    if (columns != NULL && move_several(table, repeat, indexes, columns) != DONE) Py_CLEAR(columns);
    clear(table);
    return Py_BuildValue("NNNN", keys, firsts, indexes, columns);
}

static Py_ssize_t table_length(PyObject *self) { return ((Table *)self)->used; }

static bool have_totals(PyObject *functions) {
    size_t width = PyBytes_CheckExact(functions) ? PyBytes_GET_SIZE(functions) : 0;
    return width > 0 && width <= MAX_TOTALS && strspn(PyBytes_AS_STRING(functions), (char[]){COUNT, SUM, MEAN, 0}) == width;
}

static PyObject *table_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords)) {
    PyObject *adds = Py_False;
    if (!PyArg_ParseTuple(args, "|O", &adds)) return NULL;
    Table *table = (Table *)type->tp_alloc(type, 0);
    if (table == NULL) return NULL;
    if (have_totals(adds)) table->functions = Py_NewRef(adds);
    table->adds = adds == Py_True || table->functions != NULL;
    return (PyObject *)table;
}

static void table_dealloc(PyObject *self) {
    PyTypeObject *type = Py_TYPE(self);
    clear((Table *)self);
    Py_XDECREF(((Table *)self)->functions);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyMethodDef table_methods[] = {
    {"add_pairs", table_add_pairs, METH_VARARGS, NULL},
    {"add_block", table_add_block, METH_VARARGS, NULL},
    {"keys", table_keys, METH_NOARGS, NULL},
    {"counts", table_counts, METH_NOARGS, NULL},
    {"take", table_take, METH_NOARGS, NULL},
    {"take_to_combine", table_take_to_combine, METH_O, NULL},
    {0},
};

static PyType_Slot table_slots[] = {
    {Py_tp_new, table_new},
    {Py_tp_dealloc, table_dealloc},
    {Py_tp_methods, table_methods},
    {Py_sq_length, table_length},
    {0},
};

PyType_Spec table_spec = {
    .name = "mapreduce.records.compiled._core.Table",
    .basicsize = sizeof(Table),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = table_slots,
};
