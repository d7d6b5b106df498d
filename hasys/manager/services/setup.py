"""The ``Setup`` service, through which ``hasys manager alerts`` changes a running manager."""

import asyncio
from contextlib import suppress
from functools import partial

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.data_directory import DataDirectory
from hasys.manager.notifications.contacts import check_contact
from hasys.manager.notifications.rules import check_rule
from hasys.manager.notifications.send_threads import run_in_thread
from hasys.manager.notifications.state import NotificationState
from hasys.manager.notifier.protocol import PEER_PORT, derive_setup_key, seal, unseal
from hasys.manager.notifier.registry import NotifierRegistry
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.notifications import Notifications
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

_MAX_REQUEST_AGE_SECONDS = 60
_COMMAND_USER = User("hasys manager", administrator=True)


class Setup:
    """Serves root on the manager's machine, who has no account and may act before the first administrator exists."""

    def __init__(
        self,
        data_dir: DataDirectory,
        notifications: Notifications,
        store: NotificationState,
        clusters: ClusterRegistry,
        accounts: AccountStore,
    ) -> None:
        self._data_dir = data_dir
        self._registry = NotifierRegistry(data_dir)
        self._notifications = notifications
        self._store = store
        self._clusters = clusters
        self._accounts = accounts

    async def alerts(self, sealed: pb.Sealed, requester: Requester) -> pb.Sealed:
        key, request = "", None
        with suppress(OSError):
            key = await asyncio.to_thread(derive_setup_key, self._data_dir.path)
            request = unseal(key, sealed.content, pb.AlertSetupRequest, _MAX_REQUEST_AGE_SECONDS)
        if request is None:
            raise Denied(msg("alert_setup.denied", "only root on the web manager's machine may set up alerts this way"))
        await self._clusters.follow_joined_clusters()  # The command may have enrolled the manager a moment ago.
        cluster, response = self._clusters.find(request.cluster).id, pb.AlertSetupResponse()
        root = Requester(requester.address, user=_COMMAND_USER)
        if request.HasField("contact"):
            await self._put_mail_contact(request.contact, root)
        elif request.HasField("inherited"):
            await self._inherit(request.inherited, cluster, request.url, root)
        elif request.invite:
            invitation = await asyncio.to_thread(self._registry.invite, request.invite, cluster, request.url, PEER_PORT)
            response.token = invitation.token()
            action = msg("audit.notifier_invited", "invited a fallback notifier on {node}", node=request.invite)
            await self._accounts.audit(root.name, action, root.address)
        elif request.revoke:
            await asyncio.to_thread(self._registry.revoke, request.revoke, cluster)
            action = msg("audit.notifier_revoked", "revoked the fallback notifier on {node}", node=request.revoke)
            await self._accounts.audit(root.name, action, root.address)
        elif request.test:
            contacts = self._store.alerted_contacts(cluster)
            results = await asyncio.gather(*(self._notifications.test(contact, root) for contact in contacts))
            for contact, result in zip(contacts, results, strict=True):
                response.tests[contact.name].CopyFrom(result)
        for contact in self._store.alerted_contacts(cluster):
            response.contacts.extend(contact.mail.recipients or [contact.name])
        notifiers = await asyncio.to_thread(self._registry.statuses)
        response.notifiers.extend(notifier.name for notifier in notifiers if notifier.cluster == cluster)
        return pb.Sealed(content=seal(key, response))

    async def _inherit(self, settings: pb.NotifierSettings, cluster: str, url: str, root: Requester) -> None:
        """Add the contacts whose names are free, with their rules. Nothing is added unless all of them are valid."""
        names = {contact.name for contact in self._store.contacts.values()}
        contacts = [
            item for item in settings.contacts if item.name not in names and item.id not in self._store.contacts
        ]
        for contact in contacts:
            contact.page = contact.page and url
            await run_in_thread(partial(check_contact, contact))
        for rule in settings.rules:
            check_rule(rule)
        shared = [contact for contact in contacts if contact.mail.shared]
        if shared and self._store.mail_server is None:
            server = pb.MailServer(mail=shared[0].mail, authority=shared[0].authority)
            await self._notifications.put_mail_server(server, root)
        else:
            for contact in shared:  # It keeps its own server.
                contact.mail.shared = False
        for contact in contacts:
            self._store.put_contact(contact)
        for rule in settings.rules:
            rule.contacts[:] = [contact.id for contact in contacts if contact.id in rule.contacts]
            rule.clusters[:] = [cluster] if rule.clusters else []
            if rule.contacts and rule.id not in self._store.rules:
                self._store.put_rule(rule)
        await self._store.flush()
        for contact in contacts:
            action = msg("audit.contact_added", "added contact {contact}", contact=contact.name)
            await self._accounts.audit(root.name, action, root.address)

    async def _put_mail_contact(self, new: pb.Contact, root: Requester) -> None:
        """Add or update a contact. Its server becomes the shared one, unless that would affect other contacts."""
        contact = pb.Contact()
        contact.CopyFrom(next((old for old in self._store.contacts.values() if old.name == new.name), new))
        recipients = dict.fromkeys((*contact.mail.recipients, *new.mail.recipients))
        contact.mail.CopyFrom(new.mail)
        contact.mail.recipients[:] = list(recipients)
        contact.authority, contact.off = new.authority, False
        users = [user.name for user in self._store.contacts_of_mail_server()]
        if not new.mail.shared and (self._store.mail_server is None or users == [new.name]):
            await self._notifications.put_mail_server(pb.MailServer(mail=new.mail, authority=new.authority), root)
            contact.mail.shared = True
        await self._notifications.put_contact(contact, root)
