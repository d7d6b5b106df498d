"""Two sites, a group with a directory that both have, and a client for each address of it."""

from __future__ import annotations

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

from hasys.lab.cluster import group_of, runs
from hasys.lab.feed import Status
from hasys.lab.shell import LabError
from hasys.lab.switch import OBSERVER
from tests.lab import copied
from tests.lab.copied import DirectoryWorkload
from tests.lab.disasters import client
from tests.lab.disasters.schedule import PRIMARY_SITE_MEMBERS, REMOTE_NODE
from tests.lab.faraway import REMOTE_SITE, REMOTE_VIP, SLOW_WAN, start_shop, start_two_sites
from tests.lab.lines import Line
from tests.lab.typist import CommandResult, run_hasys
from tests.lab.watched import Cluster, Lab

GROUP = "shop"
NUMBERS_PER_CLIENT = 10**9
"""Between the numbers of the two clients."""
_ANNOUNCED_LOSS = re.compile(r"shop starts here; lost is everything after (\S+ \S+) UTC")


class Violation(AssertionError):
    """A promise was broken."""


@dataclass
class DisasterEnv:
    """It goes on from round to round."""

    cluster: Cluster
    workload: DirectoryWorkload
    wan_link: Line
    ack_logs: dict[str, Path]
    """By site: what its client was answered."""
    split_brains: list[list[float]] = field(default_factory=list)
    """From when to when both sites could serve, since an operator's word was wrong."""
    command_log: list[str] = field(default_factory=list)
    """What operators typed, and what came of it."""

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def is_powered(self, name: str) -> bool:
        return self.lab.machines[name].on

    def status(self, member: str) -> Status | None:
        """As the member there knows it; None: it has no answer."""
        if not self.is_powered(member):
            return None
        with suppress(TimeoutError, LabError, ValueError):
            status: Status = json.loads(self.run_command(member, "status", "-o", "json", timeout=30).out)
            return status
        return None

    def run_command(self, member: str, *argv: str, timeout: float = 90.0) -> CommandResult:
        """An operator at that machine. Raises :class:`TimeoutError`, :class:`LabError`."""
        return run_hasys(
            self.lab.machines[member], ("--context", str(self.cluster.client_settings), *argv), timeout=timeout
        )

    def acknowledged(self, site: str) -> dict[int, float]:
        """Number -> when it was asked, by the wall clock."""
        lines = (line.split() for line in self.ack_logs[site].read_text().splitlines())
        return {int(parts[0]): float(parts[1]) for parts in lines if len(parts) == 2}

    def is_serving(self, site: str, within: float = 3.0) -> bool:
        """Its client got an answer lately."""
        return any(requested_at > time.time() - within for requested_at in self.acknowledged(site).values())

    def begin_split_brain(self) -> None:
        """From now on, by a wrong word."""
        if not self.split_brains or self.split_brains[-1][1] != float("inf"):
            self.split_brains.append([time.monotonic(), float("inf")])

    def end_split_brain(self) -> None:
        """The sites have met, and one of them has made room."""
        if self.split_brains:
            self.split_brains[-1][1] = min(self.split_brains[-1][1], time.monotonic())

    # ------------------------------------------------------------ judging
    def check_single_holder(self, since: float) -> None:
        """No program of the group ran on two nodes, but by a wrong word."""
        self.lab.holders.wait_for_sample(time.monotonic())
        for resource, overlap in self.lab.holders.overlaps(since):
            if not any(begin <= overlap.start and overlap.end <= end for begin, end in self.split_brains):
                raise Violation(f"{resource} on two nodes at once: {overlap}")

    def check_announced_loss(self, transcript: str) -> None:
        """What the far copy has when it is taken: everything up to the moment that the command named."""
        announcement = _ANNOUNCED_LOSS.search(transcript)
        if announcement is None:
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
        """Every answer of either site is in the copy that counts, or was set aside on some node."""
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
        """Of a journal; the last line may be half written."""
        return {int(line) for line in file.read_bytes().split(b"\n")[:-1] if line.isdigit()} if file.exists() else set()

    # ------------------------------------------------------------ rest
    def settled_site(self) -> str | None:
        """Where all serves, if everybody agrees and every copy is as it should be; None: not yet."""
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
    """Node -> state of its copy."""
    resources = group_of(status, GROUP)["resources"]
    replicas: list[Any] = next(entry for entry in resources if entry["kind"] == "ReplicatedDirectory").get("copies", [])
    return {entry["node"]: entry["state"] for entry in replicas}


@contextmanager
def disaster_env() -> Iterator[DisasterEnv]:
    """All runs at home, and the other site has a whole state."""
    with Lab() as lab:
        cluster = start_two_sites(lab, SLOW_WAN)
        workload = start_shop(cluster)
        ack_logs = {}
        for number, (site, address) in enumerate({"home": copied.VIP, "there": REMOTE_VIP}.items()):
            file = ack_logs[site] = lab.record.data / f"answered-{site}"
            file.touch()
            argv = (sys.executable, str(Path(client.__file__)), address, str(number * NUMBERS_PER_CLIENT), str(file))
            lab.machines[OBSERVER].spawn(*argv)  # nothing keeps it from seeing who serves
        env = DisasterEnv(cluster, workload, lab.switch.lines[REMOTE_NODE], ack_logs)
        yield env
