/* The declarations of metadata_readers.c. */

#ifndef HASYS_METADATA_READERS_H
#define HASYS_METADATA_READERS_H

#include "fastpath.h"

/* The arguments of prefetch.read_listing. */
typedef struct {
    unsigned long long position;
    unsigned size, inodes;
} Listing;

/* Start to look up a path below `start`, and to list it unless `listing` is NULL. Return 0 if that is not possible. */
int start_entry_read(PyObject *readers, int start, const char *path, const Listing *listing, PyObject *on_done);
/* Return whether the kernel can resolve a path, or deny it, from its cache. */
int is_cached(int directory, const char *path);

extern PyType_Spec metadata_readers_spec;
PyObject *is_path_cached(PyObject *module, PyObject *arguments);

#endif
