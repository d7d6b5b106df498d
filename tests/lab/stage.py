"""The stage of the failover tests: one cluster, one group (two addresses, one web server), every instrument running."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

from hasys.lab.cluster import READY, address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Probe, Watch
from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.lab.etcds import EtcdCluster, EtcdLab
from tests.lab.watched import Cluster, Lab

VIP, VIP6, PORT = "10.77.0.100", "fd77::100", 8080
GROUP = "web"

USE_ETCD = os.environ.get("HASYS_LAB_STORE") == "etcd"
"""Play the same faults with a cluster that keeps its state in etcd: ``make matrix-etcd``."""
MAX_OUTAGE_SECONDS = 8.0 if USE_ETCD else 3.0
"""Seconds: no single failover may take the address away from the client for longer. etcd elects its own leader first,
and leases outlast that."""
LEASE_EXPIRY_SECONDS = 5.3 if USE_ETCD else 2.0
"""Seconds after which a cut-off holder must have fallen silent."""
NEGLIGIBLE_OUTAGE_SECONDS = 0.1
"""Seconds: what must not be felt may cost no more than this, the probe's own pauses aside."""

_SERVE = f"python3 -m http.server {PORT} --directory /proc/sys/kernel/random"
WEB_SERVER = ("sh", "-c", f"chrt --fifo --pid 1 $$ 2>/dev/null; test ! -e /run/broken && exec {_SERVE}")
"""Dies at once on a machine where /run/broken exists. It has real-time priority, because a probe would count the time
for which it waits for a processor as an outage."""

MANIFEST = (
    group_manifest(GROUP)
    + address_manifest(f"{VIP}/24")
    + address_manifest(f"{VIP6}/64", name="web-ip6")
    + application_manifest(WEB_SERVER, extra={"restart": {"retries": 2, "startTime": "500ms", "backoff": "200ms"}})
)


@dataclass
class FailoverEnv:
    """A settled cluster and what watches it."""

    cluster: Cluster
    watch: Watch
    probe: Probe
    web: Probe

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def settle(self) -> str:
        """Undo the last fault, wait until the group could survive the next one; returns its Active."""
        active = self.cluster.settle(GROUP)
        self.web.wait_answer(10)
        return active

    def other(self, node: str) -> str:
        return next(n for n in self.cluster.nodes if n != node)

    def machine(self, name: str) -> Machine:
        return self.lab.machines[name]

    def wait_holder(self, node: str | None, timeout: float = 10.0) -> None:
        """Wait until exactly ``node`` (None: nobody) holds the addresses, IPv4 and IPv6."""
        expected = [node] if node else []
        until(
            lambda: all(self.watch.holders(address) == expected for address in (VIP, VIP6)),
            timeout,
            f"{node or 'nobody'} to hold {VIP} and {VIP6}",
        )

    def make_leader(self, member: str) -> None:
        """``member`` leads, and the group is settled."""
        self.cluster.make_leader(member, GROUP, freeze=isinstance(self.cluster, EtcdCluster))
        self.web.wait_answer(10)

    def assert_outage_at_most(self, since: float, seconds: float) -> None:
        """The client is served, and missed the address for no longer than that, the probe's own pauses aside."""
        self.probe.wait_answer(10)
        outage = self.probe.outage(since).felt
        assert outage <= seconds, f"away for {outage * 1000:.0f} ms"

    def assert_stayed(self, node: str, since: float) -> None:
        """Nobody but ``node`` answered for the address since then, and the client felt nothing."""
        for name in self.cluster.nodes:
            if name != node:
                assert self.watch.last_answer(VIP, name, since) is None, f"{name} answered"
        self.assert_outage_at_most(since, NEGLIGIBLE_OUTAGE_SECONDS)


MOVE_REASONS = frozenset({"GroupAssigned", "FailoverStarted", "MoveStarted", "RestartOnNode", "GroupUnassigned"})
"""Reasons of events that tell of another epoch."""


@dataclass(frozen=True)
class Scenario:
    """One test's view of the stage."""

    env: FailoverEnv
    active: str
    standby: str
    since: float
    """When the stage was settled; never-two is asserted from here to the test's end."""
    began: datetime
    """The same by the wall clock, which events carry."""

    @classmethod
    def begin(cls, env: FailoverEnv, active: str) -> Scenario:
        return cls(env, active, env.other(active), time.monotonic(), datetime.now(UTC))

    def events(self) -> list[dict[str, Any]]:
        """What was recorded since the stage was settled, oldest first."""
        events = json.loads(self.env.cluster.hasys("events", "--limit", "300", "-o", "json"))
        return [e for e in events if datetime.fromisoformat(e["time"]) >= self.began]

    def wait_for_event(self, reason: str, *fragments: str, timeout: float = 10.0) -> str:
        """Wait until an event of that reason with all these words in it is recorded; returns its text."""

        def message() -> str:
            texts = [e["message"] for e in self.events() if e["reason"] == reason]
            return next((text for text in texts if all(fragment in text for fragment in fragments)), "")

        return until(message, timeout, f"an event {reason} that says {', '.join(fragments)}", every=0.2)

    def move_events(self, *groups: str) -> list[str]:
        """Events of the group, or of these, that tell of another epoch, since the stage was settled."""
        names = groups or (GROUP,)
        return [e["message"] for e in self.events() if e["reason"] in MOVE_REASONS and e["regarding"]["name"] in names]

    def assert_unmoved(self, since: float) -> None:
        """Nobody but the Active answered, nothing was felt, and no event tells of another epoch."""
        self.env.assert_stayed(self.active, since)
        assert self.move_events() == []


@contextmanager
def lab_or_skip(lab_class: type[Lab] = Lab) -> Iterator[Lab]:
    """An empty lab (switch, client, observer); where there can be none the test is skipped, and says why."""
    unmet = missing()
    if unmet:
        pytest.skip(unmet)
    with lab_class() as lab:
        yield lab


@contextmanager
def cluster_or_skip(*, use_etcd: bool = USE_ETCD) -> Iterator[Cluster]:
    """In a lab of its own, not started yet."""
    with lab_or_skip(EtcdLab if use_etcd else Lab) as lab:
        yield EtcdCluster(lab) if isinstance(lab, EtcdLab) else Cluster(lab)


def create_failover_env(*, use_etcd: bool = USE_ETCD) -> Iterator[FailoverEnv]:
    """Build everything; take it down when resumed."""
    with cluster_or_skip(use_etcd=use_etcd) as cluster:
        yield start_failover_env(cluster)


def start_failover_env(cluster: Cluster) -> FailoverEnv:
    """Start it, with the group and the instruments."""
    cluster.start()
    cluster.wait_ready(2 * READY)
    cluster.apply(MANIFEST)
    cluster.wait_running(GROUP)
    ended = [name for name in cluster.members if " ended " in cluster.machine(name).log.read_text()]
    assert ended == [], "every process is started once"
    lab = cluster.lab
    return FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))


def pause(seconds: float) -> None:
    """Let real time pass while the instruments record: for claims that something does *not* happen."""
    end = time.monotonic() + seconds
    until(lambda: time.monotonic() >= end, seconds + 5, "time to pass")
