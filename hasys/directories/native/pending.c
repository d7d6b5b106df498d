/* Tracks the writes and fsyncs that the application waits for, in the common case that exactly one other replica is
   required. See hasys/directories/protocol/pending_writes.py. */

#include "fastpath.h"

#include <math.h>

int pending_add(PyObject *pending, uint64_t number, PyObject *reply)
{
    PyObject *followed = PyObject_GetAttr(pending, s_followed), *number_object = PyLong_FromUnsignedLongLong(number);
    PyObject *waiting = followed == NULL ? NULL : PyObject_GetAttr(pending, s_waiting), *result = NULL;
    if (waiting != NULL && number_object != NULL && PyTuple_Size(followed) > 0) {
        PyObject *entry = PyTuple_Pack(2, number_object, reply);
        result = entry == NULL ? NULL : PyObject_CallMethodObjArgs(waiting, s_append, entry, NULL);
        Py_XDECREF(entry);
    } else if (waiting != NULL && number_object != NULL)
        result = PyObject_CallMethodObjArgs(pending, s_add, number_object, reply, NULL);
    Py_XDECREF(followed);
    Py_XDECREF(number_object);
    Py_XDECREF(waiting);
    Py_XDECREF(result);
    return result == NULL ? -1 : 1;
}

int pending_add_early(PyObject *pending, uint64_t number, uint32_t size, PyObject *reply)
{
    PyObject *number_object = PyLong_FromUnsignedLongLong(number), *size_object = PyLong_FromUnsignedLong(size);
    PyObject *result = number_object == NULL || size_object == NULL ? NULL
                     : PyObject_CallMethodObjArgs(pending, s_add_early, number_object, size_object, reply, NULL);
    Py_XDECREF(number_object);
    Py_XDECREF(size_object);
    Py_XDECREF(result);
    return result == NULL ? -1 : 1;
}

/* Reply to all changes up to `number`, which every replica now has. Mirrors PendingWrites.answer. */
static int complete_writes(PyObject *pending, uint64_t number)
{
    PyObject *waiting = PyObject_GetAttr(pending, s_waiting);
    int result = waiting == NULL ? -1 : 1;
    while (result > 0 && PyObject_Size(waiting) > 0 && (result = is_attr_same(pending, s_blocked, Py_False)) > 0) {
        PyObject *oldest = PySequence_GetItem(waiting, 0);
        if (oldest == NULL || !PyTuple_Check(oldest))
            result = -1;
        else if (PyLong_AsUnsignedLongLong(PyTuple_GetItem(oldest, 0)) > number) {
            Py_DECREF(oldest);
            break;
        } else {
            PyObject *popped = PyObject_CallMethodObjArgs(waiting, s_popleft, NULL);
            Py_XDECREF(popped);
            result = popped == NULL || call_no_args(PyTuple_GetItem(oldest, 1)) < 0 ? -1 : 1;
        }
        Py_XDECREF(oldest);
    }
    Py_XDECREF(waiting);
    return result < 0 ? -1 : 1;
}

/* Reply to an fsync like PendingWrites.flushed. Return 0 if the local disk has not finished it yet. */
static int complete_flush(PyObject *pending, uint64_t number)
{
    PyObject *flushes = PyObject_GetAttr(pending, s_flushes), *number_object = PyLong_FromUnsignedLongLong(number);
    PyObject *flush = flushes == NULL || number_object == NULL ? NULL : PyDict_GetItemWithError(flushes, number_object);
    int result = flush != NULL || PyErr_Occurred() ? -1 : 1;  /* No entry: it is no longer awaited. */
    if (flush != NULL) {
        Py_INCREF(flush);
        PyObject *synced_at = PyObject_GetAttr(flush, s_synced_at);
        result = synced_at == NULL ? -1 : !isinf(PyFloat_AsDouble(synced_at));
        Py_XDECREF(synced_at);
        if (result > 0) {
            PyObject *returned = PyDict_DelItem(flushes, number_object) < 0 ? NULL
                               : PyObject_CallMethod(flush, "answer", "s", "");
            Py_XDECREF(returned);
            result = returned == NULL ? -1 : 1;
        }
        Py_DECREF(flush);
    }
    Py_XDECREF(flushes);
    Py_XDECREF(number_object);
    return result;
}

int pending_acknowledge(PyObject *pending, PyObject *link, uint64_t number, int synced)
{
    PyObject *needed = PyObject_GetAttr(pending, s_needed), *followed = PyObject_GetAttr(pending, s_followed);
    int result = needed == NULL || followed == NULL ? -1 : PyTuple_Size(needed) == 1 && PyTuple_Size(followed) == 1;
    PyObject *peer = result > 0 ? PyTuple_GetItem(needed, 0) : NULL;
    if (result > 0 && (result = PyTuple_GetItem(followed, 0) == peer) > 0)
        result = is_attr_same(peer, s_link, link);
    if (result > 0)
        result = is_attr_same(pending, s_blocked, Py_False);
    if (result > 0 && synced)
        result = complete_flush(pending, number);
    if (result > 0) {
        long long done = get_int_attr(peer, s_done);
        if (done < -1 || PyObject_SetAttr(peer, s_seen_since_tick, Py_True) < 0)
            result = -1;
        else if (number > (uint64_t)done)
            result = set_int_attr(peer, s_done, number) < 0 ? -1 : complete_writes(pending, number);
    }
    Py_XDECREF(needed);
    Py_XDECREF(followed);
    return result;
}
