/* Reading msgpack, and the blocks of runs, without making objects of more than is needed. */
#ifndef RINGREDUCE_UNPACKING_H
#define RINGREDUCE_UNPACKING_H

#include "core.h"

#pragma GCC visibility push(hidden)

/* As in values/columns.py. */
enum { TUPLES = 1, MARKED = 2, SURROGATES = 4, CONSTANT = 8 };

typedef struct {
    const unsigned char *at, *end;
} Cursor;

#define NAME_BITS 6

/* What makes atoms and the keys of dicts.  Starts as {built}, and is closed by `close_builder`. */
typedef struct {
    PyObject *built; /* owned: `built` of values/kinds.py */
    PyObject *zones; /* owned, or NULL: the zone that `built` has made of each encoded one */
    PyObject *names[1 << NAME_BITS]; /* owned, or NULL: recent keys of dicts in ASCII, by a hash */
} Builder;

void close_builder(Builder *builder);

static inline Cursor cursor_of(Span span) { return (Cursor){span.data, span.data + span.size}; }

static inline Outcome out_of_memory(void) {
    PyErr_NoMemory();
    return FAILED;
}

/* -- msgpack ----------------------------------------------------------------------------------------- */

typedef enum { NIL, BOOLEAN, SIGNED, UNSIGNED, FLOAT, STR, BIN, ARRAY, MAP, TUPLE, ATOM, OTHER } Kind;

/* The start of a value.  `number` is the value itself, or its size in bytes or items. */
typedef struct {
    Kind kind;
    uint64_t number;
} Head;

static inline Outcome read_number(Cursor *in, int size, Kind kind, Head *head) {
    if (in->end - in->at < size) return DECLINED;
    uint64_t number = kind == SIGNED && *in->at >= 0x80 ? UINT64_MAX : 0;
    while (size-- > 0) number = number << 8 | *in->at++;
    *head = (Head){kind, number};
    return DONE;
}

static inline Outcome read_long_head(Cursor *in, unsigned char tag, Head *head) {
    switch (tag) {
    case 0xC0: *head = (Head){NIL, 0}; return DONE;
    case 0xC2: case 0xC3: *head = (Head){BOOLEAN, tag & 1}; return DONE;
    case 0xC5: case 0xC6: return read_number(in, 1 << (tag - 0xC4), BIN, head);
    case 0xCB: return read_number(in, 8, FLOAT, head);
    case 0xCC: case 0xCD: case 0xCE: case 0xCF: return read_number(in, 1 << (tag - 0xCC), UNSIGNED, head);
    case 0xD0: case 0xD1: case 0xD2: case 0xD3: return read_number(in, 1 << (tag - 0xD0), SIGNED, head);
    case 0xDA: case 0xDB: return read_number(in, 2 << (tag - 0xDA), STR, head);
    case 0xDC: case 0xDD: return read_number(in, 2 << (tag - 0xDC), ARRAY, head);
    case 0xDE: case 0xDF: return read_number(in, 2 << (tag - 0xDE), MAP, head);
    case 0xC7: case 0xC8: case 0xC9: TRY(read_number(in, 1 << (tag - 0xC7), TUPLE, head)); break;
    case 0xD4: case 0xD5: case 0xD6: case 0xD7: case 0xD8: *head = (Head){TUPLE, 1u << (tag - 0xD4)}; break;
    default: return DECLINED;
    }
    if (in->at >= in->end) return DECLINED;
    unsigned char code = *in->at++;
    if (code != EXT_TUPLE) head->kind = code >= CSV_ROW && code <= UUID ? ATOM : OTHER;
    return DONE;
}

/* An item takes at least a byte, so no size that is returned exceeds the bytes that are left. */
static inline __attribute__((always_inline)) Outcome read_head(Cursor *in, Head *head) {
    if (in->at >= in->end) return DECLINED;
    unsigned char tag = *in->at++;
    if (tag < 0x80 || tag >= 0xE0) *head = (Head){SIGNED, (uint64_t)(int8_t)tag};
    else if (tag < 0xA0) *head = (Head){tag < 0x90 ? MAP : ARRAY, tag & 15};
    else if (tag < 0xC0) *head = (Head){STR, tag & 31};
    else if (tag == 0xD9) TRY(read_number(in, 1, STR, head));
    else if (tag == 0xC4) TRY(read_number(in, 1, BIN, head));
    else TRY(read_long_head(in, tag, head));
    return head->kind < STR || head->number <= (size_t)(in->end - in->at) ? DONE : DECLINED;
}

static inline Outcome read_array_size(Cursor *in, uint64_t *size) {
    Head head;
    TRY(read_head(in, &head));
    *size = head.number;
    return head.kind == ARRAY ? DONE : DECLINED;
}

static inline Outcome read_count(Cursor *in, uint64_t *count) {
    Head head;
    TRY(read_head(in, &head));
    *count = head.number;
    return (head.kind == SIGNED || head.kind == UNSIGNED) && *count > 0 && *count <= UINT32_MAX ? DONE : DECLINED;
}

Outcome skip_container(Cursor *in, Head head, int depth);

/* Pass over values, and decline those that are not plain. */
static inline Outcome skip(Cursor *in, uint64_t count, int depth) {
    for (Head head; count > 0; count--) {
        TRY(read_head(in, &head));
        if (head.kind == STR || head.kind == BIN) in->at += head.number;
        else if (head.kind >= ARRAY) TRY(skip_container(in, head, depth));
    }
    return DONE;
}

/* Without an early exit, so that the compiler vectorizes it. */
static inline bool is_ascii(const char *data, size_t size) {
    unsigned char bits = 0;
    for (size_t i = 0; i < size; i++) bits |= data[i];
    return bits < 0x80;
}

static inline PyObject *ascii_string(const char *data, size_t size) {
    PyObject *text = PyUnicode_New(size, 127);
    if (text != NULL) memcpy(PyUnicode_DATA(text), data, size);
    return text;
}

/* Python's decoder takes unaligned text byte by byte.  It is left the strings of one character, which it shares. */
static inline PyObject *decoded_string(const char *data, size_t size) {
    return size > 1 && is_ascii(data, size) ? ascii_string(data, size) : PyUnicode_DecodeUTF8(data, size, "surrogatepass");
}

PyObject *decoded_container(Cursor *in, Head head, bool has_tuples, Builder *builder);
PyObject *decoded_atom(Cursor *in, Head head, Builder *builder);

/* Return the next value, which `skip` has accepted. */
static inline PyObject *decoded(Cursor *in, bool has_tuples, Builder *builder) {
    Head head = {NIL, 0};
    read_head(in, &head);
    const char *data = (const char *)in->at;
    double number;
    switch (head.kind) {
    case NIL: return Py_NewRef(Py_None);
    case BOOLEAN: return PyBool_FromLong(head.number);
    case SIGNED: return PyLong_FromLongLong((int64_t)head.number);
    case UNSIGNED: return PyLong_FromUnsignedLongLong(head.number);
    case FLOAT: memcpy(&number, &head.number, sizeof number); return PyFloat_FromDouble(number);
    case STR: in->at += head.number; return decoded_string(data, head.number);
    case BIN: in->at += head.number; return PyBytes_FromStringAndSize(data, head.number);
    case ATOM: return decoded_atom(in, head, builder);
    default: return decoded_container(in, head, has_tuples, builder);
    }
}

/* Pass over values of any type, which are then fit only to be copied. */
static inline Outcome skip_any(Cursor *in, uint64_t count) {
    for (Head head; count > 0; count--) {
        TRY(read_head(in, &head));
        if (head.kind == ARRAY || head.kind == MAP) count += head.number << (head.kind == MAP);
        else if (head.kind >= STR) in->at += head.number;
    }
    return DONE;
}

/* -- blocks ------------------------------------------------------------------------------------------ */

/* A constant column of keys is read as one key with all values. */
typedef struct {
    Cursor keys, counts, values;
    int key_form, value_form;
    bool has_counts;
    uint64_t key_count, values_left;
    Span constant; /* the one value of a constant column of values, else empty */
} BlockReader;

/* A key of a block with its `count` values.  `values` is empty if the block has a constant. */
typedef struct {
    Span key, values;
    uint64_t count;
} Entry;

/* `given` is a payload, followed by its `layout_of` of shuffle/run_format.py. */
Outcome open_block(PyObject *given, BlockReader *reader);

static inline Outcome read_entry(BlockReader *reader, Entry *entry, bool needs_plain_values) {
    uint64_t count = reader->key_form & CONSTANT ? reader->values_left : 1;
    if (reader->has_counts) TRY(read_count(&reader->counts, &count));
    if (count == 0 || count > reader->values_left) return DECLINED;
    reader->values_left -= count;
    const unsigned char *key = reader->keys.at, *values = reader->values.at;
    TRY(skip(&reader->keys, 1, 0));
    if (reader->constant.size == 0)
        TRY(needs_plain_values ? skip(&reader->values, count, 0) : skip_any(&reader->values, count));
    *entry = (Entry){{key, reader->keys.at - key}, {values, reader->values.at - values}, count};
    return DONE;
}

/* text.c.  The layouts are those of `LineLayout` in shuffle/passing.py. */
typedef enum { PAIR_AS_TEXT, PAIR_AS_LINE, PAIR_AS_JSON, ROW_AS_LINE, ROW_AS_JSON } LineLayout;

/* Write the line of a pair that `skip` has accepted, and move `value` behind it. */
Outcome put_encoded_line(Buffer *buffer, LineLayout layout, Cursor key, Cursor *value, bool has_tuples);

#pragma GCC visibility pop
#endif
