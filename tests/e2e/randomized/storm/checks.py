"""The invariants of every round, checked against the records of the instruments."""

import json
import time
from collections.abc import Sequence
from pathlib import Path

from hasys.lab.feed import brief
from hasys.lab.records import Question
from hasys.lab.shell import LabError
from hasys.lab.verdict import holds, overlaps
from tests.e2e.randomized.storm.app import read_heartbeats
from tests.e2e.randomized.storm.injector import NOTES_GROUP
from tests.support.lab.environment import GROUP, VIP, FailoverEnv
from tests.support.lab.replicated_directory import DirectoryWorkload

RECENT_SECONDS = 1.0
"""The address counts as served if it has answered within this time."""


class Violation(AssertionError):
    """hasys broke one of its guarantees."""


def check_single_holder(env: FailoverEnv, heartbeat_dir: Path, since: float, *, guarded: bool) -> None:
    """Check that no address (S1a), disk or program (S1b) was on two nodes at once.

    Addresses are checked by probing each machine, and disks and programs by the state of each kernel. If ``guarded``
    says that every guard was working throughout, the heartbeats of the application are checked too.
    """
    address_overlaps = env.watch.overlaps(since)
    if address_overlaps:
        raise Violation("S1a: two holders: " + "; ".join(map(str, address_overlaps[:5])))
    try:
        env.lab.holders.assert_never_two(since)
    except AssertionError as e:
        raise Violation(f"S1b: {e}") from None
    heartbeats = {n: [Question(t, t) for t in read_heartbeats(heartbeat_dir / n, since)] for n in env.cluster.nodes}
    application_overlaps = overlaps(heartbeats)
    if application_overlaps and guarded:
        raise Violation("S1b: the application ran twice: " + "; ".join(map(str, application_overlaps[:5])))


def is_served(env: FailoverEnv, since: float) -> bool:
    """Return whether the client has received an answer recently."""
    return any(q.received for q in env.probe.questions(max(since, time.monotonic() - RECENT_SECONDS)))


def check_status(env: FailoverEnv) -> str:
    """Check that the status, if available, gives a reason for an outage (S5). Return a summary of the status."""
    try:
        status = json.loads(env.cluster.hasys("status", "-o", "json", timeout=15))
    except LabError, ValueError:
        return "no status"
    group = next(g for g in status["groups"] if g["name"] == GROUP)
    if group["phase"] == "Running" and not group["reason"] and not is_served(env, 0.0):
        raise Violation(f"S5: {VIP} is not served, and status says: {brief(status)}")
    return brief(status)


def check_store_writes(env: FailoverEnv, acknowledged: Sequence[str]) -> None:
    """Check that the store has every acknowledged write (S2)."""
    if not acknowledged:
        return
    text = env.cluster.hasys("config", "get", "delay", "-g", NOTES_GROUP, "-o", "json")
    stored = {item["metadata"]["name"] for item in json.loads(text)["items"]}
    lost = [name for name in acknowledged if name not in stored]
    if lost:
        raise Violation(f"S2: acknowledged and lost: {lost}")


def check_replicas(workload: DirectoryWorkload, timeout: float) -> None:
    """Wait until the replicas are in sync, and check that each has every acknowledged write (R1)."""
    workload.wait_in_sync(timeout)
    for name in workload.cluster.nodes:
        missing = workload.missing(name)
        if missing:
            raise Violation(f"R1: {len(missing)} numbers were answered and are not on {name}: {sorted(missing)[:5]}")


def count_holds(env: FailoverEnv, since: float) -> dict[str, int]:
    """Return how often each machine began to hold the address, which reflects the moves and gaps of a round."""
    return {name: len(holds(probes)) for name, probes in env.watch.asked(VIP, since).items()}
