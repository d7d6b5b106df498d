/* A connection between two workers. This file sends frames as TLS records, and frames.c receives them.

   Python's `ssl` module does the encryption. Uncommon cases fall back to hasys/directories/worker/peer_connections.py. */

#include "fastpath.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define CHUNK_BYTES (1 << 16)          /* This many bytes are sent before the next ones are encrypted. */

/* Pipe(sock, tls, incoming, outgoing, lock, wire, files, direct, confirmed, pending, syncs). See _native.pyi. */
static PyObject *pipe_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    PyObject *sock, *tls, *incoming, *outgoing, *lock, *wire, *files, *get_session, *on_confirmed, *pending, *syncs;
    (void)keywords;
    if (!PyArg_ParseTuple(arguments, "OOOOOOO!OOOO", &sock, &tls, &incoming, &outgoing, &lock, &wire, &PyTuple_Type,
                          &files, &get_session, &on_confirmed, &pending, &syncs))
        return NULL;
    Pipe *self = (Pipe *)((allocfunc)PyType_GetSlot(type, Py_tp_alloc))(type, 0);
    if (self == NULL)
        return NULL;
    self->fd = PyObject_AsFileDescriptor(sock);
    self->sock = Py_NewRef(sock);
    self->files = Py_NewRef(files);
    self->get_session = Py_NewRef(get_session);
    self->on_confirmed = Py_NewRef(on_confirmed);
    self->pending = Py_NewRef(pending);
    self->syncs = Py_NewRef(syncs);
    self->wire = Py_NewRef(wire);
    self->tls_write = PyObject_GetAttrString(tls, "write");
    self->tls_read = PyObject_GetAttrString(tls, "read");
    self->bio_write = PyObject_GetAttrString(incoming, "write");
    self->bio_read = PyObject_GetAttrString(outgoing, "read");
    self->acquire = PyObject_GetAttrString(lock, "acquire");
    self->release = PyObject_GetAttrString(lock, "release");
    PyObject *max_frame_size = PyObject_GetAttrString(wire, "LARGEST");
    self->max_frame_size = max_frame_size == NULL ? 0 : PyLong_AsUnsignedLongLong(max_frame_size);
    Py_XDECREF(max_frame_size);
    PyObject *ssl = PyImport_ImportModule("ssl");
    self->want_read_error = ssl == NULL ? NULL : PyObject_GetAttrString(ssl, "SSLWantReadError");
    Py_XDECREF(ssl);
    self->frame_size = FRAME_HEADER;
    self->cipher = malloc(RECV_BYTES + ENCRYPTED_RECORD);
    self->capacity = PAGE_BYTES + CHUNK_BYTES + TLS_RECORD;
    self->plain = aligned_alloc(PAGE_BYTES, self->capacity);
    self->start = self->end = FRAME_START;
    if (self->cipher == NULL || self->plain == NULL)
        PyErr_NoMemory();
    PyObject *rest = PyErr_Occurred() ? NULL : PyObject_CallMethod(incoming, "read", NULL);
    char *bytes;
    Py_ssize_t size;                   /* Data that arrived together with the end of the handshake. */
    if (rest != NULL && PyBytes_AsStringAndSize(rest, &bytes, &size) == 0) {
        if (size > RECV_BYTES)
            PyErr_SetString(PyExc_OverflowError, "too much data arrived before the connection was ready");
        else
            memcpy(self->cipher, bytes, self->cipher_end = (size_t)size);
    }
    Py_XDECREF(rest);
    if (PyErr_Occurred())
        Py_CLEAR(self);
    return (PyObject *)self;
}

static void pipe_free(PyObject *object)
{
    Pipe *self = (Pipe *)object;
    PyObject **owned[] = {&self->want_read_error, &self->sock, &self->wire, &self->get_session, &self->on_confirmed,
                          &self->pending, &self->syncs, &self->files, &self->link, &self->on_message, &self->tls_write,
                          &self->tls_read, &self->bio_write, &self->bio_read, &self->acquire, &self->release};
    for (size_t i = 0; i < sizeof owned / sizeof *owned; i++)
        Py_CLEAR(*owned[i]);
    free(self->cipher);
    free(self->plain);
    PyTypeObject *type = Py_TYPE(object);
    PyObject_Free(object);
    Py_DECREF(type);
}

int call_with_buffer(PyObject *function, const char *data, size_t size)
{
    PyObject *view = PyMemoryView_FromMemory((char *)data, (Py_ssize_t)size, PyBUF_READ);
    PyObject *result = view == NULL ? NULL : PyObject_CallFunctionObjArgs(function, view, NULL);
    Py_XDECREF(view);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

int call_no_args(PyObject *function)
{
    PyObject *result = PyObject_CallNoArgs(function);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

int call_cleanup(PyObject *function)
{
    PyObject *type, *value, *traceback;
    PyErr_Fetch(&type, &value, &traceback);
    int result = call_no_args(function);
    if (type != NULL) {
        PyErr_Restore(type, value, traceback);
        result = -1;
    }
    return result;
}

/* ---- Sending ---- */

/* Send the encrypted data. The caller holds the lock. Return 1 if the socket did not accept all of it. */
static int send_encrypted(Pipe *self)
{
    char *data;
    Py_ssize_t size;
    PyObject *encrypted = PyObject_CallNoArgs(self->bio_read);
    if (encrypted == NULL || PyBytes_AsStringAndSize(encrypted, &data, &size) < 0) {
        Py_XDECREF(encrypted);
        return -1;
    }
    ssize_t sent = size ? send(self->fd, data, (size_t)size, MSG_DONTWAIT | MSG_NOSIGNAL) : 0;
    int result = sent < size;
    if (result) {  /* After an error, the attempt to send the rest fails again and reports it. */
        PyObject *rest = PyBytes_FromStringAndSize(data + (sent > 0 ? sent : 0), size - (sent > 0 ? sent : 0));
        PyObject *queued = rest == NULL ? NULL : PyObject_CallMethodObjArgs(self->sock, s_keep, rest, NULL);
        Py_XDECREF(rest);
        Py_XDECREF(queued);
        result = queued == NULL ? -1 : 1;
    }
    Py_DECREF(encrypted);
    return result;
}

static void gather(Pipe *self, const char *data, size_t size)
{
    memcpy(self->gathered + self->gathered_size, data, size);
    self->gathered_size += size;
}

/* Encrypt the gathered frames. The caller holds the lock. */
static int encrypt_gathered(Pipe *self)
{
    size_t size = self->gathered_size;
    self->gathered_size = 0;
    self->encrypted = 1;
    return size ? call_with_buffer(self->tls_write, self->gathered, size) : 0;
}

/* Encrypt a frame after the gathered ones. The caller holds the lock. Return 1 if the socket cannot accept all
   of it now. */
static int encrypt_frame(Pipe *self, const char *header, size_t header_size, const char *data, size_t size)
{
    if (self->gathered_size + header_size > TLS_RECORD && encrypt_gathered(self) < 0)
        return -1;
    gather(self, header, header_size);
    size_t space = TLS_RECORD - self->gathered_size, offset = size < space ? size : space;
    int blocked = 0;
    gather(self, data, offset);
    if (encrypt_gathered(self) < 0)
        return -1;
    while (offset < size) {
        size_t chunk = size - offset < CHUNK_BYTES ? size - offset : CHUNK_BYTES;
        if (call_with_buffer(self->tls_write, data + offset, chunk) < 0)
            return -1;
        offset += chunk;
        if (!blocked && offset < size && (blocked = send_encrypted(self)) < 0)
            return -1;
    }
    return blocked;
}

/* Let Python send the remaining data, or handle an uncommon case. */
static int flush_in_python(PyObject *link)
{
    PyObject *result = PyObject_CallMethodObjArgs(link, s_push, NULL);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

static int send_in_python(PyObject *link, const char *header, size_t header_size, const char *data, size_t size)
{
    PyObject *parts = Py_BuildValue("(NN)", PyBytes_FromStringAndSize(header, (Py_ssize_t)header_size),
                                    PyBytes_FromStringAndSize(data, (Py_ssize_t)size));
    PyObject *result = parts == NULL ? NULL : PyObject_CallMethodObjArgs(link, s_send, parts, NULL);
    Py_XDECREF(parts);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

/* Fail the link after a frame could not be encrypted. The sender of the frame gets no error. */
static int fail_link(PyObject *link)
{
    PyObject *type, *value, *traceback;
    if (!PyErr_ExceptionMatches(PyExc_OSError))
        return -1;
    PyErr_Fetch(&type, &value, &traceback);
    PyErr_NormalizeException(&type, &value, &traceback);
    PyObject *result = PyObject_CallMethodObjArgs(link, s_fail, value, NULL);
    Py_XDECREF(type);
    Py_XDECREF(value);
    Py_XDECREF(traceback);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

static Pipe *get_pipe(PyObject *link)
{
    PyObject *pipe = PyObject_GetAttr(link, s_pipe);
    if (pipe != NULL && Py_TYPE(pipe) != pipe_type)
        Py_CLEAR(pipe);
    return (Pipe *)pipe;
}

int pipe_send(PyObject *link, const char *header, size_t header_size, const char *data, size_t size, int flush)
{
    Pipe *self = get_pipe(link);
    if (self == NULL)
        return PyErr_Occurred() ? -1 : send_in_python(link, header, header_size, data, size);
    if (!flush && self->gathered_size + header_size + size <= TLS_RECORD) {
        gather(self, header, header_size);
        gather(self, data, size);
        Py_DECREF(self);
        return 0;
    }
    int result = call_no_args(self->acquire);
    if (result == 0) {
        long long backlog = get_int_attr(self->sock, s_unsent_bytes);  /* Another thread sends keep-alives. */
        int has_backlog = backlog > 0;
        if (backlog < 0 || PyObject_SetAttr(link, s_is_idle, Py_False) < 0)
            result = -1;
        else if (!has_backlog && (result = encrypt_frame(self, header, header_size, data, size)) == 0 && flush)
            result = send_encrypted(self);
        if (call_cleanup(self->release) < 0)
            result = fail_link(link);
        else if (has_backlog)
            result = send_in_python(link, header, header_size, data, size);
        else if (result > 0)
            result = flush_in_python(link);
    }
    Py_DECREF(self);
    return result;
}

int pipe_send_empty(PyObject *link, enum frame_kind kind, uint64_t number)
{
    char header[FRAME_HEADER] = {0, 0, 0, 0, (char)kind};
    put_be(header + 5, number, 8);
    return pipe_send(link, header, sizeof header, "", 0, 1);
}

int pipe_flush(PyObject *link)
{
    Pipe *self = get_pipe(link);
    if (self == NULL)
        return PyErr_Occurred() ? -1 : flush_in_python(link);
    int result = call_no_args(self->acquire);
    if (result == 0) {
        long long backlog = get_int_attr(self->sock, s_unsent_bytes);
        result = backlog < 0 || encrypt_gathered(self) < 0 ? -1 : backlog ? 1 : send_encrypted(self);
        if (call_cleanup(self->release) < 0)
            result = fail_link(link);
    }
    Py_DECREF(self);
    return result > 0 ? flush_in_python(link) : result;
}

int pipe_flush_soon(PyObject *link)
{
    Pipe *self = get_pipe(link);
    if (self == NULL && PyErr_Occurred())
        return -1;
    int scheduled = self == NULL || self->encrypted ? 0 : is_attr_same(link, s_push_timer_running, Py_True);
    if (self != NULL)
        self->encrypted = 0;
    Py_XDECREF((PyObject *)self);
    if (scheduled)
        return scheduled < 0 ? -1 : 0;
    PyObject *result = PyObject_CallMethodObjArgs(link, s_push_soon, NULL);
    Py_XDECREF(result);
    return result == NULL ? -1 : 0;
}

/* set_handler(link, received) */
static PyObject *pipe_set_handler(PyObject *object, PyObject *arguments)
{
    Pipe *self = (Pipe *)object;
    PyObject *link, *on_message;
    if (!PyArg_ParseTuple(arguments, "OO", &link, &on_message))
        return NULL;
    Py_CLEAR(self->link);
    Py_CLEAR(self->on_message);
    self->link = Py_NewRef(link);
    self->on_message = Py_NewRef(on_message);
    return Py_NewRef(Py_None);
}

static PyObject *pipe_encrypt_gathered(PyObject *object, PyObject *unused)
{
    (void)unused;
    return encrypt_gathered((Pipe *)object) < 0 ? NULL : Py_NewRef(Py_None);
}

static PyMethodDef methods[] = {
    {"encrypt_gathered", pipe_encrypt_gathered, METH_NOARGS, "Encrypt the small frames that are still buffered."},
    {"take", pipe_receive, METH_NOARGS, "Read from the socket. Return the byte count, or 0 if the peer closed it."},
    {"process", pipe_process, METH_VARARGS, "Decrypt the received data, and handle or dispatch each frame."},
    {"set_handler", pipe_set_handler, METH_VARARGS, "Set the link and the callback to which `ready` passes frames."},
    {"ready", pipe_ready, METH_O, "Handle an event that reports the socket as readable or writable."},
    {NULL, NULL, 0, NULL},
};
static PyType_Slot slots[] = {{Py_tp_new, pipe_new}, {Py_tp_dealloc, pipe_free}, {Py_tp_methods, methods}, {0, NULL}};
PyType_Spec pipe_spec = {"hasys.directories.native._native.Pipe", sizeof(Pipe), 0, Py_TPFLAGS_DEFAULT, slots};
