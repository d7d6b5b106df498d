"""Record the files that the processes of each group write. See docs/development/architecture/protect.md."""

import logging
import math
import os
import re
import select
import threading
import time
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import ExitStack, closing, suppress

from hasys.comparison import processes
from hasys.comparison.data_paths import DataScope, is_disk
from hasys.comparison.machine import is_below, is_remote, read_virtual_file
from hasys.linux.fanotify import Directory, NameNotifier, Notifier, Write, WriteNotifier, open_directory
from hasys.linux.fork_log import ForkLog
from hasys.model.mount_table import parse_mountinfo

log = logging.getLogger(__name__)

UNKNOWN_WRITER = ""
"""Stands for the group of a process that has exited and has no living ancestor in a group."""
CPU_SHARE, CPU_BURST_SECONDS = 0.002, 0.06
"""The share of a core that each queue may use on average, and the time that it may use in advance."""
MARK_SECONDS, MARK_CPU_SHARE = 10.0, 0.001
"""The interval at which new mounts and mount namespaces are added, and the share of a core for that."""
MUTE_SECONDS = 60.0
BUSY_FILE_EVENTS, BUSY_DIRECTORY_EVENTS = 4, 50
"""The number of events after which a file or a directory is muted for the rest of ``MUTE_SECONDS``."""
MAX_MUTED, MAX_COUNTED = 1000, 5000
MAX_FILES = 1000
"""The number of files that are kept for each group until they are taken."""
_MAX_ANCESTORS = 16


class WriteWatch:
    """Reads fanotify events in a thread, which exists only while there is a group to watch."""

    def __init__(self, root: str = "") -> None:
        """``root`` is the directory that stands for ``/``. Only the mounts at and below it are watched."""
        self._root = root
        self._reader: _Reader | None = None
        self._targets: object = None
        self._written = _WrittenFiles()

    def watch(self, cgroups: Mapping[str, Collection[str]], managed: Collection[str] = ()) -> None:
        """Replace the watched groups, each given by its cgroups. Without fanotify, no write is ever reported."""
        if self._targets == (cgroups, managed):
            return
        previous, self._reader, self._targets = self._reader, None, (cgroups, managed)
        if cgroups:
            try:
                self._reader = _Reader(cgroups, managed, self._root, self._written)
            except OSError as error:
                log.info("cannot use fanotify (%s); only searches will find unreplicated data", error.strerror)
        if previous is not None:
            previous.stop()

    def close(self) -> None:
        """Stop watching. The files that were written until now can still be taken."""
        self.watch({})

    def take(self) -> tuple[dict[str, dict[str, float]], bool]:
        """Return and forget when each group first wrote each file, and whether any write may be missing.

        A path that ends with a slash is a directory that the group has moved there.
        """
        return self._written.take()


class _WrittenFiles:
    """Passes the results from the reader to another thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._files: dict[str, dict[str, float]] = {}
        self._is_incomplete = False

    def add(self, group: str, path: str) -> None:
        with self._lock:
            if len(files := self._files.setdefault(group, {})) < MAX_FILES:
                files.setdefault(path, time.time())
            else:
                self._is_incomplete = True

    def note_loss(self) -> None:
        with self._lock:
            self._is_incomplete = True

    def take(self) -> tuple[dict[str, dict[str, float]], bool]:
        with self._lock:
            result = self._files, self._is_incomplete
            self._files, self._is_incomplete = {}, False
        return result


class _Queue:
    """One kind of event. Each has its own capacity and CPU time, so that a flood of one does not hide the other."""

    def __init__(self, notifier: Notifier) -> None:
        self.notifier = notifier
        self.counts: Counter[Directory | tuple[Directory, bytes]] = Counter()
        self.muted = 0
        self.paused_until = -math.inf

    def charge(self, cpu_seconds: float, now: float) -> None:
        self.paused_until = max(self.paused_until, now - CPU_BURST_SECONDS / CPU_SHARE) + cpu_seconds / CPU_SHARE

    def unmute(self) -> None:
        self.muted, self.counts = 0, Counter()
        self.notifier.unmute_all()


class _Reader:
    """The thread that watches one set of groups."""

    def __init__(
        self, cgroups: Mapping[str, Collection[str]], managed: Collection[str], root: str, written: _WrittenFiles
    ) -> None:
        self._cgroups = [path for paths in cgroups.values() for path in paths]
        self._patterns: dict[str, re.Pattern[str]] = {
            group: processes.compile_cgroups(paths) for group, paths in cgroups.items()
        }
        self._managed, self._root, self._written = managed, root, written
        self._stopped = threading.Event()
        with ExitStack() as stack:
            self._writes = stack.enter_context(closing(WriteNotifier()))
            self._names = stack.enter_context(closing(NameNotifier()))
            self._forks = stack.enter_context(closing(ForkLog()))
            self._mark_mounts()
            self._wake_reader, self._wake_writer = os.pipe()
            stack.callback(os.close, self._wake_reader)
            self._resources = stack.pop_all()
        self._queues = _Queue(self._names), _Queue(self._writes)
        self._thread = threading.Thread(target=self._run, name="write-watch", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        os.close(self._wake_writer)
        self._thread.join(MARK_SECONDS)

    def _run(self) -> None:
        with self._resources:
            marked_at = unmuted_at = time.monotonic()
            used = time.thread_time()
            while not self._stopped.is_set():
                ready = self._wait(marked_at + MARK_SECONDS)
                now = time.monotonic()
                for queue in ready:
                    self._read_events(queue)
                    previous, used = used, time.thread_time()
                    queue.charge(used - previous, now)
                if now >= unmuted_at + MUTE_SECONDS:
                    unmuted_at = now
                    for queue in self._queues:
                        queue.unmute()
                if now >= marked_at + MARK_SECONDS:
                    self._mark_mounts()
                    previous, used = used, time.thread_time()
                    marked_at = now + max(0.0, (used - previous) / MARK_CPU_SHARE - MARK_SECONDS)
            for queue in self._queues:
                self._read_events(queue)

    def _wait(self, deadline: float) -> list[_Queue]:
        """Return the queues that have events and CPU time left, at the latest when a pause or the deadline ends."""
        poller, now = select.poll(), time.monotonic()
        poller.register(self._wake_reader, select.POLLIN)
        for queue in self._queues:
            if queue.paused_until > now:
                deadline = min(deadline, queue.paused_until)
            else:
                poller.register(queue.notifier, select.POLLIN)
        readable = dict(poller.poll(1000 * max(0.0, deadline - now)))
        return [queue for queue in self._queues if queue.notifier.fileno() in readable]

    def _mark_mounts(self) -> None:
        self._scope = DataScope(self._managed, root=self._root)
        self._points: dict[int, list[str]] = {}
        devices = set()
        # A bind mount comes before the whole file system, because it has the path that the application uses.
        for mount in sorted(self._scope.mounts, key=lambda mount: -len(mount.root)):
            with suppress(OSError):  # A Btrfs subvolume has no usable file handles.
                self._writes.watch_mount(mount.point)
                self._points.setdefault(os.statvfs(mount.point).f_fsid, []).append(mount.point)
                devices.add(mount.device)
                self._names.watch_file_system(mount.point)
        with suppress(OSError):
            namespaces = {os.readlink("/proc/self/ns/mnt")}
            for pid in processes.list_members(self._cgroups):
                with suppress(OSError):
                    if (namespace := os.readlink(f"/proc/{pid}/ns/mnt")) not in namespaces:
                        self._mark_namespace(pid, devices)
                        namespaces.add(namespace)

    def _mark_namespace(self, pid: int, devices: Collection[str]) -> None:
        mounts = parse_mountinfo(read_virtual_file(f"/proc/{pid}/mountinfo"))
        off_limits = [*self._managed, *(mount.point for mount in mounts if is_remote(mount))]
        for mount in mounts:
            if mount.writable and is_disk(mount) and mount.device in devices and not is_below(mount.point, *off_limits):
                with suppress(OSError):
                    self._writes.watch_mount(f"/proc/{pid}/root{mount.point}")

    def _read_events(self, queue: _Queue) -> None:
        writes, has_overflowed = queue.notifier.read()
        if has_overflowed:
            self._written.note_loss()
        if len(queue.counts) > MAX_COUNTED:
            queue.counts.clear()
        groups = {pid: self._find_group(pid) for pid in {write.pid for write in writes}}  # First, before they exit.
        paths: dict[Directory, str] = {}
        for write in writes:
            if (group := groups[write.pid]) is not None:
                if write.directory not in paths:
                    paths[write.directory] = self._find_path(write.directory)
                if paths[write.directory]:
                    self._written.add(group, os.path.join(paths[write.directory], os.fsdecode(write.name)))
            self._mute_if_busy(queue, write)

    def _find_group(self, pid: int) -> str | None:
        """Return the group of a process or of its closest living ancestor, or None for a living stranger."""
        for generation in range(_MAX_ANCESTORS):
            if not pid:
                break
            if membership := read_virtual_file(f"/proc/{pid}/cgroup"):
                groups = (group for group, pattern in self._patterns.items() if pattern.search(membership))
                return next(groups, UNKNOWN_WRITER if generation else None)
            pid = self._forks.parent_of(pid)
        return UNKNOWN_WRITER

    def _find_path(self, directory: Directory) -> str:
        """Return the path of a directory in this process's namespace, or "" if it is gone or outside the scope."""
        for point in self._points.get(directory.file_system, ()):
            with suppress(OSError), open_directory(directory, point) as descriptor:
                target = os.readlink(f"/proc/self/fd/{descriptor}")  # It is "/" if the mount does not contain it.
                if is_below(target, point.rstrip("/")):
                    path = target.removeprefix(self._root) or "/"
                    if not self._scope.contains_directory(path):
                        return ""
                    if os.path.samestat(os.lstat(target), os.fstat(descriptor)):
                        return path
        return ""

    def _mute_if_busy(self, queue: _Queue, write: Write) -> None:
        file, counts = (write.directory, write.name), queue.counts
        counts[file] += 1
        if counts[file] > BUSY_FILE_EVENTS and counts[file] % BUSY_DIRECTORY_EVENTS:
            return  # One busy log must not mute its directory, unless it is replaced all the time.
        counts[write.directory] += 1
        is_directory_busy = counts[write.directory] == BUSY_DIRECTORY_EVENTS
        is_file_busy = counts[file] == BUSY_FILE_EVENTS and queue.notifier is self._writes
        if queue.muted < MAX_MUTED and (is_directory_busy or is_file_busy):
            queue.muted += 1
            for point in self._points.get(write.directory.file_system, ())[-1:]:
                with suppress(OSError), open_directory(write.directory, point) as descriptor:
                    if is_directory_busy:
                        queue.notifier.mute_directory(descriptor)
                    else:
                        self._writes.mute_file(descriptor, write.name)
