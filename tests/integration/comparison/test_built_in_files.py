"""Tests for the files that a program opens by a built-in path, and for the realm of the SASL users."""

import socket
import struct
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from hasys.api.schema.differences import evaluate
from hasys.api.server.difference_updates import update_differences
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.features.protect.steps.services.host_name import check_sasl_realm
from hasys.model.difference_rules import NodeFact, assess
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.integration.comparison.machines import Node, compare, run_process
from tests.support.messages import has_message

DATABASE = "file:/etc/sasldb2"
PAGE_BYTES = 512


@pytest.fixture
def nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Node, Node]:
    monkeypatch.setattr(socket, "gethostname", lambda: "n1")
    return Node(tmp_path, "n1", "192.0.2.11"), Node(tmp_path, "n2", "192.0.2.12")


def write_bytes(node: Node, path: str, content: bytes, mode: int) -> None:
    node.write(path, "", mode)
    (node.root / path[1:]).write_bytes(content)


def add_child(node: Node, *strings: str, package: str = "app") -> None:
    """Give the service a program that it starts only for a client, and rename its package."""
    write_bytes(node, "/usr/lib/app/bin/child", "\0".join(("\x7fELF", *strings, "")).encode(), 0o755)
    info, status = node.root / "var/lib/dpkg/info", node.root / "var/lib/dpkg/status"
    (info / "app.list").write_text((info / "app.list").read_text() + "/usr/lib/app/bin/child\n")
    status.write_text(status.read_text().replace("Package: app", f"Package: {package}"))
    for suffix in ("list", "md5sums"):
        (info / f"app.{suffix}").rename(info / f"{package}.{suffix}")


def write_users(node: Node, *users: str, deleted: str = "no:such:user@n1", path: str = "/etc/sasldb2") -> None:
    """Write a hash file of Berkeley DB. As in a real one, the bytes of a deleted user remain."""
    page, offsets = b"", []
    for user in (*users, deleted):
        for item in (user.replace("@", "\0") + "\0userPassword", "hunter2"):
            page = b"\1" + item.encode() + page
            offsets.append(PAGE_BYTES - len(page))
    header = struct.pack(f"<20xHxxxB{len(offsets)}H", 2 * len(users), 13, *offsets)
    meta = struct.pack("<12xIII", 0x061561, 9, PAGE_BYTES).ljust(PAGE_BYTES, b"\0")
    write_bytes(node, path, meta + header + page.rjust(PAGE_BYTES - len(header), b"\0"), 0o660)


def find_realms(node: Node, requirements: Requirements) -> list[str]:
    return [key for key in node.collect(requirements).discovered if key.startswith("realm:")]


def compare_realms(active: Node, requirements: Requirements, *standbys: Node) -> dict[str, str]:
    """Return the leader's message about each Standby that a realm makes unfit. Each node has its own host name."""
    group, reports, keys = pb.Group(status={"assignment": {"node": active.name}}), {}, ()
    for node in (active, *standbys):
        with patch.object(socket, "gethostname", return_value=node.name):
            keys = keys or tuple(find_realms(active, requirements))
            facts = {key: {"attributes": node.collect(requirements, keys).facts[key].attributes} for key in keys}
        group.spec.nodes.add(name=node.name)
        reports[node.name] = api.GroupFacts(facts=facts, discovered=dict.fromkeys(keys, True))
    update_differences(group, reports)
    return {item.node: item.message for item in evaluate(group) if item.is_breaking}


def test_users_of_a_short_lived_sasl_server_are_compared(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    for node in nodes:
        add_child(node, "sasl_server_new")
    write_users(first, "alice@office")
    assert has_message(compare(first, second)[DATABASE], "difference.missing")
    write_users(second, "alice@office")
    assert DATABASE not in compare(first, second)
    write_users(first, "alice@office", "bob@office")
    assert not compare(first, second)[DATABASE].startswith("notable")
    assert not any(word in repr(first.collect().facts) for word in ("alice", "hunter2"))
    write_users(first)
    assert DATABASE in compare(first, second), "a deleted user could still log in on the Standby"


def test_empty_database_counts_only_from_its_first_user(nodes: tuple[Node, Node]) -> None:
    first, _ = nodes
    add_child(first, "sasl_server_new")
    write_users(first)
    assert DATABASE not in first.collect().discovered
    write_users(first, "alice@office")
    assert first.collector.has_changed()
    assert first.collect().discovered[DATABASE]


@pytest.mark.parametrize(("package", "symbol"), [("app", "sasl_client_new"), ("postfix", "sasl_server_new")])
def test_service_without_sasl_logins_ignores_the_users(nodes: tuple[Node, Node], package: str, symbol: str) -> None:
    first, _ = nodes
    add_child(first, symbol, package=package)
    before = first.collect().discovered
    write_users(first, "alice@n1")
    assert first.collect().discovered == before


def test_database_in_another_format_is_compared(nodes: tuple[Node, Node]) -> None:
    first, _ = nodes
    add_child(first, "sasl_server_new")
    write_bytes(first, "/etc/sasl2/sasldb2", b"\xcf\x9a\x57\x13\0\0alice\0n1\0userPasswordhunter2", 0o640)
    first.write("/etc/sasl2/app.conf", "mech_list: plain\n")
    assert first.collect().discovered.keys() >= {"file:/etc/sasl2/sasldb2", "file:/etc/sasl2/app.conf"}


@pytest.mark.parametrize("length", [13, 22, PAGE_BYTES + 10, PAGE_BYTES + 30])
def test_truncated_database_does_not_stop_the_comparison(nodes: tuple[Node, Node], length: int) -> None:
    first, _ = nodes
    add_child(first, "sasl_server_new")
    write_users(first, "alice@n1")
    write_bytes(first, "/etc/sasldb2", (first.root / "etc/sasldb2").read_bytes()[:length], 0o660)
    assert "unit:app.service" in first.collect().discovered


@pytest.mark.parametrize("is_replicated", [False, True])
@pytest.mark.parametrize(
    ("package", "settings", "fix"),
    [
        ("cyrus-common", "ServerName www\n# servername: n1", "servername: n1"),
        ("postfix", "smtpd_sasl_auth_enable = yes\nsmtpd_sasl_local_domain =", "smtpd_sasl_local_domain = n1"),
        ("slapd", "olcSaslAuxprops: sasldb", "olcSaslHost: n1"),
        ("exim4-daemon-heavy", "driver = cyrus_sasl", "server_hostname = n1"),
    ],
)
def test_realm_from_the_host_name_is_breaking_until_it_is_set(
    nodes: tuple[Node, Node],
    package: str,
    settings: str,
    fix: str,
    is_replicated: bool,
) -> None:
    first, second = nodes
    add_child(first, "sasl_server_new", package=package)
    write_users(first, "alice@n1")
    first.write("/etc/app/app.conf", f"{settings}\n")
    requirements = replace(run_process(first), managed_paths=("/etc/app",) if is_replicated else ())
    (key,) = find_realms(first, requirements)
    ours = NodeFact("n1", first.collect(requirements).facts[key].attributes)
    with patch.object(socket, "gethostname", return_value="n2"):
        theirs = NodeFact("n2", second.collect(keys=(key,)).facts[key].attributes)
    difference = assess(key, ours, theirs)
    assert difference.is_breaking
    assert f"'{fix}'" in difference.message
    first.write("/etc/app/app.conf", f"{settings}\n{fix}\n")
    assert not find_realms(first, requirements)


@pytest.mark.parametrize("realm", ["n1", "n1.example.com"])
def test_realm_of_the_former_active_is_breaking_until_it_is_set(
    nodes: tuple[Node, Node], tmp_path: Path, realm: str
) -> None:
    first, second = nodes
    standbys = first, Node(tmp_path, "n3", "192.0.2.13")
    add_child(second, "sasl_server_new", package="cyrus-common")
    write_users(second, f"alice@{realm}", "bob@a.example")
    requirements = run_process(second)
    messages = compare_realms(second, requirements, *standbys)
    assert messages.keys() == {"n1", "n3"}
    assert has_message(messages["n1"], "sasl.set_realm", setting=f"servername: {realm}")
    second.write("/etc/app/app.conf", f"servername: {realm}\n")
    assert not compare_realms(second, requirements, *standbys)


def test_many_mail_domains_neither_hide_a_host_name_nor_use_up_the_keys(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    add_child(second, "sasl_server_new")
    realms = (*(f"d{number}.example" for number in range(2000)), "n1")
    write_bytes(second, "/etc/sasldb2", "".join(f"\0u\0{realm}\0userPassword" for realm in realms).encode(), 0o660)
    requirements = run_process(second)
    assert has_message(compare_realms(second, requirements, first)["n1"], "sasl.move_users", realm="n1")
    assert len(find_realms(second, requirements)) < 100


def test_protect_refuses_a_realm_from_the_host_name(nodes: tuple[Node, Node]) -> None:
    first, _ = nodes
    add_child(first, "sasl_server_new", package="cyrus-common")
    write_users(first, "alice@n1", "bob@office")
    run_process(first)
    first.write("/sys/fs/cgroup/system.slice/app.service/cgroup.procs", "7\n")
    (obstacle,) = check_sasl_realm(Machine(str(first.root)), ["app.service"])
    assert has_message(obstacle, "sasl.set_realm", setting="servername: n1")
    first.write("/etc/app/app.conf", "servername: n1\n")
    assert not check_sasl_realm(Machine(str(first.root)), ["app.service"])


def test_server_without_a_setting_needs_users_in_another_realm(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    add_child(first, "sasl_server_new")
    first.write("/etc/app/app.conf", "sasldb_path: /etc/users.db\n")
    write_users(first, "alice@n1.example.com", path="/etc/users.db")
    assert not find_realms(first, Requirements(units=("app.service",))), "a Standby cannot read all settings"
    requirements = run_process(first)
    assert find_realms(first, requirements) == ["realm:app/n1.example.com"]
    write_users(first, "alice@n10", deleted="alice@n1.example.com", path="/etc/users.db")
    assert not compare_realms(first, requirements, second)


def test_leftover_users_of_a_server_that_asks_saslauthd_are_no_obstacle(nodes: tuple[Node, Node]) -> None:
    first, _ = nodes
    add_child(first, "sasl_server_new", package="cyrus-common")
    write_users(first, "alice@n1")
    first.write("/etc/app/app.conf", "sasl_pwcheck_method: saslauthd\n")
    assert not find_realms(first, run_process(first))


def test_private_file_that_only_a_program_names_is_compared(nodes: tuple[Node, Node]) -> None:
    first, _ = nodes
    named = ("users.oath", "shadow", "krb5.keytab", "empty.db", "public.conf")
    add_child(first, *(f"/etc/{name}" for name in named), "/etc/other.db.old")
    before = first.collect().discovered
    for name in (*named, "other.db"):
        first.write(f"/etc/{name}", "" if "empty" in name else "alice\n", 0o644 if "public" in name else 0o600)
    after = first.collect().discovered
    assert {key: after[key] for key in after.keys() - before.keys()} == {"file:/etc/users.oath": True}
