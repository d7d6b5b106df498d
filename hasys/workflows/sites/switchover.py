"""The planned switchover of the whole cluster to another site, and the step-down of a competing site."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.competing_survivors import describe_competing_survivors
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Conflict, HasysError, Refused, Unavailable, Unknown
from hasys.model.timing import SYNC_TIMEOUT_SECONDS
from hasys.util.commands import IdleTimeout
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation_or_raise, wait_for_stop
from hasys.workflows.progress import ProgressCallback, ignore_progress, with_timeout
from hasys.workflows.resource_progress import ResyncWatch, timeout_unless_progressing, watching_progress
from hasys.workflows.tracking import TrackedCommand, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client


_POLL_SECONDS = 0.2
_READY_TIMEOUT_SECONDS = 10.0
"""Time limit for a site to become ready. The site may have only just come online."""
_AUTO_RESTART_MARGIN_SECONDS = 30.0
"""The groups restart automatically this long after the stop time, unless they were started earlier."""
STOP_TIMEOUT_SECONDS = IdleTimeout(120.0)
_MOVE_REASON = msg("site_switchover.stop_reason", "switchover to another site")
_YIELD_REASON = msg("site_switchover.yield_reason", "yielding to another site")
FIRST_SITE_LABEL = msg("site_switchover.first_site", "the first site")


@dataclass(frozen=True, slots=True)
class SiteSwitchoverPlan:
    """A site move to which the leader has found no obstacle."""

    status: api.StatusResponse
    leader: api.NodeView
    """The member that will lead at the new site."""
    destinations: Mapping[str, str]
    """The node at the new site on which each group can start."""


async def advance_generation(cluster: Client, timeout: float, on_progress: ProgressCallback = ignore_progress) -> None:
    """Raise this site's cluster generation above a competing site's, once that site has stopped serving.

    This waits for the competing site, then runs a site move to the site that already leads.

    The move advances the cluster generation beyond that of the other site, whose members can then follow it.
    """

    async def wait_for_competing_site() -> api.StatusResponse:
        while (status := await cluster.status()).cluster.rival:  # noqa: ASYNC110  # There is no event to wait for.
            await asyncio.sleep(_POLL_SECONDS)
        return status

    leader = (
        await with_timeout(
            timeout,
            wait_for_competing_site(),
            lambda: msg("site_switchover.other_site_serving", "the other site is still serving"),
        )
    ).cluster.leader
    await execute_site_switchover(
        cluster, await plan_site_switchover(cluster, leader), STOP_TIMEOUT_SECONDS, timeout, on_progress
    )


async def execute_site_switchover(
    cluster: Client,
    plan: SiteSwitchoverPlan,
    stop_timeout: float,
    timeout: float,
    on_progress: ProgressCallback = ignore_progress,
) -> None:
    """Synchronize the replicas, stop the groups, move the leadership, and wait until the groups run again."""
    target = plan.leader
    await _sync_replicas(cluster, plan)
    groups = [group for group in (await cluster.status()).groups if not should_stay_stopped(group)]
    names = [group.name for group in groups]
    # A repeated move is no remedy: it cannot bring the replicas of stopped groups in sync.
    async with _track(cluster, names, "hasys cluster site move", "; ".join(f"hasys start {name}" for name in names)):
        await _stop_groups_and_move_leadership(cluster, target.name, names, stop_timeout, on_progress)
        on_progress(
            msg(
                "site_switchover.now_primary",
                "{site} is now the primary site; starting the groups",
                site=target.site or FIRST_SITE_LABEL,
            )
        )
        expected = [group.name for group in groups if group.name in plan.destinations or group.phase != "Blocked"]
        await _wait_until_running(cluster, target.site, expected, timeout)


def should_stay_stopped(group: api.GroupView) -> bool:
    return group.stopped or (group.paused and group.phase == "Stopped")


async def _sync_replicas(cluster: Client, plan: SiteSwitchoverPlan) -> None:
    """Bring the replicas at the site in sync while the groups still run. Raises ``Refused`` if they stop gaining."""
    attempts, obstacles = Attempts(SYNC_TIMEOUT_SECONDS), ""
    watches = [ResyncWatch(node, IdleTimeout(SYNC_TIMEOUT_SECONDS)) for node in set(plan.destinations.values())]
    async for _ in attempts:
        try:
            response = await cluster.move_site(plan.leader.name, prepare=True)
            if not response.waits:
                return
            obstacles, status = join_texts("; ", get_prose(response, "waits")), await cluster.status()
            for watch in watches:
                watch.extend(attempts, status)
        except (Conflict, Unavailable, Unknown) as error:
            obstacles = str(error) or repr(error)
    raise _not_ready_error(obstacles)


def _not_ready_error(reason: str) -> Refused:
    return Refused(msg("site_switchover.not_ready", t"cannot move yet, and nothing was stopped: {reason}"))


async def plan_site_switchover(cluster: Client, site: str) -> SiteSwitchoverPlan:
    """Plan the move without changing anything. Raises ``Refused`` when something prevents it."""
    status = await cluster.status()
    site_name = next((node.site for node in status.nodes if node.name == site), site)
    site_nodes = [node for node in status.nodes if node.site == site_name and node.role != "Witness"]
    if not site_nodes:
        sites = sorted(
            {
                node.site
                or msg("site_switchover.first_site_by_node", "{site} (specify one of its nodes)", site=FIRST_SITE_LABEL)
                for node in status.nodes
            }
        )
        raise Refused(
            msg(
                "site_switchover.unknown_site",
                "unknown site {site!r}; the sites are {sites}",
                site=site,
                sites=join_texts(", ", sites),
            )
        )
    if site_name == status.cluster.home and not status.cluster.behind:
        raise Refused(
            msg(
                "site_switchover.already_primary",
                "{site} is already the primary site; use 'hasys switchover' to move groups",
                site=site_name or FIRST_SITE_LABEL,
            )
        )
    obstacles: dict[str, str] = {}
    async for _ in Attempts(_READY_TIMEOUT_SECONDS):
        for node in sorted(site_nodes, key=lambda node: (node.state != "Ready", node.name != site)):
            try:
                response = await cluster.move_site(node.name, plan=True)
            except Refused as error:
                obstacles[node.name] = str(error)
                continue
            if not response.waits:
                return SiteSwitchoverPlan(status, node, dict(response.destinations))
            obstacles[node.name] = join_texts("; ", get_prose(response, "waits"))
    raise _not_ready_error(next(iter(obstacles.values())))


async def _stop_groups_and_move_leadership(
    cluster: Client, target: str, names: Sequence[str], stop_timeout: float, on_progress: ProgressCallback
) -> None:
    """Stop the groups and move the leadership to ``target``.

    Each stop has a time limit, so the groups run again even if this client disappears. Raises ``Refused`` if the move
    did not happen in time, after starting the groups again. Progress renews an ``IdleTimeout`` and those limits.
    """
    stopped, clock = list[str](), asyncio.get_running_loop().time
    deadline = clock() + stop_timeout
    renewed_at, progress = clock(), asyncio.Event()
    lasts = stop_timeout + _AUTO_RESTART_MARGIN_SECONDS
    try:
        for name in names:
            stopped.append(name)
            await cluster.create_operation(_timed_stop(name, lasts, _MOVE_REASON))
        async with watching_progress(cluster, stop_timeout, names, progress.set, on_progress=on_progress):
            while (obstacles := await _request_site_switchover(cluster, target, clock() < renewed_at + lasts)) != "":
                if await _are_all_stopped(cluster, names):  # No replica catches up now: waiting extends the outage.
                    deadline = min(deadline, clock() + _READY_TIMEOUT_SECONDS)
                elif obstacles and progress.is_set() and (now := clock()) >= renewed_at + stop_timeout / 2:
                    progress.clear()
                    await _renew_stops(cluster, names, lasts, _MOVE_REASON)
                    renewed_at, deadline = now, now + stop_timeout
                if clock() >= deadline and obstacles is not None:
                    raise Refused(
                        msg(
                            "site_switchover.rolled_back",
                            "nothing was moved, and the groups are restarting on their previous nodes: {reason}",
                            reason=obstacles,
                        )
                    )
                await asyncio.sleep(_POLL_SECONDS)
    except BaseException:
        await restart_groups(cluster, stopped, deadline)
        raise


def _timed_stop(group: str, seconds: float, reason: str) -> pb.OperationSpec:
    return pb.OperationSpec(type=pb.OperationSpec.Stop, group=group, reason=reason, lasts=duration(seconds))


async def _renew_stops(cluster: Client, names: Sequence[str], seconds: float, reason: str) -> None:
    """Keep the groups stopped for another ``seconds``, except those that an operator has started meanwhile.

    Each renewal is awaited, because one that took effect after the move would stop its group at the new site.
    """
    for group in (await cluster.status()).groups:
        if group.name in names and group.stopped:
            renewal = _timed_stop(group.name, seconds, reason)
            renewal.internal = True
            await run_operation_or_raise(cluster, renewal, _AUTO_RESTART_MARGIN_SECONDS)


async def _are_all_stopped(cluster: Client, names: Sequence[str]) -> bool:
    try:
        groups = (await cluster.status()).groups
    except HasysError:
        return False
    stopping = [group for group in groups if group.name in names]
    return all(
        group.phase == "Stopped" and all(instance.phase == "Stopped" for instance in group.seats) for group in stopping
    )


async def _request_site_switchover(cluster: Client, target: str, can_retry: bool) -> str | None:
    """Request the move, and return what it is waiting for or "" if it is complete.

    With ``can_retry``, a lost response yields None, so that the caller repeats the request.
    """
    try:
        return join_texts("; ", get_prose(await cluster.move_site(target), "waits"))
    except (Conflict, Unavailable) as error:
        return str(error)
    except Unknown:
        if not can_retry:
            raise
        return None


async def restart_groups(cluster: Client, names: Sequence[str], deadline: float = 0.0) -> None:
    """Restart the groups that were stopped for a site switchover or step-down that did not happen.

    A group that is still stopping is awaited until the event loop's time ``deadline``.
    """

    async def restart(name: str) -> None:
        with suppress(HasysError):  # A stop with a time limit then ends by itself.
            await wait_for_stop(cluster, name, max(0.0, deadline - asyncio.get_running_loop().time()))
            await cluster.create_operation(pb.OperationSpec(type=pb.OperationSpec.Start, group=name))

    await asyncio.gather(*map(restart, names))


async def _wait_until_running(cluster: Client, site: str, names: Sequence[str], timeout: float) -> None:
    obstacles = [msg("site_switchover.not_primary_yet", "the site is not primary yet")]

    async def poll() -> None:
        nonlocal obstacles
        while obstacles:
            with suppress(HasysError):
                status = await cluster.status()
                is_leading = status.cluster.quorum and status.cluster.home == site
                obstacles = [
                    msg(
                        "site_switchover.group_pending",
                        "{group}: {phase}, {reason}",
                        group=group.name,
                        phase=group.phase,
                        reason=get_prose(group, "reason"),
                    )
                    for group in status.groups
                    if group.name in names and group.phase not in ("Running", "Degraded")
                ]
                obstacles = (
                    obstacles if is_leading else [msg("site_switchover.not_primary_yet", "the site is not primary yet")]
                )
            if obstacles:
                await asyncio.sleep(_POLL_SECONDS)

    try:
        async with timeout_unless_progressing(cluster, timeout, names):
            await poll()
    except TimeoutError:
        raise timed_out(timeout, join_texts("; ", obstacles)) from None


async def stop_groups_and_step_down(cluster: Client, timeout: float) -> api.YieldSiteResponse:
    """Stop the groups gracefully, so that their data is consistent, and then make the site step down.

    On any error the groups are started again. If the site has meanwhile stepped down by itself, the other site answers,
    and the groups start there. Each stop has a time limit, so the groups run again even if this client disappears.
    """
    status = await cluster.status()
    stopping = serving_groups(status) if status.cluster.rival else []
    clock, lasts = asyncio.get_running_loop().time, timeout + _AUTO_RESTART_MARGIN_SECONDS
    deadline: float

    async def wait_until_stopped() -> None:
        nonlocal status, deadline
        progress = asyncio.Event()
        try:
            async with (
                asyncio.timeout_at(deadline) as limit,
                watching_progress(cluster, timeout, stopping, progress.set),
            ):
                while serving_groups(status := await cluster.status()):
                    # Without a competing site, the answer may come from the site that continues.
                    if progress.is_set() and status.cluster.rival and clock() >= deadline - timeout / 2:
                        progress.clear()
                        limit.reschedule(deadline := clock() + timeout)
                        await _renew_stops(cluster, stopping, lasts, _YIELD_REASON)
                    await asyncio.sleep(_POLL_SECONDS)
        except TimeoutError:
            names = ", ".join(serving_groups(status))
            obstacle = msg("site_switchover.groups_not_stopped", t"{names} not stopped yet")
            raise timed_out(timeout, obstacle) from None

    # Starting the groups would let both sites serve again. Without a name, the site that answers would step down.
    site = status.cluster.home or next((node.name for node in status.nodes if not node.site), status.cluster.leader)
    site = status.cluster.leader if describe_competing_survivors(status) else site
    async with _track(cluster, stopping, "hasys cluster site yield", f"hasys cluster site yield {site}") as tracked:
        deadline = clock() + timeout
        try:
            for name in stopping:
                await cluster.create_operation(_timed_stop(name, lasts, _YIELD_REASON))
            if stopping:
                await wait_until_stopped()
            response = await cluster.yield_site()  # Its error explains a refusal.
        except BaseException:
            await restart_groups(cluster, stopping, deadline)
            raise
        if tracked is not None:
            tracked.abandon()
        return response


def _track(
    cluster: Client, names: Sequence[str], command: str, remedy: str
) -> AbstractAsyncContextManager[TrackedCommand | None]:
    """Track a command that stops the named groups with a time limit, unless there are none."""
    expiry = pb.UnfinishedCommand.TimedStopsEnded
    return track_command(cluster, "site.switchover", command, remedy, expiry=expiry) if names else nullcontext()


def serving_groups(status: api.StatusResponse) -> list[str]:
    return [group.name for group in status.groups if group.phase not in ("Stopped", "Blocked")]
