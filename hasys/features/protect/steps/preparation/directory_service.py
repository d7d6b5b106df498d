"""Connect a Standby to the source's directory service, or explain how to.

Only lookups through nslcd are copied. sssd and winbind need an account for each machine, and PAM decides who
may log in to the Standby, which is left to the administrator.
"""

import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.comparison import user_lookup
from hasys.comparison.config_text import find_paths, significant_lines
from hasys.comparison.machine import Machine
from hasys.comparison.user_lookup import NSLCD_FILE, NSSWITCH_FILE
from hasys.features.protect.steps.preparation.blueprint import USER, Account, Blueprint, Entry, list_names
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.model.coded_messages import concat, msg
from hasys.model.difference_rules import advise_connecting, describe_lookup_gap
from hasys.model.service_protection import Findings
from hasys.node.programs import systemctl
from hasys.util import commands
from hasys.util.files import PUBLIC_MODE, read_regular, replace_file

UNIT = user_lookup.DAEMONS["ldap"]
_PACKAGES = ("nslcd", "libnss-ldapd", "nss-pam-ldapd")
_MACHINE_CREDENTIALS = ("krb5_ccname", "sasl_mech", "tls_key")
_TIMEOUT_SECONDS = 30.0


def add_client(files: FileSurvey, machine: Machine, units: Collection[str]) -> tuple[str, ...]:
    """Add the source's configuration of nslcd if it suits another machine, and return the packages that read it."""
    lines, parts = significant_lines(machine.read_text(NSLCD_FILE)), user_lookup.describe(machine)
    if (
        user_lookup.find_directories(machine) != {"ldap"}
        or UNIT not in parts
        or "pam_ldap.so" in parts
        or (user_lookup.asks_only_loopback(machine, "ldap") and not user_lookup.is_served_here(machine, units))
        or any(line.startswith(_MACHINE_CREDENTIALS) for line in lines)
    ):
        return ()
    files.add_tree(NSLCD_FILE, package=_PACKAGES[0], is_required=False)
    for path in find_paths("\n".join(line for line in lines if line.startswith("tls_cacertfile"))):
        files.add_if_missing(path)
    return _PACKAGES


def without_unused_client(blueprint: Blueprint, machine: Machine, installed: Collection[str]) -> Blueprint:
    """Leave out nslcd and its password if this machine has another client of a directory, which stays as it is."""
    if (
        not blueprint.user_lookup
        or UNIT in blueprint.needs.units
        or any(name in installed for name in _PACKAGES)
        or not user_lookup.find_directories(machine)
    ):
        return blueprint
    packages = tuple(package for package in blueprint.software.packages if package.name not in _PACKAGES)
    entries = tuple(entry for entry in blueprint.entries if entry.path != NSLCD_FILE)
    return replace(blueprint, software=replace(blueprint.software, packages=packages), entries=entries)


@dataclass(frozen=True, slots=True)
class LookupPlan:
    """How this machine differs from the source in the way in which it looks up users."""

    blueprint: Blueprint
    node: str
    lacking: tuple[str, ...]
    connects: bool
    """Whether the preparation closes that gap."""

    def describe(self) -> str:
        return msg(
            "preparation.connect_directory",
            "look up users in LDAP as {source} does, which can let them log in to this node: add ldap to "
            "/etc/nsswitch.conf, and start nslcd",
            source=self.blueprint.needs.source,
        )

    def judge(self, unknown: Sequence[Account]) -> Findings:
        """Return what the administrator must do. ``unknown`` are the directory's accounts that this machine lacks."""
        source, primary_groups = self.blueprint.needs.source, self._list_local_primary_groups()
        if self.connects or (self.blueprint.serves_directory and not self.lacking):
            unknown = [account for account in unknown if account.kind != USER and account.name in primary_groups]
        gap = describe_lookup_gap(self.lacking, self.node, source) if self.lacking and not self.connects else ""
        if not unknown:
            return Findings(warnings=(gap,) if gap else ())
        problem = msg(
            "preparation.directory_accounts_unknown",
            "this node does not find {names}, which {source} has from a directory service",
            names=list_names((account.name for account in unknown), 5), source=source,
        )  # fmt: skip
        return Findings((concat(problem, "; ", gap or advise_connecting(self.node, source)),))

    def _list_local_primary_groups(self) -> set[str]:
        """``useradd`` needs these groups before the directory answers."""
        return {account.primary_group for account in self.blueprint.accounts if account.is_local}

    @property
    def file(self) -> Path:
        """The file that :meth:`connect` edits."""
        return Path(os.path.realpath(NSSWITCH_FILE))

    def connect(self) -> None:
        """Call this after the packages and files are in place."""
        file, wanted = self.file, self.blueprint.user_lookup
        databases = [name for name in user_lookup.DATABASES if user_lookup.format_source(name, "ldap") in wanted]
        systemctl("enable", "--", UNIT)
        systemctl("restart", "--", UNIT)
        replace_file(file, os.fsencode(add_ldap(os.fsdecode(read_regular(file)), databases)), PUBLIC_MODE)
        for database in ("passwd", "group"):  # nscd may have cached that a name does not exist.
            commands.output_or_empty(["nscd", "--invalidate", database], timeout=_TIMEOUT_SECONDS)


def plan_lookup(blueprint: Blueprint, machine: Machine, node: str, new_packages: Collection[str]) -> LookupPlan:
    """Plan to connect only a machine that has no directory service of its own."""
    present = {*user_lookup.describe(machine), *blueprint.needs.units} if blueprint.user_lookup else set()
    lacking = tuple(part for part in blueprint.user_lookup if part not in present)
    connects = (
        bool(lacking)
        and _PACKAGES[0] in new_packages
        and UNIT not in blueprint.needs.units
        and any(entry.path == NSLCD_FILE for entry in blueprint.entries)
        and user_lookup.find_directories(machine) <= {"ldap"}
        and not machine.locate(NSSWITCH_FILE).path.startswith("/etc/authselect/")  # authselect would undo the edit.
    )
    return LookupPlan(blueprint, node, lacking, connects)


def add_ldap(text: str, databases: Collection[str]) -> str:
    """Return nsswitch.conf with ldap as the last source of the databases."""
    lines, missing = text.splitlines(), list(databases)
    for index, line in enumerate(lines):
        setting, mark, comment = line.partition("#")
        name, _, sources = setting.strip().partition(":")
        if name in missing:
            missing.remove(name)
            if "ldap" not in sources.split():
                lines[index] = f"{setting.rstrip()} ldap {mark}{comment}".rstrip()
    return "\n".join((*lines, *(f"{name}: files ldap" for name in missing), ""))


def with_numeric_owners(entries: Sequence[Entry], unknown: Sequence[Account]) -> tuple[Entry, ...]:
    """Return the entries with the IDs of those owners whose names this machine cannot look up."""
    users = {account.name: str(account.id) for account in unknown if account.kind == USER}
    groups = {account.name: str(account.id) for account in unknown if account.kind != USER}
    return tuple(
        entry._replace(user=users.get(entry.user, entry.user), group=groups.get(entry.group, entry.group))
        for entry in entries
    )
