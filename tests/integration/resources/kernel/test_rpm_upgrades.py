"""Upgrade a package that migrates its data, with the real dnf and rpm, the package hook and the package job."""

import fcntl
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import pytest

from hasys.config.state import records
from hasys.reconciler.cluster.persistent_object_cache import read_objects
from hasys.reconciler.upgrades.installer import TAKEOVER_SCRIPT_SECONDS
from hasys.reconciler.upgrades.requests import ADMIT, FOLLOW, MIGRATE, RESTRICT, REVERT, Restriction
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import cluster_dir, hasys  # noqa: F401
from tests.support.messages import has_message
from tests.support.rpm_nodes import HAS_PROGRAMS, ONCE, Nodes, RpmNode, RpmSite, nodes, site  # noqa: F401

# ruff: noqa: F811
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0 or not HAS_PROGRAMS, reason="it needs root and dnf: make long"),
]


@pytest.mark.parametrize("version", ["2.0-1", "1:0.5-1"])
def test_standby_follows_to_the_exact_version_without_touching_the_data(
    site: RpmSite, nodes: Nodes, version: str
) -> None:
    n1, n2 = nodes
    site.publish(version)
    n1.upgrade()
    site.publish("2:3.0-1")
    assert n2.request(FOLLOW, versions={"ledger": version}).problem == ""
    assert (n2.take_over(n1), n2.package, site.migrations) == ("", version, ONCE)


def test_takeover_installs_the_version_of_the_data_despite_a_lock(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    n2.sh("dnf versionlock add ledger")
    site.publish("2.0-1")
    n1.upgrade()
    site.publish("3.0-1")
    assert has_message(n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem, "upgrades.not_followed")
    assert (n2.take_over(n1), n2.package, n2.locks) == ("", "2.0-1", ["ledger-0:1.0-1.*"])


def test_old_version_is_refused_until_the_command_of_the_message_has_run(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("1:2.0-1")
    n1.upgrade()
    site.withdraw()
    site.publish("1:3.0-1")
    assert "'dnf install ledger-1:2.0-1'" in n2.take_over(n1)
    assert n2.package == "1.0-1"
    site.publish("1:2.0-1")
    n2.sh("dnf -y --refresh install ledger-1:2.0-1")
    assert (n2.take_over(n1), n2.package) == ("", "1:2.0-1")


def test_release_with_the_same_scriptlets_does_not_delay_a_failover(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("1.0-2", "# Only a comment differs.")
    n1.upgrade()
    assert (n2.take_over(n1), n2.package) == ("", "1.0-1")


def test_standby_takes_back_what_it_has_followed(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    for version in ("1.5-1", "2.0-1"):
        site.publish(version)
    n1.upgrade()
    assert n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem == ""
    n1.sh("dnf -y downgrade ledger-1.0-1")
    assert (n2.request(REVERT, versions={"ledger": "1.0-1"}).problem, n2.package) == ("", "1.0-1")


@pytest.mark.parametrize("locks", [["ledger-0:1.0-1.*"], ["!ledger-0:2.0-1.*", "!ledger-0:3.0-1.*"]])
def test_standby_copies_and_removes_version_locks(site: RpmSite, nodes: Nodes, locks: list[str]) -> None:
    (_, n2), pins = nodes, "; ".join(locks)
    site.publish("2.0-1")
    assert n2.request(RESTRICT, restrictions={"ledger": Restriction(False, pins, "")}).problem == ""
    assert n2.locks == locks
    n2.upgrade()
    assert n2.package == "1.0-1"
    assert (n2.request(RESTRICT, restrictions={"ledger": Restriction(False, "", pins)}).problem, n2.locks) == ("", [])


def test_scriptlet_of_standby_runs_once_on_the_data(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    assert has_message(n2.upgrade(), "package_hook.changes_kept")
    assert (n2.package, site.migrations) == ("2.0-1", [])
    assert (n2.take_over(n1), site.migrations) == ("", ONCE)
    n1.upgrade()
    assert (n1.take_over(n2), site.migrations) == ("", ONCE)


def test_release_with_another_scriptlet_excludes_the_older_one(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("1.0-2", "true")
    n1.upgrade()
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")


def test_postponed_scriptlet_that_fails_is_reported_and_repeated(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("1:2.0-1", f"%posttrans -p /bin/bash\n[[ -e {site.data}/repaired ]]")
    n2.upgrade()
    assert has_message(n2.take_over(n1), "upgrades.script_failed")
    (site.data / "repaired").touch()
    assert n2.request(MIGRATE).problem == ""


def test_installation_at_a_takeover_does_not_migrate_again(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    assert (n2.take_over(n1), n2.package, site.migrations) == ("", "2.0-1", ONCE)


@pytest.mark.parametrize("offered", ["2.0-1", "2.0-2"])
def test_takeover_does_not_need_the_other_repositories(site: RpmSite, nodes: Nodes, offered: str) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    site.withdraw()
    site.publish(offered)
    (n2.root / "etc/dnf/repos/gone.repo").write_text(
        f"[gone]\nname=gone\nbaseurl=file://{site.directory}/gone\nskip_if_unavailable=False\n"
    )
    assert (n2.take_over(n1), n2.package) == ("", offered)


def test_old_version_is_excluded_although_dnf_has_died_after_the_migration(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"if mkdir {site.directory}/died; then kill -KILL $PPID; fi")
    n1.upgrade(check=False)
    assert site.migrations == ONCE
    assert has_message(n2.request(ADMIT, may_install=False).problem, "upgrades.too_old")
    assert (n2.take_over(n1), n2.package) == ("", "2.0-1")


def test_package_that_rpm_has_not_installed_does_not_exclude_the_old_version(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", "%pre\nfalse")
    n1.upgrade(check=False)
    assert (n1.package, n2.request(ADMIT, may_install=False).problem) == ("1.0-1", "")


@pytest.mark.parametrize("is_dnf_next", [False, True])
def test_scriptlet_that_ran_on_the_active_without_the_hook_is_not_repeated(
    site: RpmSite, nodes: Nodes, is_dnf_next: bool
) -> None:
    n1, _ = nodes
    n1.sh(f"rpm --upgrade {site.publish('2.0-1')}")
    if is_dnf_next:
        n1.sh("echo n | dnf remove ledger", check=False)
    assert (n1.request(MIGRATE).problem, site.migrations) == ("", ONCE)


def test_postponed_scriptlets_wait_for_the_lock_of_rpm(nodes: Nodes) -> None:
    n1, _ = nodes
    with locking(n1.root / "var/lib/rpm/.rpm.lock"):
        assert n1.request(MIGRATE).is_postponed


def test_start_does_not_undo_a_downgrade_without_the_hook(site: RpmSite, nodes: Nodes) -> None:
    n1, _ = nodes
    site.publish("2.0-1")
    n1.upgrade()
    n1.sh(f"rpm --upgrade --oldpackage {site.repository}/noarch/ledger-1.0-1.noarch.rpm")
    n1.stop_unit()
    assert has_message(n1.request(ADMIT).problem, "upgrades.too_old")
    assert n1.package == "1.0-1"


def interrupt_before_installation(site: RpmSite, node: RpmNode) -> None:
    site.publish("2.0-1", f"false\n%pre\nif mkdir {site.directory}/died; then kill -KILL $PPID; fi")
    node.upgrade(check=False)


def test_old_version_starts_after_dnf_has_died_before_the_installation(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    interrupt_before_installation(site, n1)
    site.withdraw()
    n1.stand_by()
    n1.sh("echo n | dnf remove ledger", check=False)
    assert (n1.take_over(n2), n1.package) == ("", "1.0-1")


def test_announcement_stands_once_another_node_has_admitted_the_version(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    interrupt_before_installation(site, n1)
    assert has_message(n2.take_over(n1), "upgrades.script_failed")
    site.withdraw()
    assert has_message(n1.take_over(n2), "upgrades.too_old")


@pytest.mark.parametrize("action", [ADMIT, FOLLOW])
def test_scriptlet_has_no_network_when_hasys_installs(site: RpmSite, nodes: Nodes, action: str) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"readlink /proc/self/ns/net >{site.directory}/network")
    n1.upgrade()
    assert (n2.request(action, versions={"ledger": "2.0-1"}).problem, n2.package) == ("", "2.0-1")
    assert (site.directory / "network").read_text().strip() != os.readlink("/proc/self/ns/net")


def test_takeover_omits_the_scriptlets_if_it_cannot_isolate_them(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    (n2.root / "bin/unshare").symlink_to("/bin/false")
    assert (n2.take_over(n1), n2.package, site.migrations) == ("", "2.0-1", ONCE)


def test_standby_warns_of_the_address_before_dnf_asks(site: RpmSite, nodes: Nodes) -> None:
    site.publish("2.0-1")
    for node in nodes:
        objects = api.ListResponse(objects=read_objects(node.config))
        address = objects.objects.add().virtual_ip
        address.metadata.name, address.metadata.group, address.spec.address = "ip", "app", "192.0.2.9/24"
        records.write(node.config.object_cache_file, objects.SerializeToString())
    outputs = [node.sh("echo n | dnf --refresh upgrade", check=False) for node in nodes]
    assert [has_message(output, "package_hook.network_kept") for output in outputs] == [False, True]


@pytest.mark.parametrize("is_reachable", [True, False])
def test_takeover_installs_whether_or_not_the_preferred_mirror_answers(
    site: RpmSite, nodes: Nodes, is_reachable: bool
) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"touch {site.directory}/ran")
    n1.upgrade()
    (site.directory / "ran").unlink()
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=str(site.repository))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        (n2.root / "etc/dnf/repos/near.repo").write_text(
            f"[near]\nname=near\nbaseurl=http://127.0.0.1:{server.server_port}\npriority=1\nproxy=_none_\n"
        )
        n2.sh("dnf makecache")
        if not is_reachable:
            server.shutdown()
            server.server_close()
        problem = n2.take_over(n1)
        server.shutdown()
    assert (problem, n2.package, site.migrations) == ("", "2.0-1", ONCE)
    assert (site.directory / "ran").exists() or not is_reachable


@pytest.mark.timeout(300)
def test_takeover_stops_a_scriptlet_that_hangs_and_finishes_the_transaction(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    hang = f"sleep {2 * TAKEOVER_SCRIPT_SECONDS}; touch {site.directory}/waited"
    site.publish("2.0-1", f"mkdir {site.directory}/ran || ({hang})\n%posttrans\ntouch {site.directory}/finished")
    n1.upgrade()
    (site.directory / "finished").unlink()
    assert (n2.take_over(n1), n2.package, site.migrations) == ("", "2.0-1", ONCE)
    assert [(site.directory / name).exists() for name in ("waited", "finished")] == [False, True]


DNF_LOCKS = ["var/lib/dnf/rpmdb_lock.pid", "var/cache/dnf/metadata_lock.pid", "var/cache/dnf/download_lock.pid"]


@contextmanager
def locking(file: Path) -> Iterator[int]:
    """Hold a lock of dnf or rpm, and yield the PID of the holder. It gives up in the end, so that no test hangs."""
    file.parent.mkdir(parents=True, exist_ok=True)
    if file.suffix != ".pid":
        with file.open("a") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            yield os.getpid()
        return
    with subprocess.Popen(["sleep", "90"]) as holder:
        threading.Thread(target=holder.wait, daemon=True).start()  # To dnf, a zombie still has the lock.
        file.write_text(str(holder.pid))
        try:
            yield holder.pid
        finally:
            holder.kill()


@pytest.mark.parametrize("lock", [*DNF_LOCKS, "var/lib/rpm/.rpm.lock"])
def test_job_of_a_takeover_leaves_the_wait_for_a_lock_to_the_agent(site: RpmSite, nodes: Nodes, lock: str) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"touch {site.directory}/ran")
    n1.upgrade()
    (site.directory / "ran").unlink()
    code = (
        "from hasys.config.node_yaml_parser import load; from pathlib import Path; "
        "from hasys.reconciler.upgrades.gate import PackageGate; "
        f"print(*PackageGate(load(Path('{n2.config.path}')), None, None).find_package_manager())"
    )
    ask_agent = shlex.join((sys.executable, "-c", code))
    with locking(n2.root / lock) as pid:
        assert has_message(n2.take_over(n1), "upgrades.too_old")
        assert n2.sh(ask_agent).split() == [str(pid)]
    assert n2.sh(ask_agent).split() == []
    assert (n2.take_over(n1), n2.package, (site.directory / "ran").exists()) == ("", "2.0-1", True)


def test_standby_waits_for_the_lock_of_another_dnf(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1", f"touch {site.directory}/ran")
    n1.upgrade()
    (site.directory / "ran").unlink()
    (dnf := n2.root / "bin/dnf").write_text(  # The other dnf takes its lock just before the first transaction.
        f"""#!/bin/sh
        case "$*" in *--cacheonly*) mkdir {site.directory}/locked && echo $$ >/var/lib/dnf/rpmdb_lock.pid ;; esac
        timeout 90 /usr/bin/dnf "$@"
        """
    )
    dnf.chmod(0o755)
    assert (n2.request(FOLLOW, versions={"ledger": "2.0-1"}).problem, n2.package) == ("", "2.0-1")
    assert (site.directory / "ran").exists()
