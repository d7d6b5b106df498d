"""Give this machine the users and groups of the source."""

import grp
import pwd
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path

from hasys.comparison.machine import Accounts
from hasys.features.protect.steps.preparation.blueprint import GROUP, USER, Account, list_names
from hasys.features.protect.steps.preparation.journal import Move
from hasys.model.coded_messages import msg
from hasys.model.service_protection import FIRST_LOGIN_ID
from hasys.util import commands
from hasys.util.files import read_or_empty

TIMEOUT_SECONDS = 120.0
_FIXED_IDS = (0, 65534)
_DYNAMIC_IDS = range(61184, 65520)
_ADMINISTRATOR_GROUPS = frozenset(("root", "sudo", "wheel", "admin", "docker", "lxd", "disk", "shadow"))


def describe_accounts(users: Iterable[str], groups: Iterable[str]) -> list[Account]:
    """Return those of the accounts that exist here, and the groups of the users. The groups come first."""
    local_users, local_groups, shadow = map(_read_table, ("passwd", "group", "shadow"))
    found, names = list[Account](), set(groups)
    for name in sorted(users):
        if (membership := Accounts().user(name)) is not None and membership.uid:
            user, (primary, *others), secret = pwd.getpwnam(name), membership.groups, shadow.get(name, [])
            names.update(membership.groups)
            found.append(
                Account(
                    USER, name, user.pw_uid, is_local=name in local_users, primary_group=primary, groups=tuple(others),
                    comment=user.pw_gecos, home=user.pw_dir, shell=user.pw_shell, password="".join(secret[1:2]),
                    expires="".join(secret[7:8]),
                )
            )  # fmt: skip
    for name in sorted(names, reverse=True):
        if gid := Accounts().group_id(name):
            found.insert(0, Account(GROUP, name, gid, is_local=name in local_groups))
    return [account for account in found if account.is_local or account.id not in _DYNAMIC_IDS]


def describe_existing(wanted: Sequence[Account]) -> list[Account]:
    """Return the local accounts, and those of a directory service that have a wanted name or ID."""
    names = {USER: set(_read_table("passwd")), GROUP: set(_read_table("group"))}
    for account in wanted:
        names[account.kind].add(account.name)
        with suppress(KeyError):
            names[account.kind].add(
                pwd.getpwuid(account.id).pw_name if account.kind == USER else grp.getgrgid(account.id).gr_name
            )
    return describe_accounts(names[USER], names[GROUP])


def _read_table(name: str) -> dict[str, list[str]]:
    rows = (line.split(":") for line in read_or_empty(Path("/etc", name)).decode(errors="surrogateescape").split("\n"))
    return {row[0]: row for row in rows if len(row) > 2}


def label(kind: str, name: str) -> str:
    if kind == USER:
        return msg("protect.user", t"user {name}")
    return msg("protect.group", t"group {name}")


@dataclass(slots=True)
class AccountPlan:
    """The changes to the accounts, in their order."""

    evictions: list[Move] = field(default_factory=list)
    """The moves that free the needed IDs."""
    corrections: list[Move] = field(default_factory=list)
    created: list[Account] = field(default_factory=list)
    memberships: dict[str, list[str]] = field(default_factory=dict)
    passwords: list[Account] = field(default_factory=list)
    unknown: list[Account] = field(default_factory=list)
    """The accounts of a directory service that this machine does not find. They are never created."""
    obstacles: list[str] = field(default_factory=list)

    @property
    def moves(self) -> list[Move]:
        """The overall change of each account that gets another ID."""
        moves = {(move.kind, move.name): move for move in self.evictions}
        for move in self.corrections:
            moves[move.kind, move.name] = replace(moves.get((move.kind, move.name), move), new=move.new)
        return list(moves.values())

    def describe(self) -> Iterator[str]:
        for move in self.moves:
            yield msg(
                "preparation.renumber",
                "change the ID of {account} and its files from {old} to {new}",
                account=label(move.kind, move.name),
                old=move.old,
                new=move.new,
            )
        if groups := [f"{account.name} ({account.id})" for account in self.created if account.kind == GROUP]:
            yield msg("preparation.create_groups", "create the groups {names}", names=list_names(groups))
        if users := [f"{account.name} ({account.id})" for account in self.created if account.kind == USER]:
            yield msg("preparation.create_users", "create the users {names}", names=list_names(users))
        joined = [(user, group) for user, groups in self.memberships.items() for group in groups]
        # It goes without saying that a new user belongs to the group of the same name.
        obvious = {(item.name, item.name) for item in self.created if item.kind == USER}
        joined = [pair for pair in joined if pair not in obvious or pair[1] in _ADMINISTRATOR_GROUPS]
        for group in sorted({group for _, group in joined}):
            names = list_names(user for user, other in joined if other == group)
            if group in _ADMINISTRATOR_GROUPS:
                yield msg(
                    "preparation.join_privileged",
                    t"add {names} to the group {group}, which gives administrative rights",
                )
            else:
                yield msg("preparation.join", t"add {names} to the group {group}")
        if self.passwords:
            names = list_names(account.name for account in self.passwords)
            yield msg("preparation.copy_passwords", t"copy the passwords of {names}")


def plan_accounts(
    wanted: Sequence[Account], existing: Sequence[Account], avoided: Collection[int], unfinished: Collection[str] = ()
) -> AccountPlan:
    """Plan the changes. No account moves to an ``avoided`` ID. An earlier run has created the ``unfinished`` users."""
    plan, by_name = AccountPlan(), {(account.kind, account.name): account for account in existing}
    taken = {*avoided, *(account.id for account in (*wanted, *existing))}
    evicted: dict[Account, int] = {}

    def allocate(like: int) -> int:
        # Debian allocates system IDs upwards from 100, and systemd and Red Hat downwards from 999.
        numbers = chain(range(500, FIRST_LOGIN_ID) if like < FIRST_LOGIN_ID else (), range(30000, 60000))
        taken.add(number := next(number for number in numbers if number not in taken))
        return number

    aliases = {(account.kind, account.name, account.id) for account in wanted}
    for account in wanted:
        current = by_name.get((account.kind, account.name))
        if current is not None and (current.id == account.id or not account.needs_same_id):
            continue
        holders = [
            other
            for other in existing
            if (other.kind, other.id) == (account.kind, account.id)
            and (other.kind, other.name, other.id) not in aliases
        ]
        affected = [*holders, *filter(None, [current])] if account.needs_same_id else []
        if not account.is_local:
            if affected:
                plan.obstacles.append(_describe_conflict(account, affected[0]))
            else:
                plan.unknown.append(account)
            continue
        if len(holders) > 1 or any(not a.is_local or a.id in _FIXED_IDS for a in affected):
            plan.obstacles.append(
                msg(
                    "preparation.account_not_local",
                    "{account} needs the ID {id}, but the name or the ID belongs to a directory service or to the "
                    "system; give it that ID on this node yourself",
                    account=label(account.kind, account.name),
                    id=account.id,
                )
            )
            continue
        if account.needs_same_id:
            evicted |= {holder: allocate(holder.id) for holder in holders}
        if current is not None:
            plan.corrections.append(Move(account.kind, account.name, current.id, account.id))
        else:
            is_free = account.needs_same_id or not holders
            plan.created.append(account if is_free else replace(account, id=allocate(account.id)))
    plan.evictions = [Move(holder.kind, holder.name, holder.id, number) for holder, number in evicted.items()]
    plan.corrections = [replace(m, old=evicted.get(by_name[m.kind, m.name], m.old)) for m in plan.corrections]
    unknown_groups = {account.name for account in plan.unknown if account.kind == GROUP}
    for user in (account for account in wanted if account.kind == USER and account.is_local):
        known = replace(user, groups=tuple(name for name in user.groups if name not in unknown_groups))
        _plan_user(plan, known, by_name.get((USER, user.name)), is_unfinished=user.name in unfinished)
    return plan


def _describe_conflict(account: Account, other: Account) -> str:
    return msg(
        "preparation.directory_account_conflict",
        "{account} has the ID {id} in the directory service, but this node has {other} with the ID {other_id}; remove "
        "or renumber that account if it is local, and otherwise map the directory's IDs as on the other node",
        account=label(account.kind, account.name), id=account.id, other=other.name, other_id=other.id,
    )  # fmt: skip


def _plan_user(plan: AccountPlan, user: Account, current: Account | None, *, is_unfinished: bool) -> None:
    present = (current.primary_group, *current.groups) if current else (user.primary_group,)
    if lacking := [name for name in (user.primary_group, *user.groups) if name not in present]:
        plan.memberships[user.name] = lacking
    password = current.password if current else "!"
    is_ours = current is None or is_unfinished or (user.shares_password and current.is_local)
    if is_ours and user.password and password != user.password and (password + user.password).strip("!*"):
        plan.passwords.append(user)


def creation_command(account: Account) -> list[str]:
    system = ["--system"] if account.id < FIRST_LOGIN_ID else []
    if account.kind == GROUP:
        return ["groupadd", *system, "--non-unique", "--gid", str(account.id), "--", account.name]
    return [
        *("useradd", *system, "--non-unique", "--uid", str(account.id), "--gid", account.primary_group),
        *("--no-create-home", "--home-dir", account.home or "/", "--shell", account.shell),
        *("--comment", account.comment, "--expiredate", account.expires, "--", account.name),
    ]


def create_accounts(plan: AccountPlan) -> None:
    """Carry out everything after the moves."""
    for account in plan.created:
        commands.run(creation_command(account), timeout=TIMEOUT_SECONDS)
    for user, groups in plan.memberships.items():
        commands.run(["usermod", "--append", "--groups", ",".join(groups), "--", user], timeout=TIMEOUT_SECONDS)
    if plan.passwords:  # A command line would show the hashes to every user.
        lines = "".join(f"{account.name}:{account.password}\n" for account in plan.passwords)
        commands.run(["chpasswd", "--encrypted"], stdin=lines.encode(), timeout=TIMEOUT_SECONDS)
