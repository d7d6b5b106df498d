"""Build a library with which User Mode Linux 6.1 runs on processors that have AMX, such as recent Xeons.

That kernel saves the registers of a process in a buffer that has no room for the AMX tiles. The host accepts only a
whole state, so the guest panics at its first process. The library pads the state that is restored. The tiles need no
saving, because no process of a guest has the host's permission to use them.
"""

import os
from pathlib import Path

from hasys.lab.shell import run

LIBRARY = "uml-registers.so"
_SOURCE = """#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <stdarg.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/uio.h>

static char state[1 << 16];
static size_t state_size;
static long (*real_ptrace)(enum __ptrace_request, ...);

__attribute__((constructor)) static void find_ptrace(void) { real_ptrace = dlsym(RTLD_NEXT, "ptrace"); }

long ptrace(enum __ptrace_request request, ...) {
    va_list arguments;
    va_start(arguments, request);
    pid_t pid = va_arg(arguments, pid_t);
    void *address = va_arg(arguments, void *), *data = va_arg(arguments, void *);
    va_end(arguments);
    if (request != PTRACE_SETREGSET || address != (void *)NT_X86_XSTATE)
        return real_ptrace(request, pid, address, data);

    struct iovec *part = data, whole = {state, state_size ? state_size : sizeof state};
    if (!state_size && real_ptrace(PTRACE_GETREGSET, pid, address, &whole))
        return -1;
    state_size = whole.iov_len;
    memcpy(state, part->iov_base, part->iov_len < state_size ? part->iov_len : state_size);
    return real_ptrace(request, pid, address, &whole);
}
"""


def build(image_dir: Path) -> None:
    """Compile the library, and replace it atomically, because other guests may have loaded it."""
    temporary = image_dir / f".{os.getpid()}-{LIBRARY}"
    run("gcc", "-O2", "-shared", "-fPIC", "-Wl,-z,now", "-o", str(temporary), "-x", "c", "-", feed=_SOURCE)
    temporary.rename(image_dir / LIBRARY)
