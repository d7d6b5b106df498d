/* Defers the lookups and listings of a client that is not warm, like RequestPrefetcher.defer in
   hasys/directories/fs/request_prefetcher.py. That class still owns the deadlines and the prediction. */

#include "metadata.h"
#include "metadata_readers.h"

#include <errno.h>
#include <limits.h>
#include <linux/fuse.h>
#include <string.h>

#define END_OF_DIRECTORY INT64_MAX     /* See hasys/directories/fs/request_prefetcher.py. */

enum { REQUESTS, PREFETCHER, REQUEST };  /* The items of the tuple that describes a deferred request. */

/* A path that is built from its end. */
typedef struct {
    char *start, buffer[PATH_MAX];
} Path;

static int prepend(Path *path, const char *name)
{
    size_t size = strlen(name);
    if (size >= (size_t)(path->start - path->buffer))
        return 0;
    if (*path->start)
        *--path->start = '/';
    path->start = memcpy(path->start - size, name, size);
    return 1;
}

/* Return the nearest open descriptor at or above a node, and the path from there to `name`, like prefetch._route. */
static int find_route(PyObject *node, const char *name, Path *path)
{
    path->start = path->buffer + sizeof path->buffer - 1;
    *path->start = '\0';
    while (node != NULL && node != Py_None && prepend(path, name)) {
        long long fd = get_int_attr(node, s_file);
        PyObject *own_name = fd == -1 ? borrow_attr(node, s_name) : NULL;
        if (own_name == NULL || !PyBytes_Check(own_name))
            return (int)fd;
        name = PyBytes_AsString(own_name);
        node = borrow_attr(node, s_parent);
    }
    return -1;
}

static int record_outcome(PyObject *prefetcher, const struct fuse_in_header *header, PyObject *has_read_disk)
{
    PyObject *clients = borrow_attr(prefetcher, s_clients);
    PyObject *client = PyLong_FromUnsignedLong(header->pid), *now = PyFloat_FromDouble(monotonic_seconds());
    int recorded = clients != NULL && client != NULL && now != NULL
                   && succeeded(PyObject_CallMethodObjArgs(clients, s_record, client, has_read_disk, now, NULL));
    Py_XDECREF(client);
    Py_XDECREF(now);
    return recorded;
}

static const struct fuse_in_header *get_header(PyObject *deferred)
{
    return (const struct fuse_in_header *)PyBytes_AsString(PyTuple_GetItem(deferred, REQUEST));
}

/* Handle a deferred request, like RequestPrefetcher._resume. A query has no frames that would have to be sent. */
static PyObject *resume_request(PyObject *deferred, PyObject *unused)
{
    Requests *self = (Requests *)PyTuple_GetItem(deferred, REQUESTS);
    PyObject *request = PyTuple_GetItem(deferred, REQUEST);
    const struct fuse_in_header *header = get_header(deferred);
    (void)unused;
    long long fd = get_int_attr(self->connection, s_fd);
    if (fd < 0)
        return fd == -1 ? Py_NewRef(Py_None) : NULL;
    size_t size = (size_t)PyBytes_Size(request) - sizeof *header;
    int status = dispatch_metadata_request(self, header, (const char *)(header + 1), size);
    if (decline() < 0)
        return NULL;
    return status > 0 ? Py_NewRef(Py_None)
         : status < 0 ? PyObject_CallMethod(self->connection, "refuse", "Ki", (unsigned long long)header->unique, EIO)
         : PyObject_CallMethod(self->connection, "dispatch", "N", PyMemoryView_FromObject(request));
}

/* Resume a request unless it was overdue, like RequestPrefetcher._on_prefetched. */
static PyObject *on_prefetched(PyObject *resume, PyObject *has_read_disk)
{
    PyObject *deferred = PyCFunction_GetSelf(resume), *prefetcher = PyTuple_GetItem(deferred, PREFETCHER);
    if (!record_outcome(prefetcher, get_header(deferred), has_read_disk))
        return NULL;
    PyObject *deadlines = borrow_attr(prefetcher, s_deadlines);
    int is_waiting = deadlines == NULL ? -1 : PyDict_Contains(deadlines, resume);
    if (is_waiting == 0)
        return Py_NewRef(Py_None);
    return is_waiting < 0 || PyDict_DelItem(deadlines, resume) < 0 ? NULL : resume_request(deferred, NULL);
}

static PyMethodDef resume_method = {"resume", resume_request, METH_NOARGS, NULL};
static PyMethodDef on_prefetched_method = {"on_prefetched", on_prefetched, METH_O, NULL};

static int defer(Requests *self, PyObject *prefetcher, const struct fuse_in_header *header, size_t size, int start,
                 const char *path, const Listing *listing)
{
    PyObject *readers = borrow_attr(prefetcher, s_readers);
    if (readers == NULL || readers == Py_None)
        return 0;
    PyObject *request = PyBytes_FromStringAndSize((const char *)header, (Py_ssize_t)(sizeof *header + size));
    PyObject *deferred = Py_BuildValue("OON", self, prefetcher, request);
    PyObject *resume = deferred == NULL ? NULL : PyCFunction_New(&resume_method, deferred);
    PyObject *on_done = resume == NULL ? NULL : PyCFunction_New(&on_prefetched_method, resume);
    int status = on_done == NULL ? -1
               : !start_entry_read(readers, start, path, listing, on_done) ? 0
               : succeeded(PyObject_CallMethodObjArgs(prefetcher, s_set_deadline, resume, NULL)) ? HANDLED_AND_SENT
               : -1;
    Py_XDECREF(deferred);
    Py_XDECREF(resume);
    Py_XDECREF(on_done);
    return status;
}

int handle_cold_query(Requests *self, PyObject *prefetcher, const struct fuse_in_header *header, const char *body,
                      size_t size)
{
    const struct fuse_read_in *in = (const struct fuse_read_in *)body;
    int is_lookup = header->opcode == FUSE_LOOKUP;
    const char *name = is_lookup ? get_request_name(body, size, 0) : size < sizeof *in ? NULL : "";
    Path path;
    int start = name == NULL ? -1 : find_route(find_node(self, header->nodeid), name, &path);
    if (start < 0)
        return 0;
    if (!is_lookup && in->offset != END_OF_DIRECTORY) {
        size_t inodes = header->opcode == FUSE_READDIRPLUS ? in->size / (sizeof(struct fuse_direntplus) + 8) : 0;
        return defer(self, prefetcher, header, size, start, path.start, &(Listing){in->offset, in->size, inodes});
    }
    if (*path.start && !is_cached(start, path.start))
        return defer(self, prefetcher, header, size, start, path.start, NULL);
    return record_outcome(prefetcher, header, Py_False) ? dispatch_metadata_request(self, header, body, size) : -1;
}
