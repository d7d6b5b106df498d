"""Tests that the rules of PgBouncer never admit a client that pg_hba.conf rejects."""

import pytest

from hasys.resources.pooler.access_rules import Role, Rule, find_rule_for_pooler, render_rules, render_users

ROLES = [
    Role("app", "SCRAM-SHA-256$a", ["app"]),
    Role('o"hara', "md5b", ['o"hara', "staff"]),
    Role("hasys", "SCRAM-SHA-256$c", ["hasys"]),
    Role("two\nlines", "md5d", ["two\nlines", "staff"]),
]


def rule(text: str) -> Rule:
    kind, databases, users, network, method, *options = text.split()
    address, _, netmask = network.partition("/")
    return Rule(kind, databases.split(","), users.split(","), address, netmask or None, method, options or None)


NETWORK = "192.0.2.0/255.255.255.0"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (f"hostssl all all {NETWORK} scram-sha-256", ["hostssl all all 192.0.2.0/24 scram-sha-256"]),
        ("host shop app 192.0.2.7/255.255.255.0 md5", ['host "shop" "app" 192.0.2.0/24 md5']),
        ("host all all fd00::/ffff:ffff:: reject", ["host all all fd00::/32 reject"]),
        ("host all all all reject", ["host all all 0.0.0.0/0 reject", "host all all ::/0 reject"]),
        (f"host all all {NETWORK} trust", ["host all all 192.0.2.0/24 md5"]),
        (f"host all all {NETWORK} ldap ldapserver=x", ["host all all 192.0.2.0/24 reject"]),
        (f"hostssl all all {NETWORK} md5 clientcert=verify-ca", ["hostssl all all 192.0.2.0/24 reject"]),
        (f"host all +staff {NETWORK} reject", ['host all "o""hara" 192.0.2.0/24 reject']),
        (f"host sameuser,replication all {NETWORK} md5", ["host sameuser all 192.0.2.0/24 md5"]),
        (f"host samerole app {NETWORK} md5", ['host "app" "app" 192.0.2.0/24 md5']),
        (f"hostnogssenc all all {NETWORK} md5", ["host all all 192.0.2.0/24 md5"]),
        (f"hostgssenc all all {NETWORK} md5", []),
        (f"host replication all {NETWORK} md5", []),
        ("host all hasys all reject", []),
        ("host all app .example.com md5", []),
        ("host all app samenet reject", ['host all "app" 0.0.0.0/0 reject', 'host all "app" ::/0 reject']),
        ("host all all 192.0.2.0/255.0.255.0 md5", []),
        (f"host /^shop /^a {NETWORK} md5", []),
        (f"host /^shop /^a {NETWORK} reject", ["host all all 192.0.2.0/24 reject"]),
    ],
)
def test_rule_is_translated_or_fails_closed(source: str, expected: list[str]) -> None:
    assert render_rules([rule(source)], ROLES).splitlines()[3:] == expected


def test_role_of_hasys_reaches_only_console_and_only_locally() -> None:
    assert render_rules([], ROLES).splitlines() == [
        "local pgbouncer hasys trust",
        "host all hasys 0.0.0.0/0 reject",
        "host all hasys ::/0 reject",
    ]
    assert render_users(ROLES).splitlines() == ['"hasys" ""', '"app" "SCRAM-SHA-256$a"', '"o""hara" "md5b"']


def test_first_general_rule_decides_whether_pooler_is_admitted() -> None:
    specific, other = rule(f"host shop app {NETWORK} md5"), rule("host all all fd00::/ffff:: md5")
    closing, added = rule("host all all all reject"), rule(f"hostssl all all {NETWORK} scram-sha-256")
    assert find_rule_for_pooler([specific, other], "192.0.2.11") is None
    assert find_rule_for_pooler([specific, other, added], "192.0.2.11") is added
    assert find_rule_for_pooler([specific, closing, added], "192.0.2.11") is closing
