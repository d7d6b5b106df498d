"""Tests that each alert is sent once, whichever of the manager and two fallback notifiers are alive.

All three senders run in virtual time.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from hasys.api.schema.errors import Denied
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifier.manager_and_peer_connections import query_peer, serve_peers, sync_with_manager
from hasys.manager.notifier.manager_endpoint import Notifiers
from hasys.manager.notifier.process import FallbackNotifier
from hasys.manager.notifier.protocol import Invitation, parse_token, seal, unseal
from hasys.manager.notifier.registry import NotifierRegistry
from hasys.manager.notifier.sender_selection import MANAGER_SENDER, SenderCoordinator
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.event_builders import event
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact
from tests.support.manager.statuses import with_majority, without_majority
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
NOTIFIERS = ("n1", "n2")
FAILED = "[Critical] web failed - factory"
UNREACHABLE = "[Warning] the web manager is unreachable from n1 - factory"
MANAGER_ADDRESS = "192.0.2.13"


class Senders:
    """The manager and its two fallback notifiers.

    A sender in ``dead`` neither runs nor responds. When it is started again, it replays the cluster's events.
    """

    def __init__(self, directory: Path, template: Path) -> None:
        self.data_directory = DataDirectory(directory / "manager")
        (self.data_directory.clusters_dir / "c1").mkdir(parents=True)
        for file in (
            self.data_directory.clusters_dir / "c1/client.yaml",
            self.data_directory.clusters_dir / "c1/ca.crt",
            self.data_directory.url_file,
        ):
            file.write_text(f"https://{MANAGER_ADDRESS}:7443")
        self.registry = NotifierRegistry(self.data_directory)
        self.invitations = {name: self.registry.invite(name, "", "", 7444) for name in NOTIFIERS}
        self.directories = {name: directory / (name or "manager") for name in (MANAGER_SENDER, *NOTIFIERS)}
        self.harnesses: dict[str, NotificationHarness] = {}
        for name, sender_dir in self.directories.items():
            sender_dir.mkdir(exist_ok=True)
            self.harnesses[name] = NotificationHarness(
                Database(f"sqlite:///{shutil.copy(template, sender_dir)}"), sender_dir
            )
        self.manager = self.harnesses[MANAGER_SENDER]
        self.notifiers: dict[str, FallbackNotifier] = {}
        self.dead: set[str] = set()
        self.peers_connected = True
        self._events: list[objects.Event] = []

    async def start(self, name: str) -> None:
        harness = self.harnesses[name]
        await harness.start()
        clusters = harness.clusters
        if name == MANAGER_SENDER:
            coordinator = SenderCoordinator(MANAGER_SENDER, harness.dispatcher, clusters, lambda: harness.monotonic)
            self.service = Notifiers(self.registry, coordinator, harness.store, clusters)
        else:
            self.notifiers[name] = FallbackNotifier(
                self.directories[name],
                self.invitations[name],
                harness.dispatcher,
                harness.cluster,
                lambda: harness.monotonic,
            )
        self.dead.discard(name)
        await harness.publish(*self._events)

    def set_status(self, status: api.StatusResponse) -> None:
        for harness in self.harnesses.values():
            harness.cluster.status = status

    async def publish(self, reason: str, node: str = "n1", actor: str = "") -> None:
        """Deliver a new event to every sender that is alive."""
        self._events.append(event(reason, self.manager.now, node=node))
        self._events[-1].actor = actor
        for name in self.harnesses.keys() - self.dead:
            await self.harnesses[name].publish(self._events[-1])

    async def sync(self, invitation: Invitation, state: pb.SenderState) -> pb.SyncResponse:
        content = seal(invitation.key, pb.SyncRequest(nonce="1", state=state))
        response = await self.service.sync(
            pb.Sealed(cluster="c1", name=invitation.name, content=content), Requester("")
        )
        unsealed = unseal(invitation.key, response.content, pb.SyncResponse)
        assert unsealed is not None
        return unsealed

    async def run(self, seconds: int) -> list[tuple[str, str]]:
        """Advance virtual time by ``seconds``. Return the sender and the subject of each message that was sent."""
        for _ in range(seconds):
            for name, harness in self.harnesses.items():
                if name in self.dead:
                    harness.now, harness.monotonic = harness.now + 1, harness.monotonic + 1
                else:
                    await harness.advance(1)
            alive = [(name, process) for name, process in self.notifiers.items() if name not in self.dead]
            for name, notifier in alive:
                if MANAGER_SENDER in self.dead:
                    notifier.on_manager_failure("no answer")
                else:
                    notifier.on_manager_response(
                        await self.sync(self.invitations[name], notifier.state()), self.manager.monotonic
                    )
                for other, peer in alive if self.peers_connected else ():
                    if other != name:
                        notifier.coordinator.record_peer_state(peer.state(), self.manager.monotonic)
                await notifier.save_peers_and_checkpoint()
        return [(name, subject) for name, harness in self.harnesses.items() for subject in harness.take_subjects()]


@pytest.fixture
async def senders(template_database: Path, tmp_path: Path) -> AsyncIterator[Senders]:
    result = Senders(tmp_path, template_database)
    result.set_status(with_majority())
    for name in result.harnesses:
        await result.start(name)
    contact = mail_contact()
    contact.mail.password.value = "swordfish"
    result.manager.store.put_contact(contact)
    result.manager.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical"))
    await result.run(6)
    yield result
    for harness in result.harnesses.values():
        harness.database.close()


@pytest.mark.parametrize(
    ("dead", "sender"), [((), MANAGER_SENDER), ((MANAGER_SENDER,), "n1"), ((MANAGER_SENDER, "n1"), "n2")]
)
async def test_only_first_live_sender_sends_alert(senders: Senders, dead: tuple[str, ...], sender: str) -> None:
    senders.dead.update(dead)
    await senders.publish("GroupFailed")
    assert await senders.run(8) == [(sender, FAILED)]
    await senders.run(6)
    for name in dead:
        await senders.start(name)
    assert await senders.run(20) == []


@pytest.mark.parametrize("delay", [1, 4, 5, 6, 9])
async def test_no_alert_is_lost_when_manager_dies_at_any_point(senders: Senders, delay: int) -> None:
    await senders.publish("GroupFailed")
    sent = await senders.run(delay)
    senders.dead.add(MANAGER_SENDER)
    assert [subject for _, subject in sent + await senders.run(15)] == [FAILED]


async def test_notifier_sends_alert_when_manager_cannot_deliver(senders: Senders) -> None:
    senders.manager.send_error = "no route to host"
    await senders.publish("GroupFailed")
    assert await senders.run(10) == [("n1", FAILED)]
    senders.manager.send_error = ""
    assert await senders.run(40) == []


async def test_notifier_sends_alert_when_manager_cannot_reach_cluster(senders: Senders) -> None:
    senders.manager.cluster.error = "no server answers"
    await senders.run(10)
    await senders.harnesses["n1"].publish(event("GroupFailed", senders.manager.now))
    assert await senders.run(10) == [("n1", FAILED)]


async def test_both_notifiers_send_when_partitioned_from_each_other(senders: Senders) -> None:
    senders.dead.add(MANAGER_SENDER)
    senders.peers_connected = False
    await senders.publish("GroupFailed")
    assert await senders.run(10) == [("n1", FAILED), ("n2", FAILED)]


async def test_notifier_with_outdated_rules_does_not_suppress_next_notifier(senders: Senders) -> None:
    senders.dead.add("n1")
    senders.manager.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", groups=["web"]))
    await senders.run(2)
    senders.dead.add(MANAGER_SENDER)
    await senders.start("n1")
    await senders.publish("RedundancyLost")
    assert [name for name, _ in await senders.run(15)] == ["n2"]


async def test_notifier_that_reported_outage_reports_recovery_after_restart(senders: Senders) -> None:
    senders.dead.update((MANAGER_SENDER, "n1"))
    senders.set_status(without_majority("n2"))
    assert [(name, subject[:42]) for name, subject in await senders.run(10)] == [
        ("n2", "[Critical] cluster factory has no majority")
    ]
    senders.set_status(with_majority(term=2, epoch=2))
    for name in senders.harnesses:
        await senders.start(name)
    assert await senders.run(20) == [
        ("n2", "[OK] cluster factory has a majority again. web is running on n1. - factory")
    ]


async def test_notifier_that_reported_an_outage_also_says_that_redundancy_is_missing(senders: Senders) -> None:
    senders.manager.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", groups=["web"]))
    await senders.run(1)
    senders.dead.add(MANAGER_SENDER)
    senders.set_status(without_majority("n1"))
    await senders.run(30)
    senders.set_status(status := with_majority(term=2, epoch=2))
    status.groups[0].nodes["n2"] = "NotReady"
    await senders.start(MANAGER_SENDER)
    assert await senders.run(80) == [("n1", "[Warning] web is running on n1, but is not redundant - factory")]
    status.groups[0].redundant = True
    assert await senders.run(10) == [("n1", "[OK] web on n1 is redundant again - factory")]


async def test_manager_outage_and_return_are_each_reported_once(senders: Senders) -> None:
    senders.manager.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    await senders.run(1)
    senders.dead.add(MANAGER_SENDER)
    assert await senders.run(30) == [("n1", UNREACHABLE)]
    await senders.start(MANAGER_SENDER)
    assert await senders.run(10) == [("n1", "[OK] the web manager is reachable again from n1 - factory")]


async def _shut_down_with_manager(senders: Senders, node: str) -> None:
    """Announce the shutdown of a node, and stop the manager, which runs on n3."""
    senders.manager.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    status = with_majority()
    status.nodes.add(name="n3", state="Ready", addresses=[MANAGER_ADDRESS])
    senders.set_status(status)
    await senders.run(1)
    senders.dead.add(MANAGER_SENDER)
    await senders.publish("NodeDrained", node, actor=f"agent/{node}")


async def test_graceful_reboot_of_the_managers_server_is_not_reported(senders: Senders) -> None:
    await _shut_down_with_manager(senders, "n3")
    assert await senders.run(180) == []
    await senders.publish("NodeReady", "n3")
    assert await senders.run(30) == []
    await senders.start(MANAGER_SENDER)
    assert await senders.run(10) == []
    senders.dead.add(MANAGER_SENDER)
    assert await senders.run(30) == [("n1", UNREACHABLE)]


@pytest.mark.parametrize(("node", "returns", "limit"), [("n1", False, 20), ("n3", True, 120), ("n3", False, 900)])
async def test_manager_is_reported_once_no_shutdown_explains_its_absence(
    senders: Senders, node: str, returns: bool, limit: int
) -> None:
    await _shut_down_with_manager(senders, node)
    await senders.run(1)
    if returns:
        await senders.publish("NodeReady", node)
    assert await senders.run(limit - 5) == []
    assert await senders.run(15) == [("n1", UNREACHABLE)]


async def test_notifier_gets_only_contacts_of_its_cluster_and_none_when_revoked(senders: Senders) -> None:
    senders.manager.store.put_contact(mail_contact("other"))
    senders.manager.store.put_rule(pb.Rule(id="r2", contacts=["other"], grade="Warning", clusters=["c2"]))
    await senders.run(1)
    key, store = senders.notifiers["n2"].peers.peer_key, senders.harnesses["n1"].store
    assert {contact.id: contact.mail.password.value for contact in store.contacts.values()} == {"kim": "swordfish"}
    assert not any(b"swordfish" in file.read_bytes() for file in senders.directories["n1"].iterdir())
    senders.registry.revoke("n1", "")
    await senders.run(1)
    assert store.contacts == {}
    assert senders.notifiers["n2"].peers.peer_key != key


async def test_notifier_gets_only_the_secrets_that_it_can_encrypt(
    senders: Senders, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, invitation = senders.manager.store, senders.invitations["n1"]
    store.put_contact(pb.Contact(id="sms", http=pb.HttpTemplate(secret=pb.Secret(value="api-key"))))
    store.put_contact(pb.Contact(id="agent", command=pb.AlertCommand(secret=pb.Secret(value="db-password"))))
    store.put_rule(pb.Rule(id="r2", contacts=["sms", "agent"], grade="Warning"))
    secrets = [b"swordfish", b"api-key", b"db-password"]

    to_old = await senders.sync(invitation, pb.SenderState())  # Like version 0.3, this request lists no channels.
    assert [secret for secret in secrets if secret in to_old.SerializeToString()] == [b"swordfish"]

    monkeypatch.setattr(
        "hasys.manager.notifier.manager_and_peer_connections.call_manager",
        lambda url, method, request: asyncio.run(senders.service.sync(request, Requester(""))).content,
    )
    to_current = await asyncio.to_thread(sync_with_manager, invitation, pb.SenderState())
    assert all(secret in to_current.SerializeToString() for secret in secrets)
    assert len(to_old.settings.contacts) == len(to_current.settings.contacts)


async def test_replaced_token_is_refused(senders: Senders) -> None:
    new = parse_token(senders.registry.invite("n1", "c1", "", 7444).token())
    assert (await senders.sync(new, pb.SenderState())).settings.contacts
    with pytest.raises(Denied, match=pattern("fallback_notifier.not_registered")):
        await senders.sync(senders.invitations["n1"], pb.SenderState())
    with pytest.raises(Refused, match=pattern("fallback_notifier.token_invalid")):
        parse_token(new.token()[:-20])


async def test_peer_state_is_readable_only_with_peer_key(senders: Senders) -> None:
    key, other = (invitation.key for invitation in senders.invitations.values())
    async with await serve_peers("127.0.0.1", 0, lambda: key, lambda: pb.SenderState(name="n1")) as server:
        port = server.sockets[0].getsockname()[1]
        assert await query_peer("127.0.0.1", port, key) == pb.SenderState(name="n1")
        assert await query_peer("127.0.0.1", port, other) is None


def test_root_switches_to_owner_before_using_service_directory(tmp_path: Path) -> None:
    directory = tmp_path / "private" / "service"
    directory.mkdir(parents=True)
    directory.parent.chmod(0o700)
    owner = os.geteuid() or 61234
    os.chown(directory, owner, -1)
    program = (
        "import sys, pathlib, hasys.manager.commands.notifier as cli; "
        "(cli._switch_user_to_directory_owner(pathlib.Path(sys.argv[1])) / 'f').touch()"
    )
    subprocess.run([sys.executable, "-c", program, str(directory)], check=True)
    assert (directory / "f").stat().st_uid == owner


async def test_undelivered_outage_alert_is_kept_when_manager_returns(senders: Senders) -> None:
    """The manager, the quorum and the route to the mail server fail together, so the manager misses the outage."""
    senders.dead.add(MANAGER_SENDER)
    for harness in senders.harnesses.values():
        harness.send_error = "no route to host"
    senders.set_status(without_majority("n2"))
    await senders.run(60)
    senders.set_status(with_majority(term=2))
    await senders.run(15)
    for harness in senders.harnesses.values():
        harness.send_error = ""
    await senders.start(MANAGER_SENDER)
    assert any(subject.startswith("[Critical]") for _, subject in await senders.run(120))
