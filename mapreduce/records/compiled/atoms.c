/* Atoms: dates, times, durations, Decimals and UUIDs, as values/kinds.py and values/special_keys.py treat them.
 *
 * An atom has its type exactly.  A datetime also needs a standard zone, or none: another zone is user code, and
 * arrives as a fixed offset.  Nothing is imported here.  A type is looked up among the loaded modules, since no
 * value can have it before.
 */
#include "core.h"

#include <datetime.h>

#define DAY_US INT64_C(86400000000)
#define EPOCH_ORDINAL 719163
/* The microseconds of a longer duration may need more than 64 bits. */
#define MAX_KEY_DAYS 100000000

/* -- types ------------------------------------------------------------------------------------------- */

#define NAMES(X) \
    X(_datetime) X(datetime_CAPI) X(_zoneinfo) X(ZoneInfo) X(_decimal) X(Decimal) X(uuid) X(UUID) X(key) X(int) \
    X(utcoffset) X(__getinitargs__) X(to_bytes) X(from_bytes) X(fromordinal) X(isoformat) X(SafeUUID) X(unknown) \
    X(is_safe)

#define DECLARE(name) static PyObject *name_##name;
NAMES(DECLARE)

int prepare_atoms(PyObject *Py_UNUSED(module)) {
#define INTERN(name) \
    if (name_##name == NULL && (name_##name = PyUnicode_InternFromString(#name)) == NULL) return -1;
    NAMES(INTERN)
    return 0;
}

/* Return a borrowed global of a module; NULL, without an exception, if that is not loaded. */
static PyObject *loaded(PyObject *module_name, PyObject *name) {
    PyObject *module = PyDict_GetItem(PyImport_GetModuleDict(), module_name);
    return module != NULL && PyModule_Check(module) ? PyDict_GetItem(PyModule_GetDict(module), name) : NULL;
}

static bool has_datetime(void) {
    if (PyDateTimeAPI != NULL) return true;
    PyObject *capsule = loaded(name__datetime, name_datetime_CAPI);
    if (!PyCapsule_IsValid(capsule, PyDateTime_CAPSULE_NAME)) return false;
    PyDateTimeAPI = PyCapsule_GetPointer(Py_NewRef(capsule), PyDateTime_CAPSULE_NAME); /* held for good */
    return true;
}

static inline bool has_type(PyObject *value, PyObject *module_name, PyObject *name) {
    return (PyObject *)Py_TYPE(value) == loaded(module_name, name);
}

static inline bool is_fixed(PyObject *zone) { return Py_TYPE(zone) == Py_TYPE(PyDateTime_TimeZone_UTC); }

/* The last zone of the tz database that was met, and its key.  Most columns have one, and neither can change. */
static PyObject *last_zone, *last_key;

/* Return the key of a `ZoneInfo`, which the zone holds; NULL if it has none, or is none. */
static PyObject *key_of_zone(PyObject *zone) {
    if (zone == last_zone) return last_key;
    if (!has_type(zone, name__zoneinfo, name_ZoneInfo)) return NULL;
    PyObject *key = PyObject_GetAttr(zone, name_key); /* a member: this cannot fail */
    if (key == NULL || !is_str(key)) {
        Py_XDECREF(key);
        return NULL;
    }
    PyObject *before = last_zone;
    last_zone = Py_NewRef(zone);
    Py_XSETREF(last_key, key);
    Py_XDECREF(before);
    return key;
}

static inline bool is_standard(PyObject *zone) {
    return zone == Py_None || is_fixed(zone) || key_of_zone(zone) != NULL;
}

Atom atom_of(PyObject *value) {
    if (has_datetime()) {
        if (PyDateTime_CheckExact(value)) return is_standard(PyDateTime_DATE_GET_TZINFO(value)) ? DATETIME : NO_ATOM;
        if (PyDate_CheckExact(value)) return DATE;
        if (PyDelta_CheckExact(value)) return TIMEDELTA;
        if (PyTime_CheckExact(value)) return PyDateTime_TIME_GET_TZINFO(value) == Py_None ? TIME : NO_ATOM;
    }
    if (has_type(value, name__decimal, name_Decimal)) return DECIMAL;
    return has_type(value, name_uuid, name_UUID) ? UUID : NO_ATOM;
}

static PyObject *marked_class, *copied_class; /* context variables, held for good */

PyObject *core_follow_csv_marks(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *marked, *copied;
    if (!PyArg_ParseTuple(args, "O!O!", &PyContextVar_Type, &marked, &PyContextVar_Type, &copied)) return NULL;
    marked_class = Py_NewRef(marked);
    copied_class = Py_NewRef(copied);
    Py_RETURN_NONE;
}

static bool has_class_in(PyObject *value, PyObject *variable) {
    PyObject *row_class = NULL;
    if (variable == NULL || !PyDict_Check(value)) return false;
    if (PyContextVar_Get(variable, NULL, &row_class) < 0) PyErr_Clear();
    bool is_row = row_class == (PyObject *)Py_TYPE(value);
    Py_XDECREF(row_class);
    return is_row;
}

bool is_marked_row(PyObject *value) { return has_class_in(value, marked_class); }
bool is_copied_row(PyObject *value) { return has_class_in(value, copied_class); }

/* -- parts of values --------------------------------------------------------------------------------- */

static int64_t ordinal_of(PyObject *date) {
    static const int days_before[] = {0, 0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334};
    int month = PyDateTime_GET_MONTH(date), year = PyDateTime_GET_YEAR(date);
    int last = month > 2 ? year : year - 1; /* the last year whose February is over */
    return (year - 1) * 365 + last / 4 - last / 100 + last / 400 + days_before[month] + PyDateTime_GET_DAY(date);
}

static inline int64_t since_midnight_us(int hour, int minute, int second, int microsecond) {
    return ((hour * 60 + minute) * 60 + second) * INT64_C(1000000) + microsecond;
}

/* The hour, minute, second and microsecond of a time or a datetime. */
#define CLOCK(TYPE, value) \
    PyDateTime_##TYPE##_GET_HOUR(value), PyDateTime_##TYPE##_GET_MINUTE(value), \
    PyDateTime_##TYPE##_GET_SECOND(value), PyDateTime_##TYPE##_GET_MICROSECOND(value)

static inline int64_t microseconds_of(PyObject *span) {
    return PyDateTime_DELTA_GET_DAYS(span) * DAY_US + PyDateTime_DELTA_GET_SECONDS(span) * INT64_C(1000000) +
           PyDateTime_DELTA_GET_MICROSECONDS(span);
}

/* The offset of a datetime with a standard zone, which is always a timedelta. */
static Outcome offset_of(PyObject *moment, int64_t *offset_us) {
    PyObject *zone = PyDateTime_DATE_GET_TZINFO(moment);
    *offset_us = 0;
    if (zone == PyDateTime_TimeZone_UTC) return DONE;
    PyObject *offset = PyObject_CallMethodOneArg(zone, name_utcoffset, moment);
    if (offset == NULL) return FAILED;
    *offset_us = microseconds_of(offset);
    Py_DECREF(offset);
    return DONE;
}

static Outcome bytes_of_uuid(PyObject *uuid, unsigned char bytes[16]) {
    PyObject *number = PyObject_GetAttr(uuid, name_int), *size = number ? PyLong_FromLong(16) : NULL;
    PyObject *integers = (PyObject *)&PyLong_Type;
    PyObject *data = size ? PyObject_CallMethodObjArgs(integers, name_to_bytes, number, size, NULL) : NULL;
    if (data != NULL) memcpy(bytes, PyBytes_AS_STRING(data), 16);
    Py_XDECREF(number);
    Py_XDECREF(size);
    Py_XDECREF(data);
    return data != NULL ? DONE : FAILED;
}

/* -- values ------------------------------------------------------------------------------------------ */

/* Write the start of an array: some numbers, which `more` items will follow. */
static Outcome pack_numbers(Buffer *buffer, const int64_t *numbers, size_t count, size_t more) {
    TRY(put_array_size(buffer, count + more));
    for (size_t i = 0; i < count; i++) TRY(pack_int(buffer, numbers[i]));
    return DONE;
}

/* Pack a new reference to a string, and release it. */
static Outcome pack_new_text(Buffer *buffer, PyObject *text) {
    if (text == NULL) return FAILED;
    Outcome outcome = put_utf8(buffer, text, pack_str);
    Py_DECREF(text);
    return outcome;
}

static Outcome pack_zone_parts(Buffer *buffer, int64_t offset_us, PyObject *name, bool is_in_database) {
    TRY(pack_numbers(buffer, &offset_us, 1, 2));
    if (name == NULL) TRY(put_byte(buffer, 0xC0));
    else TRY(is_str(name) ? put_utf8(buffer, name, pack_str) : DECLINED);
    return put_byte(buffer, is_in_database ? 0xC3 : 0xC2);
}

static Outcome pack_zone(Buffer *buffer, PyObject *moment) {
    PyObject *zone = PyDateTime_DATE_GET_TZINFO(moment);
    if (zone == Py_None) return put_byte(buffer, 0xC0);
    if (zone == PyDateTime_TimeZone_UTC) return pack_zone_parts(buffer, 0, NULL, false);
    if (!is_fixed(zone)) {
        int64_t offset_us;
        TRY(offset_of(moment, &offset_us));
        return pack_zone_parts(buffer, offset_us, key_of_zone(zone), true);
    }
    PyObject *given = PyObject_CallMethodNoArgs(zone, name___getinitargs__); /* the offset, and any name */
    if (given == NULL) return FAILED;
    PyObject *name = PyTuple_GET_SIZE(given) > 1 ? PyTuple_GET_ITEM(given, 1) : NULL;
    Outcome outcome = pack_zone_parts(buffer, microseconds_of(PyTuple_GET_ITEM(given, 0)), name, false);
    Py_DECREF(given);
    return outcome;
}

static Outcome pack_uuid(Buffer *buffer, const unsigned char bytes[16]) {
    TRY(put_size(buffer, 0xC4, 16));
    return put(buffer, bytes, 16);
}

static Outcome pack_content(Buffer *buffer, PyObject *value, Atom atom) {
    unsigned char bytes[16];
    switch (atom) {
    case DATETIME: {
        int64_t parts[] = {PyDateTime_GET_YEAR(value), PyDateTime_GET_MONTH(value), PyDateTime_GET_DAY(value),
                           CLOCK(DATE, value), PyDateTime_DATE_GET_FOLD(value)};
        TRY(pack_numbers(buffer, parts, 8, 1));
        return pack_zone(buffer, value);
    }
    case TIME: {
        int64_t parts[] = {CLOCK(TIME, value), PyDateTime_TIME_GET_FOLD(value)};
        TRY(pack_numbers(buffer, parts, 5, 1));
        return put_byte(buffer, 0xC0);
    }
    case TIMEDELTA: {
        int64_t parts[] = {PyDateTime_DELTA_GET_DAYS(value), PyDateTime_DELTA_GET_SECONDS(value),
                           PyDateTime_DELTA_GET_MICROSECONDS(value)};
        return pack_numbers(buffer, parts, 3, 0);
    }
    case DATE: return pack_int(buffer, ordinal_of(value));
    case DECIMAL: return pack_new_text(buffer, PyObject_Str(value));
    case UUID: TRY(bytes_of_uuid(value, bytes)); return pack_uuid(buffer, bytes);
    default: return DECLINED;
    }
}

Outcome pack_atom(Buffer *buffer, PyObject *value) {
    size_t start = buffer->size;
    Atom atom = atom_of(value);
    TRY(pack_content(buffer, value, atom));
    return wrap_in_extension(buffer, start, atom);
}

PyObject *new_datetime(const int parts[8], PyObject *zone) {
    return PyDateTimeAPI->DateTime_FromDateAndTimeAndFold(parts[0], parts[1], parts[2], parts[3], parts[4], parts[5],
                                                          parts[6], zone, parts[7], PyDateTimeAPI->DateTimeType);
}

PyObject *zone_of(PyObject *value) {
    return has_datetime() && PyDateTime_CheckExact(value) ? PyDateTime_DATE_GET_TZINFO(value) : NULL;
}

/* Set the two attributes that a UUID's pickle sets.  Its constructor would take ten times as long. */
static PyObject *new_uuid(PyObject *data) {
    PyObject *type = loaded(name_uuid, name_UUID), *safeties = loaded(name_uuid, name_SafeUUID);
    if (type == NULL || !PyType_Check(type) || safeties == NULL) return NULL;
    if (!PyBytes_CheckExact(data) || PyBytes_GET_SIZE(data) != 16) return NULL;
    PyObject *uuid = PyType_GenericAlloc((PyTypeObject *)type, 0);
    PyObject *number = uuid ? PyObject_CallMethodOneArg((PyObject *)&PyLong_Type, name_from_bytes, data) : NULL;
    PyObject *safety = number ? PyObject_GetAttr(safeties, name_unknown) : NULL;
    if (safety == NULL || PyObject_GenericSetAttr(uuid, name_int, number) < 0 ||
        PyObject_GenericSetAttr(uuid, name_is_safe, safety) < 0)
        Py_CLEAR(uuid);
    Py_XDECREF(number);
    Py_XDECREF(safety);
    return uuid;
}

PyObject *new_atom(Atom atom, PyObject *content) {
    if (atom == CSV_ROW) {
        PyObject *row_class = NULL;
        if (marked_class == NULL || PyContextVar_Get(marked_class, NULL, &row_class) < 0) return NULL;
        PyObject *row = row_class != NULL && row_class != Py_None ? PyObject_CallOneArg(row_class, content) : NULL;
        Py_XDECREF(row_class);
        return row;
    }
    if (atom == UUID) return new_uuid(content);
    if (atom == DECIMAL) {
        PyObject *type = loaded(name__decimal, name_Decimal);
        return type != NULL ? PyObject_CallOneArg(type, content) : NULL;
    }
    if (!has_datetime()) return NULL;
    if (atom == DATE) return PyObject_CallMethodOneArg((PyObject *)PyDateTimeAPI->DateType, name_fromordinal, content);
    if (atom != TIMEDELTA || !PyList_CheckExact(content)) return NULL;
    return PyObject_Vectorcall((PyObject *)PyDateTimeAPI->DeltaType, PySequence_Fast_ITEMS(content),
                               PyList_GET_SIZE(content), NULL);
}

PyObject *atom_text(PyObject *value, Atom atom) {
    if (atom != UUID) return PyObject_CallMethodNoArgs(value, name_isoformat);
    unsigned char bytes[16];
    if (bytes_of_uuid(value, bytes) != DONE) return NULL;
    char text[36], *next = text;
    for (int i = 0; i < 16; i++) {
        if (i == 4 || i == 6 || i == 8 || i == 10) *next++ = '-';
        *next++ = "0123456789abcdef"[bytes[i] >> 4];
        *next++ = "0123456789abcdef"[bytes[i] & 15];
    }
    return PyUnicode_FromStringAndSize(text, sizeof text);
}

/* -- keys -------------------------------------------------------------------------------------------- */

enum { OF_DATE = 8, OF_CLOCK, OF_INSTANT, OF_TIME, OF_DURATION = 13, OF_UUID };

bool is_atom_key(PyObject *key) {
    Atom atom = atom_of(key);
    if (atom == TIMEDELTA) return abs(PyDateTime_DELTA_GET_DAYS(key)) <= MAX_KEY_DAYS;
    return atom != NO_ATOM && atom != DECIMAL;
}

static Outcome place_of_moment(PyObject *moment, Place *place) {
    int64_t ordinal = ordinal_of(moment), clock_us = since_midnight_us(CLOCK(DATE, moment)), offset_us;
    *place = (Place){.rank = OF_CLOCK, .high = ordinal, .low = clock_us};
    if (PyDateTime_DATE_GET_TZINFO(moment) == Py_None) return DONE;
    TRY(offset_of(moment, &offset_us));
    *place = (Place){.rank = OF_INSTANT, .high = ordinal * DAY_US + clock_us - offset_us};
    return DONE;
}

Outcome check_unambiguous(PyObject *value) {
    if (is_scalar(value) || atom_of(value) != DATETIME) return DONE;
    PyObject *zone = PyDateTime_DATE_GET_TZINFO(value);
    if (zone == Py_None || is_fixed(zone)) return DONE;
    int64_t offset_us, other_us;
    TRY(offset_of(value, &offset_us));
    int parts[] = {PyDateTime_GET_YEAR(value), PyDateTime_GET_MONTH(value), PyDateTime_GET_DAY(value),
                   CLOCK(DATE, value), !PyDateTime_DATE_GET_FOLD(value)};
    PyObject *other = new_datetime(parts, zone);
    Outcome outcome = other != NULL ? offset_of(other, &other_us) : FAILED;
    Py_XDECREF(other);
    TRY(outcome);
    return offset_us == other_us ? DONE : DECLINED;
}

Outcome place_of_atom(PyObject *key, Place *place) {
    *place = (Place){0};
    if (!is_atom_key(key)) return DECLINED;
    unsigned char bytes[16];
    switch (atom_of(key)) {
    case DATETIME: return place_of_moment(key, place);
    case DATE: *place = (Place){.rank = OF_DATE, .high = ordinal_of(key)}; return DONE;
    case TIME: *place = (Place){.rank = OF_TIME, .high = since_midnight_us(CLOCK(TIME, key))}; return DONE;
    case TIMEDELTA: *place = (Place){.rank = OF_DURATION, .high = microseconds_of(key)}; return DONE;
    default: TRY(bytes_of_uuid(key, bytes));
    }
    uint64_t high = 0, low = 0;
    for (int i = 0; i < 8; i++) {
        high = high << 8 | bytes[i];
        low = low << 8 | bytes[8 + i];
    }
    *place = (Place){.rank = OF_UUID, .high = (int64_t)(high ^ SIGN_BIT), .low = low};
    return DONE;
}

static Outcome pack_order(Buffer *buffer, PyObject *key) {
    Place place;
    TRY(place_of_atom(key, &place));
    int64_t numbers[] = {place.rank, place.high, (int64_t)place.low};
    if (place.rank == OF_UUID) {
        unsigned char bytes[16];
        TRY(bytes_of_uuid(key, bytes));
        TRY(pack_numbers(buffer, numbers, 1, 1));
        return pack_uuid(buffer, bytes);
    }
    if (place.rank != OF_INSTANT) return pack_numbers(buffer, numbers, place.rank == OF_CLOCK ? 3 : 2, 0);
    TRY(pack_numbers(buffer, numbers, 2, 1));
    return put_byte(buffer, 0xA0);
}

Outcome pack_place(Buffer *buffer, PyObject *key) {
    size_t start = buffer->size;
    TRY(pack_order(buffer, key));
    TRY(wrap_in_extension(buffer, start, EXT_TUPLE));
    return wrap_in_extension(buffer, start, EXT_ORDER);
}

Outcome put_moment_bytes(Buffer *buffer, PyObject *moment) {
    Place place;
    TRY(atom_of(moment) == DATETIME ? place_of_moment(moment, &place) : DECLINED);
    TRY(check_unambiguous(moment)); /* `_may_be_ambiguous` of steps/plain.py relies on this */
    int64_t since_us = place.rank == OF_CLOCK ? place.high * DAY_US + (int64_t)place.low : place.high;
    since_us -= EPOCH_ORDINAL * DAY_US;
    /* 1000 * since_us + 2^79 needs 80 bits: its lowest 32, and the others. */
    uint64_t low = (uint64_t)(since_us & UINT32_MAX) * 1000;
    uint64_t high = (since_us >> 32) * 1000 + (int64_t)(low >> 32) + (INT64_C(1) << 47);
    char bytes[11] = {place.rank == OF_CLOCK ? 'T' : 'Z'};
    for (int i = 10; i > 6; i--, low >>= 8) bytes[i] = (char)low;
    for (int i = 6; i > 0; i--, high >>= 8) bytes[i] = (char)high;
    return put(buffer, bytes, sizeof bytes);
}
