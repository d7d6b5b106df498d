"""The environment of the disaster test: two sites, a directory replicated to both, and a client for each site."""

import json
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from hasys.cli.output.site_takeover_forecast import LOST_AFTER, STARTS_HERE
from hasys.lab.cluster import group_of, runs
from hasys.lab.feed import Status
from hasys.lab.shell import LabError
from hasys.lab.switch import OBSERVER
from tests.e2e.randomized.disasters import client
from tests.e2e.randomized.disasters.schedule import PRIMARY_SITE_MEMBERS, REMOTE_NODE
from tests.support.lab import replicated_directory
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.lines import Line
from tests.support.lab.remote_site import REMOTE_SITE, REMOTE_VIP, SLOW_WAN, start_shop, start_two_sites
from tests.support.lab.replicated_directory import DirectoryWorkload

GROUP = "shop"
NUMBERS_PER_CLIENT = 10**9
"""The distance between the first numbers of the two clients."""
_ANNOUNCED_LOSS = re.compile(rf"{GROUP} {STARTS_HERE}; {LOST_AFTER} (\S+ \S+) UTC")


class Violation(AssertionError):
    """hasys broke one of its guarantees."""


@dataclass
class DisasterEnv:
    """The cluster and the records of the test. They carry over from one round to the next."""

    cluster: Cluster
    workload: DirectoryWorkload
    wan_link: Line
    ack_logs: dict[str, Path]
    """The file with the acknowledged writes of each site's client."""
    split_brains: list[list[float]] = field(default_factory=list)
    """The monotonic intervals in which a wrong confirmation allowed both sites to serve."""
    command_log: list[str] = field(default_factory=list)
    """The operator's commands and their results."""

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def is_powered(self, name: str) -> bool:
        return self.lab.machines[name].on

    def status(self, member: str) -> Status | None:
        """Return the status as a member reports it, or None if the member does not answer."""
        if not self.is_powered(member):
            return None
        with suppress(TimeoutError, LabError, ValueError):
            status: Status = json.loads(self.run_command(member, "status", "-o", "json", timeout=30).out)
            return status
        return None

    def run_command(self, member: str, *argv: str, timeout: float = 90.0) -> CommandResult:
        """Run a hasys command on a member. Raises :class:`TimeoutError` or :class:`LabError`."""
        return run_hasys(
            self.lab.machines[member], ("--context", str(self.cluster.client_settings), *argv), timeout=timeout
        )

    def acknowledged(self, site: str) -> dict[int, float]:
        """Return the acknowledged numbers of a site's client, each with the wall-clock time of its request."""
        lines = (line.split() for line in self.ack_logs[site].read_text().splitlines())
        return {int(parts[0]): float(parts[1]) for parts in lines if len(parts) == 2}

    def is_serving(self, site: str, within: float = 3.0) -> bool:
        """Return whether a site has acknowledged a write that was requested in the last ``within`` seconds."""
        return any(requested_at > time.time() - within for requested_at in self.acknowledged(site).values())

    def begin_split_brain(self) -> None:
        """Record that a wrong confirmation allows both sites to serve from now on."""
        if not self.split_brains or self.split_brains[-1][1] != float("inf"):
            self.split_brains.append([time.monotonic(), float("inf")])

    def end_split_brain(self) -> None:
        """Record that the sites have reconnected and that one of them has yielded."""
        if self.split_brains:
            self.split_brains[-1][1] = min(self.split_brains[-1][1], time.monotonic())

    # ------------------------------------------------------------ Checks
    def check_single_holder(self, since: float) -> None:
        """Check that no program of the group ran on two nodes at once, unless a wrong confirmation allowed it."""
        self.lab.holders.wait_for_sample(time.monotonic())
        for resource, overlap in self.lab.holders.overlaps(since):
            if not any(begin <= overlap.start and overlap.end <= end for begin, end in self.split_brains):
                raise Violation(f"{resource} on two nodes at once: {overlap}")

    def check_announced_loss(self, transcript: str) -> None:
        """Check that the remote replica has each write up to the time that ``hasys cluster site recover`` announced."""
        announcement = _ANNOUNCED_LOSS.search(transcript)
        if announcement is None:
            assert not re.search(rf"\b{GROUP} .*{LOST_AFTER}", transcript), f"unparsed announcement: {transcript}"
            return
        cutoff = datetime.fromisoformat(f"{announcement[1]}+00:00").timestamp()
        stored = self.read_journal(self.workload.replica_path(REMOTE_NODE) / "journal") | self._quarantined_numbers()
        missing = [
            number
            for number, requested_at in self.acknowledged("home").items()
            if requested_at < cutoff and number not in stored
        ]
        if missing:
            raise Violation(
                f"{len(missing)} answers of before {announcement[1]} are not on {REMOTE_NODE}, as {missing[0]}"
            )

    def check_nothing_overwritten(self) -> None:
        """Check that every acknowledged write of either site is in the Active's replica or in quarantine on a node."""
        numbers_by_site = {site: self.acknowledged(site).keys() for site in self.ack_logs}
        status = self.cluster.status()
        stored = (
            self.read_journal(self.workload.replica_path(group_of(status, GROUP)["active"]) / "journal")
            | self._quarantined_numbers()
        )
        for site, acknowledged in numbers_by_site.items():
            if lost := sorted(acknowledged - stored):
                raise Violation(f"{len(lost)} answers of {site} are nowhere, as {lost[0]} and {lost[-1]}")

    def _quarantined_numbers(self) -> set[int]:
        directories = (
            directory
            for name in (*PRIMARY_SITE_MEMBERS[:2], REMOTE_NODE)
            for directory in self.workload.replica_path(name).glob(".hasys/kept-*")
        )
        return set[int]().union(
            *(self.read_journal(file) for directory in directories for file in directory.rglob("*journal*"))
        )

    @staticmethod
    def read_journal(file: Path) -> set[int]:
        """Return the numbers in a journal file. An incomplete last line is ignored."""
        return {int(line) for line in file.read_bytes().split(b"\n")[:-1] if line.isdigit()} if file.exists() else set()

    # ------------------------------------------------------------ Recovery
    def settled_site(self) -> str | None:
        """Return the site that serves, or None until all members agree and every replica is in its expected state."""
        status = self.status(REMOTE_NODE)
        if status is None or not status["cluster"]["quorum"] or status["cluster"]["rival"] or status["cluster"]["heir"]:
            return None
        if status["cluster"]["behind"]:
            return None
        primary_site = str(status["cluster"]["home"])
        if any(node["state"] != "Ready" for node in status["nodes"]) or not runs(status, GROUP):
            return None
        active = group_of(status, GROUP)["active"]
        if (active == REMOTE_NODE) != (primary_site == REMOTE_SITE):
            return None
        expected = {REMOTE_NODE: "Writing", "n1": "Following", "n2": "Following"}
        if active != REMOTE_NODE:
            expected = {REMOTE_NODE: "Following", "n1": "InStep", "n2": "InStep", active: "Writing"}
        return ("there" if primary_site == REMOTE_SITE else "home") if replica_states(status) == expected else None


def replica_states(status: Status) -> dict[str, str]:
    """Return the state of each node's replica."""
    resources = group_of(status, GROUP)["resources"]
    replicas: list[Any] = next(entry for entry in resources if entry["kind"] == "ReplicatedDirectory").get("copies", [])
    return {entry["node"]: entry["state"] for entry in replicas}


@contextmanager
def disaster_env() -> Iterator[DisasterEnv]:
    """Yield an environment in which the primary site serves and the remote replica is consistent."""
    with Lab() as lab:
        cluster = start_two_sites(lab, SLOW_WAN)
        workload = start_shop(cluster)
        ack_logs = {}
        for number, (site, address) in enumerate({"home": replicated_directory.VIP, "there": REMOTE_VIP}.items()):
            file = ack_logs[site] = lab.record.data / f"answered-{site}"
            file.touch()
            argv = (sys.executable, str(Path(client.__file__)), address, str(number * NUMBERS_PER_CLIENT), str(file))
            # No fault affects the observer, so a client there reaches any site that serves.
            lab.machines[OBSERVER].spawn(*argv)
        env = DisasterEnv(cluster, workload, lab.switch.lines[REMOTE_NODE], ack_logs)
        yield env
