"""Tests for comparing how two machines look up users, and for the plan that connects a Standby."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.comparison import user_lookup
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.features.protect.steps.preparation.blueprint import FILE, USER, Account, Blueprint, Entry, Package, Software
from hasys.features.protect.steps.preparation.directory_service import (
    add_client,
    add_ldap,
    plan_lookup,
    with_numeric_owners,
    without_unused_client,
)
from hasys.model.difference_rules import USER_LOOKUP, NodeFact, assess
from hasys.model.preparation import Needs
from tests.integration.comparison.machines import SERVICE, Node
from tests.support.messages import has_message

KIM = Account(USER, "kim", 10001, is_local=False)


@pytest.fixture
def nodes(tmp_path: Path) -> tuple[Node, Node]:
    """The service's user ``app`` is not in /etc/passwd. Only the first node has a directory service."""
    first, second = Node(tmp_path, "n1", "192.0.2.11"), Node(tmp_path, "n2", "192.0.2.12")
    connect(first)
    second.write("/etc/nsswitch.conf", "passwd: files systemd\ngroup: files systemd\n")
    return first, second


def connect(node: Node, uri: str = "ldap://ldap.example", base: str = "dc=office,dc=example") -> None:
    node.write("/etc/nsswitch.conf", "passwd: files ldap # comment\ngroup:  files [SUCCESS=merge] ldap\n")
    node.write("/etc/nslcd.conf", f"uri {uri}\nbase {base}\nbindpw secret\n")
    node.write("/etc/rc3.d/S01nslcd", "")


def compare(active: Node, standby: Node):
    facts = (NodeFact(n.name, n.collect(keys=(USER_LOOKUP,)).facts[USER_LOOKUP].attributes) for n in (active, standby))
    return assess(USER_LOOKUP, *facts)


def test_standby_needs_the_same_directory_but_may_ask_another_server(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    assert first.collect().discovered[USER_LOOKUP]
    difference = compare(first, second)
    assert difference.is_breaking
    assert has_message(difference.message, "difference.connect_directory", node="n2", source="n1")
    assert "secret" not in difference.message
    assert not compare(second, first).is_breaking
    connect(second, base="dc=example,dc=net")
    assert compare(first, second).is_breaking
    connect(second, uri="ldap://replica.example")
    assert compare(first, second) is None
    (second.root / "etc/rc3.d/S01nslcd").unlink()
    assert compare(first, second).is_breaking


def test_group_with_local_users_needs_the_directory_only_for_logins(nodes: tuple[Node, Node]) -> None:
    node = nodes[0]
    node.write("/etc/passwd", "app:x:101:101::/:/bin/false\n")
    assert USER_LOOKUP not in node.collect().discovered
    node.write("/var/lib/dpkg/info/app.list", "/lib/systemd/system/app.service\n/etc/pam.d/app\n")
    assert USER_LOOKUP in node.collect().discovered


def test_modules_that_are_only_listed_do_not_count(nodes: tuple[Node, Node]) -> None:
    node = nodes[1]
    node.write("/etc/nsswitch.conf", "passwd: sss files winbind\n")
    assert USER_LOOKUP not in node.collect().discovered
    node.write("/etc/sssd/conf.d/office.conf", "[domain/office]\nid_provider = ad\n")
    assert USER_LOOKUP in node.collect().discovered


def test_users_of_a_directory_on_the_active_are_not_expected_on_a_standby(nodes: tuple[Node, Node]) -> None:
    node, with_server = nodes[0], SERVICE + Requirements(units=("slapd.service",))
    assert "user:app" in node.collect(with_server).discovered
    connect(node, uri="ldap://127.0.0.1/ ldap://replica.example")
    assert "user:app" in node.collect(with_server).discovered
    connect(node, uri="ldap://127.0.0.1/")
    assert {"user:app", USER_LOOKUP} & node.collect(with_server).discovered.keys() == {USER_LOOKUP}


def test_local_directory_server_outside_the_group_is_needed_on_each_node(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    for node in nodes:
        connect(node, uri="ldap://127.0.0.1/")
    first.write("/etc/rc3.d/S01slapd", "")
    assert "user:app" in first.collect().discovered
    assert "user:app" in first.collect(SERVICE + Requirements(units=("nslcd.service",))).discovered
    difference = compare(first, second)
    assert difference.is_breaking
    assert has_message(difference.message, "difference.local_directory", unit="slapd.service")
    second.write("/etc/rc3.d/S01slapd", "")
    first.write("/etc/rc3.d/S01samba-ad-dc", "")  # Debian enables it on every Samba server.
    assert compare(first, second) is None


def test_loopback_address_is_copied_only_with_its_server(nodes: tuple[Node, Node]) -> None:
    connect(nodes[0], uri="ldapi:///")
    assert not add_client(Mock(), Machine(str(nodes[0].root)), ["smbd.service"])
    assert add_client(Mock(), Machine(str(nodes[0].root)), ["smbd.service", "slapd.service"])


def test_local_users_wait_for_a_directory_that_runs_elsewhere(nodes: tuple[Node, Node]) -> None:
    node = nodes[0]

    def delays(unit: str) -> bool:
        return user_lookup.delays_local_users(Machine(str(node.root)), [unit])

    assert not delays("slapd.service")
    connect(node, uri="ldap://127.0.0.1/")
    assert (delays("slapd.service"), delays("app.service")) == (True, False)
    node.write("/etc/nslcd.conf", "uri ldap://127.0.0.1/\nnss_initgroups_ignoreusers ALLLOCAL\n")
    assert not delays("slapd.service")


def test_unused_sources_and_the_order_of_domains_make_no_difference(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    connect(second)
    first.write("/etc/nsswitch.conf", "passwd: files sss ldap winbind\ngroup: files ldap winbind\n")
    assert compare(first, second) is None
    for node, domains in zip(nodes, ("a, b", "b,a"), strict=True):
        node.write("/etc/nsswitch.conf", "passwd: files sss\n")
        node.write("/etc/sssd/sssd.conf", f"[sssd]\ndomains = {domains}\n[domain/a]\nid_provider = ad\n")
    assert compare(first, second) is None


def test_plan_connects_a_bare_standby_and_otherwise_explains(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    wanted = tuple(user_lookup.describe(Machine(str(first.root))))
    blueprint = Blueprint(Needs("files", "n1"), entries=(Entry("/etc/nslcd.conf", FILE),), user_lookup=wanted)

    def plan(new_packages: list[str], **changes: object):
        return plan_lookup(replace(blueprint, **changes), Machine(str(second.root)), "n2", new_packages)

    assert plan(["nslcd"]).connects
    assert not plan(["nslcd"]).judge([KIM]).obstacles
    for refused in (plan([]), plan(["nslcd"], entries=())):
        assert not refused.connects
        assert has_message(refused.judge([KIM]).obstacles[0], "difference.user_lookup")
        assert has_message(refused.judge([]).warnings[0], "difference.user_lookup")
    connect(second)
    assert has_message(plan([]).judge([KIM]).obstacles[0], "difference.connect_directory")
    assert not plan([], serves_directory=True).judge([KIM]).obstacles


def test_standby_with_another_client_gets_neither_nslcd_nor_its_password(nodes: tuple[Node, Node]) -> None:
    node, names = nodes[1], ("samba", "nslcd", "libnss-ldapd")
    software = Software(packages=tuple(Package(name, "1") for name in names), used=names, wanted=names)
    entries = (Entry("/etc/nslcd.conf", FILE),)
    blueprint = Blueprint(Needs("files", "n1"), software, entries=entries, user_lookup=("passwd: ldap",))
    assert without_unused_client(blueprint, Machine(str(node.root)), ()) == blueprint
    node.write("/etc/nsswitch.conf", "passwd: files ldap\n")
    assert without_unused_client(blueprint, Machine(str(node.root)), ["nslcd"]) == blueprint
    reduced = without_unused_client(blueprint, Machine(str(node.root)), ["libnss-ldap"])
    assert ([package.name for package in reduced.software.packages], reduced.entries) == (["samba"], ())


def test_file_that_authselect_generates_is_not_edited(nodes: tuple[Node, Node]) -> None:
    node = nodes[1]
    node.write("/etc/authselect/nsswitch.conf", "passwd: files\n")
    (node.root / "etc/nsswitch.conf").unlink()
    (node.root / "etc/nsswitch.conf").symlink_to("authselect/nsswitch.conf")
    entries = (Entry("/etc/nslcd.conf", FILE),)
    blueprint = Blueprint(Needs("files", "n1"), entries=entries, user_lookup=("passwd: ldap",))
    assert not plan_lookup(blueprint, Machine(str(node.root)), "n2", ["nslcd"]).connects


def test_ldap_is_added_once_and_the_rest_of_the_file_stays() -> None:
    text = add_ldap("# passwd: old\npasswd:  files systemd # local first\nhosts: files dns\n", ["passwd", "group"])
    assert text == "# passwd: old\npasswd:  files systemd ldap # local first\nhosts: files dns\ngroup: files ldap\n"
    assert add_ldap(text, ["passwd", "group"]) == text


def test_file_of_an_unknown_user_keeps_its_id() -> None:
    (entry,) = with_numeric_owners([Entry("/opt/app/job", FILE, user="kim", group="kim")], [KIM])
    assert (entry.user, entry.group) == ("10001", "kim")
