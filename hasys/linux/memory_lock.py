"""Lock a process's memory and limit garbage collection pauses.

A process that maintains a lease must never have to read its pages back from a disk that is busy or gone.
"""

import ctypes
import errno
import gc
import mmap
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

from hasys.linux.procfs import has_capability

if sys.platform != "win32":  # The functions for the garbage collector also work on Windows.
    import resource

SMALL_HEAP_OBJECTS = 250_000
"""The number of tracked objects up to which a full collection (about 50 ms) is acceptable even when busy."""

_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4
_CAP_IPC_LOCK = 14


def lock(*, on_fault: bool = False) -> None:
    """Lock all current and future pages of this process in memory (``mlockall(2)``). Children do not inherit this.

    With ``on_fault``, a page is locked only from its first use (``MCL_ONFAULT``), so unused pages take no memory. Raise
    :class:`OSError` if locked memory is limited, because later mappings would fail once the limit was reached.
    """
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] != resource.RLIM_INFINITY and not has_capability(_CAP_IPC_LOCK):
        raise OSError(errno.EPERM, "RLIMIT_MEMLOCK is not unlimited, and CAP_IPC_LOCK is missing")
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mlockall(_MCL_CURRENT | _MCL_FUTURE | (_MCL_ONFAULT if on_fault else 0)):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def map_loaded_bytecode() -> None:
    """Map the bytecode file of every loaded module, so that :func:`lock` keeps these files in the page cache.

    Python closes such a file after the import, and the kernel eventually evicts it. A process that replaces this one
    would then wait for the disk once per module. The mappings last until the process exits. A file that cannot be
    mapped is skipped, because it only makes the next start slower.
    """
    libc = ctypes.CDLL(None)  # The mmap module would keep one descriptor open for each file.
    libc.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
    for module in list(sys.modules.values()):
        if path := getattr(getattr(module, "__spec__", None), "cached", None):
            with suppress(OSError), open(path, "rb", buffering=0) as file:
                libc.mmap(None, os.fstat(file.fileno()).st_size, mmap.PROT_READ, mmap.MAP_SHARED, file.fileno(), 0)


@contextmanager
def freeze_gc_survivors(is_busy: Callable[[], bool]) -> Iterator[None]:
    """Within the block, exclude the survivors of a full collection from later ones (``gc.freeze``) while busy.

    A full collection visits every tracked object. With 100,000 stored objects that takes a third of a second, during
    which a leader sends no heartbeat. Stored objects have no reference cycles, so they are freed when they are
    replaced, whether frozen or not. Cycles that were alive when they were frozen are freed by the next full collection
    during which the process is not busy or is small.
    """

    def on_collection(phase: str, collection: Mapping[str, int]) -> None:
        if collection["generation"] != 2:
            return
        if phase == "stop":
            gc.freeze()
        elif gc.get_freeze_count() < SMALL_HEAP_OBJECTS or not is_busy():
            gc.unfreeze()

    gc.callbacks.append(on_collection)
    try:
        yield
    finally:
        gc.callbacks.remove(on_collection)
        gc.unfreeze()


def tune_garbage_collector() -> None:
    """Exclude everything loaded so far from later collections, since it is never freed, and collect less often."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)
