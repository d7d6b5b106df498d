"""The collection for Ansible on machines of the lab, each with the real systemd."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.ansible.playing import ROOT, Person, Played
from tests.lab import booted
from tests.lab.stage import GROUP, VIP, lab_or_skip
from tests.lab.watched import Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]
MANIFEST = group_manifest(GROUP) + address_manifest(f"{VIP}/24")
TOKEN = r"10\.77\.0\.1-[0-9A-Z]{5}"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with lab_or_skip() as made:
        yield made


@pytest.fixture(scope="module")
def machines(lab: Lab) -> dict[str, Machine]:
    """Four, run by systemd, on which hasys is installed and nothing else was done."""
    return {name: booted.bare(lab, name, host) for host, name in enumerate(("n1", "n2", "w", "n3"), start=1)}


def host(machine: Machine, **own: Any) -> dict[str, Any]:
    """What an inventory says of a machine."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    home = str(machine.disk)
    return {
        "ansible_connection": "lab", "ansible_python_interpreter": "/usr/bin/python3",
        "lab_enter": machine.command("env", "-u", "HASYS_CONTEXT", f"PATH={path}", f"HOME={home}"),
        "hasys_addresses": [machine.address(), machine.address(1)], **own,
    }  # fmt: skip


@pytest.fixture(scope="module")
def person(machines: dict[str, Machine], tmp_path_factory: pytest.TempPathFactory) -> Person:
    """Has the example's playbook, and an inventory of three machines."""
    home = tmp_path_factory.mktemp("person")
    (home / "site.yaml").write_text((ROOT / "examples/ansible/site.yaml").read_text())
    (home / "web.yaml").write_text(MANIFEST)
    hosts = {"n1": host(machines["n1"]), "n2": host(machines["n2"]), "w": host(machines["w"], hasys_role="Witness")}
    return Person(home, hosts, hasys_cluster="shop", ansible_user="root")


def status(machine: Machine) -> Any:
    """``hasys status``, typed there."""
    return json.loads(machine.run("env", "-u", "HASYS_CONTEXT", *hasys_command(), "status", "-o", "json"))


def on(where: str, **tasks: dict[str, Any]) -> list[dict[str, Any]]:
    """A play with these modules of the collection."""
    steps = [{f"hasys.cluster.{module}": options} for module, options in tasks.items()]
    return [{"hosts": where, "become": True, "gather_facts": False, "tasks": steps}]


def test_a_check_before_anything_is_there_ends_well_and_changes_nothing(
    person: Person, machines: dict[str, Machine]
) -> None:
    played = person.play("site.yaml", "--check", "--diff")
    assert played.changed.keys() == {"n1", "n2", "w"}
    assert all(played.changed.values()), "it says that there is something to do"
    assert [machine.run("ls", "-A", "/etc/hasys") for machine in machines.values()] == [""] * 4


@pytest.fixture(scope="module")
def site(person: Person) -> Played:
    """The cluster is made, with -vvv: such logs are kept, and sent around."""
    return person.play("site.yaml", "-vvv")


def test_bare_machines_become_a_cluster_that_runs_a_group_and_no_token_is_in_the_log(
    site: Played, machines: dict[str, Machine]
) -> None:
    now = status(machines["n2"])
    assert {node["name"]: node["state"] for node in now["nodes"]} == dict.fromkeys(("n1", "n2", "w"), "Ready")
    assert [(group["name"], group["phase"]) for group in now["groups"]] == [(GROUP, "Running")]
    assert "modules/invite.py" in site.said
    assert not re.search(TOKEN, site.said)


@pytest.mark.usefixtures("site")
def test_the_same_again_changes_nothing(person: Person) -> None:
    assert set(person.play("site.yaml").changed.values()) == {0}


@pytest.mark.usefixtures("site")
def test_a_first_host_that_was_installed_anew_begins_no_second_cluster(
    person: Person, machines: dict[str, Machine]
) -> None:
    person.hosts["n3"] = host(machines["n3"])
    played = person.play("site.yaml", "-e", "hasys_first=n3", "--limit", "n3", check=False)
    del person.hosts["n3"]
    assert (played.status, "n1 is a member of shop, and the first host, n3, is not" in played.said) == (2, True)
    assert machines["n3"].run("ls", "-A", "/etc/hasys") == ""


@pytest.mark.usefixtures("site")
def test_a_host_that_is_new_joins_alone_and_what_an_earlier_run_left_stopped_starts(
    person: Person, machines: dict[str, Machine]
) -> None:
    machines["n2"].run("systemctl", "stop", "hasys-shop-n2", timeout=60)
    person.hosts["n3"] = host(machines["n3"], hasys_role="Observer")
    played = person.play("site.yaml", "--limit", "n2,n3")
    assert sum(played.changed.values()) == 3, "n3 is a member, it has joined, and n2 runs again"
    person.play(on("n1", status_info={"wait": True}))
    assert {node["name"] for node in status(machines["n1"])["nodes"]} == {"n1", "n2", "n3", "w"}


@pytest.mark.usefixtures("site")
def test_manifests_are_applied_from_several_hosts_at_once_shown_in_a_check_and_deleted(
    person: Person, machines: dict[str, Machine]
) -> None:
    new = (MANIFEST.replace(GROUP, "mail") + "\n").replace(f"{VIP}/24", "10.77.0.101/24")
    checked = person.play(on("n1", apply={"manifest": new}), "--check", "--diff")
    assert '+    "kind": "Group"' in checked.said
    assert [group["name"] for group in status(machines["n1"])["groups"]] == [GROUP]
    assert max(person.play(on("n1,n2", apply={"manifest": new})).changed.values()) == 1
    assert person.play(on("n1,n2", apply={"manifest": new})).changed == {"n1": 0, "n2": 0}
    brief = {"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": "mail"}}
    for changed in (1, 0):
        assert person.play(on("n1", apply={"manifest": brief, "state": "absent"})).changed == {"n1": changed}
    wrong = {**brief, "spec": {"nodes": [{"name": "nobody"}]}}
    refused = person.play(on("n1", apply={"manifest": wrong}), check=False)
    assert (refused.status, "node 'nobody' does not exist" in refused.said) == (2, True)


@pytest.mark.usefixtures("site")
def test_an_upgrade_replaces_one_node_after_the_other_and_no_packet_is_lost(
    person: Person, machines: dict[str, Machine], lab: Lab
) -> None:
    """All machines have the same program; its files are new."""
    booted.lengthen_lease(machines["n1"], "shop", "env", "-u", "HASYS_CONTEXT", *hasys_command())
    os.utime(ROOT / "hasys/__init__.py")
    before = {name: set(machines[name].processes("store")) for name in person.hosts}
    probe = lab.probe(VIP)
    probe.wait_answer(5)
    began = time.monotonic()
    played = person.play("hasys.cluster.upgrade")
    assert played.changed == dict.fromkeys(person.hosts, 1)
    assert not any(before[name] & set(machines[name].processes("store")) for name in person.hosts)
    seen = probe.outage(began, time.monotonic() - 1)  # what is under way is not lost
    assert seen.asked
    assert seen.lost == 0, f"{seen.lost} of {seen.asked} questions were lost"
    assert set(person.play("hasys.cluster.upgrade").changed.values()) == {0}


@pytest.mark.usefixtures("site")
def test_an_upgrade_does_not_touch_a_cluster_that_lacks_a_member(
    person: Person, machines: dict[str, Machine], lab: Lab
) -> None:
    os.utime(ROOT / "hasys/__init__.py")
    lab.power_off("w")
    until(lambda: "Lost" in str(status(machines["n1"])["nodes"]), 30, "the witness to be missed")
    before = machines["n1"].processes("store")
    played = person.play("hasys.cluster.upgrade", "-e", "hasys_patience=3", check=False)
    assert (played.status, "w is Lost" in played.said) == (2, True), played.said
    assert machines["n1"].processes("store") == before
    assert "n2" not in played.changed, "nobody comes after a failure"
