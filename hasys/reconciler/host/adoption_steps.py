"""Run this node's steps of each adoption (:mod:`hasys.model.adoption`), and report them to the store."""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import anyio

from hasys.api.schema.adoption_records import Step, groups_by_adoption, lost_nodes, progress_of
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.reconciler.kind_loader import RUN_ADOPTION_STEP
from hasys.util.async_commands import run_abandonable
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

REPORT_INTERVAL_SECONDS = 1.0
"""How often a waiting node reports. The leader notices a lost node or a timeout only when it receives a report."""
RETRY_SECONDS = 2.0
"""The delay before a failed step runs again."""

GroupOutcome = Callable[[str, AdoptionPhase], str | None]
"""Returns "" if a group's reconciler has completed a phase, its error if it has failed, and None until then."""


class AdoptionSteps:
    """Runs one step at a time, so that a rollback never overtakes the step that it undoes."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        data_dir: Path,
        get_outcome: GroupOutcome,
        report: Callable[[api_pb2.ReportAdoptionRequest], Awaitable[object]],
    ) -> None:
        self._node = node
        self._cache = cache
        self._data_dir = data_dir
        self._get_outcome = get_outcome
        self._report = report
        self._wakeup = anyio.Event()
        self._last_runs: dict[str, tuple[tuple[int, AdoptionPhase], str, float]] = {}
        """For each adoption, the attempt and step that ran last, its error, and the time at which it ended."""

    def on_group_changed(self, name: str) -> None:
        """Check the adoptions again if this group belongs to one."""
        if (group := self._cache.groups.get(name)) is not None and group.status.adoption.phase:
            self._wakeup.set()

    async def run(self) -> None:
        """Run steps as they become due, until cancelled."""
        timeout = math.inf
        while True:
            with anyio.move_on_after(timeout):
                await self._wakeup.wait()
            self._wakeup, timeout = anyio.Event(), math.inf
            for adoption_id in groups_by_adoption(self._cache.groups.values()):
                if await self._continue(adoption_id):
                    timeout = REPORT_INTERVAL_SECONDS

    async def _continue(self, adoption_id: str) -> bool:
        """Run and report the next step of an adoption, and return whether the adoption needs further attention."""
        groups = groups_by_adoption(self._cache.groups.values()).get(adoption_id)
        if not groups or not self._cache.synced or self._cache.stale:
            return bool(groups)
        record = groups[0].status.adoption
        progress = progress_of(record)
        step = progress.next_step(self._node)
        if self._node not in progress.completed or (step is None and progress.phase.is_final):
            return False
        request = api_pb2.ReportAdoptionRequest(node=self._node, id=adoption_id, attempt=record.attempt)
        if step is not None and progress.is_turn_of(self._node, lost_nodes(record, self._cache.nodes.get)):
            error = await self._run_step(step, groups)
            if error is not None:
                request.step = step.value
                set_reported_prose(request, error=error)
        try:
            await self._report(request)
        except HasysError as e:
            log.info("cannot report on the adoption from %s: %s", record.product, e)
        return True

    async def _run_step(self, step: AdoptionPhase, groups: Sequence[pb.Group]) -> str | None:
        """Return "" if the step is complete, its error if it has failed, and None if it is still in progress."""
        record = groups[0].status.adoption
        if step in (AdoptionPhase.TAKING_OVER, AdoptionPhase.DETACHING):
            outcomes = [self._get_outcome(group.metadata.name, step) for group in groups]
            return next(filter(None, outcomes), None if None in outcomes else "")
        if self._node not in record.nodes:
            return ""
        key, (last_key, error, ended_at) = (record.attempt, step), self._last_runs.get(record.id, (None, "", 0.0))
        if key == last_key and (not error or anyio.current_time() < ended_at + RETRY_SECONDS):
            return error
        inputs = Step(
            node=self._node,
            nodes=tuple(record.nodes),
            holders=dict(record.holders),
            settings=dict(record.settings),
            resources={g.metadata.name: list(self._cache.stored_resources(g.metadata.name).values()) for g in groups},
            state_dir=self._data_dir / "adoption" / record.product,
        )
        log.info("adoption from %s: %s", record.product, step.value)
        error = await run_abandonable(_run_product_step, record.product, step, inputs)
        self._last_runs[record.id] = key, error, anyio.current_time()
        return error


def _run_product_step(name: str, step: AdoptionPhase, inputs: Step) -> str:
    """Run a step of the other product, and return its error or ""."""
    try:
        RUN_ADOPTION_STEP.require()(name, step, inputs)
    except HasysError as e:
        log.warning("adoption from %s: %s: %s", name, step.value, e)
        return str(e)
    except Exception as e:  # A crash of the agent would leave the service between two managers.
        log.exception("adoption from %s: %s failed", name, step.value)
        return msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
    return ""
