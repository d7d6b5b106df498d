/* The inner loops of the search for changed files: see hasys/directories/storage/parallel_walk.py and inode_tables/.
   Several threads call them at once. */

#include "change_scan.h"

#include <dirent.h>
#include <endian.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LISTING_BYTES 32768
#define MAX_SECONDS (1LL << 33)  /* Times below this fit into 64 bits as nanoseconds. */
#define NO_NAME INT64_MIN        /* Stands for the ctime of an inode without links. */
enum { EXT4_INODE, XFS_BULKSTAT, XFS_DINODE };  /* RecordFormat in inode_tables/parts.py. */
/* Offsets in these three structures. */
enum { EXT4_CTIME = 0x0C, EXT4_LINKS = 0x1A, EXT4_EXTRA_SIZE = 0x80, EXT4_CTIME_EXTRA = 0x84 };
enum { BULKSTAT_CTIME = 48, BULKSTAT_CTIME_NSEC = 88, BULKSTAT_LINKS = 112 };
enum { DINODE_LINKS = 16, DINODE_CTIME = 48, DINODE_FLAGS2 = 120 };
#define DINODE_BIGTIME 8
#define MIN_RECORD_BYTES 128

/* Sorted and disjoint ranges, each as its first and its last value. */
typedef struct {
    char *data;
    Py_ssize_t size;
} Ranges;

/* The converter for a bytes argument. */
static int parse_ranges(PyObject *argument, void *result)
{
    Ranges *ranges = result;
    return PyBytes_AsStringAndSize(argument, &ranges->data, &ranges->size) == 0;
}

static int contains(Ranges ranges, int64_t value)
{
    int64_t range[2];
    for (size_t low = 0, high = (size_t)ranges.size / sizeof range; low < high;) {
        size_t middle = (low + high) / 2;
        memcpy(range, ranges.data + middle * sizeof range, sizeof range);
        if (value < range[0])
            high = middle;
        else if (value > range[1])
            low = middle + 1;
        else
            return 1;
    }
    return 0;
}

static int64_t clamped_time(int64_t seconds, int64_t nanoseconds)
{
    if (seconds >= MAX_SECONDS)
        return INT64_MAX;
    return seconds <= -MAX_SECONDS ? -INT64_MAX : seconds * 1000000000 + nanoseconds;
}

/* Append a new reference to a list. After an error, the list is released and becomes NULL. */
static void append(PyObject **list, PyObject *item)
{
    if (item == NULL || PyList_Append(*list, item) < 0)
        Py_CLEAR(*list);
    Py_XDECREF(item);
}

static int is_selected(int directory, const struct dirent64 *entry, Ranges ranges, int by_inode)
{
    struct stat info;
    if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0)
        return 0;
    if (by_inode && entry->d_type != DT_UNKNOWN)
        return entry->d_type == DT_DIR || contains(ranges, (int64_t)entry->d_ino);
    if (entry->d_type == DT_DIR || fstatat(directory, entry->d_name, &info, AT_SYMLINK_NOFOLLOW) < 0
        || S_ISDIR(info.st_mode))
        return 1;  /* Python repeats a call that has failed, and reports the error. */
    return contains(ranges, by_inode ? (int64_t)info.st_ino : clamped_time(info.st_ctim.tv_sec, info.st_ctim.tv_nsec));
}

/* select_names(directory, ranges, by_inode) */
PyObject *select_names(PyObject *module, PyObject *arguments)
{
    int directory, by_inode, count = 0, selected_count = 0;
    long size;
    Ranges ranges;
    _Alignas(struct dirent64) char listing[LISTING_BYTES];
    const char *selected[LISTING_BYTES / 16];  /* An entry has more than 16 bytes. */
    (void)module;
    if (!PyArg_ParseTuple(arguments, "iO&p", &directory, parse_ranges, &ranges, &by_inode))
        return NULL;
    Py_BEGIN_ALLOW_THREADS
    size = syscall(SYS_getdents64, directory, listing, sizeof listing);
    for (long offset = 0; offset < size; count++) {
        const struct dirent64 *entry = (const struct dirent64 *)(listing + offset);
        if (is_selected(directory, entry, ranges, by_inode))
            selected[selected_count++] = entry->d_name;
        offset += entry->d_reclen;
    }
    Py_END_ALLOW_THREADS
    if (size < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    PyObject *names = PyList_New(0);
    for (int i = 0; names != NULL && i < selected_count; i++)
        append(&names, PyBytes_FromString(selected[i]));
    return names == NULL ? NULL : Py_BuildValue("iN", count, names);
}

static uint32_t get_u32(const char *data)
{
    uint32_t value;
    memcpy(&value, data, sizeof value);
    return value;
}

static int64_t ext4_ctime(const char *inode, Py_ssize_t size)
{
    if (!(inode[EXT4_LINKS] | inode[EXT4_LINKS + 1]))
        return NO_NAME;
    /* The extra field has the nanoseconds, above two more bits of the seconds. Small or old inodes lack it. */
    int has_extra = size >= EXT4_CTIME_EXTRA + 4 && (le32toh(get_u32(inode + EXT4_EXTRA_SIZE)) & 0xFFFF) >= 8;
    uint32_t extra = has_extra ? le32toh(get_u32(inode + EXT4_CTIME_EXTRA)) : 0;
    int64_t seconds = (int32_t)le32toh(get_u32(inode + EXT4_CTIME)) + ((int64_t)(extra & 3) << 32);
    return clamped_time(seconds, extra >> 2);
}

static int64_t bulkstat_ctime(const char *inode)
{
    int64_t seconds;
    memcpy(&seconds, inode + BULKSTAT_CTIME, sizeof seconds);
    return get_u32(inode + BULKSTAT_LINKS) ? clamped_time(seconds, get_u32(inode + BULKSTAT_CTIME_NSEC)) : NO_NAME;
}

static int64_t dinode_ctime(const char *inode)
{
    uint64_t value = get_be(inode + DINODE_CTIME, 8);
    if (!get_u32(inode + DINODE_LINKS))
        return NO_NAME;
    if (get_be(inode + DINODE_FLAGS2, 8) & DINODE_BIGTIME)  /* Nanoseconds since the earliest 32-bit time. */
        return clamped_time((int64_t)(value / 1000000000) + INT32_MIN, (int64_t)(value % 1000000000));
    return clamped_time((int32_t)(value >> 32), (uint32_t)value);
}

/* select_inodes(table, record_bytes, record_format, ranges) */
PyObject *select_inodes(PyObject *module, PyObject *arguments)
{
    Py_buffer table;
    Py_ssize_t size;
    int format;
    Ranges ranges;
    (void)module;
    if (!PyArg_ParseTuple(arguments, "y*niO&", &table, &size, &format, parse_ranges, &ranges))
        return NULL;
    PyObject *selected = size < MIN_RECORD_BYTES
                       ? PyErr_Format(PyExc_ValueError, "an inode cannot have %zd bytes", size) : PyList_New(0);
    for (Py_ssize_t i = 0; selected != NULL && i < table.len / size; i++) {
        const char *inode = (const char *)table.buf + i * size;
        int64_t changed = format == EXT4_INODE ? ext4_ctime(inode, size)
                        : format == XFS_BULKSTAT ? bulkstat_ctime(inode) : dinode_ctime(inode);
        if (changed != NO_NAME && contains(ranges, changed))
            append(&selected, Py_BuildValue("nL", i, (long long)changed));
    }
    PyBuffer_Release(&table);
    return selected;
}
