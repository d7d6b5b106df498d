/* The inner part of EventLoop.run. While only handlers of this module have work, the interpreter does not run at all,
   which matters because each request starts with cold processor caches. */

#include "fastpath.h"

#include <errno.h>
#include <limits.h>
#include <sys/epoll.h>
#include <time.h>

#define MAX_EVENTS 64                  /* See hasys/directories/fuse/event_loop.py. */

/* Return the milliseconds until the first timer is due, rounded up, or -1 if there is none. */
static int time_until_timer(PyObject *timers)
{
    struct timespec now;
    if (PyList_Size(timers) == 0)
        return -1;
    clock_gettime(CLOCK_MONOTONIC, &now);
    double due = PyFloat_AsDouble(PyTuple_GetItem(PyList_GetItem(timers, 0), 0));
    double milliseconds = (due - (double)now.tv_sec) * 1e3 - (double)now.tv_nsec / 1e6;
    return milliseconds <= 0 ? 0 : milliseconds < INT_MAX - 1 ? (int)milliseconds + 1 : INT_MAX;
}

static int call_handler(PyObject *handlers, const struct epoll_event *event)
{
    PyObject *handler = Py_XNewRef(find_by_number(handlers, (uint64_t)event->data.fd));
    if (handler == NULL)  /* An earlier handler of this iteration has removed it. */
        return PyErr_Occurred() ? -1 : 0;
    PyObject *events = PyLong_FromUnsignedLong(event->events);
    PyObject *result = events == NULL ? NULL : PyObject_CallFunctionObjArgs(handler, events, NULL);
    Py_DECREF(handler);
    Py_XDECREF(events);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

/* handle_events(loop, epoll_fd, handlers, callbacks, timers) */
PyObject *handle_events(PyObject *module, PyObject *arguments)
{
    PyObject *loop, *handlers, *callbacks, *timers;
    int epoll_fd, running = 1;
    (void)module;
    if (!PyArg_ParseTuple(arguments, "OiO!OO!", &loop, &epoll_fd, &PyDict_Type, &handlers, &callbacks, &PyList_Type,
                          &timers))
        return NULL;
    while (running > 0) {
        struct epoll_event events[MAX_EVENTS];
        int count, timeout = PyObject_Size(callbacks) ? 0 : time_until_timer(timers);
        Py_BEGIN_ALLOW_THREADS
        count = epoll_wait(epoll_fd, events, MAX_EVENTS, timeout);
        Py_END_ALLOW_THREADS
        if (count < 0 && errno != EINTR)
            return PyErr_SetFromErrno(PyExc_OSError);
        if (PyErr_CheckSignals() < 0)
            return NULL;
        for (int i = 0; i < count; i++)
            if (call_handler(handlers, &events[i]) < 0)
                return NULL;
        running = PyObject_Size(callbacks) || !time_until_timer(timers) ? 0 : is_attr_same(loop, s_stopped, Py_False);
    }
    return running < 0 ? NULL : Py_NewRef(Py_None);
}
