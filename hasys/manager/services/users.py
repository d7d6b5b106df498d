"""The ``People`` service, with which manager administrators manage user accounts and read the audit log."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from hasys.api.schema.user_roles import Role
from hasys.manager.auth.accounts import LINK_VALIDITY_HOURS, AccountStore, User, normalize_name
from hasys.manager.auth.password_policy import PasswordRule
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.auth.sso import SingleSignOn
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.manager.revocation import ScheduleRevoker
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.login import timestamp_from_seconds
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, join_texts, msg

_PAGE_SIZE = 200
"""The maximum number of audit entries in one response."""
_USER, _GROUP = "user", "group"
_MAX_SUGGESTED_GROUPS = 50
"""The maximum number of a user's directory groups for which an Access object is suggested."""


class People:
    """Manages user accounts and records each change in the audit log."""

    def __init__(
        self, accounts: AccountStore, sessions: SessionStore, clusters: ClusterRegistry, sign_on: SingleSignOn
    ) -> None:
        self._accounts = accounts
        self._sessions = sessions
        self._clusters = clusters
        self._sign_on = sign_on
        self.revoker = ScheduleRevoker(accounts, clusters)

    async def list(self, request: pb.ListPeopleRequest, requester: Requester) -> pb.ListPeopleResponse:
        """Return all users with their roles in each cluster."""
        accounts = await self._accounts.list_users()
        names = _suggest_access_names(accounts)
        users = [
            pb.Person(
                name=user.name, administrator=user.administrator, locked=user.locked, invited=user.passwordless,
                seen=None if user.last_login is None else timestamp_from_seconds(user.last_login),
                groups=user.groups, second_factor=user.has_second_factor,
                standings=[_cluster_roles(cluster, user, requester, names) for cluster in self._clusters],
            )
            for user in accounts
        ]  # fmt: skip
        without_rights = {user.name for user in users if all(status.access for status in user.standings)}
        warnings = [text for name, text in self._sign_on.warnings.items() if name in without_rights]
        error = self._sign_on.error or (warnings[-1] if warnings else "")
        error = join_texts("; ", filter(None, (self.revoker.warning, error)))
        return pb.ListPeopleResponse(people=users, trouble=error, codes=encode_codes(error))

    async def put(self, request: pb.Person, requester: Requester) -> pb.ListPeopleResponse:
        """Create an account, or change its flags. Locking an account ends its sessions and scheduled moves."""
        name = normalize_name(request.name)
        old = next((user for user in await self._accounts.list_users() if user.name == name), None)
        new = User(name, request.administrator, request.locked)
        await self._accounts.put(new, create_only=request.create_only)
        if new.locked:
            await self._sessions.revoke(name)
        if action := join_texts("; ", _describe_account_changes(old, new)):
            await self._accounts.audit(requester.name, action, requester.address)
        if old is not None and (new.locked or (old.administrator and not new.administrator)):
            await self.revoker.check(after_revocation=True)
        return await self.list(pb.ListPeopleRequest(), requester)

    async def delete(self, request: pb.DeletePersonRequest, requester: Requester) -> pb.ListPeopleResponse:
        await self._accounts.delete(request.name)
        await self._sessions.revoke(request.name)
        await self._accounts.audit(
            requester.name, msg("audit.user_deleted", "deleted the user {user}", user=request.name), requester.address
        )
        await self.revoker.check(after_revocation=True)
        return await self.list(pb.ListPeopleRequest(), requester)

    async def invite(self, request: pb.InviteRequest, requester: Requester) -> pb.InviteResponse:
        """Create a one-time link with which a user sets a new password."""
        token = await self._accounts.invite(request.name)
        await self._accounts.audit(
            requester.name,
            msg("audit.link_created", "created a one-time link for {user}", user=request.name),
            requester.address,
        )
        return pb.InviteResponse(
            path=f"/enter#{token}", ends=timestamp_from_seconds(self._accounts.now() + LINK_VALIDITY_HOURS * 3600)
        )

    async def set_password_rule(self, request: pb.PasswordRule, requester: Requester) -> pb.PasswordRule:
        rule = PasswordRule(request.min_length, tuple(dict.fromkeys(request.required)))
        await self._accounts.set_password_rule(rule)
        action = msg(
            "audit.password_rule_set",
            "set the password rule: at least {limit} characters, required classes: {names}",
            limit=rule.min_length,
            names=", ".join(rule.required) or "-",
        )
        await self._accounts.audit(requester.name, action, requester.address)
        return pb.PasswordRule(min_length=rule.min_length, required=rule.required)

    async def log(self, request: pb.LogRequest, requester: Requester) -> pb.LogResponse:
        """Return one page of the audit log, newest first."""
        rows = await self._accounts.audit_entries(
            int(request.before) if request.before.isdecimal() else 0, _PAGE_SIZE + 1
        )
        entries = [
            pb.Deed(
                id=str(row.id),
                time=timestamp_from_seconds(row.time),
                person=row.person,
                what=row.what,
                address=row.address,
            )
            for row in rows[:_PAGE_SIZE]
        ]
        return pb.LogResponse(deeds=entries, before=entries[-1].id if len(rows) > _PAGE_SIZE else "")


def _describe_account_changes(old: User | None, new: User) -> Iterator[str]:
    """Yield the audit log text for each difference between two versions of an account."""
    if old is None:
        yield msg("audit.user_added", "added the user {user}", user=new.name)
    before = old or User(new.name)
    if new.administrator != before.administrator:
        yield (
            msg("audit.administrator_granted", "made {user} an administrator", user=new.name)
            if new.administrator
            else msg("audit.administrator_revoked", "revoked the administrator rights of {user}", user=new.name)
        )
    if new.locked != before.locked:
        yield (
            msg("audit.user_locked", "locked the user {user}", user=new.name)
            if new.locked
            else msg("audit.user_unlocked", "unlocked the user {user}", user=new.name)
        )


def _cluster_roles(
    cluster: WatchedCluster, user: User, requester: Requester, names: Mapping[tuple[str, str], str]
) -> pb.Standing:
    """Return a user's roles in a cluster. For a user without a role, suggest names for Access objects.

    Groups that the requester may not see are omitted, as they are everywhere else.
    """
    rights, requester_rights = cluster.rights(user), cluster.rights(requester.current_user)
    status = pb.Standing(cluster=cluster.id)
    if rights.global_role > Role.NOBODY:
        status.role = str(rights.global_role)
    status.groups.update(
        {
            name: str(role)
            for name, role in rights.group_roles.items()
            if role > rights.global_role and requester_rights.can_view(name)
        }
    )
    if rights.highest_role == Role.NOBODY:
        unused_name = partial(cluster.state.unused_object_name, "Access")
        status.access = unused_name(names[_USER, user.name])
        status.directory.update(
            {group: unused_name(names[_GROUP, group]) for group in user.groups[:_MAX_SUGGESTED_GROUPS]}
        )
    return status


def _suggest_access_names(users: Sequence[User]) -> dict[tuple[str, str], str]:
    """Propose a name for the Access object of each user and directory group, keyed by kind and name.

    Applying an object replaces the one of the same name, and an administrator may copy several commands before running
    any. So two subjects must never be offered the same name.
    """
    subjects = {(_USER, user.name) for user in users} | {(_GROUP, group) for user in users for group in user.groups}
    slugs = {subject: re.sub(r"[^a-z0-9]+", "-", subject[1].lower())[:50].strip("-") for subject in subjects}
    uses = Counter(slugs.values())
    names = {}
    for (kind, name), label in slugs.items():
        digest = hashlib.sha256(f"{kind} {name}".encode("utf-8", "replace")).hexdigest()[:8]
        names[kind, name] = label if label and name.isascii() and uses[label] == 1 else f"{label or kind}-{digest}"
    return names
