"""Test planned moves of a Linux guest with real libvirt and QEMU, while a client writes over one TCP connection."""

import json
from collections.abc import Iterator

import pytest

from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.modules.linux_guest import GUEST_PROCESS, PACKAGES, LinuxGuest
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def guest(request: pytest.FixtureRequest) -> Iterator[LinuxGuest]:
    if missing := missing_packages(PACKAGES):
        pytest.skip(f"needs: apt install {' '.join(missing)}")
    with lab_or_skip() as lab, skip_without_systemd():
        guest = LinuxGuest(Cluster(lab), **getattr(request, "param", {}))
        guest.prepare()
        guest.install("--yes")
        guest.begin()
        yield guest
        assert not guest.lost_writes()
        assert not guest.standby.on or not guest.standby.processes(GUEST_PROCESS)
        active = guest.cluster.machine(guest.active)
        assert not active.run("find", "/srv/machines", "-maxdepth", "1", "-name", ".notes.*")


def begin_slow_migration(guest: LinuxGuest) -> tuple[Machine, Machine]:
    """Begin a switchover whose migration is too slow to finish, and return the old and the new node."""
    old, new = guest.cluster.machine(guest.active), guest.standby
    old.run("virsh", "migrate-setspeed", "notes", "1")
    guest.cluster.lab.client.spawn(*guest.cluster.command("switchover", "kvm"))
    until(lambda: "Data processed" in old.run("virsh", "domjobinfo", "notes"), PROGRESS, "the copy", every=0.5)
    return old, new


def wait_served_by(guest: LinuxGuest, node: Machine) -> None:
    guest.cluster.wait_running("kvm", node.name, PROGRESS)
    guest.served()
    guest.whole()


def test_switchover_and_drain_keep_the_guest_and_its_connection(guest: LinuxGuest) -> None:
    before = guest.identity()
    pauses = [guest.move("switchover", "kvm"), guest.move("switchover", "kvm")]
    guest.cluster.hasys("maintenance", "on", "--evacuate", guest.active, timeout=PROGRESS)
    guest.cluster.hasys("maintenance", "off", "--evacuate", guest.active)
    guest.whole()
    guest.served()
    print("the guest paused for", ", ".join(f"{pause:.2f} s" for pause in pauses))
    assert guest.identity() == before
    assert len(guest.events("MigrationSent")) == 3
    assert not guest.events("ResourceRestarted")


@pytest.mark.parametrize("guest", [{"move": "restart"}], indirect=True)
def test_module_upgrade_turns_live_migration_on(guest: LinuxGuest) -> None:
    machine = guest.cluster.machine(guest.active)
    machine.run(*guest.cluster.command("module", "upgrade", "kvm", "--set", "move=live", "--yes"), timeout=PROGRESS)
    before = guest.identity()
    guest.move("switchover", "kvm")
    assert guest.identity() == before


@pytest.mark.parametrize("guest", [{"source": str(ROOT / "tests/data/modules/kvm-5")}], indirect=True)
def test_upgrade_from_version_5_keeps_the_guest_and_saves_later_edits(guest: LinuxGuest) -> None:
    machine = guest.cluster.machine(guest.active)
    print(machine.run(*guest.cluster.command("module", "upgrade", "kvm", "--yes"), timeout=PROGRESS))
    wait_served_by(guest, machine)
    machine.run("virsh", "desc", "notes", "--config", "--title", "edited")
    until(lambda: "edited" in guest.standby.run("cat", "/srv/machines/notes.xml"), PROGRESS, "the edit to be saved")
    before = guest.identity()
    guest.move("switchover", "kvm")
    assert guest.identity() == before


def test_memory_is_saved_if_the_standby_hides_the_disk_or_the_guest_is_paused(guest: LinuxGuest) -> None:
    before = guest.identity()
    spec = {"path": "/srv/machines", "firstCopy": "n1", "standby": "Hidden"}
    guest.cluster.apply(
        "apiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: kvm-data, group: kvm}\n"
        f"spec: {json.dumps(spec)}\n"
    )
    guest.cluster.machine(guest.active).run("virsh", "suspend", "notes")
    for _ in range(2):  # Some versions of QEMU crash when a paused guest is migrated twice.
        guest.cluster.hasys("switchover", "kvm", timeout=PROGRESS)
        guest.whole()
    machine = guest.cluster.machine(guest.active)
    assert machine.run("virsh", "domstate", "notes").strip() == "paused"
    machine.run("virsh", "resume", "notes")

    assert not guest.standby.run("ls", "/srv/machines")
    print(f"the guest paused for {guest.move('switchover', 'kvm'):.2f} s")
    assert guest.identity()[0] == before[0]
    assert ["memory was saved" in message for message in guest.events("MigrationFailed")] == [True] * 3


def test_state_that_libvirt_saved_is_preserved_but_not_resumed(guest: LinuxGuest) -> None:
    machine, boot_id = guest.cluster.machine(guest.active), guest.identity()[0]
    machine.run("virsh", "managedsave", "notes", timeout=PROGRESS)
    find = ("find", "/var/lib/libvirt/qemu/save", "-name", "notes.save.preserved-*", "-size", "+1M")
    until(lambda: machine.run(*find), PROGRESS, "the saved state to be preserved", every=0.5)
    wait_served_by(guest, machine)
    assert guest.identity()[0] != boot_id
    assert machine.run(*find)


def test_guest_moves_gracefully_if_the_migration_is_aborted_or_an_agent_dies(
    guest: LinuxGuest,
) -> None:
    boot_id, _ = guest.identity()
    old, new = begin_slow_migration(guest)
    old.run("virsh", "domjobabort", "notes")
    wait_served_by(guest, new)
    assert guest.identity()[0] == boot_id

    old, new = begin_slow_migration(guest)
    new.kill("agent")  # The memory is saved if the next agent is quick enough to accept a tunnel.
    wait_served_by(guest, new)

    old, new = begin_slow_migration(guest)
    old.kill("agent")
    wait_served_by(guest, new)
    assert guest.identity()[0] != boot_id
    assert not guest.events("StopFailed")
    assert not guest.events("ResourceRestarted")


def test_guest_boots_on_the_new_node_if_the_old_one_loses_power(guest: LinuxGuest) -> None:
    old, new = begin_slow_migration(guest)
    guest.cluster.lab.power_off(old.name)
    guest.cluster.wait_running("kvm", new.name, PROGRESS)
    guest.active = new.name  # The old node stays off, because its bridge does not survive a reboot.
    guest.served()


def test_incoming_guest_is_removed_from_a_new_node_that_was_cut_off(guest: LinuxGuest) -> None:
    old, new = begin_slow_migration(guest)
    guest.cluster.lab.partition([new.name], [old.name, "w", "client"])
    guest.cluster.wait_running("kvm", old.name, PROGRESS)
    guest.cluster.lab.heal()
    wait_served_by(guest, old)
