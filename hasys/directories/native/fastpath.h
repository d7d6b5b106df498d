/* Declarations shared by the files of this module. For the design, see docs/development/architecture/directories.md. */

#ifndef HASYS_FASTPATH_H
#define HASYS_FASTPATH_H

#ifndef Py_LIMITED_API
#define Py_LIMITED_API 0x030F0000
#endif
#include <Python.h>
#include <stdint.h>

#define FRAME_HEADER 13                /* Length, kind and sequence number; see hasys/directories/protocol/wire.py. */
#define WRITE_HEADER 32                /* Object ID, offset and modification time of a WRITTEN frame. */
/* A frame starts at this offset in the receive buffer, so that its file data is page-aligned. */
#define FRAME_START (PAGE_BYTES - FRAME_HEADER - WRITE_HEADER)
enum frame_kind {
    WRITTEN = 1, CREATED = 2, REMOVED = 4, RENAMED = 5, ATTRIBUTESCHANGED = 7, FORGOTTEN = 22, FLUSH = 24, APPLIED = 52,
    FLUSHED = 54
};
enum { FILES_IDS, FILES_WRITTEN, FILES_TREE };  /* The items of an entry of FastPathHooks.files. */
#define REGULAR_FILE 8                 /* FILE in hasys/directories/fs/tree.py. */
#define DIRECTORY 4                    /* See hasys/directories/fs/tree.py. */
#define TLS_RECORD 16384               /* The maximum plaintext bytes of one TLS record. */
#define ENCRYPTED_RECORD (TLS_RECORD + 256 + 5)  /* The same record after encryption, with its header. */
#define RECV_BYTES (1 << 17)           /* The bytes that one recv() call reads. */
#define PAGE_BYTES 4096                /* File data is aligned to a page, because the kernel then copies it faster. */

/* The Python attribute names that this module uses. Each is interned once, as s_NAME. */
#define NAMES(X) \
    X(absent_xattrs) X(add_created) X(birth_time) X(directories) X(drop_if_unused) X(get_or_assign_id) X(lookups) \
    X(new_id) X(nodes) X(parent) X(push_soon) X(push_timer_running) X(refs) X(root) X(stopped) \
    X(clients) X(deadlines) X(defer) X(prefetcher) X(readers) X(record) X(set_deadline) X(warm_clients) \
    X(add) X(append) X(blocked) X(checkpoints) X(confirmed) X(cover) X(done) X(durable) X(extents) X(fail) X(fd) \
    X(file) X(flush) X(flushed) X(flushes) X(followed) X(handle) X(id) X(inner) X(is_idle) X(join) X(keep) X(kind) \
    X(link) X(located) X(name) X(needed) X(newest) X(number) X(open) X(pipe) X(popleft) X(push) X(ready) X(receivers) \
    X(record_write) X(seen_since_tick) X(send) X(synced_at) X(unsent_bytes) X(waiting) X(watchers) \
    X(change_map) X(record_attributes) X(record_name) X(watcher) \
    X(add_early) X(replies_early) X(write_back)
#define DECLARE(name) extern PyObject *s_##name;
NAMES(DECLARE)

extern PyType_Spec pipe_spec, requests_spec, reply_spec, syncs_spec;
extern PyTypeObject *pipe_type, *reply_type;

/* A TLS connection to the worker on another node. pipe.c sends frames, and frames.c receives them. */
typedef struct {
    PyObject_HEAD
    int fd, dispatched;                /* dispatched: a frame was passed to on_message. */
    PyObject *sock, *wire, *get_session, *on_confirmed, *pending, *syncs, *files;
    PyObject *link, *on_message;       /* The link and the callback that ready() uses. */
    PyObject *want_read_error;         /* ssl.SSLWantReadError */
    PyObject *tls_write, *tls_read, *bio_write, *bio_read, *acquire, *release;  /* Bound methods. */
    unsigned long long max_frame_size;
    char *cipher, *plain;              /* The received data, before and after decryption. */
    size_t cipher_end;                 /* The number of bytes in `cipher`. */
    size_t start, end, capacity;       /* In `plain`: the offset of the next frame, the end of the data, the size. */
    size_t frame_size;                 /* The size of the next frame, as far as it is known. */
    char gathered[TLS_RECORD];         /* Small frames that will share a TLS record. */
    size_t gathered_size;
    int encrypted;                     /* A record was encrypted since the last pipe_flush_soon(). */
} Pipe;

#define PREDICTOR_FILES 16             /* The number of files whose recent writes are tracked. */

/* The write and fsync pattern of one file. See fsync_predictor.c. */
typedef struct {
    uint64_t inode;
    uint64_t sync_number;              /* The sequence number of the speculative fsync after the last write. */
    int writes;                        /* The number of writes since the last fsync. */
    int streak;                        /* The number of fsyncs in a row that followed exactly one write. */
    int data_only;                     /* The last fsync was an fdatasync. */
    PyObject *reply;                   /* The reply of the unclaimed speculative fsync, or NULL if none has started. */
} FileHistory;

typedef struct {
    FileHistory files[PREDICTOR_FILES];
    unsigned next;                     /* The next slot to reuse, modulo PREDICTOR_FILES. */
    uint64_t last_change;              /* The sequence number of the last change. */
    uint64_t last_foreign_change;      /* The same for the last change that the fast path did not make. */
} FsyncPredictor;

/* Record the sequence number of the last change before each request. Afterwards the caller stores the request's own
   number in `last_change`. */
void predictor_observe(FsyncPredictor *self, uint64_t number);
/* Record a write. Return 1 if the caller should start an fsync now and report it with predictor_on_speculation(). */
int predictor_on_write(FsyncPredictor *self, uint64_t inode, int *data_only);
void predictor_on_speculation(FsyncPredictor *self, uint64_t inode, PyObject *reply);
/* Record an fsync by the application. Return the reply of a speculative fsync that covers it, or NULL. */
PyObject *predictor_on_fsync(FsyncPredictor *self, uint64_t inode, int data_only);
/* Record that the change with this number has set nothing but the times of a file. */
void predictor_on_times_changed(FsyncPredictor *self, uint64_t inode, uint64_t number);
void predictor_clear(FsyncPredictor *self);

/* The FUSE requests of one mount. requests.c handles file data, and metadata_requests.c names and attributes. */
typedef struct {
    PyObject_HEAD
    PyObject *connection, *nodes, *written, *primary, *stream, *pending, *syncs, *zero;
    PyObject *tree, *on_node_added;    /* None if Python handles all names and attributes. */
    PyObject *failed_inodes;           /* The files whose speculative fsync failed before it was claimed. */
    char *allocation, *buffer;
    FsyncPredictor predictor;
} Requests;

/* The result of a request that was handled. 0 means that Python must handle it, and -1 that an exception is set. */
enum {
    HANDLED = 1,                       /* The reply waits for frames that must be sent now. */
    HANDLED_AND_SENT,                  /* No frame is waiting to be sent. */
    HANDLED_AND_ANSWERED,              /* No program waits for the frames, so they can be sent with later ones. */
};

struct fuse_in_header;
int handle_metadata_request(Requests *self, const struct fuse_in_header *header, const char *body, size_t size);
typedef int (*RequestHandler)(Requests *self, const struct fuse_in_header *header, const char *body, size_t size);
/* Call `handler`, unless the request needs a prefetch first. */
int handle_unless_cold(Requests *self, const struct fuse_in_header *header, const char *body, size_t size,
                       RequestHandler handler);
/* Return how many blocks the calling thread has requested from disks. */
long blocks_read(void);
/* Return 0 if a write is known to wait for a page that it covers only partly. */
int are_partial_pages_cached(int fd, uint64_t offset, uint64_t size);
/* Return whether every receiver knows the object and gets every change, which is not so during a resync. */
int can_stream_directly(Requests *self, PyObject *id, PyObject *receivers);
/* Apply a Created, Removed, Renamed, AttributesChanged or Forgotten frame. Return 0 if Python must do that. */
int apply_metadata_frame(Pipe *pipe, PyObject *session, int kind, const char *body, size_t size, uint64_t number);
/* Return a borrowed reference to the node with this ID, and set `files` to the entry of its replicated directory.
   Return NULL without an exception if the ID is unknown. */
PyObject *find_by_id(Pipe *self, const char *id, PyObject **files);
/* Call a method of the TreeWatcher of the replicated directory `files`, if it has one. `format` builds a tuple as in
   Py_BuildValue. Return 1, or -1 with an exception set. */
int notify_tree_watcher(PyObject *files, const char *method, const char *format, ...);
/* Return a borrowed reference to the node with this number, or NULL. */
PyObject *find_by_number(PyObject *nodes, uint64_t number);

/* The state of a BLAKE2b hash. See digest.c. */
typedef struct {
    uint64_t state[8], count;
    size_t size;
    unsigned char block[128];
} Digest;

void digest_init(Digest *self);
void digest_update(Digest *self, const void *data, size_t size);
void digest_final(Digest *self, char result[8]);

PyObject *handle_events(PyObject *module, PyObject *arguments);
PyObject *fingerprint_entries(PyObject *module, PyObject *arguments);
PyObject *load_entries(PyObject *module, PyObject *arguments);
PyObject *scan_entries(PyObject *module, PyObject *arguments);
PyObject *pipe_receive(PyObject *self, PyObject *unused);
PyObject *pipe_process(PyObject *self, PyObject *arguments);
PyObject *pipe_ready(PyObject *self, PyObject *events);

/* Write and read big-endian integers, the byte order of the wire format. */
static inline void put_be(char *to, uint64_t value, int bytes)
{
    while (bytes--) {
        to[bytes] = (char)value;
        value >>= 8;
    }
}

static inline uint64_t get_be(const char *from, int bytes)
{
    uint64_t value = 0;
    for (int i = 0; i < bytes; i++)
        value = value << 8 | (unsigned char)from[i];
    return value;
}

/* Return an integer attribute, -1 if it is None, or -2 with an exception set. */
long long get_int_attr(PyObject *object, PyObject *name);
/* Return whether an attribute is the object `expected`, or -1 with an exception set. */
int is_attr_same(PyObject *object, PyObject *name, PyObject *expected);
int set_int_attr(PyObject *object, PyObject *name, uint64_t value);
/* Call a function without arguments and discard its result. */
int call_no_args(PyObject *function);
/* Call a cleanup function even if an exception is set. That exception is preserved. */
int call_cleanup(PyObject *function);
/* Call a function with a read-only view of `data` and discard its result. */
int call_with_buffer(PyObject *function, const char *data, size_t size);
/* Prepare the fsync of an open object like Writeback.apply_primary_mtime. Return 0 if Python must do that, or -1 with
   an exception set. */
int apply_primary_mtime(PyObject *written, PyObject *node, int fd);
/* Create a callable that replies to a FUSE request: a write of `size` bytes, or an fsync, which may have failed. */
PyObject *reply_new(PyObject *connection, uint64_t unique, uint32_t size, int is_fsync);
/* Create a callable that replies to a FUSE request with a copy of `payload`, which is at most an entry. */
PyObject *reply_new_with_payload(PyObject *connection, uint64_t unique, const void *payload, size_t size);
int reply_is_sent(PyObject *reply);
/* Reply to a FUSE request at once. `error` is a negative errno or 0. */
int write_reply(PyObject *connection, uint64_t unique, int error, const void *payload, size_t size);
/* Create the reply to an fsync that the application has not requested yet. If that fsync fails before it is claimed,
   `inode` is added to the set `failed_inodes`. */
PyObject *reply_new_speculative(PyObject *connection, PyObject *failed_inodes, uint64_t inode);
/* Bind a speculative reply to the FUSE request `unique`, and send it at once if the fsync has finished. */
int reply_claim(PyObject *reply, uint64_t unique);
/* Start an fsync of `fd`, and close `fd` afterwards. `on_done` receives `number`, unless that is NULL, and the error
   text. If the fsync succeeds and `link` is not NULL, the primary on that link is acknowledged instead. */
int syncs_submit(PyObject *syncs, int fd, int data_only, PyObject *on_done, PyObject *number, PyObject *link);
/* Write all of `data` at `offset`, wherever the file ends, with the GIL released. Return the bytes written. */
size_t pwrite_all(int fd, const char *data, size_t size, off_t offset);

/* Queue `reply` to be sent when every replica has this change, like PendingWrites.add. */
int pending_add(PyObject *pending, uint64_t number, PyObject *reply);
/* Send `reply` at once if the backlog has room for `size` more bytes. See PendingWrites.add_early. */
int pending_add_early(PyObject *pending, uint64_t number, uint32_t size, PyObject *reply);
/* Handle an acknowledgment like Primary.confirmed, if exactly one other replica is required. Return 0 if Python must
   handle it; the call then had no effect that matters. */
int pending_acknowledge(PyObject *pending, PyObject *link, uint64_t number, int synced);

/* Send one frame on a link that has a pipe. With `flush`, do not wait for more frames to send with it. Return -1 with
   an exception set. */
int pipe_send(PyObject *link, const char *header, size_t header_size, const char *data, size_t size, int flush);
/* Send a frame without a body immediately. */
int pipe_send_empty(PyObject *link, enum frame_kind kind, uint64_t number);
/* Send the frames that are buffered. */
int pipe_flush(PyObject *link);
/* Send them as TlsLink.push_soon does. */
int pipe_flush_soon(PyObject *link);

#endif
