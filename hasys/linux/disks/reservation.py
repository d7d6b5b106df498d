"""Take a LUN away from all other machines with a SCSI-3 persistent reservation.

The storage accepts every registration, and a registered path can write. The one rule is therefore: **nothing on this
machine can write through a path from its registration until its key is found to be the holder.**
docs/development/architecture/holding.md has the argument.

This is a program because a hung disk blocks it: ``python -m hasys.linux.disks.reservation REQUEST``. The request and
the printed :class:`Reply` are JSON.
"""

import errno
import fcntl
import json
import os
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, TypedDict

from hasys.linux.disks.scsi import ReservationConflict, ScsiError, ScsiPath, Unsupported

_BLKFLSBUF = 0x1261  # linux/fs.h


class Reply(TypedDict, total=False):
    """The state of a LUN, or an error. A path that was not asked or has not answered is in neither list."""

    keys: list[int]
    holder: int
    registered: list[str]
    """The paths that have the holder's key. If there is one, this machine holds the LUN."""
    unregistered: list[str]
    path_errors: list[str]
    """Why an acquisition could not register some paths."""
    error: str
    is_unsupported: bool
    is_in_use: bool


def acquire(paths: Sequence[ScsiPath], key: int, seen: Collection[int]) -> Reply:
    """Make a new key the only one, and the holder. Call this only within :func:`claim`.

    Only the keys in ``seen`` are removed, so a caller that was paused since it read them cannot disturb its successor.
    """
    try:
        first = _on_any_path(paths, lambda path: _take_over(path, key, seen))
        registered, path_errors = [first.node], []
        for path in (path for path in paths if path is not first):
            try:
                path.register(key)
                registered.append(path.node)
            except ScsiError as e:
                path_errors.append(str(e))
        # Whoever takes the reservation also removes the key, so both facts are true at the time of the second read.
        if first.read_holder() != key or first.read_keys() != {key}:
            raise ReservationConflict(f"{first.node}: another machine has registered")
    except ScsiError:
        for path in paths:
            _withdraw(path, key)
        raise
    unregistered = [path.node for path in paths if path.node not in registered]
    return Reply(keys=[key], holder=key, registered=registered, unregistered=unregistered, path_errors=path_errors)


def _take_over(path: ScsiPath, key: int, seen: Collection[int]) -> ScsiPath:
    """Take the reservation through one path.

    Linux's target can refuse this on the path that held it before a reboot, and then needs it to be unregistered.
    """
    try:
        path.register(key)
        others, holder = path.read_keys() - {key}, path.read_holder()
        if not others.issubset(seen):
            raise ReservationConflict(f"{path.node}: another machine has registered")
        for victim in sorted(others, key=lambda other: other != holder):
            path.preempt(key, victim)
        if not holder:
            path.reserve(key)
    except ScsiError:
        _withdraw(path, key)
        raise
    return path


def _withdraw(path: ScsiPath, key: int) -> None:
    """Unregister a path, unless that could end the reservation, which keeps earlier holders out."""
    with suppress(ScsiError):
        if path.read_holder() != key:
            path.unregister(key)


def admit(paths: Sequence[ScsiPath], key: int) -> Reply:
    """Register more paths with the key of this machine, if it holds the LUN. Call this only within :func:`claim`."""
    for path in paths:
        if path.read_holder() != key:
            raise ReservationConflict(f"{path.node}: the key does not hold the reservation")
        if path.is_registered(key):  # It may be the holder itself, whose withdrawal would end the reservation.
            continue
        try:
            path.register(key)
            if path.read_holder() != key:
                raise ReservationConflict(f"{path.node}: another machine has taken the reservation")
        except ScsiError:
            path.unregister(key)
            raise
    return Reply(holder=key, registered=[path.node for path in paths])


def inspect(paths: Sequence[ScsiPath], *, owner: int = 0, known_holder: int = 0) -> Reply:
    """Read the keys, and find the paths that have the holder's key if ``owner`` is its upper half.

    That takes a command which the storage treats as a change, so it is skipped for ``known_holder``.
    """
    keys, holder = _on_any_path(paths, lambda path: (path.read_keys(), path.read_holder()))
    reply = Reply(keys=sorted(keys), holder=holder, registered=[], unregistered=[])
    for path in paths if owner and holder >> 32 == owner and holder != known_holder else ():
        with suppress(ScsiError):
            (reply["registered"] if path.is_registered(holder) else reply["unregistered"]).append(path.node)
    return reply


def release(paths: Sequence[ScsiPath], key: int) -> Reply:
    """Let every machine write again, provided that this one has the key."""
    _on_any_path(paths, lambda path: path.clear(key))
    return Reply()


def _on_any_path[Result](paths: Sequence[ScsiPath], action: Callable[[ScsiPath], Result]) -> Result:
    """Try each path until the action succeeds. Otherwise raise the most informative error."""
    errors = [] if paths else [ScsiError("no path")]
    for path in paths:
        try:
            return action(path)
        except ScsiError as e:
            errors.append(e)
    raise max(errors, key=lambda e: (isinstance(e, ReservationConflict), isinstance(e, Unsupported)))


@contextmanager
def claim(volumes: Sequence[str]) -> Iterator[None]:
    """Open devices exclusively, so that the kernel neither mounts nor maps them. Raise ``OSError`` if one is in use."""
    with ExitStack() as stack:
        for volume in volumes:
            fd = os.open(volume, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC)
            stack.callback(os.close, fd)
            fcntl.ioctl(fd, _BLKFLSBUF)  # What a killed fsck has left in the cache must not be written later.
        yield


_CHANGES: dict[str, Callable[..., Reply]] = {"acquire": acquire, "admit": admit, "release": release}


def execute(verb: str, nodes: Sequence[str], volumes: Sequence[str] = (), **arguments: Any) -> Reply:
    """Call the function named ``verb`` for the paths with these device nodes, and turn an error into a reply."""
    paths = [ScsiPath(node) for node in nodes]
    try:
        if verb == "inspect":
            return inspect(paths, **arguments)
        with claim(volumes):
            return _CHANGES[verb](paths, **arguments)
    except ScsiError as e:
        return Reply(error=str(e), is_unsupported=isinstance(e, Unsupported))
    except OSError as e:
        return Reply(error=str(e), is_in_use=e.errno == errno.EBUSY)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(execute(**json.loads(sys.argv[1]))))
