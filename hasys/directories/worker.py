"""The one process that touches a group's copy on this node.

It starts as a receiver, may be told once to write, and ends when it writes no more: no process serves two lives.
Without an agent it goes on as it was.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar

from hasys import fastpath
from hasys.directories import exposure, kept, talk
from hasys.directories.agent import Agent, listening
from hasys.directories.disk import BROKEN
from hasys.directories.holding import Holding
from hasys.directories.inspection import Finding
from hasys.directories.links import Link, Signs, Unreached, accept
from hasys.directories.mounts import Mounts
from hasys.directories.secured import Secured, Short
from hasys.directories.talk import Role, Settings, State, ToWorker, door_socket, talk_socket
from hasys.directories.writing import Writing
from hasys.fuse.loop import Loop
from hasys.model.errors import Refused
from hasys.replication.receiver import Receiver

AGAIN = 1.0
"""Seconds until a copy that could not be used is tried again."""
REPORT = 1.0
"""Seconds between two looks at what the agent should know."""
REGISTER_AGAIN = 30.0
"""Seconds until a failed update of the quarantine index is retried."""
SLOW_INSPECTION = 2.0
"""Seconds after which the status shows that the replica is being inspected."""

T = TypeVar("T")


class Worker:
    """Runs until :meth:`run` returns the exit status."""

    def __init__(self, run_dir: Path, group: str) -> None:
        """Hold the group's lock first."""
        self._run_dir = run_dir
        self._loop = Loop()
        self._agent = Agent(self._loop, talk_socket(run_dir, group), self._heard)
        self._door = listening(door_socket(run_dir, group), socket.SOCK_DGRAM)
        self._loop.watch(self._door.fileno(), lambda _: self._let_in())
        self._settings: Settings | None = None
        self._holding: Holding | None = None
        self._receiver: Receiver | None = None
        self._writing: Writing | None = None
        self._signs: Signs | None = None
        self._trouble = ""
        self._finding: Finding | None = None
        self._wanted: tuple[talk.Directory, ...] = ()
        """As the agent said last; the copy that is held may have others."""
        self._differs = False
        """The writer has other directories than this copy."""
        self._mounts = Mounts(self._loop, self._look_at_views)
        self._order: talk.Write | None = None
        """It has to wait until a round is the copy's state."""
        self._held = False
        """The copy was still until the agent said something."""
        self._said: State | None = None
        self._status = 0
        self._over = False
        if fastpath.MISSING:
            note(f"the fast path is not used: {fastpath.MISSING}")
        self._report()

    def run(self) -> int:
        """0: it was told to end, and has."""
        self._loop.run()
        if self._holding is not None and not self._status:
            self._holding.custody.finish()
        return self._status

    # ------------------------------------------------------------ the agent
    def _heard(self, message: ToWorker) -> None:
        if self._held:
            self._held = False
            self._agent.say(
                talk.Event("GoesOn", "" if isinstance(message, talk.GoOn) else "the group changed meanwhile")
            )
        match message:
            case talk.Settings():
                self._set(message)
            case talk.Write():
                self._write(message)
            case talk.Answer():
                self._agent.answered(message)
            case talk.Compare() if self._writing is not None:
                self._writing.compare()
            case talk.Hold():
                self._hold_still(message.seconds)
            case talk.End(to):
                self._end_orderly(to)
        self._tell()

    def _hold_still(self, seconds: float) -> None:
        """For somebody who clones the copy. A writer waits meanwhile; signs of life come from another thread."""
        if self._receiver is None or self._writing is not None or self._receiver.over:
            self._agent.say(talk.Event("GoesOn", "the copy does not follow another one"))
            return
        if self._receiver.behind is not None and self._receiver.behind.busy:
            self._agent.say(talk.Event("GoesOn", "its next state is being made"))
            return
        self._agent.say(talk.Event("Holds", ""))
        if self._agent.is_silent(seconds):
            self._agent.say(talk.Event("GoesOn", f"it took more than {seconds:g} s"))
        else:
            self._held = True

    def _report(self) -> None:
        if self._receiver is not None and self._receiver.behind is not None:
            self._receiver.behind.retry()
            self._catch_up()
            self._remember_state()
        self._tell()
        self._loop.later(REPORT, self._report)

    def _remember_state(self) -> None:
        """For the day on which the other site is lost: nobody else may be there to say it."""
        holding, behind = self._holding, self._receiver.behind if self._receiver is not None else None
        if holding is not None and behind is not None and not behind.busy:
            holding.remember_state()

    def _catch_up(self) -> None:
        """A copy at another site makes its next state, piece by piece."""
        receiver = self._receiver
        if receiver is None or receiver.behind is None or self._writing is not None or receiver.over:
            return
        if receiver.work():
            self._loop.soon(self._catch_up)
        elif self._order is not None and not receiver.behind.busy:
            order, self._order = self._order, None
            self._write(order)

    def _tell(self) -> None:
        """What the agent should know, if it is not what was said last."""
        if self._holding is not None:
            self._holding.remember()
        state = self._state()
        if state != self._said:
            self._said = state
            self._agent.say(state)

    def _state(self) -> State:
        holding, writing = self._holding, self._writing
        if holding is None or self._receiver is None:
            return State(Role.IDLE, trouble=self._trouble)
        notes = holding.notes.notes if holding.notes.known else None
        held = holding.settings.directories
        if writing is None:
            late = self._receiver.behind.trouble if self._receiver.behind else ""
            trouble = self._trouble or (late and f"the last round from the other site waits: {late}")
            if notes is not None and notes.modified and not notes.joining:
                trouble = trouble or _modified(holding.settings, self._finding)
            return State(Role.RECEIVING, holding.copy.life, notes, trouble, directories=held)
        copies, nodes = writing.standing()
        trouble, listed = self._trouble or writing.trouble, writing.listed()
        return State(writing.role, holding.copy.life, notes, trouble, copies, nodes, held, listed)

    # ------------------------------------------------------------ the copy
    def _set(self, settings: Settings) -> None:
        """The same again comes from each new agent."""
        is_first, self._said = self._settings is None, None
        self._wanted = settings.directories
        if self._holding is not None:  # the next worker takes others
            self._holding.forest.shown(one.name for one in settings.directories)
            settings = replace(settings, directories=self._holding.settings.directories)
        self._settings = settings
        self._agent.repeat()
        if is_first:  # Otherwise the replica is held, or a retry is scheduled and will use these settings.
            self._hold()
        elif self._writing is not None:
            self._writing.configure(settings)
        self._look_at_writer()

    def _differ(self) -> None:
        self._differs = True
        self._loop.soon(self._look_at_writer)

    def _look_at_writer(self) -> None:
        """It began with other directories: so does the next worker, if the agent knows of others."""
        held = self._holding
        if self._differs and self._writing is None and held is not None and held.settings.directories != self._wanted:
            self._end_orderly()

    def _hold(self) -> None:
        """Take the copy; until that works it is tried again and again."""
        settings = self._settings
        if self._receiver is not None or settings is None:
            return
        try:
            if self._holding is None:
                self._holding = Holding(settings, self._loop, self._run_dir, self._failed, self._differ)
            for directory in settings.directories:
                exposure.show(directory.path, directory.hidden)
        except (Refused, OSError) as e:
            self._retry(e)
            return
        self._mounts.begin()
        holding = self._holding
        if holding.custody.is_doubtful:
            self._loop.later(SLOW_INSPECTION, self._show_inspection)
            self._in_thread(holding.custody.inspect, partial(self._inspected, holding))
        else:
            self._inspected(holding, None)

    def _retry(self, error: Refused | OSError) -> None:
        assert self._settings is not None
        paths = " and ".join(one.path for one in self._settings.directories)
        self._trouble = str(error) if isinstance(error, Refused) else f"the disk of {paths}: {_mended(error)}"
        self._loop.later(AGAIN, self._hold)

    def _in_thread(self, job: Callable[[], T], then: Callable[[T], None]) -> None:
        """Run one step of taking the replica. If it fails, taking the replica is retried."""

        def attempt() -> Callable[[], None]:
            try:
                return partial(then, job())
            except (Refused, OSError) as e:
                return partial(self._retry, e)

        self._loop.work(attempt, lambda proceed: None if self._over else proceed())

    def _show_inspection(self) -> None:
        if self._receiver is None and not self._trouble:
            self._trouble = "hasys is checking whether files changed while it was not running"
            self._tell()

    def _inspected(self, holding: Holding, finding: Finding | None) -> None:
        """Record a finding durably. Only then may the watermark pass it."""
        resume = partial(self._in_thread, holding.custody.resume, lambda _: self._receive(holding))
        if finding is None:
            return resume()
        self._finding = finding
        if not holding.notes.notes.released:  # After a group was deleted, its files are meant to be ordinary ones.
            self._agent.say(talk.Event("ReplicaModified", str(finding)))
        try:
            return holding.invalidate(finding, resume)
        except OSError as e:
            return self._retry(e)

    def _receive(self, holding: Holding) -> None:
        self._look_at_views()  # The view may have disappeared during the inspection.
        if self._over:
            return
        holding.custody.confirm()
        self._trouble = ""
        self._receiver = Receiver(holding.copy, self._lost, holding.collected())
        self._receiver.kept = self._kept
        self._signs = Signs(holding.settings.loss_timeout, holding.disks_below())
        self._remember_state()
        self._register_kept()
        self._tell()

    def _register_kept(self) -> None:
        if self._holding is not None:
            register = partial(kept.register, self._holding.settings, self._holding.roots)
            self._loop.work(register, self._registered)

    def _registered(self, error: str) -> None:
        if error:
            note(f"files that were set aside are not in the quarantine index yet: {error}")
            self._loop.later(REGISTER_AGAIN, self._register_kept)

    def _kept(self, folders: Sequence[str]) -> None:
        """A join has set aside what only this copy had: somebody may want it."""
        held = self._holding
        paths = {one.name: one.path for one in held.settings.directories} if held is not None else {}
        found = [(paths.get(name, name), folder) for name, _, folder in (one.partition("/") for one in folders)]
        self._agent.say(talk.Event("FilesSetAside", " and ".join(f"{path}/{folder}" for path, folder in found)))
        self._register_kept()

    def _look_at_views(self) -> None:
        """Nobody else may write to a copy that follows."""
        if self._writing is not None or self._holding is None or self._over:
            return
        held = self._holding.settings.directories
        if gone := [one for one in held if not exposure.is_shown(one.path, one.hidden)]:
            self._holding.distrust()
            for one in gone:
                with suppress(OSError):  # the next worker says what is wrong
                    exposure.restore(one.path, one.hidden)
            paths = " and ".join(one.path for one in gone)
            why = f"{paths} was unmounted or made writable, and others may have changed it: all files are compared"
            if self._receiver is not None:
                self._receiver.failed(why)
            else:
                self._lost(why)

    def _failed(self, why: str) -> None:
        """The disk: what was not written back may be gone."""
        if self._holding is not None:
            self._holding.life.end()
        if self._writing is not None:
            self._writing.failed(why)
        elif self._receiver is not None:
            self._receiver.failed(why)
        else:
            self._lost(why)

    def _lost(self, why: str) -> None:
        """This copy's life is over; the next worker begins another one."""
        if self._writing is None:
            self._finish(1, f"the copy on this node has failed: {why}")

    # ------------------------------------------------------------ links of writers elsewhere
    def _let_in(self) -> None:
        _, descriptors, _, _ = socket.recv_fds(self._door, 16, 1)
        for descriptor in descriptors:
            sock = socket.socket(fileno=descriptor)
            settings = self._settings
            if settings is None or self._receiver is None or self._receiver.over:
                sock.close()
            else:
                self._loop.work(partial(_accepted, sock, settings), self._accepted)

    def _accepted(self, found: Secured | str) -> None:
        receiver = self._receiver
        if isinstance(found, str):
            note(f"a connection was refused: {found}")
        elif receiver is None or receiver.over:
            found.close()
        else:
            assert self._holding is not None
            files = tuple((disk.tree.ids, disk.written) for disk in self._holding.disks.values())
            short = Short(files, receiver.direct)
            link = Link(self._loop, found, receiver.received, receiver.rest, self._broken, short=short)
            if self._signs is not None:
                self._signs.links = (*(one for one in self._signs.links if one.open), link)
            receiver.connected(link)

    def _broken(self, link: Link, why: str) -> None:
        if self._receiver is not None:
            self._receiver.broken(link)

    # ------------------------------------------------------------ writing
    def _write(self, order: talk.Write) -> None:
        holding, receiver = self._holding, self._receiver
        if holding is None or receiver is None or self._writing is not None:
            return  # the state says why
        if not holding.notes.known and order.copies.members.get(holding.copy.node):
            self._trouble = "there is no copy here, though the cluster knows of one: mount its disk"
            return
        if order.is_refused(holding.copy.node, holding.notes.notes):
            return  # The state says why.
        if receiver.behind is not None and receiver.behind.busy:
            self._order = order
            return
        receiver.end(f"{holding.copy.node} writes from now on")
        receiver.keep_leftovers()
        assert self._settings is not None
        self._writing = Writing(self._settings, holding, self._loop, self._agent, self._finish, self._tell)
        self._writing.begin(order)

    def _end_orderly(self, to: str = "") -> None:
        if self._writing is not None:
            self._writing.end(to)
        else:
            if self._receiver is not None:
                self._receiver.end("the worker ends")
            self._finish(0, "")

    def _finish(self, status: int, why: str) -> None:
        """The process ends after this turn."""
        if self._over:
            return
        self._over, self._status = True, status
        if why:
            note(why)
            self._agent.say(talk.Event("DirectoriesEnded", why, self._settings.node if self._settings else ""))
        self._loop.stop()


def _accepted(sock: socket.socket, settings: Settings) -> Secured | str:
    """In a thread."""
    try:
        return accept(sock, settings, [node for node, peer in settings.peers.items() if peer.may_write])
    except Unreached as e:
        return str(e)


def _modified(settings: Settings, finding: Finding | None) -> str:
    """Explain why a modified replica does not serve."""
    return (
        f"{finding or 'files changed while hasys did not protect them'}; it is resynced when the group runs on another "
        f"node, or use these files with 'hasys failover {settings.group} --force --accept-loss --to {settings.node}'"
    )


def _mended(error: OSError) -> str:
    """What is wrong with a disk, and what to do."""
    how = ": unmount it, check it with fsck, and mount it again" if error.errno in BROKEN else ""
    return f"{error.strerror}{how}"


def note(text: str) -> None:
    """For the log."""
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {text}\n")
    sys.stderr.flush()
