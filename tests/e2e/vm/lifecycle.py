"""The life-cycle test (tests/e2e/randomized/lifecycle) on a DRBD volume.

The nodes are guests, and the witness runs on the host.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from hasys.lab import booted
from hasys.lab.cluster import hasys_command
from tests.e2e.randomized.lifecycle.topologies import Topology
from tests.e2e.randomized.lifecycle.workloads import Volume
from tests.e2e.randomized.lifecycle.world import World
from tests.e2e.vm.guests import build_image
from tests.e2e.vm.servers import GuestCluster, GuestLab
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.manager import Manager

TOPOLOGY = Topology("guests", profile="wan")
VOLUME_BYTES = 32 << 20
"""The volume is small, because DRBD resyncs all of it after a crash and each split brain leaves an image of it."""
UNSUPPORTED_STEPS = frozenset({"shutdown", "kill-process", "delete-and-apply"})


class GuestWorld(World):
    """A world whose commands run on the client against a single member, because they start slowly in a guest."""

    def _run(self, node: str, *argv: str, timeout: float = 120.0, feed: str | None = None) -> CommandResult:
        if argv[:2] == ("data", "quarantine"):
            return CommandResult(0, self.cluster.machine(node).run(*hasys_command(), *argv, timeout=timeout), "")
        return run_hasys(self.lab.client, ("--context", str(self._context(node)), *argv), feed, timeout)

    def disconnect(self, names: list[str]) -> None:
        """Do nothing: a guest loses power at once, and its ports must stay up for its next boot."""

    def _context(self, node: str) -> Path:
        settings = yaml.safe_load(self.cluster.client_settings.read_text())
        host = self.cluster.machine(node).spec.host
        settings["servers"] = [server for server in settings["servers"] if f".0.{host}:" in server]
        file = self.cluster.client_settings.with_name(f"{node}-{threading.get_ident()}.yaml")
        file.write_text(yaml.safe_dump(settings))
        return file


@contextmanager
def running_world(log: Callable[[str], None]) -> Iterator[World]:
    """Start the cluster with its one group, and the client."""
    build_image()
    with GuestLab(VOLUME_BYTES) as lab:
        cluster = GuestCluster(lab, profile=TOPOLOGY.profile)
        booted.start(cluster)
        cluster.wait_ready()
        workload = Volume(cluster, TOPOLOGY)
        workload.prepare()
        cluster.apply(workload.manifest())
        workload.start_clients()
        yield GuestWorld(cluster, TOPOLOGY, [workload], Manager(cluster), log, UNSUPPORTED_STEPS)
