"""What PySyncObj 0.3.17 does for a member: it holds role, term, vote and leader, grants votes, begins a term with an
empty entry, and applies what is committed. Nothing else knows the library.

Importing this module disarms it for the whole process: its pickle names refuse, so that no byte from a network or a
file can reach an unpickler. And it gives back ``socket.inet_ntop``, which the library replaces by one that works on
Windows alone.
"""

from __future__ import annotations

import _socket
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

from hasys.store.port import ApplyResult
from hasys.store.raft.journal import Journal
from hasys.store.raft.log import ProposalCallback, ProposalFailure


@contextmanager
def _block_import(module: str) -> Iterator[None]:
    """An import of that module fails, unless somebody has imported it already."""
    if module in sys.modules:
        yield
        return
    sys.modules[module] = None  # type: ignore[assignment]  # this is how to say so
    try:
        yield
    finally:
        del sys.modules[module]


with _block_import("cryptography"):  # optional there, for passwords that our transport does not use: 9 MB of memory
    import pysyncobj.serializer
    import pysyncobj.syncobj
    import pysyncobj.tcp_connection
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
    from pysyncobj.node import Node
    from pysyncobj.syncobj import _RAFT_STATE as ROLE
    from pysyncobj.transport import Transport


class _NoPickle:
    """Stands where the library imports pickle."""

    def __getattr__(self, name: str) -> NoReturn:
        raise RuntimeError(f"pickle.{name} is not used here")


for _module in (pysyncobj.syncobj, pysyncobj.serializer, pysyncobj.tcp_connection):
    _module.pickle = _NoPickle()
socket.inet_ntop = _socket.inet_ntop


class PySyncObjAdapter:
    """A ``SyncObj`` without thread, files, sockets, other nodes. Its private names are used, so it is pinned."""

    def __init__(self, name: str, journal: Journal, applied_index: int, apply: Callable[[bytes], ApplyResult]) -> None:
        """``applied_index``: the entry that the state machine has reached; ``apply`` is called with each later one."""
        configuration = SyncObjConf(
            autoTick=False,
            dynamicMembershipChange=False,
            appendEntriesUseBatch=True,  # otherwise it opens a pipe
            commandsWaitLeader=False,
            journalFile=None,
            fullDumpFile=None,
            pollerType="select",
        )
        self._name = name
        self._votes = _VoteTransport()
        self._raft = SyncObj(Node(name), [], configuration, transport=self._votes)
        self._raft._SyncObj__raftLog = _JournalAdapter(journal)
        self._raft._SyncObj__raftCurrentTerm = journal.term
        self._raft._SyncObj__votedForNodeId = journal.voted_for or None
        self._raft._SyncObj__doApplyCommand = apply
        self.on_snapshot_restored(applied_index)

    # ------------------------------------------------------------ state
    @property
    def term(self) -> int:
        return int(self._raft._SyncObj__raftCurrentTerm)

    @property
    def is_leader(self) -> bool:
        return bool(self._raft._SyncObj__raftState == ROLE.LEADER)

    @property
    def is_candidate(self) -> bool:
        return bool(self._raft._SyncObj__raftState == ROLE.CANDIDATE)

    @property
    def leader(self) -> str | None:
        node = self._raft._SyncObj__raftLeader
        return None if node is None else str(node.id)

    @leader.setter
    def leader(self, name: str | None) -> None:
        self._raft._SyncObj__raftLeader = None if name is None else Node(name)

    @property
    def commit_index(self) -> int:
        return int(self._raft._SyncObj__raftCommitIndex)

    @commit_index.setter
    def commit_index(self, index: int) -> None:
        self._raft._SyncObj__raftCommitIndex = index

    @property
    def applied_index(self) -> int:
        return int(self._raft._SyncObj__raftLastApplied)

    # ------------------------------------------------------------ role
    def become_follower(self, term: int) -> None:
        """A follower, of nobody yet, in a term that is not behind the present one."""
        if term > self.term:
            self._raft._SyncObj__setCurrentTerm(term, None)
        self._raft._SyncObj__setState(ROLE.FOLLOWER)
        self.leader = None

    def become_candidate(self) -> None:
        """A candidate of the next term, with its own vote."""
        self.leader = None
        self._raft._SyncObj__setState(ROLE.CANDIDATE)
        self._raft._SyncObj__setCurrentTerm(self.term + 1, self._name)

    def become_leader(self) -> None:
        """The leader of this term, which begins with an empty entry."""
        self._raft._SyncObj__onBecomeLeader()

    def try_vote(self, candidate: str, term: int, last_index: int, last_term: int) -> bool:
        """Vote for that candidate, if our log is not ahead and nobody else has the vote of this term."""
        request = {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}
        self._votes.granted = False
        self._raft._SyncObj__onMessageReceived(Node(candidate), request)
        return self._votes.granted

    # ------------------------------------------------------------ applying
    def apply_committed(self) -> None:
        """Apply what is committed, in order, and answer who waits for it."""
        self._raft._SyncObj__applyLogEntries()

    def call_when_applied(self, index: int, term: int, on_done: ProposalCallback) -> None:
        """Answer a proposal when its place in the log is applied."""

        def on_applied(result: ApplyResult | None, error: int) -> None:
            if result is not None and error == FAIL_REASON.SUCCESS:
                on_done(result)
            else:  # another entry took its place: ours can never be committed
                on_done(ProposalFailure.NOT_ACCEPTED if error == FAIL_REASON.DISCARDED else ProposalFailure.UNKNOWN)

        self._raft._SyncObj__commandsWaitingCommit[index].append((term, on_applied))

    def on_snapshot_restored(self, index: int) -> None:
        """The state machine is that of a snapshot after this entry."""
        self._raft._SyncObj__raftCommitIndex = self._raft._SyncObj__raftLastApplied = index
        waiting = self._raft._SyncObj__commandsWaitingCommit
        for passed in [i for i in waiting if i <= index]:
            for _, callback in waiting.pop(passed):
                callback(None, FAIL_REASON.UNKNOWN_OUTCOME)


class _VoteTransport(Transport):  # type: ignore[misc]  # the library is untyped
    """Stands where the library sends messages: without other nodes it sends granted votes alone."""

    granted = False

    def __init__(self) -> None:
        super().__init__(None, None, [])

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        assert message["type"] == "response_vote", message
        self.granted = True
        return True


class _JournalAdapter:
    """Our journal under the names that the library calls."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def __getitem__(self, position: Any) -> Any:
        return self._journal.items[position]

    def add(self, command: bytes, idx: int, term: int) -> None:
        self._journal.append(command, idx, term)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803  # their name
        self._journal.set_ballot(term, votedForNodeId or "")
