"""The ``Notifications`` service: contacts, rules, deliveries and silences."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial

from hasys.api.schema.errors import Denied
from hasys.api.schema.prose_fields import set_prose
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.live_updates import GroupFilter
from hasys.manager.notifications.channels.command import list_programs
from hasys.manager.notifications.contacts import (
    check_contact,
    check_mail_server,
    keep_unchanged_secrets,
    use_mail_server,
    without_secrets,
)
from hasys.manager.notifications.dispatcher import Dispatcher, daily_report_date
from hasys.manager.notifications.outbox import MACHINE_CHANNELS
from hasys.manager.notifications.rules import check_rule as check_rule
from hasys.manager.notifications.rules import is_silence_expired
from hasys.manager.notifications.send_threads import run_in_thread
from hasys.manager.notifications.state import new_id
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.model.event_catalog import Severity

_ENTRY_NOT_FOUND = msg("notification.entry_not_found", "this entry no longer exists; reload the page")
_PAGE_SIZE = 200
"""The maximum number of deliveries in one response."""
_MAX_ENTRIES = 200
"""The maximum number of contacts, of rules and of silences."""
_MAX_SILENCE_SECONDS = 366 * 86400
"""The longest allowed silence. To stop notifications permanently, a user disables the rule."""

OperatorCheck = Callable[[Requester, str, str], Awaitable[bool]]
"""Returns whether a requester may operate a group. The arguments are the requester, the cluster ID and the group."""


class Notifications:
    """Manages the notification settings and records each change in the audit log.

    Contacts and rules are for manager administrators. A group can also be silenced by its operators.
    """

    def __init__(
        self,
        dispatcher: Dispatcher,
        clusters: ClusterRegistry,
        accounts: AccountStore,
        filter_for: Callable[[Requester], GroupFilter],
        can_operate: OperatorCheck,
        list_notifiers: Callable[[], Iterable[pb.NotifierStatus]] = tuple,
    ) -> None:
        self._list_notifiers = list_notifiers
        self._dispatcher = dispatcher
        self._store = dispatcher.store
        self._clusters = clusters
        self._accounts = accounts
        self._filter_for = filter_for
        self._can_operate = can_operate

    async def get(self, request: pb.GetNotificationsRequest, requester: Requester) -> pb.NotificationSettings:
        """Return all rules, and all contacts without their secrets."""
        programs, notifiers = await asyncio.to_thread(lambda: (list_programs(), self._list_notifiers()))
        settings = pb.NotificationSettings(rules=self._store.rules.values(), programs=programs, notifiers=notifiers)
        for contact in sorted(self._store.contacts.values(), key=lambda contact: contact.name):
            settings.contacts.append(without_secrets(contact))
            set_prose(settings.contacts[-1], trouble=self._dispatcher.contact_errors.get(contact.id, ""))
        if (server := self._store.mail_server) is not None:
            settings.mail_server.CopyFrom(pb.MailServer(mail=without_secrets(server).mail, authority=server.authority))
        return settings

    # ------------------------------------------------------------ contacts
    async def put_contact(self, request: pb.Contact, requester: Requester) -> pb.NotificationSettings:
        """Add or change a contact. A new one gets a default rule."""
        is_new = not request.id
        contact = await self._validated_contact(request)
        if any(other.name == contact.name and other.id != contact.id for other in self._store.contacts.values()):
            raise Refused(
                msg(
                    "contact.name_taken",
                    "name: a contact named {contact!r} already exists; choose another name",
                    contact=contact.name,
                )
            )
        _check_entry_count_limit(self._store.contacts, is_new=is_new)
        if is_new:
            contact.id = new_id(self._dispatcher.clock())
        # the first daily report is sent at its next scheduled time
        self._store.last_daily[contact.id] = daily_report_date(contact, self._dispatcher.clock())
        self._store.put_contact(contact)
        for rule in _default_contact_rules(contact) if is_new else ():
            rule.id = new_id(self._dispatcher.clock())
            self._store.put_rule(rule)
        self._dispatcher.on_contact_changed(contact.id)
        return await self._commit(
            (
                msg("audit.contact_added", "added contact {contact}", contact=contact.name)
                if is_new
                else msg("audit.contact_changed", "changed contact {contact}", contact=contact.name)
            ),
            requester,
        )

    async def delete_contact(self, request: pb.DeleteContactRequest, requester: Requester) -> pb.NotificationSettings:
        name = _get_entry(self._store.contacts, request.id).name
        self._store.delete_contact(request.id)
        return await self._commit(msg("audit.contact_deleted", "deleted contact {contact}", contact=name), requester)

    async def test(self, request: pb.Contact, requester: Requester) -> pb.TestResponse:
        """Send a test message to a contact, which does not have to be saved yet."""
        contact = await self._validated_contact(request)
        await self._accounts.audit(
            requester.name,
            msg("audit.test_message_sent", "sent a test message to {contact}", contact=contact.name),
            requester.address,
        )
        sent, answer = await self._dispatcher.send_test(contact)
        return pb.TestResponse(sent=sent, answer=answer, codes=encode_codes(answer))

    async def _validated_contact(self, request: pb.Contact) -> pb.Contact:
        """Return a validated copy of the contact with its stored secrets filled in. Raises ``Refused``."""
        contact = pb.Contact()
        contact.CopyFrom(request)
        set_prose(contact, trouble="")
        # The form of the mail server tests its values as a contact without an ID.
        stored = _get_entry(self._store.contacts, contact.id) if contact.id else self._store.mail_server
        if not contact.mail.shared:
            keep_unchanged_secrets(contact, stored)
        elif self._store.mail_server is not None:
            use_mail_server(contact, self._store.mail_server)
        else:
            raise Refused(msg("contact.no_mail_server", "no shared mail server is set; set one first"))
        await run_in_thread(lambda: check_contact(contact))  # the first use of Apprise takes a second
        return contact

    # ------------------------------------------------------------ the shared mail server
    async def put_mail_server(self, request: pb.MailServer, requester: Requester) -> pb.NotificationSettings:
        server = pb.Contact(mail=request.mail, authority=request.authority)
        server.mail.ClearField("recipients")
        server.mail.ClearField("shared")
        keep_unchanged_secrets(server, self._store.mail_server)
        await run_in_thread(lambda: check_mail_server(server))
        self._store.put_mail_server(server)
        for contact in self._store.contacts_of_mail_server():
            self._dispatcher.on_contact_changed(contact.id)
        return await self._commit(msg("audit.mail_server_set", t"set the mail server {server.mail.server}"), requester)

    async def delete_mail_server(
        self, request: pb.DeleteMailServerRequest, requester: Requester
    ) -> pb.NotificationSettings:
        if names := sorted(contact.name for contact in self._store.contacts_of_mail_server()):
            raise Conflict(
                msg(
                    "contact.mail_server_in_use",
                    "these contacts use the mail server: {names}; change or delete them first",
                    names=", ".join(names),
                )
            )
        self._store.delete_mail_server()
        return await self._commit(msg("audit.mail_server_deleted", "deleted the mail server"), requester)

    # ------------------------------------------------------------ rules
    async def put_rule(self, request: pb.Rule, requester: Requester) -> pb.NotificationSettings:
        check_rule(request)
        names = [_get_entry(self._store.contacts, contact).name for contact in request.contacts]
        rule = pb.Rule()
        rule.CopyFrom(request)
        if rule.id:
            _get_entry(self._store.rules, rule.id)
        _check_entry_count_limit(self._store.rules, is_new=not rule.id)
        rule.id = rule.id or new_id(self._dispatcher.clock())
        self._store.put_rule(rule)
        return await self._commit(
            msg(
                "audit.rule_set",
                "set a rule for {names} with severity {severity}",
                names=", ".join(names),
                severity=rule.grade,
            ),
            requester,
        )

    async def delete_rule(self, request: pb.DeleteRuleRequest, requester: Requester) -> pb.NotificationSettings:
        _get_entry(self._store.rules, request.id)
        self._store.delete_rule(request.id)
        return await self._commit(msg("audit.rule_deleted", "deleted a rule"), requester)

    async def _commit(self, action: str, requester: Requester) -> pb.NotificationSettings:
        """Persist a change, record it in the audit log and return the new settings.

        Raises ``Unavailable`` if the disk is full. The change still takes effect and is written as soon as there is
        free space.
        """
        await self._store.flush()
        await self._accounts.audit(requester.name, action, requester.address)
        return await self.get(pb.GetNotificationsRequest(), requester)

    # ------------------------------------------------------------ deliveries
    async def deliveries(self, request: pb.DeliveriesRequest, requester: Requester) -> pb.DeliveriesResponse:
        return pb.DeliveriesResponse(deliveries=await self._store.deliveries(request.before, _PAGE_SIZE))

    # ------------------------------------------------------------ silences
    async def silences(self, request: pb.SilencesRequest, requester: Requester) -> pb.SilencesResponse:
        """Return the active silences of whole clusters and of the groups that the user may see."""
        now, can_see, is_administrator = (
            self._dispatcher.clock(),
            self._filter_for(requester),
            requester.current_user.administrator,
        )
        entries = sorted(self._store.silences.values(), key=lambda entry: entry.until.ToNanoseconds())
        visible = (
            entries
            if is_administrator
            else [shown for entry in entries if (shown := self._filter_silence(entry, can_see))]
        )
        return pb.SilencesResponse(silences=[entry for entry in visible if not is_silence_expired(entry, now)])

    def _filter_silence(self, entry: pb.SilenceEntry, can_see: GroupFilter) -> pb.SilenceEntry | None:
        """Return the silence without hidden names, or None if it covers nothing that the user may see."""
        shown, is_visible = pb.SilenceEntry(), not entry.cluster and not entry.group
        shown.CopyFrom(entry)
        for cluster in self._clusters:
            if entry.cluster in ("", cluster.id):
                visibility = cluster.state.visibility(partial(can_see, cluster))
                covered = [entry.group] if entry.group else ["", *visibility.list_groups()]
                is_visible |= any(map(visibility.can_view, covered))
                redact = visibility.redact_group_text if entry.group else visibility.redact_shared_text
                shown.reason = redact(shown.reason)
        return shown if is_visible else None

    def _find_silence(self, key: str, requester: Requester) -> pb.SilenceEntry:
        """Return a silence. Raises ``NotFound`` also for a hidden one, because a refusal would name its group."""
        entry = _get_entry(self._store.silences, key)
        if requester.current_user.administrator or self._filter_silence(entry, self._filter_for(requester)):
            return entry
        raise NotFound(_ENTRY_NOT_FOUND)

    async def silence(self, request: pb.SilenceEntry, requester: Requester) -> pb.SilencesResponse:
        """Add or change a silence."""
        await self._authorize_silence(request, requester)
        remaining = request.until.ToNanoseconds() / 1e9 - self._dispatcher.clock()
        if not 0 < remaining <= _MAX_SILENCE_SECONDS:
            raise Refused(
                msg(
                    "silence.end_invalid",
                    "until: must be a time within the next year, so that the silence is not forgotten",
                )
            )
        if len(request.reason) > 200:
            raise Refused(msg("silence.reason_too_long", "reason: must be at most 200 characters"))
        entry = pb.SilenceEntry()
        entry.CopyFrom(request)
        if entry.id:
            await self._authorize_silence(self._find_silence(entry.id, requester), requester)
        _check_entry_count_limit(self._store.silences, is_new=not entry.id)
        entry.id, entry.person = entry.id or new_id(self._dispatcher.clock()), requester.name
        self._store.put_silence(entry)
        await self._store.flush()
        if scope := _silence_audit_scope(entry):
            action = msg("audit.silence_set", t"silenced notifications for {scope}")
        else:
            action = msg("audit.silence_set_everywhere", "silenced all notifications")
        await self._accounts.audit(requester.name, action, requester.address)
        return await self.silences(pb.SilencesRequest(), requester)

    async def end_silence(self, request: pb.EndSilenceRequest, requester: Requester) -> pb.SilencesResponse:
        entry = self._find_silence(request.id, requester)
        await self._authorize_silence(entry, requester)
        self._store.delete_silence(entry.id)
        await self._store.flush()
        if scope := _silence_audit_scope(entry):
            action = msg("audit.silence_ended", t"ended the silence of {scope}")
        else:
            action = msg("audit.silence_ended_everywhere", "ended the silence of all notifications")
        await self._accounts.audit(requester.name, action, requester.address)
        return await self.silences(pb.SilencesRequest(), requester)

    async def _authorize_silence(self, entry: pb.SilenceEntry, requester: Requester) -> None:
        """Raise ``Denied`` unless the requester may manage this silence.

        Only manager administrators may silence more than one group, because that affects the groups of other users.
        """
        if requester.current_user.administrator:
            return
        if not entry.cluster or not entry.group:
            raise Denied(
                msg(
                    "silence.group_required",
                    "only administrators of the web manager may silence more than one group; specify a group",
                )
            )
        self._clusters.find(entry.cluster)
        if not await self._can_operate(requester, entry.cluster, entry.group):
            raise Denied(
                msg(
                    "silence.denied",
                    "{user} may not silence {group}; the Operator role for the group is required",
                    user=requester.name,
                    group=entry.group,
                )
            )


def _default_contact_rules(contact: pb.Contact) -> list[pb.Rule]:
    """Return the rules of a new contact.

    Users get warnings at any hour, because the next failure after a lost node or a failover is an outage. Other systems
    get every event.
    """
    kind = contact.WhichOneof("way")
    if kind == "heartbeat":
        return []
    return [
        pb.Rule(contacts=[contact.id], grade=str(Severity.NORMAL if kind in MACHINE_CHANNELS else Severity.WARNING))
    ]


def _silence_audit_scope(entry: pb.SilenceEntry) -> str:
    """Return the cluster and group of a silence for the audit log, or "" if the silence applies to all clusters."""
    return "/".join(part for part in (entry.cluster, entry.group) if part)


def _check_entry_count_limit(entries: Mapping[str, object], *, is_new: bool) -> None:
    if is_new and len(entries) >= _MAX_ENTRIES:
        raise Refused(
            msg(
                "notification.too_many_entries",
                "the limit of {limit} entries has been reached; delete an unused one",
                limit=_MAX_ENTRIES,
            )
        )


def _get_entry[Entry](entries: Mapping[str, Entry], key: str) -> Entry:
    """Return the entry with this ID. Raises ``NotFound``."""
    if key not in entries:
        raise NotFound(_ENTRY_NOT_FOUND)
    return entries[key]
