"""Test the differences that arise after a group was protected, from two directory trees to the stored comparison."""

import os
import re
import shlex
import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.schema import differences, local_paths
from hasys.api.server import difference_updates
from hasys.comparison import local_servers, processes
from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.coverage import GroupState
from hasys.comparison.later_accounts import MAX_SCAN_SECONDS
from hasys.comparison.machine import Account, Accounts, Machine
from hasys.comparison.requirements import Requirements
from hasys.comparison.write_watch import WriteWatch
from hasys.reconciler.monitoring.fact_reporter import _report
from hasys.v1 import objects_pb2 as pb
from tests.integration.comparison.machines import SERVICE, Node, certificate
from tests.support.messages import has_message

pytestmark = pytest.mark.slow


class Server(Node, Accounts):
    """A node with local users, whose collector keeps its findings in a file."""

    def __init__(self, root: Path, name: str) -> None:
        super().__init__(root, name, f"192.0.2.1{name[1]}")
        self.now = time.time()
        self.users: dict[str, tuple[int, str]] = {}
        self.set_user("app", 101, "!")
        self.set_user("admin", 1000, f"$y$salt-of-{name}")
        self.restart()

    def restart(self) -> None:
        self.collector.close()
        identities = self.name, f"192.0.2.1{self.name[1]}"
        self.collector = Collector(Machine(str(self.root), self), identities, self.root, lambda: self.now)

    def user(self, name: str) -> Account | None:
        return Account(self.users[name][0], ("app",)) if name in self.users else None

    def set_user(self, name: str, uid: int, password: str) -> None:
        self.users[name] = uid, password
        self.write("/etc/passwd", "".join(f"{n}:x:{u}:1::/home/{n}:/bin/sh\n" for n, (u, _) in self.users.items()))
        self.write("/etc/shadow", "".join(f"{n}:{p}:1:0:9:7:::\n" for n, (_, p) in self.users.items()))


class Pair:
    """Two servers and their group, which runs on n1."""

    def __init__(self, root: Path) -> None:
        self.servers = self.n1, self.n2 = Server(root, "n1"), Server(root, "n2")
        shutil.copy(self.n1.root / "etc/ssl/app.crt", self.n2.root / "etc/ssl/app.crt")
        nodes = [pb.GroupNode(name="n1"), pb.GroupNode(name="n2")]
        self.group = pb.Group(metadata=pb.Metadata(name="shop"), spec=pb.GroupSpec(nodes=nodes))
        self.group.status.assignment.node = "n1"
        self.requirements = SERVICE

    def compare(self) -> dict[str, str]:
        """Let a minute pass, and return the messages of the differences that need attention."""
        keys: tuple[str, ...] = ()
        for _ in range(2):
            reports = {}
            for server in self.servers:
                server.now += 30
                is_active = self.group.status.assignment.node == server.name
                state = GroupState("uid", server.name, 1, is_active, tuple(self.group.spec.local_paths))
                results = server.collector.collect({"shop": GroupRequest(self.requirements, keys, state)}, b"k")
                reports[server.name] = _report("shop", results["shop"])
            keys = tuple(difference_updates.wanted_keys(self.group, reports))
        difference_updates.update_differences(self.group, reports)
        return {item.key: item.message for item in differences.evaluate(self.group) if item.needs_attention}

    def write_data(self, server: Server, file: str) -> None:
        """Write a file, and have the watch report it."""
        self.compare()
        server.write(file, "data")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(WriteWatch, "take", lambda _: ({"uid": {file: server.now}}, False))
            server.collector.has_changed()

    def write_on_both(self, path: str, text: str) -> None:
        for server in self.servers:
            server.write(path, text)


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    created = Pair(tmp_path)
    yield created
    for server in created.servers:
        server.collector.close()


def test_written_data_survives_a_restart_and_a_failover(pair: Pair) -> None:
    key = "data:/srv/invoices"
    pair.write_data(pair.n1, "/srv/invoices/1")
    assert has_message(pair.compare()[key], "difference.not_replicated")
    pair.n1.restart()
    pair.group.status.assignment.node = "n2"
    assert has_message(pair.compare()[key], "difference.left_behind")
    pair.write_data(pair.n2, "/srv/invoices/2")
    assert has_message(pair.compare()[key], "difference.left_behind")
    pair.requirements = replace(SERVICE, managed_paths=("/srv/data", "/srv/invoices"))
    assert pair.compare() == {}


def test_status_has_the_whole_command_for_any_path(pair: Pair) -> None:
    path = f"/srv/청구서 $(id);{'x' * 200}"
    pair.write_data(pair.n1, f"{path}/\udcb0")
    pair.compare()
    commands = re.findall(r"'(hasys .*?)'", differences.summarize(differences.evaluate(pair.group))["n2"])
    assert [shlex.split(command)[3:] for command in commands] == [["shop", "--path", path], ["shop", "--skip", path]]
    assert "$(" not in commands[0]


def test_ignored_path_is_not_reported_even_if_its_node_is_down(pair: Pair) -> None:
    pair.write_data(pair.n1, "/srv/invoices/1")
    assert pair.compare()
    assert local_paths.add_local_paths(pair.group.spec, ["/srv/invoices/"])
    assert not differences.evaluate(pair.group)
    assert pair.compare() == {}
    assert not pair.group.status.comparison.differences
    assert local_paths.remove_local_paths(pair.group.spec, ["/srv"])
    assert not pair.group.spec.local_paths


def test_acceptance_of_data_outlasts_a_move(pair: Pair) -> None:
    pair.write_data(pair.n1, "/srv/invoices/1")
    difference_updates.set_acceptances(pair.group, pair.compare(), pb.DifferenceAcceptance(actor="admin"))
    pair.group.status.assignment.node = "n2"
    pair.write_data(pair.n2, "/srv/invoices/2")
    assert pair.compare() == {}


def test_backup_is_only_notable(pair: Pair) -> None:
    pair.write_data(pair.n1, "/var/backups/shop.sql")
    assert pair.compare() == {}
    assert [item.key for item in differences.evaluate(pair.group)] == ["data:/var/backups"]


def test_newly_named_directory_is_reported_until_the_standby_has_its_files(pair: Pair) -> None:
    assert pair.compare() == {}
    pair.write_on_both("/etc/app/conf.d/wiki.conf", "root /data/wiki;\n")
    pair.n1.write("/data/wiki/index.html", "wiki")
    (pair.n2.root / "data/wiki").mkdir(parents=True)
    assert has_message(pair.compare()["data:/data/wiki"], "difference.not_replicated")
    pair.n2.write("/data/wiki/index.html", "old")
    assert has_message(pair.compare()["data:/data/wiki"], "difference.divided")
    pair.n2.write("/data/wiki/index.html", "wiki")
    assert pair.compare() == {}


def test_directory_that_was_named_just_before_a_move_is_reported_as_left_behind(pair: Pair) -> None:
    pair.compare()
    pair.write_on_both("/etc/app/conf.d/wiki.conf", "root /data/wiki;\n")
    pair.n1.write("/data/wiki/index.html", "wiki")
    (pair.n2.root / "data/wiki").mkdir(parents=True)
    pair.group.status.assignment.node = "n2"
    pair.compare()
    messages = {item.key: item.message for item in differences.evaluate(pair.group)}
    assert has_message(messages["data:/data/wiki"], "difference.left_behind")


def test_directory_that_was_filled_on_each_node_raises_no_alarm_after_an_upgrade(pair: Pair) -> None:
    pair.write_on_both("/etc/app/conf.d/wiki.conf", "root /data/wiki;\n")
    for server in pair.servers:
        server.write(f"/data/wiki/built-on-{server.name}", "x")
    assert pair.compare() == {}


def test_group_without_replicated_data_is_left_alone(pair: Pair) -> None:
    pair.requirements = replace(SERVICE, managed_paths=(), shares_files=False)
    pair.write_on_both("/etc/app/conf.d/wiki.conf", "root /data/wiki;\n")
    pair.n1.write("/data/wiki/index.html", "wiki")
    (pair.n2.root / "data/wiki").mkdir(parents=True)
    assert pair.compare() == {}


@pytest.mark.parametrize(("managed", "is_breaking"), [(("/etc/web", "/srv/data"), True), (("/etc/web",), False)])
def test_service_behind_an_enabled_site(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, managed: tuple[str, ...], is_breaking: bool
) -> None:
    """The service runs on both nodes, which is enough only for a group without data."""
    monkeypatch.setattr(processes, "find_processes", lambda machine, cgroups: [1])
    monkeypatch.setattr(local_servers, "find_used_units", lambda pids, lines: {"php.service": ""} if lines else {})
    pair.requirements = replace(SERVICE, managed_paths=managed)
    pair.n1.write("/etc/web/sites-available/shop", "fastcgi_pass unix:/run/php.sock;\n")
    assert pair.compare() == {}
    (pair.n1.root / "etc/web/shop").symlink_to("sites-available/shop")
    assert list(pair.compare()) == ["service:php.service"] * is_breaking
    pair.n1.restart()
    pair.group.status.assignment.node = "n2"
    pair.compare()
    assert "'hasys protect php.service --group shop'" in differences.evaluate(pair.group)[0].message
    pair.requirements += Requirements(units=("php.service",))
    assert pair.compare() == {}


@pytest.mark.parametrize(("active", "standby", "is_breaking"), [(90, 30, True), (30, 90, False), (31, 30, False)])
def test_renewed_certificate(pair: Pair, active: int, standby: int, is_breaking: bool) -> None:
    for server, days in zip(pair.servers, (active, standby), strict=True):
        server.write("/etc/ssl/app.crt", certificate("shop.example.com", days=days))
    assert list(pair.compare()) == ["file:/etc/ssl/app.crt"] * is_breaking


@pytest.mark.skipif(os.geteuid() != 0, reason="changes the owner of a file")
def test_later_user_counts_once_it_owns_a_replicated_file(pair: Pair) -> None:
    pair.compare()
    pair.n1.set_user("kim", 1001, "$y$first")
    assert pair.compare() == {}
    pair.n1.write("/srv/data/kim/page", "x")
    os.chown(pair.n1.root / "srv/data/kim/page", 1001, 0)
    pair.n1.now += MAX_SCAN_SECONDS
    assert list(pair.compare()) == ["user:kim"]


def test_later_login_user_and_changed_password(pair: Pair) -> None:
    files = (pair.n1.root / "var/lib/dpkg/info/app.list").read_text()
    pair.write_on_both("/var/lib/dpkg/info/app.list", f"{files}/etc/pam.d/app\n")
    pair.requirements = replace(SERVICE, managed_paths=("/home/admin",))
    assert pair.compare() == {}, "the administrator has set the same password on each node"
    pair.n1.set_user("kim", 1001, "$y$first")
    assert list(pair.compare()) == ["user:kim"]
    pair.n2.set_user("kim", 1001, "$y$first")
    assert pair.compare() == {}
    pair.n1.set_user("kim", 1001, "$y$second")
    pair.n1.restart()
    assert list(pair.compare()) == ["password:kim"]
    assert "$y$" not in str(pair.group) + (pair.n1.root / "comparison.json").read_text()
