"""The queue of proposals that wait for a leader and are submitted in batches, to the Raft core or to etcd."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.model.timing import format_seconds
from hasys.store.interfaces import ApplyResult
from hasys.store.log.timer import DeadlineTimer
from hasys.store.raft.log import ProposalFailure

MAX_COMMAND_BYTES = 4 * 1024 * 1024
"""Maximum size of one command, which must fit into one frame."""
MAX_QUEUED = 4096
"""Maximum number of proposals that wait for a leader."""
BATCH_THRESHOLD = 4
"""While this many proposals are in flight, new ones wait for their results and are then submitted together.

One disk job and one message per follower then serve the whole batch. With few callers, no proposal waits.
"""
MAX_BATCH_DELAY_SECONDS = 1.0
"""Maximum time for which proposals wait to be batched."""
RETRY_SECONDS = 0.02
"""Delay before a proposal that was not accepted is submitted again."""

OutcomeCallback = Callable[[ApplyResult | ProposalFailure | HasysError], None]
"""Called once with the outcome of a proposal. An error is raised to the proposer."""


class ProposalSink(Protocol):
    """The component that appends proposals to the log."""

    def can_propose(self) -> bool: ...

    def propose(self, now: float, command: bytes, on_done: OutcomeCallback, /) -> None: ...


@dataclass(slots=True, eq=False, repr=False)
class _Proposal:
    command: bytes
    future: asyncio.Future[ApplyResult | ProposalFailure]
    submitted: bool = False
    """Whether the sink has the proposal, so that its outcome is unknown until the sink reports it."""


class ProposalQueue:
    """The proposals of one engine.

    ``schedule_submit`` must make the engine call :meth:`submit` at the end of the current event loop iteration.
    """

    def __init__(self, schedule_submit: Callable[[], None]) -> None:
        self._schedule_submit = schedule_submit
        self._stopped = False
        self._queue: deque[_Proposal] = deque()
        self._in_flight = 0
        """The number of submitted proposals that have no outcome yet."""
        self._last_batch_at = float("-inf")
        """When proposals were last submitted."""
        self._batch_timer = DeadlineTimer(schedule_submit)

    @property
    def queued_count(self) -> int:
        """The number of proposals that have not been submitted yet."""
        return len(self._queue)

    async def propose(self, command: bytes, timeout: float) -> ApplyResult:
        """Queue a command and wait until it is applied.

        Raises the errors of ``hasys.store.interfaces.ConsensusEngine.propose``.
        """
        if len(command) > MAX_COMMAND_BYTES:
            raise Refused(
                msg(
                    "proposal.too_large",
                    "the change has {count} bytes, but the limit is {limit}",
                    count=len(command),
                    limit=MAX_COMMAND_BYTES,
                )
            )
        if len(self._queue) >= MAX_QUEUED:
            raise Unavailable(
                msg("proposal.queue_full", "{count} changes are already waiting for a leader", count=MAX_QUEUED)
            )
        loop = asyncio.get_running_loop()
        now = loop.time()
        proposal = _Proposal(command, loop.create_future())
        self._queue.append(proposal)
        if self._is_batch_due(now):
            self._schedule_submit()
        timer = loop.call_at(now + timeout, _fail_timed_out_proposal, proposal, timeout)
        try:
            result = await proposal.future
        finally:
            timer.cancel()
            if not proposal.submitted:
                with suppress(ValueError):
                    self._queue.remove(proposal)
        if isinstance(result, ProposalFailure):
            raise Unknown(
                msg(
                    "proposal.leader_changed",
                    "the leader changed before it responded; the change may have been applied",
                )
            )
        return result

    def _is_batch_due(self, now: float) -> bool:
        """Return whether queued proposals should be submitted now.

        If not, set the timer for the latest time to do so.
        """
        if self._in_flight < BATCH_THRESHOLD or now >= self._last_batch_at + MAX_BATCH_DELAY_SECONDS:
            return True
        if self._queue:
            self._batch_timer.fire_no_later_than(self._last_batch_at + MAX_BATCH_DELAY_SECONDS)
        return False

    def submit(self, sink: ProposalSink, now: float) -> None:
        """Submit the queued proposals while the sink accepts them, provided that a batch is due."""
        if not self._queue or not self._is_batch_due(now):
            return
        while self._queue and sink.can_propose():
            proposal = self._queue.popleft()
            if proposal.future.done():
                continue
            proposal.submitted = True
            self._last_batch_at = now
            self._in_flight += 1
            sink.propose(now, proposal.command, self._outcome_callback(proposal))

    def _outcome_callback(self, proposal: _Proposal) -> OutcomeCallback:
        def on_done(result: ApplyResult | ProposalFailure | HasysError) -> None:
            self._in_flight -= 1
            loop = asyncio.get_running_loop()
            if self._queue and self._is_batch_due(loop.time()):
                self._schedule_submit()
            if proposal.future.done():
                return
            if result is ProposalFailure.NOT_ACCEPTED:  # nothing changed: retry while the caller waits
                proposal.submitted = False
                loop.call_later(RETRY_SECONDS, self._requeue, proposal)
            elif isinstance(result, HasysError):
                proposal.future.set_exception(result)
            else:
                proposal.future.set_result(result)

        return on_done

    def _requeue(self, proposal: _Proposal) -> None:
        if proposal.future.done():
            return
        self._queue.append(proposal)
        if self._stopped:
            self.shut_down()
        self._schedule_submit()

    def shut_down(self) -> None:
        """Fail all queued proposals, because the engine is stopping."""
        self._stopped = True
        self._batch_timer.cancel()
        for proposal in self._queue:
            if not proposal.future.done():
                proposal.future.set_exception(
                    Unavailable(msg("proposal.stopping", "this member is stopping; nothing was changed"))
                )
        self._queue.clear()


def _fail_timed_out_proposal(proposal: _Proposal, timeout: float) -> None:
    if proposal.future.done():
        return
    if proposal.submitted:
        error: HasysError = Unknown(
            msg(
                "proposal.timed_out",
                "no response within {duration}; the change may still be applied",
                duration=format_seconds(timeout),
            )
        )
    else:
        error = Unavailable(
            msg(
                "proposal.no_leader",
                "no leader accepted the change within {duration}; nothing was changed",
                duration=format_seconds(timeout),
            )
        )
    proposal.future.set_exception(error)
