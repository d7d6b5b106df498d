/* Runs the frequent reads of hasys/directories/fs/prefetch.py in threads that never take the GIL.

   A Python thread takes the GIL after each system call, and the event loop has to wait for it each time. */

#include "metadata_readers.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

#define MAX_THREADS 32                 /* Further jobs wait in the queue. */
#define LISTING_BYTES 65536            /* See _DirentBuffer in hasys/directories/fs/syscalls.py. */
#define MIN_ENTRY_BYTES 24
#define OPENAT2 437                    /* Older kernel headers lack this system call. */
#define CONFINED 0x0f                  /* See _RESOLVE_FLAGS in hasys/directories/fs/syscalls.py. */
#define CACHED_ONLY 0x20

typedef struct job {
    struct job *next;
    void (*read)(const struct job *job, int fd);  /* NULL if opening the path is enough. */
    int start, has_read_disk;
    Listing listing;
    PyObject *on_done;
    char path[];                       /* Below `start`. It is empty for that object itself. */
} Job;

typedef struct {
    Job *first, *last;
} Queue;

typedef struct {
    PyObject_HEAD
    int event_fd, threads, jobs;       /* jobs: those whose callback has not run. Only the event loop changes these. */
    sem_t work;                        /* Posted once for each job, and once for each thread at the end. */
    pthread_mutex_t lock;              /* Protects the queues. */
    Queue todo, done;
    pthread_t thread_ids[MAX_THREADS];
} Readers;

static int open_beneath(int directory, const char *path, uint64_t resolve)
{
    uint64_t how[] = {O_PATH | O_CLOEXEC | O_NOFOLLOW, 0, CONFINED | resolve};
    return (int)syscall(OPENAT2, directory, path, how, sizeof how);
}

int is_cached(int directory, const char *path)
{
    int fd = open_beneath(directory, path, CACHED_ONLY);
    if (fd >= 0)
        close(fd);
    return fd >= 0 || errno == ENOENT;
}

/* is_path_cached(directory, path) */
PyObject *is_path_cached(PyObject *module, PyObject *arguments)
{
    int directory;
    const char *path;
    (void)module;
    if (!PyArg_ParseTuple(arguments, "iy", &directory, &path))
        return NULL;
    return PyBool_FromLong(is_cached(directory, path));
}

static void read_xattrs(const Job *job, int fd)
{
    char path[32];
    (void)job;
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    listxattr(path, NULL, 0);
}

static int compare_inodes(const void *left, const void *right)
{
    const struct dirent64 *const *a = left, *const *b = right;
    return ((*a)->d_ino > (*b)->d_ino) - ((*a)->d_ino < (*b)->d_ino);
}

static void read_listing(const Job *job, int directory)
{
    _Alignas(8) char buffer[LISTING_BYTES];
    const struct dirent64 *entries[LISTING_BYTES / MIN_ENTRY_BYTES];
    int fd = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return;
    size_t count = 0, limit = job->listing.size < sizeof buffer ? job->listing.size : sizeof buffer;
    ssize_t size = lseek(fd, (off_t)job->listing.position, SEEK_SET) < 0 ? -1
                 : syscall(SYS_getdents64, fd, buffer, limit);
    for (ssize_t offset = 0; offset < size && count < job->listing.inodes; offset += entries[count++]->d_reclen)
        entries[count] = (const struct dirent64 *)(buffer + offset);
    qsort(entries, count, sizeof *entries, compare_inodes);  /* Neighboring inodes share a block. */
    struct stat info;
    for (size_t i = 0; i < count; i++)
        if (strcmp(entries[i]->d_name, ".") != 0 && strcmp(entries[i]->d_name, "..") != 0)
            fstatat(fd, entries[i]->d_name, &info, AT_SYMLINK_NOFOLLOW);
    close(fd);
}

/* Append a job, and return whether the queue was empty. */
static int push(Readers *self, Queue *queue, Job *job)
{
    job->next = NULL;
    pthread_mutex_lock(&self->lock);
    int was_empty = queue->first == NULL;
    *(was_empty ? &queue->first : &queue->last->next) = job;
    queue->last = job;
    pthread_mutex_unlock(&self->lock);
    return was_empty;
}

static Job *pop(Readers *self, Queue *queue)
{
    pthread_mutex_lock(&self->lock);
    Job *job = queue->first;
    if (job != NULL)
        queue->first = job->next;
    pthread_mutex_unlock(&self->lock);
    return job;
}

static void *run_thread(void *object)
{
    Readers *self = object;
    for (long blocks = blocks_read();;) {
        if (sem_wait(&self->work) < 0)
            continue;
        Job *job = pop(self, &self->todo);
        if (job == NULL)
            return NULL;
        int fd = job->path[0] ? open_beneath(job->start, job->path, 0) : job->start;
        if (fd >= 0 && job->read != NULL)
            job->read(job, fd);
        if (fd >= 0 && fd != job->start)
            close(fd);
        close(job->start);
        long before = blocks;
        blocks = blocks_read();
        job->has_read_disk = blocks != before;
        if (push(self, &self->done, job))
            eventfd_write(self->event_fd, 1);
    }
}

static void add_thread(Readers *self)
{
    sigset_t all, previous;
    sigfillset(&all);  /* Only the interpreter's thread handles signals. */
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    if (pthread_create(&self->thread_ids[self->threads], NULL, run_thread, self) == 0)
        self->threads++;
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
}

/* Queue a copy of `fields` with its own descriptor. Return 0 if that is not possible. */
static int start_job(Readers *self, Job *fields, const char *path)
{
    if (self->jobs >= self->threads && self->threads < MAX_THREADS && self->event_fd >= 0)
        add_thread(self);
    size_t size = strlen(path) + 1;
    Job *job = self->threads == 0 || size > PATH_MAX ? NULL : malloc(sizeof *job + size);
    if (job == NULL || (fields->start = fcntl(fields->start, F_DUPFD_CLOEXEC, 0)) < 0) {
        free(job);
        return 0;
    }
    *job = *fields;
    memcpy(job->path, path, size);
    Py_INCREF(job->on_done);
    self->jobs++;
    push(self, &self->todo, job);
    sem_post(&self->work);
    return 1;
}

int start_entry_read(PyObject *readers, int start, const char *path, const Listing *listing, PyObject *on_done)
{
    Job fields = {.read = listing == NULL ? NULL : read_listing, .start = start, .on_done = on_done};
    if (listing != NULL)
        fields.listing = *listing;
    return start_job((Readers *)readers, &fields, path);
}

/* The arguments are (start, path, on_done[, position, size, inodes]). */
static PyObject *submit(PyObject *object, PyObject *arguments, void (*read)(const Job *job, int fd))
{
    Job fields = {.read = read};
    const char *path;
    if (!PyArg_ParseTuple(arguments, "iyO|KII", &fields.start, &path, &fields.on_done, &fields.listing.position,
                          &fields.listing.size, &fields.listing.inodes))
        return NULL;
    return PyBool_FromLong(start_job((Readers *)object, &fields, path));
}

static PyObject *readers_read_entry(PyObject *object, PyObject *arguments)
{
    return submit(object, arguments, NULL);
}

static PyObject *readers_read_xattrs(PyObject *object, PyObject *arguments)
{
    return submit(object, arguments, read_xattrs);
}

static PyObject *readers_read_listing(PyObject *object, PyObject *arguments)
{
    return submit(object, arguments, read_listing);
}

static PyObject *readers_ready(PyObject *object, PyObject *events)
{
    Readers *self = (Readers *)object;
    (void)events;
    for (Job *job; (job = pop(self, &self->done)) != NULL;) {
        self->jobs--;
        PyObject *result = PyObject_CallFunctionObjArgs(job->on_done, job->has_read_disk ? Py_True : Py_False, NULL);
        Py_DECREF(job->on_done);
        free(job);
        if (result == NULL)
            return NULL;
        Py_DECREF(result);
    }
    return Py_NewRef(Py_None);
}

static PyObject *readers_close(PyObject *object, PyObject *unused)
{
    Readers *self = (Readers *)object;
    (void)unused;
    for (int i = 0; i < self->threads; i++)
        sem_post(&self->work);
    Py_BEGIN_ALLOW_THREADS
    while (self->threads)
        pthread_join(self->thread_ids[--self->threads], NULL);
    Py_END_ALLOW_THREADS
    if (self->event_fd >= 0)
        close(self->event_fd);
    self->event_fd = -1;
    for (Job *job; (job = pop(self, &self->done)) != NULL; free(job))
        Py_DECREF(job->on_done);
    return Py_NewRef(Py_None);
}

static PyObject *readers_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    (void)arguments, (void)keywords;
    /* A kernel that has openat2 rejects this call for its arguments. */
    int has_openat2 = syscall(OPENAT2, -1, "", NULL, (size_t)0) < 0 && errno == EINVAL;
    int event_fd = has_openat2 ? eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC) : -1;
    if (event_fd < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    Readers *self = (Readers *)((allocfunc)PyType_GetSlot(type, Py_tp_alloc))(type, 0);
    if (self == NULL) {
        close(event_fd);
        return NULL;
    }
    self->event_fd = event_fd;
    sem_init(&self->work, 0, 0);
    pthread_mutex_init(&self->lock, NULL);
    return (PyObject *)self;
}

static void readers_free(PyObject *object)
{
    PyTypeObject *type = Py_TYPE(object);
    Py_XDECREF(readers_close(object, NULL));
    PyObject_Free(object);
    Py_DECREF(type);
}

static PyObject *readers_fd(PyObject *object, void *unused)
{
    (void)unused;
    return PyLong_FromLong(((Readers *)object)->event_fd);
}

static PyMethodDef methods[] = {
    {"read_entry", readers_read_entry, METH_VARARGS, "Start to look up a path."},
    {"read_xattrs", readers_read_xattrs, METH_VARARGS, "Start to read the extended attributes of an object."},
    {"read_listing", readers_read_listing, METH_VARARGS, "Start to read a part of a directory."},
    {"ready", readers_ready, METH_O, "Run the callbacks of the completed reads."},
    {"close", readers_close, METH_NOARGS, "Wait for the outstanding reads and stop the threads."},
    {NULL, NULL, 0, NULL},
};
static PyGetSetDef attributes[] = {{"fd", readers_fd, NULL, "An eventfd that signals completed reads.", NULL}, {0}};
static PyType_Slot slots[] = {{Py_tp_new, readers_new}, {Py_tp_dealloc, readers_free}, {Py_tp_methods, methods},
                              {Py_tp_getset, attributes}, {0, NULL}};
PyType_Spec metadata_readers_spec = {"hasys.directories.native._native.MetadataReaders", sizeof(Readers), 0,
                                     Py_TPFLAGS_DEFAULT, slots};
