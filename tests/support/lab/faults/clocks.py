"""Give each machine its own wall clock, with a preloaded library that adds the offset in /run/clock.

Only the wall clock is affected; monotonic time remains the kernel's. In a VM, a test could set the clock directly.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.machine import Machine
from tests.support.lab.faults.machines import FaultMachine
from tests.support.lab.instrumented import Lab

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
static long long offset(void) {
    char text[32] = {0};
    int fd = open("/run/clock", O_RDONLY | O_CLOEXEC);
    if (fd < 0) return 0;
    ssize_t got = read(fd, text, sizeof text - 1);
    close(fd);
    return got > 0 ? atoll(text) : 0;
}
/* The C library reads the clock without a system call. Earlier constructors must do without it. */
static int (*original)(clockid_t, struct timespec *);
__attribute__((constructor)) static void find_original(void) { original = dlsym(RTLD_NEXT, "clock_gettime"); }
int clock_gettime(clockid_t id, struct timespec *t) {
    int failed = original ? original(id, t) : syscall(SYS_clock_gettime, id, t);
    if (!failed && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) t->tv_sec += offset();
    return failed;
}
int gettimeofday(struct timeval *t, void *zone) {
    struct timespec now;
    int failed = clock_gettime(CLOCK_REALTIME, &now);
    t->tv_sec = now.tv_sec;
    t->tv_usec = now.tv_nsec / 1000;
    return failed;
}
time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}
"""
DEADLINES = r"""
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
static const struct timespec *back(const struct timespec *t, struct timespec *own) {
    if (!t || t->tv_sec < 100000000 || t->tv_sec > 100000000000) return t;
    *own = *t; own->tv_sec -= offset();
    return own;
}
long syscall(long number, ...) {
    static long (*real)(long, ...);
    long a[6]; struct timespec own; va_list list;
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    va_start(list, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(list, long);
    va_end(list);
    if (number == SYS_futex && (a[1] & FUTEX_CLOCK_REALTIME)) a[3] = (long)back((void *)a[3], &own);
    return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
int pthread_cond_timedwait(pthread_cond_t *c, pthread_mutex_t *m, const struct timespec *t) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    struct timespec own;
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    return real(c, m, back(t, &own));
}
"""
"""Takes the offset out of absolute timeouts again, which the kernel compares with the true clock."""


def build_clock_library(directory: Path, *, with_deadlines: bool = False) -> Path | None:
    """Compile the library and return its path, or ``None`` if there is no C compiler."""
    compiler = shutil.which("cc")
    if compiler is None:
        return None
    source, library = directory / "clock.c", directory / "clock.so"
    source.write_text(SOURCE + DEADLINES if with_deadlines else SOURCE)
    subprocess.run([compiler, "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    return library


def boot_prefix(lab: Lab) -> tuple[str, ...]:
    """Return the ``prefix`` for ``Cluster.start`` that lets :func:`wrong` reach the store, the guard and the agent."""
    library = build_clock_library(lab.record.data)
    assert library, "a wrong clock needs a C compiler"
    return "env", f"LD_PRELOAD={library}"


@contextmanager
def wrong(machine: Machine, seconds: int) -> Iterator[None]:
    """Add ``seconds`` to the time of day, also after a reboot. File times stay correct."""
    assert isinstance(machine, FaultMachine), "this fault needs a FaultLab"
    machine.set_clock_error(seconds)
    try:
        yield
    finally:
        machine.set_clock_error(0)
