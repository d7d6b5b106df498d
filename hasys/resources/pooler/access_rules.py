"""Translate the roles and pg_hba.conf of the primary into the authentication files of PgBouncer.

The server sees the pooler's address instead of the client's, so PgBouncer must apply the rules. It supports only a part
of their syntax, and ignores a line that it cannot parse, even if that line rejects. The translation therefore writes
only plain rules, and never admits a client that the server would reject.

PgBouncer's ``auth_query`` is not used. Before version 1.20 it runs in the client's database, so it needs a superuser
session that an unauthenticated client can configure, or a function in every database of the user.
"""

import ipaddress
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hasys.resources.postgresql.settings import ROLE

_ANY_ADDRESS = ("0.0.0.0/0", "::/0")
_CONNECTION_TYPES = {"host": "host", "hostssl": "hostssl", "hostnossl": "hostnossl", "hostnogssenc": "host"}
_METHODS = {"scram-sha-256": "scram-sha-256", "md5": "md5", "password": "md5", "trust": "md5"}
"""PgBouncer's method for each method that admits a client with a password. Its ``md5`` uses SCRAM where it can.

``trust`` needs a password too, because PgBouncer logs in to the server with the client's proof of that password.
"""
_SAME_ROLE = ("samerole", "samegroup")


@dataclass(frozen=True, slots=True)
class Role:
    """A role that may log in with a password."""

    name: str
    verifier: str
    member_of: Sequence[str] = ()
    """The roles of which it is a direct or indirect member, including itself."""


@dataclass(frozen=True, slots=True)
class Rule:
    """One row of ``pg_hba_file_rules``."""

    type: str
    databases: Sequence[str]
    users: Sequence[str]
    address: str | None
    netmask: str | None
    method: str
    options: Sequence[str] | None = None

    @property
    def pooler_method(self) -> str:
        """The method that PgBouncer uses for this rule. It is ``reject`` if PgBouncer cannot make the same checks."""
        return "reject" if self.options else _METHODS.get(self.method, "reject")

    @property
    def networks(self) -> Sequence[str] | None:
        """The networks that the rule matches, or None if it has a host name or a keyword such as ``samenet``."""
        if self.address == "all":
            return _ANY_ADDRESS
        if self.address is None or self.netmask is None:
            return None
        mask = ipaddress.ip_address(self.netmask)
        bits = f"{int(mask):0{mask.max_prefixlen}b}"
        if "01" in bits:  # A mask with gaps has no prefix length.
            return None
        return (str(ipaddress.ip_network((self.address, bits.count("1")), strict=False)),)


def render_users(roles: Sequence[Role]) -> str:
    """Return the content of ``auth_file``. The entry of ``hasys`` is for the console, and has no password."""
    entries = [(ROLE, ""), *((role.name, role.verifier) for role in _client_roles(roles))]
    return "".join(f"{quote_name(name)} {quote_name(verifier)}\n" for name, verifier in entries)


def render_rules(rules: Sequence[Rule], roles: Sequence[Role]) -> str:
    """Return the content of ``auth_hba_file``."""
    lines = [f"local pgbouncer {ROLE} trust", *(f"host all {ROLE} {network} reject" for network in _ANY_ADDRESS)]
    lines += [line for rule in rules for line in _translate(rule, _client_roles(roles))]
    return "".join(f"{line}\n" for line in lines)


def find_rule_for_pooler(rules: Sequence[Rule], address: str) -> Rule | None:
    """Return the first rule that matches TLS connections from ``address`` for all roles and databases."""
    source = ipaddress.ip_address(address.partition("%")[0])
    for rule in rules:
        if _CONNECTION_TYPES.get(rule.type) in ("host", "hostssl") and "all" in rule.databases and "all" in rule.users:
            if rule.networks is None:
                if rule.pooler_method != "reject":  # The node may be configured by its host name.
                    return rule
            elif any(source in ipaddress.ip_network(network) for network in rule.networks):
                return rule
    return None


def _client_roles(roles: Sequence[Role]) -> list[Role]:
    return [role for role in roles if role.name != ROLE and (role.name + role.verifier).isprintable()]


def _translate(rule: Rule, roles: Sequence[Role]) -> Iterator[str]:
    """Yield the lines for one rule. A part that cannot be evaluated matches everything if the rule rejects."""
    if rule.type not in _CONNECTION_TYPES or list(rule.users) == [ROLE]:
        return
    rejects = rule.pooler_method == "reject"
    for database, user in _expand_names(rule, roles, rejects):
        for network in rule.networks or (_ANY_ADDRESS if rejects else ()):
            yield f"{_CONNECTION_TYPES[rule.type]} {database} {user} {network} {rule.pooler_method}"


def _expand_names(rule: Rule, roles: Sequence[Role], rejects: bool) -> Iterator[tuple[str, str]]:
    """Yield the database and the user of each line that replaces the lists of a rule."""
    matched: dict[str, Sequence[Role]] = {}
    for name in rule.users:
        if name == "all" or (_is_pattern(name) and rejects):
            matched["all"] = roles
        elif not _is_pattern(name):
            members = (role for role in roles if name in (role.name, *(f"+{group}" for group in role.member_of)))
            matched |= {quote_name(role.name): (role,) for role in members}
    for database in rule.databases:
        for user, members_of_user in matched.items():
            if database in _SAME_ROLE:
                pairs = ((group, role.name) for role in members_of_user for group in role.member_of)
                yield from ((quote_name(group), quote_name(name)) for group, name in pairs if group.isprintable())
            elif database in ("all", "sameuser"):
                yield database, user
            elif _is_pattern(database):
                yield from [("all", user)] * rejects
            elif database != "replication":
                yield quote_name(database), user


def _is_pattern(name: str) -> bool:
    """Return whether a name is a regular expression, or cannot be written to a file of PgBouncer."""
    return name.startswith("/") or not name.isprintable()


def quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
