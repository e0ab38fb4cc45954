/* The values of a group, which notice a second pass: the compiled form of `_Values` in tasks/attempts/dataset_rows.py. */
#include "core.h"

typedef struct {
    PyCodeObject *code; /* owned; NULL: none yet */
    int offset;
} Instruction;

typedef struct {
    PyObject_HEAD
    PyObject *values, *report;
    Instruction began_at, ended_at;
} Values;

static void note_instruction(Instruction *instruction) {
    PyFrameObject *frame = PyEval_GetFrame();
    if (frame == NULL) return;
    instruction->offset = PyFrame_GetLasti(frame);
    Py_XSETREF(instruction->code, PyFrame_GetCode(frame));
}

static inline bool is_same(Instruction one, Instruction other) {
    return one.code == other.code && one.offset == other.offset;
}

static PyObject *values_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords)) {
    if (!check_count(PyTuple_GET_SIZE(args), 2)) return NULL;
    Values *made = (Values *)type->tp_alloc(type, 0);
    if (made == NULL) return NULL;
    made->report = Py_NewRef(PyTuple_GET_ITEM(args, 1));
    if ((made->values = PyObject_GetIter(PyTuple_GET_ITEM(args, 0))) == NULL) Py_CLEAR(made);
    return (PyObject *)made;
}

static PyObject *values_iter(PyObject *self) {
    Values *values = (Values *)self;
    if (values->ended_at.code == NULL) {
        note_instruction(&values->began_at);
        return Py_NewRef(self);
    }
    Instruction here = {0};
    note_instruction(&here);
    if (here.code != NULL && values->began_at.code != NULL && !is_same(values->began_at, here)) {
        PyObject *was_one_call = is_same(values->began_at, values->ended_at) ? Py_True : Py_False;
        Py_XDECREF(PyObject_CallFunctionObjArgs(values->report, here.code, was_one_call, NULL));
    }
    Py_XDECREF(here.code);
    return PyErr_Occurred() ? NULL : Py_NewRef(self);
}

static PyObject *values_next(PyObject *self) {
    Values *values = (Values *)self;
    if (values->ended_at.code != NULL) return NULL;
    PyObject *value = PyIter_Next(values->values);
    if (value == NULL && !PyErr_Occurred()) note_instruction(&values->ended_at);
    return value;
}

static int values_traverse(PyObject *self, visitproc visit, void *arg) {
    Py_VISIT(Py_TYPE(self));
    Py_VISIT(((Values *)self)->values);
    Py_VISIT(((Values *)self)->report);
    return 0;
}

static void values_dealloc(PyObject *self) {
    Values *values = (Values *)self;
    PyTypeObject *type = Py_TYPE(self);
    PyObject_GC_UnTrack(self);
    Py_XDECREF(values->values);
    Py_XDECREF(values->report);
    Py_XDECREF(values->began_at.code);
    Py_XDECREF(values->ended_at.code);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyType_Slot values_slots[] = {
    {Py_tp_new, values_new},
    {Py_tp_dealloc, values_dealloc},
    {Py_tp_traverse, values_traverse},
    {Py_tp_iter, values_iter},
    {Py_tp_iternext, values_next},
    {0},
};

PyType_Spec values_spec = {
    .name = "mapreduce.records.compiled._core.Values",
    .basicsize = sizeof(Values),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE | Py_TPFLAGS_HAVE_GC,
    .slots = values_slots,
};
