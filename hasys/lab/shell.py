"""Run programs, enter network namespaces, and wait for conditions with a deadline and a descriptive error."""

import ctypes
import os
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from hasys.util.waiting import Attempts

_CLONE_NEWNET = 0x40000000

TELLERS: list[Callable[[], str]] = []
"""Callbacks that describe the current state for the error message when a wait times out. They must not wait."""


class LabError(Exception):
    """The lab itself failed, not the software under test. The message is one line with the failed program's output."""


def run(*argv: str, feed: str | None = None, timeout: float = 30.0) -> str:
    """Run a program and return its standard output. Raises :class:`LabError` when it fails or takes too long."""
    try:
        result = subprocess.run(argv, input=feed, capture_output=True, text=True, timeout=timeout, check=False)
    except FileNotFoundError:
        raise LabError(f"{argv[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise LabError(f"{' '.join(argv)}: timed out after {timeout:g} s") from None
    if result.returncode:
        output = (result.stderr or result.stdout).strip().replace("\n", "; ")
        raise LabError(f"{' '.join(argv)}: exit {result.returncode}: {output}")
    return result.stdout


def until[T](condition: Callable[[], T | None], timeout: float, what: str, every: float = 0.02) -> T:
    """Call ``condition`` every ``every`` seconds until it returns a true value, and return that value.

    After ``timeout`` seconds, raises :class:`TimeoutError` with ``what`` and the output of all :data:`TELLERS`.
    """
    for _ in Attempts(timeout, every):
        if value := condition():
            return value
    raise TimeoutError("\n".join([f"after {timeout:g} s still waiting for {what}", *(t() for t in TELLERS)]))


def in_netns[T](name: str, function: Callable[[], T]) -> T:
    """Call ``function`` in a thread that has entered the network namespace ``name``.

    A socket stays in the namespace in which it was created, so any thread can then use a socket that ``function``
    returns.
    """
    result: list[T] = []
    failure: list[BaseException] = []

    def thread_main() -> None:
        try:
            enter_netns(name)
            result.append(function())
        except BaseException as e:  # re-raised in the caller's thread below
            failure.append(e)

    thread = threading.Thread(target=thread_main, name=f"netns-{name}")
    thread.start()
    thread.join()
    if failure:
        raise failure[0]
    return result[0]


def enter_netns(name: str) -> None:
    """Move the calling thread into a named network namespace. Raises :class:`OSError`."""
    libc = ctypes.CDLL(None, use_errno=True)
    fd = os.open(Path("/run/netns") / name, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if libc.setns(fd, _CLONE_NEWNET):
            errno = ctypes.get_errno()
            raise OSError(errno, f"setns {name}: {os.strerror(errno)}")
    finally:
        os.close(fd)
