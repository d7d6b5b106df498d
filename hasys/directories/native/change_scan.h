/* The functions of change_scan.c. */

#ifndef HASYS_CHANGE_SCAN_H
#define HASYS_CHANGE_SCAN_H

#include "fastpath.h"

PyObject *select_inodes(PyObject *module, PyObject *arguments);
PyObject *select_names(PyObject *module, PyObject *arguments);

#endif
