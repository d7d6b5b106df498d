/* The least work that a FUSE file system can do: it passes each request to the directory underneath.
   bench/fuse_floor.py compiles and runs it.

       fuse_floor DIRECTORY [writeback] [mirror] [passthrough] [uring] [pinned]

   writeback    uses the kernel's write-back cache.
   mirror       writes and syncs all file data twice on the same disk, like two replicas without a network.
   passthrough  lets the kernel read the underlying file directly (Linux 6.9).
   uring        receives requests through io_uring (Linux 6.14) in one thread, or with `pinned` in one thread per CPU.

   It negotiates the same features as hasys, and supports only what the workloads need. */

#define _GNU_SOURCE
#include <dirent.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <linux/io_uring.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>
#include <sys/uio.h>
#include <unistd.h>

#define MAX_IO (1 << 20)
#define CACHE_SECONDS 3600
#define BUCKETS 65536
#define SYNC_THREADS 8
#define RING_DEPTH 4
#define DEFERRED INT32_MIN             /* The request gets no reply, or gets it from another thread. */

/* Debian 12 has no headers for these parts of the protocol. */
#define INIT_PASSTHROUGH (1ULL << 37)
#define INIT_IO_URING (1ULL << 41)
#define OPEN_PASSTHROUGH (1 << 7)
enum { RING_REGISTER = 1, RING_COMMIT_AND_FETCH = 2 };
struct backing_map { int32_t fd; uint32_t flags; uint64_t padding; };
struct open_out { uint64_t fh; uint32_t flags; int32_t backing_id; };
struct ring_header { char in_out[128], argument[128]; uint64_t flags, commit_id; uint32_t size, padding; uint64_t _; };
struct ring_command { uint64_t flags, commit_id; uint16_t queue; uint8_t padding[6]; };

typedef struct node {
    struct node *next;
    uint64_t inode, lookups;
    int fd, mirror_fd, backing_id;
} Node;

typedef struct {
    uint64_t unique;
    atomic_int remaining;
} Sync;

typedef struct {
    Sync *sync;
    int fd, data_only;
} SyncJob;

static Node root, *buckets[BUCKETS];
static int device, sync_jobs[2], writeback, mirror, passthrough, uring, pinned;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void reply(uint64_t unique, int result, void *payload)
{
    size_t size = result > 0 ? (size_t)result : 0;
    struct fuse_out_header header = {(uint32_t)(sizeof header + size), result < 0 ? result : 0, unique};
    if (writev(device, (struct iovec[]){{&header, sizeof header}, {payload, size}}, 2) < 0 && errno != ENOENT)
        err(1, "reply");
}

static int check(long result)
{
    return result < 0 ? -errno : (int)result;
}

static struct fuse_attr attributes(const struct stat *s)
{
    return (struct fuse_attr){
        .ino = s->st_ino, .size = s->st_size, .blocks = s->st_blocks, .mode = s->st_mode, .nlink = s->st_nlink,
        .atime = s->st_atime, .mtime = s->st_mtime, .ctime = s->st_ctime, .mtimensec = s->st_mtim.tv_nsec,
        .uid = s->st_uid, .gid = s->st_gid, .blksize = s->st_blksize};
}

/* Look up a name. `fd` is its descriptor if it is already open, or -1. */
static int look_up(Node *parent, const char *name, int fd, struct fuse_entry_out *out)
{
    struct stat s;
    int missing = fstatat(parent->fd, name, &s, AT_SYMLINK_NOFOLLOW) < 0;
    Node *node = missing ? NULL : buckets[s.st_ino % BUCKETS];
    while (node != NULL && node->inode != s.st_ino)
        node = node->next;
    if (!missing && node == NULL) {
        node = malloc(sizeof *node);
        fd = fd >= 0 ? fd : openat(parent->fd, name, S_ISDIR(s.st_mode) ? O_RDONLY : O_RDWR);
        *node = (Node){buckets[s.st_ino % BUCKETS], s.st_ino, 0, fd, 0, 0};
        buckets[s.st_ino % BUCKETS] = node;
    }
    *out = (struct fuse_entry_out){.nodeid = (uintptr_t)node,
                                   .entry_valid = CACHE_SECONDS, .attr_valid = CACHE_SECONDS};
    if (node != NULL) {
        node->lookups++;
        out->attr = attributes(&s);
    }
    return sizeof *out;
}

static void forget(Node *node, uint64_t count)
{
    if (node == &root || (node->lookups -= count))
        return;
    Node **link = &buckets[node->inode % BUCKETS];
    while (*link != node)
        link = &(*link)->next;
    *link = node->next;
    close(node->fd);
    if (node->mirror_fd)
        close(node->mirror_fd);
    free(node);
}

static int get_attributes(Node *node, struct fuse_attr_out *out)
{
    struct stat s;
    fstat(node->fd, &s);
    *out = (struct fuse_attr_out){.attr_valid = CACHE_SECONDS, .attr = attributes(&s)};
    return sizeof *out;
}

static int set_attributes(Node *node, const struct fuse_setattr_in *in, struct fuse_attr_out *out)
{
    struct timespec times[] = {{in->atime, in->valid & FATTR_ATIME ? in->atimensec : UTIME_OMIT},
                               {in->mtime, in->valid & FATTR_MTIME ? in->mtimensec : UTIME_OMIT}};
    if ((in->valid & (FATTR_UID | FATTR_GID)
         && fchown(node->fd, in->valid & FATTR_UID ? in->uid : -1u, in->valid & FATTR_GID ? in->gid : -1u) < 0)
        || (in->valid & FATTR_MODE && fchmod(node->fd, in->mode) < 0)
        || (in->valid & FATTR_SIZE && ftruncate(node->fd, in->size) < 0)
        || (in->valid & (FATTR_ATIME | FATTR_MTIME) && futimens(node->fd, times) < 0))
        return -errno;
    return get_attributes(node, out);
}

static int read_directory(Node *node, const struct fuse_read_in *in, int plus, char *out)
{
    char entries[32768];
    size_t used = 0, prefix = plus ? sizeof(struct fuse_entry_out) : 0;
    lseek(node->fd, in->offset, SEEK_SET);
    ssize_t count = getdents64(node->fd, entries, in->size < sizeof entries ? in->size : sizeof entries);
    for (struct dirent64 *entry = (void *)entries; (char *)entry < entries + count;
         entry = (void *)((char *)entry + entry->d_reclen)) {
        size_t length = strlen(entry->d_name), size = prefix + FUSE_DIRENT_ALIGN(FUSE_NAME_OFFSET + length);
        if (used + size > in->size)
            break;
        memset(out + used, 0, size);
        if (plus && strcmp(entry->d_name, ".") && strcmp(entry->d_name, ".."))
            look_up(node, entry->d_name, -1, (void *)(out + used));
        struct fuse_dirent *dirent = (void *)(out + used + prefix);
        *dirent = (struct fuse_dirent){entry->d_ino, entry->d_off, length, entry->d_type};
        memcpy(dirent->name, entry->d_name, length);
        used += size;
    }
    return (int)used;
}

static int open_file(Node *node, struct open_out *out)
{
    struct backing_map map = {.fd = node->fd};
    if (!node->backing_id && (node->backing_id = ioctl(device, _IOW(229, 1, struct backing_map), &map)) < 0)
        err(1, "passthrough");
    *out = (struct open_out){0, OPEN_PASSTHROUGH, node->backing_id};
    return sizeof *out;
}

static int create(const struct fuse_in_header *header, Node *parent, const char *name, mode_t mode, void *out)
{
    int is_directory = header->opcode == FUSE_MKDIR;
    int fd = is_directory ? mkdirat(parent->fd, name, mode) : openat(parent->fd, name, O_CREAT | O_EXCL | O_RDWR, mode);
    if (fd < 0 || (header->uid && fchownat(parent->fd, name, header->uid, header->gid, 0) < 0))
        return -errno;
    return look_up(parent, name, is_directory ? -1 : fd, out);
}

static int write_file(Node *node, const struct fuse_write_in *in, const char *data, struct fuse_write_out *out)
{
    if (mirror && !node->mirror_fd)
        node->mirror_fd = openat(root.fd, ".", O_TMPFILE | O_RDWR, 0600);
    if (pwrite(node->fd, data, in->size, in->offset) < 0
        || (mirror && pwrite(node->mirror_fd, data, in->size, in->offset) < 0))
        return -errno;
    *out = (struct fuse_write_out){.size = in->size};
    return sizeof *out;
}

static void *run_syncs(void *unused)
{
    for (SyncJob job; read(sync_jobs[0], &job, sizeof job) == sizeof job;) {
        (job.data_only ? fdatasync : fsync)(job.fd);
        if (--job.sync->remaining == 0) {
            reply(job.sync->unique, 0, NULL);
            free(job.sync);
        }
    }
    return unused;
}

static int sync_file(uint64_t unique, Node *node, int data_only)
{
    if (uring)
        return check((data_only ? fdatasync : fsync)(node->fd));
    int count = node->mirror_fd ? 2 : 1;
    Sync *sync = malloc(sizeof *sync);
    *sync = (Sync){unique, count};
    SyncJob jobs[] = {{sync, node->fd, data_only}, {sync, node->mirror_fd, data_only}};
    return write(sync_jobs[1], jobs, count * sizeof *jobs) < 0 ? -errno : DEFERRED;
}

static int initialize(const struct fuse_init_in *in, struct fuse_init_out *out)
{
    uint64_t required = (writeback ? FUSE_WRITEBACK_CACHE : 0) | (passthrough ? INIT_PASSTHROUGH : 0)
                      | (uring ? INIT_IO_URING : 0), offered = in->flags | (uint64_t)in->flags2 << 32;
    if (required & ~offered)
        errx(2, "the kernel does not offer this feature");
    uint64_t flags = required | (offered & (
        FUSE_ASYNC_READ | FUSE_BIG_WRITES | FUSE_DO_READDIRPLUS | FUSE_READDIRPLUS_AUTO | FUSE_PARALLEL_DIROPS
        | FUSE_POSIX_ACL | FUSE_MAX_PAGES | FUSE_EXPLICIT_INVAL_DATA | FUSE_HANDLE_KILLPRIV_V2 | FUSE_INIT_EXT));
    *out = (struct fuse_init_out){
        .major = 7, .minor = 31, .max_readahead = in->max_readahead, .flags = flags, .flags2 = flags >> 32,
        .max_background = 64, .congestion_threshold = 48, .max_write = MAX_IO, .time_gran = 1,
        .max_pages = MAX_IO >> 12};
    ((uint32_t *)out)[9] = passthrough;  /* max_stack_depth */
    return sizeof *out;
}

/* Handle a request, and return the size of the reply in `out` or a negative errno. `in` is the fixed argument of the
   operation, and `data` is what follows it. */
static int handle(const struct fuse_in_header *header, const void *in, const char *data, void *out)
{
    Node *node = header->nodeid == FUSE_ROOT_ID ? &root : (Node *)header->nodeid;
    const struct fuse_read_in *range = in;
    switch (header->opcode) {
    case FUSE_INIT: return initialize(in, out);
    case FUSE_LOOKUP: return look_up(node, data, -1, out);
    case FUSE_GETATTR: return get_attributes(node, out);
    case FUSE_SETATTR: return set_attributes(node, in, out);
    case FUSE_GETXATTR: return -ENODATA;  /* ENOSYS would save these requests, but also disable ACLs. */
    case FUSE_MKNOD: return create(header, node, data, ((struct fuse_mknod_in *)in)->mode, out);
    case FUSE_MKDIR: return create(header, node, data, ((struct fuse_mkdir_in *)in)->mode, out);
    case FUSE_UNLINK: return check(unlinkat(node->fd, data, 0));
    case FUSE_RMDIR: return check(unlinkat(node->fd, data, AT_REMOVEDIR));
    case FUSE_RENAME: {
        uint64_t to = ((struct fuse_rename_in *)in)->newdir;
        return check(renameat(node->fd, data, (to == FUSE_ROOT_ID ? &root : (Node *)to)->fd, data + strlen(data) + 1));
    }
    case FUSE_OPEN: return passthrough ? open_file(node, out) : -ENOSYS;
    case FUSE_READ: return check(pread(node->fd, out, range->size, range->offset));
    case FUSE_WRITE: return write_file(node, in, data, out);
    case FUSE_READDIR: return read_directory(node, in, 0, out);
    case FUSE_READDIRPLUS: return read_directory(node, in, 1, out);
    case FUSE_FSYNC: return sync_file(header->unique, node, ((struct fuse_fsync_in *)in)->fsync_flags & 1);
    case FUSE_FORGET:
        forget(node, ((struct fuse_forget_in *)in)->nlookup);
        return DEFERRED;
    case FUSE_BATCH_FORGET:
        for (uint32_t i = 0; i < ((struct fuse_batch_forget_in *)in)->count; i++) {
            const struct fuse_forget_one *one = (const struct fuse_forget_one *)data + i;
            forget(one->nodeid == FUSE_ROOT_ID ? &root : (Node *)one->nodeid, one->nlookup);
        }
        return DEFERRED;
    default: return -ENOSYS;
    }
}

static int handle_locked(const struct fuse_in_header *header, const void *in, const char *data, void *out)
{
    pthread_mutex_lock(&lock);  /* Replication needs one order of all changes. */
    int result = handle(header, in, data, out);
    pthread_mutex_unlock(&lock);
    return result;
}

typedef struct {
    struct ring_header header;
    struct iovec buffers[2];
    int queue;
} RingEntry;

/* Serve the io_uring queue of one CPU, or those of all CPUs if `cpu` is -1. */
static void *run_ring(void *cpu)
{
    int first = pinned ? (int)(intptr_t)cpu : 0, count = RING_DEPTH * (pinned ? 1 : get_nprocs_conf());
    if (pinned) {
        cpu_set_t set = {0};
        CPU_SET(first, &set);
        sched_setaffinity(0, sizeof set, &set);
    }
    struct io_uring_params p = {.flags = IORING_SETUP_SQE128};
    int ring = syscall(SYS_io_uring_setup, count, &p);
    if (ring < 0)
        err(2, "io_uring");
    int access = PROT_READ | PROT_WRITE;
    char *rings = mmap(NULL, p.cq_off.cqes + p.cq_entries * 32, access, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    char *submissions = mmap(NULL, p.sq_entries * 128, access, MAP_SHARED, ring, IORING_OFF_SQES);
    atomic_uint *sq_tail = (void *)(rings + p.sq_off.tail), *cq_head = (void *)(rings + p.cq_off.head);
    atomic_uint *sq_head = (void *)(rings + p.sq_off.head);
    for (int i = 0;; i++) {
        RingEntry *entry;
        if (i < count) {
            entry = calloc(1, sizeof *entry);
            entry->queue = first + i / RING_DEPTH;
            entry->buffers[0] = (struct iovec){&entry->header, sizeof entry->header};
            entry->buffers[1] = (struct iovec){aligned_alloc(4096, MAX_IO), MAX_IO};
        } else {
            i = count;
            while (syscall(SYS_io_uring_enter, ring, *sq_tail - *sq_head, 1, IORING_ENTER_GETEVENTS, NULL, 0) < 0
                   || *cq_head == *(atomic_uint *)(rings + p.cq_off.tail)) {}
            struct io_uring_cqe done = ((struct io_uring_cqe *)(rings + p.cq_off.cqes))[*cq_head & (p.cq_entries - 1)];
            ++*cq_head;
            if (done.res < 0)
                _exit(done.res != -ENOTCONN && done.res != -ECONNABORTED);
            entry = (RingEntry *)done.user_data;
            struct fuse_in_header header;
            memcpy(&header, entry->header.in_out, sizeof header);
            char *payload = entry->buffers[1].iov_base;
            int result = handle_locked(&header, entry->header.argument, payload, payload);
            entry->header.size = result > 0 ? result : 0;
            struct fuse_out_header out = {sizeof out + entry->header.size, result < 0 ? result : 0, header.unique};
            memcpy(entry->header.in_out, &out, sizeof out);
        }
        unsigned index = *sq_tail & (p.sq_entries - 1);
        struct io_uring_sqe *submission = (void *)(submissions + index * 128);
        *submission = (struct io_uring_sqe){
            .opcode = IORING_OP_URING_CMD, .fd = device, .cmd_op = i < count ? RING_REGISTER : RING_COMMIT_AND_FETCH,
            .addr = (uintptr_t)entry->buffers, .len = 2, .user_data = (uintptr_t)entry};
        struct ring_command command = {.commit_id = entry->header.commit_id, .queue = entry->queue};
        memcpy(submissions + index * 128 + offsetof(struct io_uring_sqe, cmd), &command, sizeof command);
        ((unsigned *)(rings + p.sq_off.array))[index] = index;
        ++*sq_tail;
    }
}

static size_t argument_size(uint32_t opcode)
{
    switch (opcode) {
    case FUSE_MKNOD: return sizeof(struct fuse_mknod_in);
    case FUSE_WRITE: return sizeof(struct fuse_write_in);
    case FUSE_MKDIR: case FUSE_RENAME: case FUSE_BATCH_FORGET: return 8;
    default: return 0;
    }
}

int main(int count, char **arguments)
{
    for (int i = 2; i < count; i++) {
        writeback |= !strcmp(arguments[i], "writeback");
        mirror |= !strcmp(arguments[i], "mirror");
        passthrough |= !strcmp(arguments[i], "passthrough");
        uring |= !strcmp(arguments[i], "uring");
        pinned |= !strcmp(arguments[i], "pinned");
    }
    char options[128];
    pthread_t thread;
    umask(0);
    if (count < 2 || (root.fd = open(arguments[1], O_RDONLY)) < 0 || (device = open("/dev/fuse", O_RDWR)) < 0)
        err(1, "open");
    snprintf(options, sizeof options, "fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions",
             device);
    if (pipe(sync_jobs) < 0 || mount("floor", arguments[1], "fuse.floor", 0, options) < 0)
        err(1, "mount");
    for (int i = 0; i < SYNC_THREADS; i++)
        pthread_create(&thread, NULL, run_syncs, NULL);
    char *out = aligned_alloc(4096, MAX_IO), *buffer = aligned_alloc(4096, MAX_IO + 3 * 4096);
    struct fuse_in_header *header = (void *)(buffer + 4096 - sizeof *header - sizeof(struct fuse_write_in));
    while (read(device, header, MAX_IO + 4096) > 0 || errno == ENOENT) {
        int result = handle_locked(header, header + 1, (char *)(header + 1) + argument_size(header->opcode), out);
        if (result != DEFERRED)
            reply(header->unique, result, out);
        if (header->opcode == FUSE_INIT) {
            for (intptr_t cpu = 0; uring && cpu < (pinned ? get_nprocs_conf() : 1); cpu++)
                pthread_create(&thread, NULL, run_ring, (void *)cpu);
            puts("mounted");
            fflush(stdout);
        }
    }
    return 0;
}
