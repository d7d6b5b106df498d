"""Accounts, for administrators of the manager."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from hasys.api.schema.access import Role
from hasys.manager.accounts import LINK_HOURS, Accounts, Person, spelled
from hasys.manager.calls import Asker
from hasys.manager.clusters import Cluster, Clusters
from hasys.manager.services.door import at
from hasys.manager.sessions import Sessions
from hasys.manager.signon import SignOn
from hasys.manager.v1 import manager_pb2 as pb

_PAGE = 200
"""Lines of the log in one answer."""
_USER, _GROUP = "user", "group"
_GROUPS = 50
"""Of a directory, that are offered for somebody."""


class People:
    """Each change is in the log."""

    def __init__(self, accounts: Accounts, sessions: Sessions, clusters: Clusters, sign_on: SignOn) -> None:
        self._accounts = accounts
        self._sessions = sessions
        self._clusters = clusters
        self._sign_on = sign_on

    async def list(self, request: pb.ListPeopleRequest, asker: Asker) -> pb.ListPeopleResponse:
        accounts = await self._accounts.people()
        names = _access_names(accounts)
        people = [
            pb.Person(
                name=one.name, administrator=one.administrator, locked=one.locked, invited=one.invited,
                seen=None if one.seen is None else at(one.seen),
                groups=one.groups,
                standings=[_standing(cluster, one, asker, names) for cluster in self._clusters],
            )
            for one in accounts
        ]  # fmt: skip
        without_rights = {one.name for one in people if all(standing.access for standing in one.standings)}
        warnings = [text for name, text in self._sign_on.warnings.items() if name in without_rights]
        return pb.ListPeopleResponse(people=people, trouble=self._sign_on.trouble or "".join(warnings[-1:]))

    async def put(self, request: pb.Person, asker: Asker) -> pb.ListPeopleResponse:
        name = spelled(request.name)
        old = next((one for one in await self._accounts.people() if one.name == name), None)
        new = Person(name, request.administrator, request.locked)
        await self._accounts.put(new)
        if new.locked:
            await self._sessions.end(name)
        if what := "; ".join(_changes(old, new)):
            await self._accounts.note(asker.name, what, asker.address)
        return await self.list(pb.ListPeopleRequest(), asker)

    async def delete(self, request: pb.DeletePersonRequest, asker: Asker) -> pb.ListPeopleResponse:
        await self._accounts.delete(request.name)
        await self._sessions.end(request.name)
        await self._accounts.note(asker.name, f"deleted {request.name}", asker.address)
        return await self.list(pb.ListPeopleRequest(), asker)

    async def invite(self, request: pb.InviteRequest, asker: Asker) -> pb.InviteResponse:
        token = await self._accounts.invite(request.name)
        await self._accounts.note(asker.name, f"made a link for {request.name}", asker.address)
        return pb.InviteResponse(path=f"/enter#{token}", ends=at(self._accounts.now() + LINK_HOURS * 3600))

    async def log(self, request: pb.LogRequest, asker: Asker) -> pb.LogResponse:
        rows = await self._accounts.deeds(int(request.before) if request.before.isdecimal() else 0, _PAGE + 1)
        deeds = [
            pb.Deed(id=str(r.id), time=at(r.time), person=r.person, what=r.what, address=r.address)
            for r in rows[:_PAGE]
        ]
        return pb.LogResponse(deeds=deeds, before=deeds[-1].id if len(rows) > _PAGE else "")


def _changes(old: Person | None, new: Person) -> Iterator[str]:
    """For the log."""
    if old is None:
        yield f"added {new.name}"
    before = old or Person(new.name)
    if new.administrator != before.administrator:
        yield f"made {new.name} administrator" if new.administrator else f"took administration from {new.name}"
    if new.locked != before.locked:
        yield f"locked {new.name}" if new.locked else f"unlocked {new.name}"


def _standing(cluster: Cluster, person: Person, asker: Asker, names: Mapping[tuple[str, str], str]) -> pb.Standing:
    """Groups that the asker does not see show nowhere, here neither."""
    his, seen = cluster.rights(person), cluster.rights(asker.known)
    made = pb.Standing(cluster=cluster.id)
    if his.everywhere > Role.NOBODY:
        made.role = str(his.everywhere)
    made.groups.update(
        {name: str(role) for name, role in his.groups.items() if role > his.everywhere and seen.sees(name)}
    )
    if his.anywhere == Role.NOBODY:
        free = partial(cluster.picture.free_name, "Access")
        made.access = free(names[_USER, person.name])
        made.directory.update({group: free(names[_GROUP, group]) for group in person.groups[:_GROUPS]})
    return made


def _access_names(people: Sequence[Person]) -> dict[tuple[str, str], str]:
    """Propose a name for the Access object of each user and directory group, keyed by kind and name.

    Applying an object replaces the one of the same name, and an administrator may copy several commands before running
    any. So two subjects must never be offered the same name.
    """
    subjects = {(_USER, one.name) for one in people} | {(_GROUP, group) for one in people for group in one.groups}
    plain = {subject: re.sub(r"[^a-z0-9]+", "-", subject[1].lower())[:50].strip("-") for subject in subjects}
    uses = Counter(plain.values())
    names = {}
    for (kind, name), label in plain.items():
        digest = hashlib.sha256(f"{kind} {name}".encode("utf-8", "replace")).hexdigest()[:8]
        names[kind, name] = label if label and name.isascii() and uses[label] == 1 else f"{label or kind}-{digest}"
    return names
