/* The declarations of metadata_readers.c. */

#ifndef HASYS_METADATA_READERS_H
#define HASYS_METADATA_READERS_H

#include "fastpath.h"

extern PyType_Spec metadata_readers_spec;
PyObject *is_path_cached(PyObject *module, PyObject *arguments);

#endif
