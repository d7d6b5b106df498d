"""The adapter for PySyncObj 0.3.17, and the only module that uses that library.

The library holds the role, term, vote and leader, grants votes, starts a term with an empty entry, and applies
committed entries.

Importing this module disables the library's use of pickle for the whole process, so that no byte from a network or a
file can reach an unpickler. It also restores ``socket.inet_ntop``, which the library replaces with a version that works
only on Windows.
"""

import _socket
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

from hasys.store.interfaces import ApplyResult
from hasys.store.raft.journal import Journal
from hasys.store.raft.log import ProposalCallback, ProposalFailure


@contextmanager
def _block_import(module: str) -> Iterator[None]:
    """Make imports of the module fail, unless it is already imported."""
    if module in sys.modules:
        yield
        return
    sys.modules[module] = None  # type: ignore[assignment]  # None blocks the import
    try:
        yield
    finally:
        del sys.modules[module]


with _block_import("cryptography"):  # only for passwords, which are unused here; saves 9 MB of memory
    import pysyncobj.serializer
    import pysyncobj.syncobj
    import pysyncobj.tcp_connection
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
    from pysyncobj.node import Node
    from pysyncobj.syncobj import _RAFT_STATE as ROLE
    from pysyncobj.transport import Transport


class _NoPickle:
    """Replaces the library's ``pickle`` module and refuses every use of it."""

    def __getattr__(self, name: str) -> NoReturn:
        raise RuntimeError(f"pickle.{name} is not used here")


for _module in (pysyncobj.syncobj, pysyncobj.serializer, pysyncobj.tcp_connection):
    _module.pickle = _NoPickle()
socket.inet_ntop = _socket.inet_ntop


class PySyncObjAdapter:
    """A ``SyncObj`` without threads, files, sockets or peers. Its private names are used, so its version is pinned."""

    def __init__(self, name: str, journal: Journal, applied_index: int, apply: Callable[[bytes], ApplyResult]) -> None:
        """``applied_index`` is the last entry that the state machine has applied.

        ``apply`` is called for each later one.
        """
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
        """Become a follower without a known leader. ``term`` must not be lower than the current term."""
        if term > self.term:
            self._raft._SyncObj__setCurrentTerm(term, None)
        self._raft._SyncObj__setState(ROLE.FOLLOWER)
        self.leader = None

    def become_candidate(self) -> None:
        """Become a candidate in the next term, and vote for this member."""
        self.leader = None
        self._raft._SyncObj__setState(ROLE.CANDIDATE)
        self._raft._SyncObj__setCurrentTerm(self.term + 1, self._name)

    def become_leader(self) -> None:
        """Become the leader of the current term, and append the empty entry that starts it."""
        self._raft._SyncObj__onBecomeLeader()

    def try_vote(self, candidate: str, term: int, last_index: int, last_term: int) -> bool:
        """Vote for the candidate unless the local log is ahead or the term's vote went to another.

        Return the result.
        """
        request = {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}
        self._votes.granted = False
        self._raft._SyncObj__onMessageReceived(Node(candidate), request)
        return self._votes.granted

    # ------------------------------------------------------------ applying
    def apply_committed(self) -> None:
        """Apply the committed entries in order, and complete the proposals that wait for them."""
        self._raft._SyncObj__applyLogEntries()

    def call_when_applied(self, index: int, term: int, on_done: ProposalCallback) -> None:
        """Call ``on_done`` with the proposal's outcome when the entry at ``index`` is applied."""

        def on_applied(result: ApplyResult | None, error: int) -> None:
            if result is not None and error == FAIL_REASON.SUCCESS:
                on_done(result)
            else:  # if discarded, another entry took its place for good
                on_done(ProposalFailure.NOT_ACCEPTED if error == FAIL_REASON.DISCARDED else ProposalFailure.UNKNOWN)

        self._raft._SyncObj__commandsWaitingCommit[index].append((term, on_applied))

    def on_snapshot_restored(self, index: int) -> None:
        """Record that the state machine was restored from a snapshot after entry ``index``.

        Proposals up to that index fail with an unknown outcome.
        """
        self._raft._SyncObj__raftCommitIndex = self._raft._SyncObj__raftLastApplied = index
        waiting = self._raft._SyncObj__commandsWaitingCommit
        for passed in [i for i in waiting if i <= index]:
            for _, callback in waiting.pop(passed):
                callback(None, FAIL_REASON.UNKNOWN_OUTCOME)


class _VoteTransport(Transport):  # type: ignore[misc]  # the library is untyped
    """Replaces the library's transport. Without peers, the only message that the library sends is a granted vote."""

    granted = False

    def __init__(self) -> None:
        super().__init__(None, None, [])

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        assert message["type"] == "response_vote", message
        self.granted = True
        return True


class _JournalAdapter:
    """Presents the journal under the method names that the library calls."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def __getitem__(self, position: Any) -> Any:
        return self._journal.items[position]

    def add(self, command: bytes, idx: int, term: int) -> None:
        self._journal.append(command, idx, term)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803  # the library's name
        self._journal.set_term_and_vote(term, votedForNodeId or "")
