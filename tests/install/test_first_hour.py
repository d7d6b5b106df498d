"""From three bare machines to a page on a virtual IP, as the first page says it; and away again."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.instruments import Probe
from tests.install import typed, yard
from tests.install.bare import SHELL
from tests.install.traces import traces
from tests.install.yard import SERVERS, Yard
from tests.lab import booted

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1800)]

MOST_COMMANDS = 8
MOST_SECONDS = 300.0
ADDRESS, PORT = "192.0.2.100", 8080
"""Of examples/web.yaml."""


@dataclass
class Stage:
    """Three machines that were bare."""

    yard: Yard
    before: Mapping[str, set[str]]
    """How each was when nobody had typed anything."""
    seconds: float
    """That the commands took."""
    page: Probe


@pytest.fixture(scope="module")
def stage(root: Path, packages: Sequence[Path]) -> Iterator[Stage]:
    with yard.made(root, packages) as made:
        before = {name: traces(machine) for name, machine in made.machines.items()}
        began = time.monotonic()
        made.type(typed.lines_of("README.md"))
        yield Stage(made, before, time.monotonic() - began, made.lab.http_probe(ADDRESS, PORT))


def test_three_bare_machines_serve_a_page_after_eight_commands_and_five_minutes(stage: Stage) -> None:
    stage.page.wait_answer(5)
    print(f"{len(stage.yard.said)} commands, {stage.seconds:.0f} s")
    assert len(stage.yard.said) <= MOST_COMMANDS
    assert stage.seconds <= MOST_SECONDS


def test_the_page_is_back_within_the_bound_when_its_server_loses_power(stage: Stage) -> None:
    group = stage.yard.settled("web")
    active = stage.yard.machines[group["active"]]
    bound = float(group["failoverBound"].removesuffix("s"))
    struck = time.monotonic()
    active.power_off()
    stage.page.wait_answer(30)
    felt = stage.page.outage(struck).felt
    print(f"away for {felt:.2f} s; the bound is {bound} s")
    assert felt <= bound
    active.power_on()
    stage.yard.settled("web")


def test_a_newer_package_replaces_what_runs_on_every_machine_and_no_packet_is_lost(stage: Stage, newer: Path) -> None:
    active = stage.yard.settled("web")["active"]
    booted.lengthen_lease(stage.yard.machines["n1"].machine, "shop", *SHELL[:-2], "hasys")
    changed = "/etc/systemd/system/hasys-shop-n2-agent.service.d"  # as by 'systemctl edit'; it goes with the rest below
    stage.yard.machines["n2"].type(f"mkdir {changed} && printf '[Service]\\nNice=1\\n' >{changed}/override.conf")
    probe = stage.yard.lab.probe(ADDRESS)
    probe.wait_answer(5)
    began = time.monotonic()
    for machine in stage.yard.machines.values():
        shutil.copy(newer, machine.machine.root / "root")
        before = {*machine.machine.processes("hasys")}
        installed = machine.type(f"apt install ./{newer.name}")
        now = {*machine.machine.processes("hasys")}
        assert now, "it runs"
        assert not now & before, f"processes of the older version remain:\n{installed.said}"
    assert stage.yard.settled("web")["active"] == active
    assert "Nice=1" in stage.yard.machines["n2"].type("systemctl show -p Nice hasys-shop-n2-agent").said
    seen = probe.outage(began, time.monotonic() - 1)  # what is under way is not lost
    assert seen.asked
    assert seen.lost == 0, f"{seen.lost} of {seen.asked} questions were lost"


def test_what_is_removed_leaves_nothing_behind_and_what_stays_loses_no_packet(stage: Stage) -> None:
    active = stage.yard.settled("web")["active"]
    probe = stage.yard.lab.probe(ADDRESS)
    probe.wait_answer(5)
    for name in sorted(stage.yard.machines, key=lambda name: (name == active, name)):
        began = time.monotonic()
        stage.yard.machines[name].type("apt purge --autoremove -y 'hasys*'")
        if name in SERVERS and name != active:  # the witness is still there: a majority
            seen = probe.outage(began, time.monotonic() - 1)
            assert seen.asked
            assert seen.lost == 0, f"{seen.lost} of {seen.asked} questions were lost"
        assert traces(stage.yard.machines[name]) ^ stage.before[name] == set(), name
