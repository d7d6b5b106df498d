"""Test which differences between two nodes count, and which of them are breaking."""

import pytest

from hasys.model.difference_rules import NodeFact, assess
from hasys.model.package_versions import compare_versions

FILE = {"type": "file", "owner": "root:root", "mode": "0644", "content": "a", "portable": "p"}
KEY_FILE = {**FILE, "mode": "0600", "secret": "yes"}
DIRECTORY = {"type": "directory", "owner": "app:app", "mode": "0750"}
OTHER = {"content": "b", "portable": "q"}
BREAKING, NOTABLE, SAME = True, False, None


@pytest.mark.parametrize(
    ("older", "newer"),
    [("1.9", "1.10"), ("1.0~rc1", "1.0"), ("9.0", "1:1.0"), ("1.0-1", "1.0-1+deb12u1"), ("1.0a", "1.0+"), ("1", "1.0")],
)
def test_versions_are_ordered_as_dpkg_orders_them(older: str, newer: str) -> None:
    assert (compare_versions(older, newer), compare_versions(newer, older), compare_versions(older, older)) == (
        -1,
        1,
        0,
    )


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("2.0-5.el9", "2.0-5.1.el9"),
        ("2.0-5.el9_1", "2.0-5.el9.2"),
        ("2.0^git1-1.fc40", "2.0.1-1.fc40"),
        ("2.0-1.fc40", "2.0^git1-1.fc40"),
        ("2.0~rc1-1.el9", "2.0-1.el9"),
        ("15.9-1PGDG.rhel9", "15.10-1PGDG.rhel9"),
        ("9.0-1.el9", "1:1.0-1.el9"),
    ],
)
def test_versions_with_a_distribution_tag_are_ordered_as_rpm_orders_them(older: str, newer: str) -> None:
    assert (compare_versions(older, newer), compare_versions(newer, older)) == (-1, 1)


@pytest.mark.parametrize(
    ("key", "active", "standby", "expected"),
    [
        ("package:p", {"version": "2.0-1"}, {}, BREAKING),
        ("package:p", {}, {"version": "2.0-1"}, NOTABLE),
        ("package:p", {"version": "2.0-1"}, {"version": "1.9-1"}, BREAKING),
        ("package:p", {"version": "2.0-1"}, {"version": "2.1-1"}, NOTABLE),
        ("package:p", {"version": "2.0-2"}, {"version": "2.0-1"}, NOTABLE),
        ("package:p", {"version": "2.0-1"}, {"version": "2.1-1", "state": "half-configured"}, BREAKING),
        ("package:p", {"version": "2.0-1", "state": "unpacked"}, {"version": "2.0-1"}, NOTABLE),
        ("package:p", {"version": "2.0-1"}, {"version": "2.0-1", "unmet": "libx"}, BREAKING),
        ("package:p", {"version": "2.0-1", "hold": "yes"}, {"version": "2.0-1"}, NOTABLE),
        ("package:p", {"version": "2.0-1", "hold": "yes"}, {"version": "2.0-2", "hold": "yes"}, BREAKING),
        ("package:p", {"version": "2.0-1", "pins": "version 2.0* 1001"}, {"version": "2.0-1"}, NOTABLE),
        ("package:p", {"version": "2.0-1", "pins": "version 2.0* 1001"}, {"version": "2.1-1"}, BREAKING),
        ("file:/f", FILE, FILE | OTHER, BREAKING),
        ("file:/f", FILE, FILE | {"content": "b"}, SAME),
        ("file:/f", FILE, FILE | {"portable": "q"}, SAME),
        ("file:/f", FILE | {"packaged": "yes"}, FILE | OTHER | {"packaged": "yes"}, NOTABLE),
        ("file:/f", FILE, FILE | OTHER | {"packaged": "yes"}, BREAKING),
        ("file:/f", {}, FILE, BREAKING),
        ("file:/f", {}, FILE | {"content": "empty"}, NOTABLE),
        ("file:/f", FILE, FILE | {"mode": "0600"}, BREAKING),
        ("file:/f", FILE, FILE | {"mode": "0444"}, NOTABLE),
        ("file:/f", FILE, FILE | {"mode": "0666"}, BREAKING),
        ("file:/f", FILE, FILE | {"owner": "kim:kim"}, NOTABLE),
        ("file:/f", KEY_FILE, KEY_FILE | {"owner": "kim:kim"}, BREAKING),
        ("file:/f", KEY_FILE, KEY_FILE | {"mode": "0644"}, BREAKING),
        ("file:/f", KEY_FILE, KEY_FILE | OTHER, NOTABLE),
        ("file:/f", FILE | {"names": "n"}, FILE | OTHER | {"names": "n"}, NOTABLE),
        ("file:/f", FILE | {"names": "n"}, FILE | OTHER | {"names": "m"}, BREAKING),
        ("file:/f", FILE | {"names": "n"}, FILE | OTHER | {"names": "n", "expired": "2020-01-01"}, BREAKING),
        ("program:/p", FILE, FILE | {"unresolved": "libx.so.1"}, BREAKING),
        ("program:/p", FILE | {"unresolved": "libx.so.1"}, FILE, NOTABLE),
        ("directory:/d", DIRECTORY, DIRECTORY | {"owner": "root:root"}, BREAKING),
        ("directory:/d", DIRECTORY, DIRECTORY | {"restriction": "ro"}, BREAKING),
        ("directory:/d", DIRECTORY, DIRECTORY | {"mode": "0755"}, NOTABLE),
        ("unit:u", {"type": "loaded", "content": "a"}, {"type": "masked"}, BREAKING),
        ("user:u", {"groups": "u,ssl"}, {"groups": "u"}, BREAKING),
        ("user:u", {"groups": "u"}, {"groups": "u,ssl"}, NOTABLE),
        ("uid:u", {"value": "101"}, {"value": "102"}, BREAKING),
        ("uid:u", {"value": "101"}, {}, SAME),
        ("limit:u/MemoryMax", {"value": "infinity"}, {"value": "2G"}, BREAKING),
        ("limit:u/MemoryMax", {"value": "512M"}, {"value": "2G"}, NOTABLE),
        ("limit:u/LimitNOFILE", {"value": "65536"}, {"value": "default"}, BREAKING),
        ("mount:/m", {"value": "local"}, {"type": "unmounted"}, BREAKING),
        ("port:tcp/80", {"value": "available"}, {"value": "taken"}, BREAKING),
        ("system:memory", {"value": "15.6G"}, {"value": "15.5G"}, SAME),
    ],
)
def test_severity(key: str, active: dict[str, str], standby: dict[str, str], expected: bool | None) -> None:
    assessment = assess(key, NodeFact("n1", active), NodeFact("n2", standby))
    assert (assessment and assessment.is_breaking) is expected


def test_message_names_the_settings_and_shows_no_digest() -> None:
    active = NodeFact("n1", FILE, {"port": "1", "password": "#aa", "ssl": "#cc", "user": "app"})
    standby = NodeFact("n2", FILE | OTHER, {"port": "2", "password": "#bb", "ssl": "", "user": "app"})
    assessment = assess("file:/f", active, standby)
    assert assessment is not None
    assert assessment.message == "password differs; port 2 on n2, 1 on n1; ssl is set only on n1"
