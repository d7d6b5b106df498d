/* Replies to FUSE requests. A reply is sent once every replica has a change, or has synced it to disk. */

#include "fastpath.h"

#include <errno.h>
#include <linux/fuse.h>
#include <string.h>
#include <sys/uio.h>

typedef struct {
    PyObject_HEAD
    PyObject *connection, *failed_inodes;
    uint64_t unique, inode;            /* unique: the FUSE request ID, or 0 until the reply is claimed. */
    char payload[sizeof(struct fuse_entry_out)];
    size_t size;                       /* The size of the payload. An fsync has none. */
    int is_fsync, completed;
} Reply;

int write_reply(PyObject *connection, uint64_t unique, int error, const void *payload, size_t size)
{
    struct fuse_out_header header = {(uint32_t)(sizeof header + size), error, unique};
    const struct iovec parts[] = {{&header, sizeof header}, {(void *)payload, size}};
    long long fd = get_int_attr(connection, s_fd);
    if (fd < -1)
        return -1;
    if (fd >= 0 && writev((int)fd, parts, 2) < 0 && errno != ENOENT && errno != EBADF) {
        PyErr_SetFromErrno(PyExc_OSError);
        return -1;
    }
    return 0;
}

static int send_reply(Reply *self, int error)
{
    return write_reply(self->connection, self->unique, error, self->payload, self->size);
}

/* Called as reply() after a change, and as reply(error) after an fsync. */
static PyObject *reply_call(PyObject *object, PyObject *arguments, PyObject *keywords)
{
    Reply *self = (Reply *)object;
    (void)keywords;
    int failed = self->is_fsync && (PyTuple_Size(arguments) != 1 || PyObject_IsTrue(PyTuple_GetItem(arguments, 0)));
    int result = 0;
    if (self->unique)
        result = send_reply(self, failed ? -EIO : 0);
    else if (failed) {
        PyObject *inode = PyLong_FromUnsignedLongLong(self->inode);
        result = inode == NULL ? -1 : PySet_Add(self->failed_inodes, inode);
        Py_XDECREF(inode);
    }
    self->completed = 1;
    return result < 0 ? NULL : Py_NewRef(Py_None);
}

static void reply_free(PyObject *object)
{
    PyTypeObject *type = Py_TYPE(object);
    Py_CLEAR(((Reply *)object)->connection);
    Py_CLEAR(((Reply *)object)->failed_inodes);
    PyObject_Free(object);
    Py_DECREF(type);
}

static PyType_Slot reply_slots[] = {{Py_tp_call, reply_call}, {Py_tp_dealloc, reply_free}, {0, NULL}};
PyType_Spec reply_spec = {
    "hasys.directories.native._native.Answer", sizeof(Reply), 0, Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
    reply_slots};

PyObject *reply_new_with_payload(PyObject *connection, uint64_t unique, const void *payload, size_t size)
{
    Reply *self = (Reply *)((allocfunc)PyType_GetSlot(reply_type, Py_tp_alloc))(reply_type, 0);
    if (self != NULL) {
        self->connection = Py_NewRef(connection);
        self->unique = unique;
        self->size = size;
        if (size)
            memcpy(self->payload, payload, size);
    }
    return (PyObject *)self;
}

PyObject *reply_new(PyObject *connection, uint64_t unique, uint32_t size, int is_fsync)
{
    struct fuse_write_out out = {.size = size};
    Reply *self = (Reply *)reply_new_with_payload(connection, unique, &out, is_fsync ? 0 : sizeof out);
    if (self != NULL)
        self->is_fsync = is_fsync;
    return (PyObject *)self;
}

int reply_is_sent(PyObject *reply)
{
    return ((Reply *)reply)->completed;
}

PyObject *reply_new_speculative(PyObject *connection, PyObject *failed_inodes, uint64_t inode)
{
    Reply *self = (Reply *)reply_new(connection, 0, 0, 1);
    if (self != NULL) {
        self->failed_inodes = Py_NewRef(failed_inodes);
        self->inode = inode;
    }
    return (PyObject *)self;
}

int reply_claim(PyObject *object, uint64_t unique)
{
    Reply *self = (Reply *)object;
    self->unique = unique;
    return self->completed ? send_reply(self, 0) : 0;
}
