/* Scans many small files in sequence. This is the common case of hasys/directories/storage/bulk_io.py, and it makes
   the same system calls. Any unusual file is left to Python, which scans it again from the start. */

#include "fastpath.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/xattr.h>
#include <unistd.h>

#define ID_XATTR "trusted.hasys.id"    /* See hasys/directories/fs/tree.py. */
#define PRIVATE_PREFIX "trusted.hasys."  /* PRIVATE_XATTRS in hasys/directories/storage/bulk_io.py. */
#define SELINUX_XATTR "security.selinux"
#define SMALL_FILE_BYTES (1 << 18)     /* SMALL_FILE_BYTES in hasys/directories/protocol/storage_interfaces.py. */
#define BATCH_FILES 64                 /* The number of files whose reads are issued together. */
#define MAX_SECONDS (1LL << 33)        /* Times below this fit into 64 bits as nanoseconds. */
enum { DEPTH_NONE, DEPTH_ATTRIBUTES, DEPTH_CONTENT };  /* DigestDepth in directories/protocol/storage_interfaces.py. */

typedef struct {
    const char *name;
    struct stat info;
    int fd, gone, ordinary, read_pending;  /* ordinary: C can handle it. read_pending: readahead has started. */
    ssize_t xattr_size;
    char xattr[25], digest[8];
    Digest hash;
} ScannedFile;

static char read_buffer[SMALL_FILE_BYTES];  /* Only the event loop's thread hashes data. */

static int is_private_xattr(const char *name)
{
    return strncmp(name, PRIVATE_PREFIX, strlen(PRIVATE_PREFIX)) == 0
           || strncmp(name, SELINUX_XATTR, strlen(SELINUX_XATTR)) == 0;
}

/* Return whether the file's only extended attributes are those that are local to the replica or the node. */
static int has_only_private_xattrs(int fd)
{
    char names[256];
    ssize_t size = flistxattr(fd, names, sizeof names), offset = 0;
    while (offset < size && is_private_xattr(names + offset))
        offset += (ssize_t)strlen(names + offset) + 1;
    return offset == size;
}

static long long to_nanoseconds(struct timespec time)
{
    return (long long)time.tv_sec * 1000000000 + time.tv_nsec;
}

/* Start the digest with the file's attributes, formatted as in hasys/directories/storage/bulk_io.py. */
static void hash_attributes(ScannedFile *file)
{
    char text[160], size_and_mtime[64] = "None, None";
    const struct stat *info = &file->info;
    if (S_ISREG(info->st_mode))
        snprintf(size_and_mtime, sizeof size_and_mtime, "%lld, %lld", (long long)info->st_size,
                 to_nanoseconds(info->st_mtim));
    int size = snprintf(text, sizeof text, "(%u, %u, %u, %s, %llu, b'', ())", (unsigned)info->st_mode,
                        (unsigned)info->st_uid, (unsigned)info->st_gid, size_and_mtime,
                        (unsigned long long)info->st_rdev);
    digest_init(&file->hash);
    digest_update(&file->hash, text, (size_t)size);
}

/* Collect everything about a file that needs no Python objects, so that the caller can release the GIL. */
static void scan_file(int directory, int depth, long long max_size, ScannedFile *file)
{
    struct stat *info = &file->info;
    file->fd = -1;
    file->ordinary = file->read_pending = 0;
    int stat_failed = fstatat(directory, file->name, info, AT_SYMLINK_NOFOLLOW) < 0;
    file->gone = stat_failed && errno == ENOENT;
    if (stat_failed || !(S_ISREG(info->st_mode) || S_ISDIR(info->st_mode)) || info->st_mtim.tv_sec >= MAX_SECONDS
        || info->st_mtim.tv_sec <= -MAX_SECONDS)
        return;
    file->fd = openat(directory, file->name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC | O_NOATIME);
    if (file->fd < 0)
        return;
    file->xattr_size = fgetxattr(file->fd, ID_XATTR, file->xattr, sizeof file->xattr);
    file->ordinary = (file->xattr_size >= 0 || errno == ENODATA)
                     && (depth == DEPTH_NONE || has_only_private_xattrs(file->fd));
    if (!file->ordinary || depth == DEPTH_NONE)
        return;
    hash_attributes(file);
    if (depth == DEPTH_CONTENT && S_ISREG(info->st_mode) && info->st_size && info->st_size <= max_size) {
        struct iovec vector = {read_buffer, (size_t)info->st_size};
        ssize_t size = preadv2(file->fd, &vector, 1, 0, RWF_NOWAIT);
        file->read_pending = size < info->st_size;
        if (file->read_pending)
            posix_fadvise(file->fd, 0, 0, POSIX_FADV_WILLNEED);
        else
            digest_update(&file->hash, read_buffer, (size_t)size);
    }
}

static void finish_read(ScannedFile *file)
{
    if (file->read_pending) {
        ssize_t size = pread(file->fd, read_buffer, (size_t)file->info.st_size, 0);
        file->ordinary = size == file->info.st_size;
        digest_update(&file->hash, read_buffer, size < 0 ? 0 : (size_t)size);
    }
}

/* Assign an ID to the file: the known ID if the name and the digest match, and otherwise a new one in the format that
   Python generates. Return 0 if the file is locked against changes, so that Python unlocks it. */
static int assign_id(ScannedFile *file, PyObject *name, PyObject *known, uint64_t birth)
{
    PyObject *known_entry = PyDict_GetItemWithError(known, name);
    char *id, *digest;
    Py_ssize_t id_size, size;
    if (known_entry == NULL && PyErr_Occurred())
        return -1;
    if (known_entry != NULL && (PyBytes_AsStringAndSize(PyTuple_GetItem(known_entry, 0), &id, &id_size) < 0
                                || PyBytes_AsStringAndSize(PyTuple_GetItem(known_entry, 1), &digest, &size) < 0))
        return -1;
    int same = known_entry != NULL && id_size == 16 && size == 8 && memcmp(digest, file->digest, 8) == 0, result = 0;
    memcpy(file->xattr, same ? id : "\0\0\0\0\1", same ? 16 : 5);
    put_be(file->xattr + 16, file->info.st_ino ^ birth, 8);
    Py_BEGIN_ALLOW_THREADS
    if (!same && getrandom(file->xattr + 5, 11, 0) != 11)
        result = -1;
    if (result == 0)
        result = fsetxattr(file->fd, ID_XATTR, file->xattr, 24, 0);
    Py_END_ALLOW_THREADS
    if (result < 0 && errno == EPERM)
        return 0;
    if (result < 0)
        PyErr_SetFromErrno(PyExc_OSError);
    return result < 0 ? -1 : 1;
}

/* Return the file's entry, None if the file is gone, or its name if Python must scan it. */
static PyObject *build_entry(ScannedFile *file, PyObject *name, int depth, unsigned long long device, uint64_t birth,
                             PyObject *tree, PyObject *known, PyObject *entry_type)
{
    const struct stat *info = &file->info;
    if (file->gone)
        return Py_NewRef(Py_None);
    PyObject *inode = PyLong_FromUnsignedLongLong(info->st_ino);
    int is_tracked = inode == NULL ? -1 : PyDict_Contains(PyTuple_GetItem(tree, 0), inode);
    Py_XDECREF(inode);
    if (is_tracked < 0)
        return NULL;
    if (!file->ordinary || is_tracked || info->st_dev != device)
        return Py_NewRef(name);
    if (depth)
        digest_final(&file->hash, file->digest);
    int has_id = file->xattr_size == 24 && get_be(file->xattr + 16, 8) == (info->st_ino ^ birth);
    if (!has_id)
        has_id = assign_id(file, name, known, birth);
    if (has_id <= 0)
        return has_id < 0 ? NULL : Py_NewRef(name);
    PyObject *id = PyBytes_FromStringAndSize(file->xattr, 16);
    int id_in_use = id == NULL ? -1 : PyDict_Contains(PyTuple_GetItem(tree, 1), id);
    PyObject *entry = NULL;
    if (id_in_use > 0)
        entry = Py_NewRef(name);
    else if (id_in_use == 0) {
        int regular = S_ISREG(info->st_mode);
        entry = PyObject_CallFunction(entry_type, "OOIKLN", name, id, (unsigned)info->st_mode,
                                      regular ? (unsigned long long)info->st_nlink : 1ULL,
                                      regular ? (long long)info->st_size : 0LL,
                                      PyBytes_FromStringAndSize((const char *)file->digest,
                                                                depth ? sizeof file->digest : 0));
    }
    Py_XDECREF(id);
    return entry;
}

/* entries(directory, names, depth, small, device, birth, (nodes, ids), known, Entry) */
PyObject *scan_entries(PyObject *module, PyObject *arguments)
{
    int directory, depth;
    long long max_size;
    unsigned long long device, birth;
    PyObject *names, *tree, *known, *entry_type;
    (void)module;
    if (!PyArg_ParseTuple(arguments, "iO!iLKKO!O!O", &directory, &PyList_Type, &names, &depth, &max_size, &device,
                          &birth, &PyTuple_Type, &tree, &PyDict_Type, &known, &entry_type))
        return NULL;
    if (max_size > SMALL_FILE_BYTES)
        return PyErr_Format(PyExc_ValueError, "size %lld exceeds the limit for small files", max_size);
    Py_ssize_t count = PyList_Size(names);
    PyObject *entries = PyList_New(count);
    ScannedFile files[BATCH_FILES];
    for (Py_ssize_t first = 0; entries != NULL && first < count; first += BATCH_FILES) {
        int size = count - first < BATCH_FILES ? (int)(count - first) : BATCH_FILES, failed = 0;
        for (int i = 0; i < size; i++)
            failed |= (files[i].name = PyBytes_AsString(PyList_GetItem(names, first + i))) == NULL;
        if (failed) {
            Py_CLEAR(entries);
            break;
        }
        Py_BEGIN_ALLOW_THREADS
        for (int i = 0; i < size; i++)
            scan_file(directory, depth, max_size, &files[i]);
        for (int i = 0; i < size; i++)
            finish_read(&files[i]);
        Py_END_ALLOW_THREADS
        for (int i = 0; i < size; i++) {
            PyObject *entry = failed ? NULL
                            : build_entry(&files[i], PyList_GetItem(names, first + i), depth, device, birth, tree,
                                          known, entry_type);
            failed |= entry == NULL || PyList_SetItem(entries, first + i, entry) < 0;
            if (files[i].fd >= 0)
                close(files[i].fd);
        }
        if (failed)
            Py_CLEAR(entries);
    }
    return entries;
}

/* Read an entry's inode and extended attributes. If its data is wanted, start to read that, and return
   a descriptor; otherwise return -1. The name may change at any time, so it is opened only as a path at first. */
static int start_loading(int directory, const char *name, long long max_size)
{
    char path[32], byte;
    struct stat info;
    int fd = -1, entry = openat(directory, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (entry < 0)
        return -1;
    snprintf(path, sizeof path, "/proc/self/fd/%d", entry);
    if (fstat(entry, &info) == 0 && info.st_blocks) {  /* Without blocks, the inode holds everything. */
        if (S_ISREG(info.st_mode) && info.st_size && info.st_size <= max_size)
            fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC | O_NOATIME);
        if (fd >= 0) {
            posix_fadvise(fd, 0, 0, POSIX_FADV_WILLNEED);
            flistxattr(fd, NULL, 0);
        } else if (!S_ISLNK(info.st_mode) || readlinkat(entry, "", &byte, 1) >= 0)
            listxattr(path, NULL, 0);
    }
    close(entry);
    return fd;
}

/* load_entries(directory, names, max_size). It runs in several threads at once. */
PyObject *load_entries(PyObject *module, PyObject *arguments)
{
    int directory, fds[BATCH_FILES];
    long long max_size;
    PyObject *list;
    const char *names[BATCH_FILES];
    char data[1 << 15];
    (void)module;
    if (!PyArg_ParseTuple(arguments, "iO!L", &directory, &PyList_Type, &list, &max_size))
        return NULL;
    for (Py_ssize_t first = 0, count = PyList_Size(list); first < count; first += BATCH_FILES) {
        int size = count - first < BATCH_FILES ? (int)(count - first) : BATCH_FILES;
        for (int i = 0; i < size; i++)
            if ((names[i] = PyBytes_AsString(PyList_GetItem(list, first + i))) == NULL)
                return NULL;
        Py_BEGIN_ALLOW_THREADS
        for (int i = 0; i < size; i++)
            fds[i] = start_loading(directory, names[i], max_size);
        for (int i = 0; i < size; i++) {
            if (fds[i] < 0)
                continue;
            long long left = max_size;
            while (left > 0 && read(fds[i], data, sizeof data) == (ssize_t)sizeof data)
                left -= (long long)sizeof data;
            close(fds[i]);
        }
        Py_END_ALLOW_THREADS
    }
    return Py_NewRef(Py_None);
}

typedef struct {
    const char *name;
    char id[16], digest[8];
    Py_ssize_t id_size;                /* 0 if the entry has no fingerprint. */
} Fingerprint;

static void compute_fingerprint(int directory, uint64_t birth, Fingerprint *result)
{
    ScannedFile file = {.name = result->name};
    scan_file(directory, DEPTH_ATTRIBUTES, 0, &file);
    if (file.fd >= 0)
        close(file.fd);
    if (!file.ordinary || file.xattr_size != 24 || get_be(file.xattr + 16, 8) != (file.info.st_ino ^ birth)
        || (S_ISREG(file.info.st_mode) && file.info.st_nlink > 1))
        return;
    memcpy(result->id, file.xattr, sizeof result->id);
    result->id_size = sizeof result->id;
    digest_update(&file.hash, result->id, sizeof result->id);
    digest_update(&file.hash, result->name, strlen(result->name));
    digest_final(&file.hash, result->digest);
}

/* fingerprints(directory, names, birth). It also runs in several threads at once. */
PyObject *fingerprint_entries(PyObject *module, PyObject *arguments)
{
    int directory, failed = 0;
    unsigned long long birth;
    PyObject *names;
    (void)module;
    if (!PyArg_ParseTuple(arguments, "iO!K", &directory, &PyList_Type, &names, &birth))
        return NULL;
    Py_ssize_t count = PyList_Size(names);
    Fingerprint *results = PyMem_Calloc((size_t)count, sizeof *results);
    if (results == NULL)
        return PyErr_NoMemory();
    for (Py_ssize_t i = 0; !failed && i < count; i++)
        failed = (results[i].name = PyBytes_AsString(PyList_GetItem(names, i))) == NULL;
    PyObject *list = failed ? NULL : PyList_New(count);
    Py_BEGIN_ALLOW_THREADS
    for (Py_ssize_t i = 0; list != NULL && i < count; i++)
        compute_fingerprint(directory, birth, &results[i]);
    Py_END_ALLOW_THREADS
    for (Py_ssize_t i = 0; list != NULL && i < count; i++) {
        PyObject *item = Py_BuildValue("NN", PyBytes_FromStringAndSize(results[i].id, results[i].id_size),
                                       PyBytes_FromStringAndSize(results[i].digest, sizeof results[i].digest));
        if (item == NULL || PyList_SetItem(list, i, item) < 0)
            Py_CLEAR(list);
    }
    PyMem_Free(results);
    return list;
}
