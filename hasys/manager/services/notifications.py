"""Who is told of what, for administrators of the manager; silences, for everybody who operates the group."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import Accounts
from hasys.manager.calls import Asker
from hasys.manager.clusters import Clusters
from hasys.manager.live import Sees
from hasys.manager.telling.book import new_id
from hasys.manager.telling.contacts import check, keep_secrets, shown
from hasys.manager.telling.outbox import MACHINES
from hasys.manager.telling.rules import check as check_rule
from hasys.manager.telling.rules import is_past
from hasys.manager.telling.teller import Teller, sign_day
from hasys.manager.telling.threads import in_thread
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound, Refused
from hasys.model.events import Grade

_Entry = TypeVar("_Entry")
_PAGE = 200
"""Deliveries in one answer."""
_MOST = 200
"""Contacts, rules and silences, each."""
_LONGEST = 366 * 86400
"""Seconds of a silence: one for ever is a rule that is switched off."""

Operates = Callable[[Asker, str, str], Awaitable[bool]]
"""May this person operate that group of that cluster?"""


class Notifications:
    """Each change is in the log of the manager."""

    def __init__(
        self,
        teller: Teller,
        clusters: Clusters,
        accounts: Accounts,
        sees: Callable[[Asker], Sees],
        operates: Operates,
    ) -> None:
        self._teller = teller
        self._book = teller.book
        self._clusters = clusters
        self._accounts = accounts
        self._sees = sees
        self._operates = operates

    async def get(self, request: pb.GetNotificationsRequest, asker: Asker) -> pb.NotificationSettings:
        made = pb.NotificationSettings(rules=self._book.rules.values())
        for contact in sorted(self._book.contacts.values(), key=lambda one: one.name):
            made.contacts.append(shown(contact))
            made.contacts[-1].trouble = self._teller.troubles.get(contact.id, "")
        return made

    # ------------------------------------------------------------ contacts
    async def put_contact(self, request: pb.Contact, asker: Asker) -> pb.NotificationSettings:
        """Add or change a contact. A new one gets a default rule."""
        new = not request.id
        contact = await self._checked(request)
        if any(one.name == contact.name and one.id != contact.id for one in self._book.contacts.values()):
            raise Refused(f"name: there is a contact {contact.name!r} already: choose another one")
        _check_room(self._book.contacts, new=new)
        if new:
            contact.id = new_id(self._teller.clock())
        self._book.alive[contact.id] = sign_day(contact, self._teller.clock())  # the first one comes at its next time
        self._book.put_contact(contact)
        for rule in _first_rules(contact) if new else ():
            rule.id = new_id(self._teller.clock())
            self._book.put_rule(rule)
        self._teller.changed(contact.id)
        return await self._saved(f"{'added' if new else 'changed'} contact {contact.name}", asker)

    async def delete_contact(self, request: pb.DeleteContactRequest, asker: Asker) -> pb.NotificationSettings:
        name = _find(self._book.contacts, request.id).name
        self._book.delete_contact(request.id)
        return await self._saved(f"deleted contact {name}", asker)

    async def test(self, request: pb.Contact, asker: Asker) -> pb.TestResponse:
        contact = await self._checked(request)
        await self._accounts.note(asker.name, f"sent a test message to {contact.name}", asker.address)
        sent, answer = await self._teller.test(contact)
        return pb.TestResponse(sent=sent, answer=answer)

    async def _checked(self, request: pb.Contact) -> pb.Contact:
        """With the secrets that are known. Raises ``Refused``."""
        made = pb.Contact()
        made.CopyFrom(request)
        made.ClearField("trouble")
        keep_secrets(made, _find(self._book.contacts, made.id) if made.id else None)
        await in_thread(lambda: check(made))  # the first look into Apprise takes a second
        return made

    # ------------------------------------------------------------ rules
    async def put_rule(self, request: pb.Rule, asker: Asker) -> pb.NotificationSettings:
        check_rule(request)
        names = [_find(self._book.contacts, contact).name for contact in request.contacts]
        rule = pb.Rule()
        rule.CopyFrom(request)
        if rule.id:
            _find(self._book.rules, rule.id)
        _check_room(self._book.rules, new=not rule.id)
        rule.id = rule.id or new_id(self._teller.clock())
        self._book.put_rule(rule)
        return await self._saved(f"set a rule: {', '.join(names)}: {rule.grade}", asker)

    async def delete_rule(self, request: pb.DeleteRuleRequest, asker: Asker) -> pb.NotificationSettings:
        _find(self._book.rules, request.id)
        self._book.delete_rule(request.id)
        return await self._saved("deleted a rule", asker)

    async def _saved(self, what: str, asker: Asker) -> pb.NotificationSettings:
        """Raises ``Unavailable`` when the disk is full: the change counts, and is written as soon as there is room."""
        await self._book.write()
        await self._accounts.note(asker.name, what, asker.address)
        return await self.get(pb.GetNotificationsRequest(), asker)

    # ------------------------------------------------------------ what became of it
    async def deliveries(self, request: pb.DeliveriesRequest, asker: Asker) -> pb.DeliveriesResponse:
        return pb.DeliveriesResponse(deliveries=await self._book.deliveries(request.before, _PAGE))

    # ------------------------------------------------------------ silences
    async def silences(self, request: pb.SilencesRequest, asker: Asker) -> pb.SilencesResponse:
        """Those of groups that he sees, and of whole clusters."""
        now, sees, every = self._teller.clock(), self._sees(asker), asker.known.administrator
        entries = sorted(self._book.silences.values(), key=lambda one: one.until.ToNanoseconds())
        seen = [one for one in entries if every or not one.group or self._is_seen(one, sees)]
        return pb.SilencesResponse(silences=[one for one in seen if not is_past(one, now)])

    def _is_seen(self, entry: pb.SilenceEntry, sees: Sees) -> bool:
        found = [(one, one.picture.group(entry.group)) for one in self._clusters if entry.cluster in ("", one.id)]
        return any(news is not None and sees(cluster, news) for cluster, news in found)

    async def silence(self, request: pb.SilenceEntry, asker: Asker) -> pb.SilencesResponse:
        await self._check_operates(request, asker)
        left = request.until.ToNanoseconds() / 1e9 - self._teller.clock()
        if not 0 < left <= _LONGEST:
            raise Refused("until: give a time in the next year: a silence without an end would be forgotten")
        if len(request.reason) > 200:
            raise Refused("reason: give 200 characters at most")
        entry = pb.SilenceEntry()
        entry.CopyFrom(request)
        if entry.id:
            await self._check_operates(_find(self._book.silences, entry.id), asker)
        _check_room(self._book.silences, new=not entry.id)
        entry.id, entry.person = entry.id or new_id(self._teller.clock()), asker.name
        self._book.put_silence(entry)
        await self._book.write()
        await self._accounts.note(asker.name, f"silenced {_place(entry)}", asker.address)
        return await self.silences(pb.SilencesRequest(), asker)

    async def end_silence(self, request: pb.EndSilenceRequest, asker: Asker) -> pb.SilencesResponse:
        entry = _find(self._book.silences, request.id)
        await self._check_operates(entry, asker)
        self._book.delete_silence(entry.id)
        await self._book.write()
        await self._accounts.note(asker.name, f"ended the silence of {_place(entry)}", asker.address)
        return await self.silences(pb.SilencesRequest(), asker)

    async def _check_operates(self, entry: pb.SilenceEntry, asker: Asker) -> None:
        """Raises ``Denied``. A whole cluster concerns groups of others: that is for administrators of the manager."""
        if asker.known.administrator:
            return
        if not entry.cluster or not entry.group:
            raise Denied("only administrators of the manager may silence more than one group: name a group")
        self._clusters.find(entry.cluster)
        if not await self._operates(asker, entry.cluster, entry.group):
            raise Denied(f"{asker.name} may not silence {entry.group}: that is for those who may operate it")


def _first_rules(contact: pb.Contact) -> list[pb.Rule]:
    """Return the rules of a new contact. Users get warnings at any hour, because the next failure after a lost node or
    a failover is an outage. Other systems get every event."""
    kind = contact.WhichOneof("way")
    if kind == "heartbeat":
        return []
    return [pb.Rule(contacts=[contact.id], grade=str(Grade.NORMAL if kind in MACHINES else Grade.WARNING))]


def _place(entry: pb.SilenceEntry) -> str:
    return "/".join(part for part in (entry.cluster, entry.group) if part) or "everything"


def _check_room(known: Mapping[str, object], *, new: bool) -> None:
    if new and len(known) >= _MOST:
        raise Refused(f"there are {_MOST} already: delete one that nobody needs")


def _find(known: Mapping[str, _Entry], key: str) -> _Entry:
    """Raises ``NotFound``."""
    if key not in known:
        raise NotFound("that is not there any more: load the page anew")
    return known[key]
