"""Follow the manual from three bare machines to a web page on a virtual IP, then upgrade and uninstall."""

import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.instruments import Probe
from tests.e2e.install import doc_commands, machines
from tests.e2e.install.bare_machine import ROOT_SHELL
from tests.e2e.install.footprint import capture_state
from tests.e2e.install.machines import SERVERS, MachineSet
from tests.support.lab import booted

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1800)]

MAX_COMMANDS = 8
MAX_SECONDS = 300.0
ADDRESS, PORT = "192.0.2.100", 8080
"""The address and port in examples/web.yaml."""


@dataclass
class QuickStart:
    """Three machines on which the manual's commands have been run."""

    machine_set: MachineSet
    initial_state: Mapping[str, set[str]]
    """The state of each machine before the first command."""
    seconds: float
    """The time that the commands took."""
    http_probe: Probe


@pytest.fixture(scope="module")
def quick_start(rootfs: Path, packages: Sequence[Path]) -> Iterator[QuickStart]:
    with machines.boot_machines(rootfs, packages) as machine_set:
        initial_state = {name: capture_state(machine) for name, machine in machine_set.machines.items()}
        start = time.monotonic()
        machine_set.run_commands(doc_commands.read_setup_with_witness())
        yield QuickStart(
            machine_set, initial_state, time.monotonic() - start, machine_set.lab.http_probe(ADDRESS, PORT)
        )


def test_bare_machines_serve_a_page_within_eight_commands_and_five_minutes(quick_start: QuickStart) -> None:
    quick_start.http_probe.wait_answer(5)
    print(f"{len(quick_start.machine_set.outputs)} commands, {quick_start.seconds:.0f} s")
    assert len(quick_start.machine_set.outputs) <= MAX_COMMANDS
    assert quick_start.seconds <= MAX_SECONDS


def test_page_is_back_within_the_failover_bound_after_a_power_loss(quick_start: QuickStart) -> None:
    group = quick_start.machine_set.wait_settled("web")
    active = quick_start.machine_set.machines[group["active"]]
    bound = float(group["failoverBound"].removesuffix("s"))
    fault_time = time.monotonic()
    active.power_off()
    quick_start.http_probe.wait_answer(30)
    downtime = quick_start.http_probe.outage(fault_time).felt
    print(f"away for {downtime:.2f} s; the bound is {bound} s")
    assert downtime <= bound
    active.power_on()
    quick_start.machine_set.wait_settled("web")


def test_package_upgrade_replaces_all_processes_without_packet_loss(
    quick_start: QuickStart, newer_package: Path
) -> None:
    active = quick_start.machine_set.wait_settled("web")["active"]
    booted.lengthen_lease(quick_start.machine_set.machines["n1"].machine, "shop", *ROOT_SHELL[:-2], "hasys")
    # As 'systemctl edit' creates it. The purge test below must remove it too.
    drop_in_dir = "/etc/systemd/system/hasys-shop-n2-agent.service.d"
    quick_start.machine_set.machines["n2"].run(
        f"mkdir {drop_in_dir} && printf '[Service]\\nNice=1\\n' >{drop_in_dir}/override.conf"
    )
    probe = quick_start.machine_set.lab.probe(ADDRESS)
    probe.wait_answer(5)
    start = time.monotonic()
    for machine in quick_start.machine_set.machines.values():
        shutil.copy(newer_package, machine.machine.root / "root")
        before = {*machine.machine.processes("hasys")}
        installed = machine.run(f"apt install ./{newer_package.name}")
        after = {*machine.machine.processes("hasys")}
        assert after, "it runs"
        assert not after & before, f"processes of the older version remain:\n{installed.output}"
    assert quick_start.machine_set.wait_settled("web")["active"] == active
    assert "Nice=1" in quick_start.machine_set.machines["n2"].run("systemctl show -p Nice hasys-shop-n2-agent").output
    outage = probe.outage(start, time.monotonic() - 1)  # Exclude probes that are still in flight.
    assert outage.asked
    assert outage.lost == 0, f"{outage.lost} of {outage.asked} questions were lost"


def test_purge_leaves_nothing_behind_and_remaining_nodes_lose_no_packet(quick_start: QuickStart) -> None:
    active = quick_start.machine_set.wait_settled("web")["active"]
    probe = quick_start.machine_set.lab.probe(ADDRESS)
    probe.wait_answer(5)
    for name in sorted(quick_start.machine_set.machines, key=lambda name: (name == active, name)):
        start = time.monotonic()
        quick_start.machine_set.machines[name].run("apt purge --autoremove -y 'hasys*'")
        if name in SERVERS and name != active:  # With the witness, a majority remains.
            outage = probe.outage(start, time.monotonic() - 1)
            assert outage.asked
            assert outage.lost == 0, f"{outage.lost} of {outage.asked} questions were lost"
        assert capture_state(quick_start.machine_set.machines[name]) ^ quick_start.initial_state[name] == set(), name
