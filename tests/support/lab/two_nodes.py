"""The test environment for two nodes without a third voter, and the assertions that several policies share."""

import json
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.instruments import Probe, Watch
from hasys.lab.shell import until
from tests.support.lab.environment import GROUP, PORT, VIP, WEB_SERVER, pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

MANIFEST = group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER)
LEASE_EXPIRY_SECONDS = 1.5
"""The time after which any lease would have ended: a TTL of 0.5 s, plus the fence."""
SOLO_START_SECONDS = 15.0
"""The time within which a node that boots alone must serve its last groups. It first listens for ten TTLs (5 s)."""


class TwoNodeEnv:
    """A cluster of two nodes in which the group ``web`` runs on n1."""

    def __init__(
        self, lab: Lab, *options: str, before_start: Callable[[Cluster], None] = lambda _: None, profile: str = "fast"
    ) -> None:
        """Start the cluster. ``options`` are passed to ``hasys init``, and ``before_start`` is called after that
        command.
        """
        self.lab = lab
        self.cluster = Cluster(lab, witness=None, profile=profile, options=options)
        before_start(self.cluster)
        self.cluster.start()
        self.cluster.wait_ready()
        self.cluster.apply(MANIFEST)
        assert self.cluster.wait_running(GROUP) == "n1"
        self.watch: Watch = lab.watch([VIP], self.cluster.nodes)
        self.web: Probe = lab.http_probe(VIP, PORT)
        self.web.wait_answer(10)

    def settle(self) -> float:
        """Wait until both nodes are connected, ``web`` runs on n1 and could move to n2, and their state is on disk.

        Return the monotonic time at which the cluster had settled.
        """
        if self.cluster.settle(GROUP, redundant=False) != "n1":
            self.cluster.hasys("switchover", GROUP, "--to", "n1")
            self.cluster.wait_running(GROUP, active="n1")
        self.web.wait_answer(10, since=time.monotonic())
        pause(2)
        return time.monotonic()

    def checked(self) -> Iterator[TwoNodeEnv]:
        """Yield the settled environment for a fixture. Afterwards, assert that the address never had two holders."""
        began = self.settle()
        yield self
        self.watch.assert_never_two(began)
        assert self.watch.asked(VIP, began), "the watcher did not watch"

    def server_pids(self, name: str) -> set[int]:
        return set(self.lab.machines[name].processes("http.server"))

    def power_off(self, name: str) -> None:
        self.lab.power_off(name)

    def wait_holder(self, holders: list[str], timeout: float) -> None:
        until(lambda: self.watch.holders(VIP) == holders, timeout, f"the address to be on {holders or 'no node'}")

    def wait_standby(self, name: str) -> None:
        self.cluster.wait(lambda s: group_of(s, GROUP)["nodes"][name] == "Standby", 20, f"{name} to be Standby")

    def group_status_on(self, name: str) -> Mapping[str, Any]:
        """Return the group as ``hasys status`` shows it on a node without a majority."""
        return group_of(json.loads(self.cluster.on_node(name, "status", "-o", "json").stdout), GROUP)

    def wait_running_alone(self, name: str) -> None:
        """Wait until a node without a majority says that it runs the group, which is not redundant."""

        def is_shown() -> bool:
            group = self.group_status_on(name)
            return (group["phase"], group["active"], group["redundant"]) == ("Running", name, False)

        until(is_shown, 30, f"the status on {name} to show the group as running there")

    def count_failovers(self, policy: str) -> int:
        """Return the number of failovers that the events attribute to a two-node policy."""
        events = json.loads(self.cluster.hasys("events", "--reason", "FailoverStarted", "-o", "json"))
        return sum(has_message(event["message"], "guard_takeover.by_policy", policy=policy) for event in events)

    def assert_failover_and_return_as_standby(self, policy: str) -> None:
        """Power off the Active, and assert that n2 takes over by ``policy`` and that n1 returns as Standby."""
        self.cluster.wait_redundant(GROUP)
        failovers = self.count_failovers(policy)
        self.power_off("n1")
        self.wait_holder(["n2"], SOLO_START_SECONDS)
        self.web.wait_answer(10, since=time.monotonic())
        self.wait_running_alone("n2")
        pids = self.server_pids("n2")
        self.lab.power_on("n1")
        self.cluster.wait_running(GROUP, active="n2")
        self.wait_standby("n1")
        assert self.server_pids("n2") == pids, "the group continues under the leader's epoch, without a stop"
        self.cluster.wait_redundant(GROUP)
        until(lambda: self.count_failovers(policy) == failovers + 1, 30, "one event about the failover", every=0.5)

    def assert_only_last_active_starts_alone(self) -> None:
        """Power off both nodes, n1 last, and boot each alone. Assert that only n1 starts the group."""
        self.power_off("n2")
        self.power_off("n1")
        self.lab.power_on("n2")
        pause(SOLO_START_SECONDS)
        assert self.watch.holders(VIP) == []
        self.power_off("n2")
        self.lab.power_on("n1")
        self.wait_holder(["n1"], SOLO_START_SECONDS)
        until(lambda: self.server_pids("n1"), 10, "the program to run")
        pids = self.server_pids("n1")
        self.lab.power_on("n2")
        self.cluster.wait_running(GROUP, active="n1")
        assert self.server_pids("n1") == pids

    def assert_last_active_wins_cold_start(self) -> None:
        """Power off both nodes and boot them together. Assert that the group starts on the last Active."""
        for name in ("n1", "n2"):
            self.power_off(name)
        for name in ("n2", "n1"):
            self.lab.power_on(name)
        assert self.cluster.wait_running(GROUP) == "n1"
