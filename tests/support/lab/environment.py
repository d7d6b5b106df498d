"""The environment of the failover tests: one cluster, a group with two addresses and a web server, and all probes."""

import json
import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

from hasys.lab.cluster import READY, address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Probe, Watch
from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from hasys.lab.verdict import Outage
from hasys.node.supervision.supervisor import PROCESS_ENDED
from tests import ROOT
from tests.support.lab.etcd_cluster import EtcdCluster, EtcdLab
from tests.support.lab.instrumented import Cluster, Lab, MemoryDiskLab
from tests.support.messages import pattern

VIP, VIP6, PORT = "10.77.0.100", "fd77::100", 8080
GROUP = "web"

USE_ETCD = os.environ.get("HASYS_LAB_STORE") == "etcd"
"""Whether the tests run against a cluster that keeps its state in etcd (``make matrix-etcd``)."""
MAX_OUTAGE_SECONDS = 8.0 if USE_ETCD else 3.0
"""The longest outage of the address that a single failover may cause.

etcd has to elect its own leader first, so leases are longer with etcd.
"""
LEASE_EXPIRY_SECONDS = 5.3 if USE_ETCD else 2.0
"""The time after which an isolated holder must have stopped answering."""
NEGLIGIBLE_OUTAGE_SECONDS = 0.1
"""The longest outage that counts as unnoticed by clients. Stalls of the probe itself are excluded."""

_SERVE = f"python3 -m http.server {PORT} --directory /proc/sys/kernel/random"
WEB_SERVER = ("sh", "-c", f"chrt --fifo --pid 1 $$ 2>/dev/null; test ! -e /run/broken && exec {_SERVE}")
"""The command of the web server, which exits at once on a machine where /run/broken exists.

It has real-time priority, because a probe would count the time for which it waits for a CPU as an outage.
"""

MANIFEST = (
    group_manifest(GROUP)
    + address_manifest(f"{VIP}/24")
    + address_manifest(f"{VIP6}/64", name="web-ip6")
    + application_manifest(WEB_SERVER, extra={"restart": {"retries": 2, "startTime": "500ms", "backoff": "200ms"}})
)


@dataclass
class FailoverEnv:
    """A running cluster and the instruments that observe it."""

    cluster: Cluster
    watch: Watch
    probe: Probe
    web: Probe

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def settle(self) -> str:
        """Undo the last fault, wait until the group could survive another one, and return its Active."""
        active = self.cluster.settle(GROUP)
        self.web.wait_answer(10)
        return active

    def other(self, node: str) -> str:
        return next(n for n in self.cluster.nodes if n != node)

    def machine(self, name: str) -> Machine:
        return self.lab.machines[name]

    def wait_holder(self, node: str | None, timeout: float = 10.0) -> None:
        """Wait until only ``node`` holds the IPv4 and IPv6 addresses. With None, wait until no node holds them."""
        expected = [node] if node else []
        until(
            lambda: all(self.watch.holders(address) == expected for address in (VIP, VIP6)),
            timeout,
            f"{node or 'no node'} to hold {VIP} and {VIP6}",
        )

    def make_leader(self, member: str) -> None:
        """Make a member the leader, and wait until the group has settled."""
        self.cluster.make_leader(member, GROUP, freeze=isinstance(self.cluster, EtcdCluster))
        self.web.wait_answer(10)

    def assert_outage_at_most(self, since: float, seconds: float) -> None:
        """Assert that the address answers, and that no outage exceeded ``seconds``.

        Stalls of the probe are excluded.
        """
        self.probe.wait_answer(10)
        outage = self.probe.outage(since)
        assert outage.felt <= seconds, self._describe_outage(outage)

    def _describe_outage(self, outage: Outage) -> str:
        """Return the timeline of an outage, which shows the step that was late and whether the host paused."""
        began = datetime.fromtimestamp(time.time() - time.monotonic() + outage.begin, UTC)
        pauses = [end - start for start, end in self.watch.dark(outage.begin - 1) if outage.begin < end <= outage.end]
        events = []
        with suppress(LabError):  # There may be no quorum.
            events = json.loads(self.cluster.hasys("events", "--limit", "15", "-o", "json"))
        return "\n".join(
            [
                f"away for {outage.felt * 1000:.0f} ms from {began:%T.%f} UTC; "
                f"the observer paused {len(pauses)} times, for {sum(pauses) * 1000:.0f} ms in total",
                *(f"{event['time']} {event['reason']}: {event['message']}" for event in events),
                *(f"--- log of {name}\n{self.machine(name).tail(20)}" for name in self.cluster.members),
            ]
        )

    def assert_stayed(self, node: str, since: float) -> None:
        """Assert that only ``node`` has answered for the address since ``since``, with no noticeable outage."""
        for name in self.cluster.nodes:
            if name != node:
                assert self.watch.last_answer(VIP, name, since) is None, f"{name} answered"
        self.assert_outage_at_most(since, NEGLIGIBLE_OUTAGE_SECONDS)


MOVE_REASONS = frozenset({"GroupAssigned", "FailoverStarted", "MoveStarted", "RestartOnNode", "GroupUnassigned"})
"""The reasons of the events that indicate a new epoch."""


@dataclass(frozen=True)
class Scenario:
    """The starting point of one test: the roles of the nodes, and the time at which the cluster had settled."""

    env: FailoverEnv
    active: str
    standby: str
    since: float
    """The monotonic time at which the cluster had settled. The single-holder check covers the test from then on."""
    began: datetime
    """The same moment as wall-clock time, for comparison with events."""

    @classmethod
    def begin(cls, env: FailoverEnv, active: str) -> Scenario:
        return cls(env, active, env.other(active), time.monotonic(), datetime.now(UTC))

    def events(self) -> list[dict[str, Any]]:
        """Return the events that were recorded since the scenario began, oldest first."""
        events = json.loads(self.env.cluster.hasys("events", "--limit", "300", "-o", "json"))
        return [e for e in events if datetime.fromisoformat(e["time"]) >= self.began]

    def wait_for_event(
        self, reason: str, *fragments: str | re.Pattern[str], timeout: float = 10.0, **arguments: object
    ) -> str:
        """Wait for an event with this reason whose message contains all ``fragments``, and return the message.

        ``arguments`` pin placeholders of the event's template, as for :func:`tests.support.messages.pattern`.
        """
        expected = [re.escape(part) if isinstance(part, str) else part.pattern for part in fragments]
        if arguments:
            expected.append(pattern(f"event.{reason}", **arguments))

        def message() -> str:
            texts = [e["message"] for e in self.events() if e["reason"] == reason]
            return next((text for text in texts if all(re.search(part, text) for part in expected)), "")

        return until(message, timeout, f"an event {reason} that matches {', '.join(expected)}", every=0.2)

    def move_events(self, *groups: str) -> list[str]:
        """Return the messages of the events that indicate a new epoch for these groups, by default for ``web``."""
        names = groups or (GROUP,)
        return [e["message"] for e in self.events() if e["reason"] in MOVE_REASONS and e["regarding"]["name"] in names]

    def assert_unmoved(self, since: float) -> None:
        """Assert that only the Active has answered, with no noticeable outage, and that no new epoch has begun."""
        self.env.assert_stayed(self.active, since)
        assert self.move_events() == []


@contextmanager
def lab_or_skip(lab_class: type[Lab] = Lab) -> Iterator[Lab]:
    """Yield an empty lab (switch, client and observer), or skip the test with the reason if none can be created."""
    unmet = missing()
    if unmet:
        pytest.skip(unmet)
    if ROOT.is_relative_to("/srv"):
        pytest.fail(f"the machines of a lab mount their own disks at /srv, which would hide {ROOT}; move this clone")
    with lab_class() as lab:
        yield lab


@contextmanager
def cluster_or_skip(*, use_etcd: bool = USE_ETCD, lab_class: type[Lab] = MemoryDiskLab) -> Iterator[Cluster]:
    """Yield a cluster in a new lab. The cluster has not been started."""
    with lab_or_skip(EtcdLab if use_etcd else lab_class) as lab:
        yield EtcdCluster(lab) if isinstance(lab, EtcdLab) else Cluster(lab)


def create_failover_env(*, use_etcd: bool = USE_ETCD, lab_class: type[Lab] = MemoryDiskLab) -> Iterator[FailoverEnv]:
    """Yield a started environment for a fixture, and tear it down afterwards."""
    with cluster_or_skip(use_etcd=use_etcd, lab_class=lab_class) as cluster:
        yield start_failover_env(cluster)


def start_failover_env(cluster: Cluster) -> FailoverEnv:
    """Start the cluster, apply the group, and start the instruments."""
    cluster.start()
    cluster.wait_ready(2 * READY)
    cluster.apply(MANIFEST)
    cluster.wait_running(GROUP)
    ended = [name for name in cluster.members if f" {PROCESS_ENDED} " in cluster.machine(name).log.read_text()]
    assert ended == [], "every process is started once"
    lab = cluster.lab
    return FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))


def pause(seconds: float) -> None:
    """Let real time pass while the instruments record, for tests which assert that something does not happen."""
    end = time.monotonic() + seconds
    until(lambda: time.monotonic() >= end, seconds + 5, "time to pass")
