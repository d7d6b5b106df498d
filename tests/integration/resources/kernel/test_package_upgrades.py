"""Upgrade a package that migrates its data, with the real apt and dpkg, the package hook and the package job."""

import fcntl
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from hasys.api.schema.differences import fact_fingerprint
from hasys.reconciler.upgrades.requests import ADMIT, CONFIRM, FOLLOW, HOLD, MIGRATE, RESTRICT, REVERT, Restriction
from hasys.resources.systemd_unit.upgrades import notes
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run, cluster_dir, hasys  # noqa: F401
from tests.support.messages import has_message
from tests.support.package_nodes import Node, Site

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("apt-get"), reason="it needs root and apt")

OLD = {"ledger": "1.0-1"}
START = "deb-systemd-invoke start ledger.service"
DIE = 'if [ -n "$POWER_FAILS" ]; then kill -KILL $PPID; exit; fi'


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@pytest.fixture
def nodes(site: Site, cluster_dir: Path) -> tuple[Node, Node]:  # noqa: F811
    """Return the Active and the Standby. Both got version 1.0-1 before hasys was installed."""
    archive, (n1, n2) = site.publish("1.0-1"), (Node(site, cluster_dir, name) for name in ("n1", "n2"))
    for node in (n1, n2):
        node.sh(f"mount -t tmpfs none /etc/dpkg; dpkg -i {archive}")
    n1.start_unit()
    return n1, n2


def take_over(old: Node, new: Node) -> str:
    """Take the steps of the agent, and return the problem."""
    old.stop_unit()
    if problem := new.request(ADMIT).problem:
        return problem
    new.start_unit()
    return new.request(MIGRATE).problem


def list_links(node: Node) -> list[str]:
    return os.listdir(node.root / "usr/local/sbin")


def test_script_of_standby_waits_for_the_data_and_runs_once(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f'[ "$(readlink /proc/self/ns/net)" = "{os.readlink("/proc/self/ns/net")}" ]')
    assert has_message(n2.upgrade(), "package_hook.script_incomplete")
    assert (n2.package, site.migrations) == ("2.0-1 install ok installed", [])
    assert (take_over(n1, n2), site.migrations) == ("", ["1.0-1"])
    n1.upgrade()
    assert (take_over(n2, n1), site.migrations) == ("", ["1.0-1"])


def test_active_starts_its_disabled_unit_and_old_standby_catches_up(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("1.0-2", "deb-systemd-invoke start ledger.service; ! systemctl is-enabled ledger.service || exit 1")
    n1.upgrade()
    assert (n1.root / "started").exists()
    n2.sh("apt-mark hold ledger")
    assert take_over(n1, n2) == ""
    assert (n2.package, site.migrations) == ("1.0-2 hold ok installed", ["1.0-1"])


def test_dpkg_install_starts_the_disabled_unit_only_on_the_active(site: Site, nodes: tuple[Node, Node]) -> None:
    archive = site.publish("2.0-1", f"{START}; ! systemctl is-enabled ledger.service || exit 1")
    for node in nodes:
        node.sh(f"dpkg -i {archive}; ! grep package-scripts /proc/self/mountinfo")
        assert list_links(node) == []
    assert [(node.root / "started").exists() for node in nodes] == [True, False]


def test_dpkg_install_records_the_version_before_the_unit_starts(site: Site, nodes: tuple[Node, Node]) -> None:
    """Each command has its own mounts, so the end of one is like a power loss."""
    n1, n2 = nodes
    n1.sh(f"dpkg -i {site.publish('2.0-1', f'{START}; kill -KILL $PPID; exit')}", check=False)
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")
    n1.stop_unit()
    (n1.root / "started").unlink()
    n1.sh(START)
    assert not (n1.root / "started").exists()
    n1.sh("dpkg --triggers-only --pending")
    assert list_links(n1) == []


@pytest.mark.parametrize("selection", ["{file}", "--recursive {file.parent}"])
@pytest.mark.parametrize("version", ["2.0-1", "1.0-2"])
def test_dpkg_install_records_the_version_before_any_script(
    site: Site, nodes: tuple[Node, Node], selection: str, version: str
) -> None:
    n1, n2 = nodes
    (directory := n1.root / "incoming").mkdir()
    file = Path(shutil.copy(site.publish(version, "kill -KILL $PPID; exit"), directory))
    n1.sh(f"dpkg -i {selection.format(file=file)}", check=False)
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")


def test_dpkg_install_that_migrates_nothing_excludes_no_version(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    n1.sh(f"dpkg -i {site.publish('1.0-2')}")
    n1.sh(f"dpkg -i --no-act {site.publish('2.0-1')}")
    os.truncate(damaged := site.publish("3.0-1"), damaged.stat().st_size - 20)
    n1.sh(f"! dpkg -i {damaged} /etc/hostname; ! dpkg -i {site.publish('4.0-1')} /missing.deb")
    assert n2.request(ADMIT, may_install=False).problem == ""


def test_dpkg_install_that_finds_a_lock_records_nothing(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    with (n1.root / "var/lib/dpkg/lock-frontend").open("a") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        n1.sh(f"! dpkg -i {site.publish('2.0-1')}")
    assert n2.request(ADMIT, may_install=False).problem == ""


def test_dpkg_install_records_the_highest_of_two_versions(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    n1.sh(f"POWER_FAILS=1 dpkg -iG {site.publish('1.10-1', DIE)} {site.publish('1.9-1')}", check=False)
    assert "1.10-1" in n2.request(ADMIT, may_install=False).problem


def test_node_does_not_take_back_the_announcement_of_another(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    n1.sh(f"POWER_FAILS=1 dpkg -i {site.publish('2.0-1', DIE)}", check=False)
    assert take_over(n1, n2) == ""
    n2.sh(f"POWER_FAILS=1 dpkg -i {site.publish('3.0-1', DIE)}", check=False)
    n2.stop_unit()
    assert has_message(n1.request(ADMIT, may_install=False).problem, "upgrades.too_old")


def test_downgrade_without_the_data_does_not_take_back_an_announcement(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, _ = nodes
    n1.sh(f"POWER_FAILS=1 dpkg -i {site.publish('2.0-1', DIE)}", check=False)
    n1.stop_unit()
    # apt refuses to work until an interrupted dpkg has been repaired, so this stands in for it.
    apt = "import fcntl, os, sys; fcntl.lockf(lock := open(sys.argv[1], 'a'), fcntl.LOCK_EX); os.system(sys.argv[2])"
    downgrade = f"DPKG_FRONTEND_LOCKED=1 dpkg -i {site.repository}/ledger_1.0-1.deb"
    n1.sh(f'{sys.executable} -c "{apt}" /var/lib/dpkg/lock-frontend "{downgrade}"')
    assert n1.package.startswith("1.0-1")
    assert has_message(n1.request(ADMIT, may_install=False).problem, "upgrades.too_old")


def test_dpkg_install_keeps_a_helper_of_the_administrator(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, _ = nodes
    (helper := n1.root / "usr/local/sbin/deb-systemd-invoke").symlink_to("/bin/false")
    output = n1.sh(f"dpkg -i {site.publish('2.0-1', START)}", check=False)
    assert has_message(output, "package_hook.configure_again")
    assert (list_links(n1), helper.readlink()) == ([helper.name], Path("/bin/false"))


def test_dpkg_install_advises_a_second_run_only_where_it_can_help(site: Site, nodes: tuple[Node, Node]) -> None:
    archive = site.publish("2.0-1", "false")
    outputs = [node.sh(f"dpkg -i {archive}", check=False) for node in nodes]
    assert [has_message(output, "package_hook.configure_again") for output in outputs] == [False, True]


def test_revision_with_the_same_scripts_does_not_delay_a_failover(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("1.0-2", "# Only a comment differs.\n")
    n1.upgrade()
    assert (take_over(n1, n2), n2.package) == ("", "1.0-1 install ok installed")


def test_old_version_without_repository_starts_only_after_the_command(
    site: Site,
    nodes: tuple[Node, Node],
    hasys: Run,  # noqa: F811
) -> None:
    n1, n2 = nodes
    downgrade = ("data", "downgrade", "app", "--config", n2.config.path, "--yes")
    assert has_message(hasys(*downgrade).output, "cli_downgrade.not_refused")
    site.publish("2.0-1")
    n1.upgrade()
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")
    site.withdraw()
    assert "apt install ledger=2.0-1" in take_over(n1, n2)
    assert has_message(hasys(*downgrade).output, "cli_downgrade.allowed")
    assert (take_over(n1, n2), n2.package, site.migrations) == ("", "1.0-1 install ok installed", ["1.0-1"])


def test_migration_that_did_not_finish_is_repeated_by_the_next_active(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"test -e {site.data}/repaired")
    n1.upgrade(check=False)
    assert n1.package == "2.0-1 install ok half-configured"
    assert has_message(take_over(n1, n2), "upgrades.script_failed")
    (site.data / "repaired").touch()
    assert n2.request(MIGRATE).problem == ""
    assert n1.request(FOLLOW, versions={"ledger": "2.0-1"}).problem == ""
    assert (n1.package, site.migrations) == ("2.0-1 install ok installed", ["1.0-1"])


@pytest.mark.parametrize("script", ["true", "false"])
def test_downgrade_on_the_active_lets_the_old_standby_take_over(
    site: Site, nodes: tuple[Node, Node], script: str
) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", script)
    n1.upgrade(check=False)
    n1.sh(f"dpkg -i {site.repository}/ledger_1.0-1.deb")
    assert (take_over(n1, n2), n2.package) == ("", "1.0-1 install ok installed")


def test_standby_removes_only_the_holds_and_pins_that_it_has_copied(site: Site, nodes: tuple[Node, Node]) -> None:
    (_, n2), pins = nodes, "version 1.* 1001"
    site.publish("2.0-1")
    n2.request(RESTRICT, restrictions={"ledger": Restriction(True, pins, "")})
    assert n2.package == "1.0-1 hold ok installed"
    assert "Candidate: 1.0-1" in n2.sh("apt-get -qq update; LC_ALL=C apt-cache policy ledger")
    n2.request(RESTRICT, restrictions={"ledger": Restriction(False, "", pins)})
    assert n2.package == "1.0-1 install ok installed"
    assert "Candidate: 2.0-1" in n2.sh("LC_ALL=C apt-cache policy ledger; apt-mark hold ledger")
    assert n2.request(RESTRICT, restrictions={"ledger": Restriction(False, "", "")}).changes == ()
    assert has_message(n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem, "upgrades.not_followed")
    assert n2.package == "1.0-1 hold ok installed"


def test_takeover_installs_no_other_version_than_that_of_the_data(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    site.publish("3.0-1")
    n2.sh("apt-mark hold ledger")
    assert has_message(take_over(n1, n2), "upgrades.too_old")
    assert n2.package == "1.0-1 hold ok installed"


def test_standby_that_got_such_a_revision_first_runs_no_script(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("1.0-2")
    n2.upgrade()
    assert (take_over(n1, n2), site.migrations) == ("", [])


def test_start_does_not_wait_for_the_lock_of_apt(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n2.upgrade()
    with (n2.root / "var/lib/dpkg/lock-frontend").open("a") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert (take_over(n1, n2), site.migrations) == ("", [])
        assert n2.request(MIGRATE).is_postponed
    assert (n2.request(MIGRATE).problem, site.migrations) == ("", ["1.0-1"])


def test_downgrade_to_another_revision_still_forbids_the_version_before_it(
    site: Site, nodes: tuple[Node, Node]
) -> None:
    n1, n2 = nodes
    for version in ("2.0-1", "2.0-2"):
        site.publish(version)
        n1.upgrade()
    n1.sh(f"dpkg -i {site.repository}/ledger_2.0-1.deb")
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")


def test_removal_and_installation_of_the_old_version_is_a_downgrade(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    n1.sh(f"dpkg -r ledger; dpkg -i {site.repository}/ledger_1.0-1.deb")
    assert (take_over(n1, n2), n2.package) == ("", "1.0-1 install ok installed")


@pytest.mark.parametrize("action", [REVERT, ADMIT])
def test_standby_takes_back_what_it_has_followed(site: Site, nodes: tuple[Node, Node], action: str) -> None:
    n1, n2 = nodes
    old_index = (site.repository / "Packages").read_text()
    site.publish("2.0-1")
    n1.upgrade()
    assert n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem == ""
    n1.sh(f"dpkg -i {site.repository}/ledger_1.0-1.deb")
    assert has_message(n2.request(REVERT, versions=OLD).problem, "upgrades.rejected")
    (site.repository / "Packages").write_text(old_index)
    assert (n2.request(action, versions=OLD).problem, n2.package) == ("", "1.0-1 install ok installed")


@pytest.mark.parametrize("is_held", [False, True])
def test_downgrade_does_not_spread_after_a_failure_or_through_a_hold(
    site: Site, nodes: tuple[Node, Node], is_held: bool
) -> None:
    n1, n2 = nodes
    old_index = (site.repository / "Packages").read_text()
    site.publish("2.0-1")
    n1.upgrade()
    assert n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem == ""
    n1.sh(f"dpkg -i {site.repository}/ledger_1.0-1.deb")
    (site.repository / "Packages").write_text(old_index)
    if is_held:
        n2.sh("apt-mark hold ledger")
        assert has_message(n2.request(REVERT, versions=OLD).problem, "upgrades.rejected")
    else:
        assert n2.request(ADMIT, may_install=False).problem == ""
    assert n2.package.split()[0] == "2.0-1"


def test_takeover_finishes_an_interrupted_upgrade_before_it_migrates(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    n2.sh(f"dpkg --unpack {site.publish('2.0-1')}")
    assert (take_over(n1, n2), n2.package, site.migrations) == ("", "2.0-1 install ok installed", ["1.0-1"])


def test_operator_declares_a_failed_script_finished(
    site: Site,
    nodes: tuple[Node, Node],
    hasys: Run,  # noqa: F811
) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", "false")
    n2.upgrade()
    assert has_message(take_over(n1, n2), "upgrades.script_failed")
    output = hasys("data", "downgrade", "app", "--config", n2.config.path, "--yes").output
    assert has_message(output, "cli_downgrade.script_skipped")
    assert take_over(n2, n2) == ""


def test_version_that_has_run_is_installed_despite_a_failure_elsewhere(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    assert n1.request(CONFIRM, versions={"ledger": "2.0-1"}).problem == ""
    assert (n2.request(ADMIT, may_install=False).problem, n2.package) == ("", "2.0-1 install ok installed")


def offer(site: Site, *versions: str) -> None:
    """Make these the versions in the repository."""
    stanzas = []
    for version in versions:
        site.publish(version)
        stanzas.append((site.repository / "Packages").read_text())
    (site.repository / "Packages").write_text("\n".join(stanzas))


def pin(version: str, priority: int) -> str:
    return f"printf 'Package: ledger\\nPin: version {version}\\nPin-Priority: {priority}\\n' >/etc/apt/preferences"


def test_takeover_falls_back_to_the_nearest_revision_that_suits_the_data(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-2")
    n1.upgrade()
    offer(site, "2.0-1", "2.0-3", "2.0-4", "3.0-1")
    n2.sh(pin("2.*", 900))
    assert (take_over(n1, n2), n2.package, site.migrations) == ("", "2.0-3 install ok installed", ["1.0-1"])


def test_hold_or_pin_forbids_another_revision(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    site.publish("2.0-2")
    for restriction in (pin("1.*", 1001), pin("2.0-1", 1001), pin("2.0-2", -1), "apt-mark hold ledger"):
        n2.sh(f"rm -f /etc/apt/preferences; {restriction}")
        assert has_message(take_over(n1, n2), "upgrades.too_old"), restriction


def test_hold_that_an_installation_has_ended_is_restored_later(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    n2.sh("apt-mark hold ledger")
    (broken := n2.root / "bin/apt-mark").symlink_to("/bin/false")
    assert (n2.request(ADMIT).problem, n2.package) == ("", "2.0-1 install ok installed")
    assert notes.read(n2.config.data_dir, "1").lifted_holds == ("ledger",)
    assert has_message(n2.request(HOLD).problem, "upgrades.hold_lost")
    broken.unlink()
    assert (n2.request(HOLD).problem, n2.package) == ("", "2.0-1 hold ok installed")
    assert notes.read(n2.config.data_dir, "1").lifted_holds == ()


@pytest.mark.parametrize("decision", ["not requested", "pinned", "accepted"])
def test_standby_keeps_a_version_that_an_administrator_wants_there(
    site: Site, nodes: tuple[Node, Node], decision: str
) -> None:
    n1, n2 = nodes
    old_index = (site.repository / "Packages").read_text()
    site.publish("2.0-1")
    n1.upgrade()
    assert n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem == ""
    n1.sh(f"dpkg -i {site.repository}/ledger_1.0-1.deb")
    (site.repository / "Packages").write_text(old_index)
    if decision == "not requested":
        assert n2.request(REVERT, versions={"other": "1"}).problem == ""
    elif decision == "pinned":
        n2.sh(pin("2.*", 1001))
        assert has_message(n2.request(REVERT, versions=OLD).problem, "upgrades.rejected")
    else:
        facts = {"n1": pb.Fact(attributes={"version": "1.0-1"}), "n2": pb.Fact(attributes={"version": "2.0-1"})}
        status = pb.GroupStatus()
        status.assignment.node = "n2"
        status.comparison.differences.add(key="package:ledger", nodes=facts)
        fingerprints = {node: fact_fingerprint(fact) for node, fact in facts.items()}
        status.comparison.acceptances.add(key="package:ledger", fingerprints=fingerprints)
        n2.create_group("1", status)
        n2.request(ADMIT)
    assert n2.package.split()[0] == "2.0-1"


def test_data_excludes_older_versions_although_no_package_manager_has_run_on_the_active(
    site: Site, nodes: tuple[Node, Node]
) -> None:
    """A replaced server gets the present version of the repository, with which the program migrates the data."""
    n1, n2 = nodes
    archive = site.publish("2.0-2")
    n2.sh(f"mount -t tmpfs none /etc/dpkg; dpkg --purge ledger; dpkg -i {archive}")
    assert n1.request(CONFIRM).problem == ""
    assert (take_over(n1, n2), site.migrations) == ("", ["1.0-1"])
    site.withdraw()
    assert has_message(take_over(n2, n1), "upgrades.too_old")


def test_first_record_excludes_older_upstream_versions_only(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    n1.sh(f"mount -t tmpfs none /etc/dpkg; dpkg -i {site.publish('2.0-2')}")
    assert n1.request(CONFIRM).problem == ""
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")
    n2.sh(f"dpkg -i {site.publish('2.0-0~bpo1')}")
    assert n2.request(ADMIT, may_install=False).problem == ""


def test_job_of_a_takeover_leaves_the_wait_for_apt_to_the_agent(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    (apt := n2.root / "bin/apt-get").write_text(f'#!/bin/sh\necho "$@" >>{n2.root}/calls; exit 100\n')
    apt.chmod(0o755)
    assert has_message(n2.request(ADMIT).problem, "upgrades.too_old")
    assert sum(map(int, re.findall(r"Lock::Timeout=(\d+)", (n2.root / "calls").read_text()))) in range(1, 30)


@pytest.mark.parametrize("call", ["hand_back](request)", "copied_holds](('app',))"])
def test_removal_names_the_holds_and_pins_that_were_copied(nodes: tuple[Node, Node], call: str) -> None:
    n2 = nodes[1]
    script = (
        "from hasys.config.node_yaml_parser import load; from pathlib import Path; "
        "from hasys.features.protect.steps.services import step_command as steps; "
        "from hasys.api.schema.node_steps import service_steps; "
        "from hasys.model.service_protection import Findings, Handback; steps.hand_back = lambda *_: Findings(); "
        f"handlers = steps.get_handlers(load(Path('{n2.config.path}'))); request = Handback('app', 'n1', ()); "
        f"handlers[service_steps.save](request); print(*handlers[service_steps.{call}.warnings)"
    )
    unprotect = shlex.join((sys.executable, "-c", script))
    n2.request(RESTRICT, restrictions={"ledger": Restriction(True, "version 1.* 1001", "")})
    output = n2.sh(unprotect)
    assert has_message(output, "upgrades.copies_stay")
    n2.sh(output.split("'")[1])
    assert (n2.package, n2.sh(f"ls /etc/apt/preferences.d; {unprotect}").strip()) == ("1.0-1 install ok installed", "")


def test_copied_hold_is_remembered_although_its_pins_have_failed(nodes: tuple[Node, Node]) -> None:
    n2 = nodes[1]
    assert n2.request(RESTRICT, restrictions={"ledger": Restriction(True, "not\nprintable", "")}).problem
    n2.request(RESTRICT, restrictions={"ledger": Restriction(False, "", "")})
    assert n2.package == "1.0-1 install ok installed"


def test_accepted_older_version_takes_over_and_leaves_the_record_as_it_is(site: Site, nodes: tuple[Node, Node]) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    status, versions = pb.GroupStatus(), {"n1": "2.0-1", "n2": "1.0-1"}
    fingerprints = {node: fact_fingerprint(pb.Fact(attributes={"version": versions[node]})) for node in versions}
    status.comparison.acceptances.add(key="package:ledger", fingerprints=fingerprints)
    n2.create_group("1", status)
    assert (take_over(n1, n2), n2.package) == ("", "1.0-1 install ok installed")
    assert (take_over(n2, n1), n1.package, site.migrations) == ("", "2.0-1 install ok installed", ["1.0-1"])
    site.publish("3.0-1")
    n1.upgrade()
    site.withdraw()
    assert has_message(take_over(n1, n2), "upgrades.too_old")
