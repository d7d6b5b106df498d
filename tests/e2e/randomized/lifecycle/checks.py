"""The invariants that must hold after each step. The reports of hasys are compared with the client's record."""

import time
from collections.abc import Callable, Iterable, Mapping

from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from tests.e2e.randomized.lifecycle.workloads import INITIAL, Workload, Write
from tests.e2e.randomized.lifecycle.world import AnnouncedLoss, World

SETTLE_TIMEOUT_SECONDS = 120.0
"""The time within which the effects of a step must have ended, even on a busy machine."""
OBSERVATION_SECONDS = 2.0
"""The time for which the client is observed. A service that acknowledges no write in this time counts as down."""
_SERVING = ("Running", "Degraded")
_IN_TRANSITION = ("Starting", "Stopping", "FailingOver")


class Violation(AssertionError):
    """hasys broke one of its guarantees."""


def eventually(
    obstacle: Callable[[], str], description: str, timeout: float = SETTLE_TIMEOUT_SECONDS, interval: float = 0.5
) -> None:
    """Poll until ``obstacle`` returns an empty string. Raises :class:`Violation` with its last answer."""
    deadline = time.monotonic() + timeout
    while problem := obstacle():
        if time.monotonic() > deadline:
            raise Violation(f"{description} within {timeout:g} s: {problem}")
        time.sleep(interval)


def check_status(world: World) -> dict[str, list[str]]:
    """Wait until status and clients agree on which groups serve. Returns the sites that serve each group."""
    serving: dict[str, list[str]] = {}

    def disagreement() -> str:
        began = time.time()
        statuses = world.statuses().values()
        while not all(workload.serving_sites(began) for workload in world.workloads):
            if time.time() > began + OBSERVATION_SECONDS:
                break
            time.sleep(0.1)
        serving.update({workload.name: workload.serving_sites(began) for workload in world.workloads})
        return "; ".join(filter(None, (status_error(name, statuses, bool(serving[name])) for name in serving)))

    eventually(disagreement, "status and client did not agree")
    return serving


def status_error(group: str, statuses: Iterable[Status], is_served: bool) -> str:
    """Return how the statuses contradict the client, or an empty string."""
    views = [group_of(status, group) for status in statuses if any(g["name"] == group for g in status["groups"])]
    phases = [view["phase"] for view in views]
    if not is_served and any(phase in _IN_TRANSITION for phase in phases):
        return f"{group} is still {phases}: {[view['reason'] for view in views]}"
    if any(view["phase"] in _SERVING or view.get("heldBy") for view in views) != is_served:
        client_view = "is served" if is_served else "gets no answer"
        return f"the client of {group} {client_view}, and status says {phases}: {[view['reason'] for view in views]}"
    return ""


def check_data(world: World, serving: Mapping[str, list[str]]) -> None:
    """Check that each acknowledged write of a serving group is readable, in quarantine, or announced as lost."""
    for workload in world.workloads:
        if serving[workload.name] and (
            missing := _describe_missing(world, workload, serving[workload.name], world.losses)
        ):
            raise Violation(missing)


def check_nothing_discarded(world: World) -> None:
    """Check that no write is lost.

    With every node back, announced losses are in quarantine, as no disk was destroyed. The exception is a workload
    that is not lossless.
    """
    lossy = {workload.name for workload in world.workloads if not workload.is_lossless}
    world.losses[:] = [loss for loss in world.losses if loss.group in lossy]
    for workload in world.workloads:

        def missing(workload: Workload = workload) -> str:
            sites = workload.serving_sites(time.time() - OBSERVATION_SECONDS)
            problem = (
                _describe_missing(world, workload, sites, world.losses, workload.offline_writes) if sites else None
            )
            return f"{workload.name} does not answer" if problem is None else problem

        eventually(missing, "the data was not complete", timeout=30)


def check_no_false_divergence(world: World) -> None:
    """Check that the status reports diverged writes only of a group whose service lacks an acknowledged write."""
    if world.split_brains or (status := world.leading_status()) is None:  # A second side may have served no client.
        return
    for workload in world.workloads:
        if diverged := group_of(status, workload.name).get("divergedWrites"):
            writes, sites = {*workload.writes()}, workload.serving_sites(time.time() - OBSERVATION_SECONDS)
            if any(writes <= (workload.served(site) or set()) for site in sites):
                raise Violation(f"{workload.name} serves every acknowledged write, but the status reports {diverged}")


def check_one_holder(world: World, since: float) -> None:
    """Check that no program or disk was on two nodes at once, unless a mistaken command allowed it."""
    if not any(workload.is_tracked for workload in world.workloads):
        return
    world.lab.holders.wait_for_sample(time.monotonic())
    for resource, overlap in world.lab.holders.overlaps(since):
        if not any(begin <= overlap.start and overlap.end <= end for begin, end in world.split_brains):
            raise Violation(f"{resource} was on two nodes at once: {overlap}")


def unexcused(missing: Iterable[int], writes: Mapping[int, Write], losses: Iterable[AnnouncedLoss]) -> list[int]:
    """Return the missing numbers that no announced loss covers. Data from before the clients is never covered."""
    losses = list(losses)

    def is_covered(write: Write | None) -> bool:
        return write is not None and any(write.acknowledged >= x.after and write.requested <= x.until for x in losses)

    return sorted(number for number in missing if not is_covered(writes.get(number)))


def _describe_missing(
    world: World, workload: Workload, sites: Iterable[str], losses: Iterable[AnnouncedLoss], extra: Iterable[int] = ()
) -> str | None:
    """Describe the writes that cannot be found anywhere. Return None if the service has stopped answering."""
    writes = workload.writes()
    missing = {*INITIAL, *writes, *extra}
    for site in sites:
        if (served := workload.served(site)) is None:
            return None
        missing -= served
    own_losses = [loss for loss in losses if loss.group == workload.name]
    if unexcused(missing, writes, own_losses):
        quarantined = world.quarantined(workload)
        if world.controls:  # No command of an episode is mistaken, so even a loss into quarantine must be announced.
            accepted = (loss for loss in world.accepted_losses if loss.group == workload.name)
            quarantined -= set(unexcused(quarantined, writes, accepted))
        missing -= quarantined
    if lost := unexcused(missing, writes, own_losses):
        times = [time.strftime("%T", time.gmtime(writes[n].acknowledged)) for n in (lost[0], lost[-1]) if n in writes]
        return f"{len(lost)} acknowledged writes of {workload.name} are lost: {lost[0]} to {lost[-1]} {times}"
    return ""
