"""A manager and two fallback notifiers in virtual time: each alert is sent once, whichever of them is alive."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, cast

import pytest

from hasys.api.schema.errors import Denied
from hasys.manager.calls import Asker
from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.notifier.coordinator import MANAGER, Coordinator
from hasys.manager.notifier.peers import query_peer, serve_peers
from hasys.manager.notifier.process import FallbackNotifier
from hasys.manager.notifier.protocol import Invitation, parse_token, seal, unseal
from hasys.manager.notifier.registry import Registry
from hasys.manager.notifier.service import Notifiers
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.unit.manager.statuses import with_majority, without_majority
from tests.unit.manager.telling.happenings import event
from tests.unit.manager.telling.world import World, mail

pytestmark = pytest.mark.anyio
NOTIFIERS = ("n1", "n2")
FAILED = "[Critical] web failed - factory"


class Senders:
    """The three processes. Those in ``dead`` neither run nor answer, and replay the cluster's events when revived."""

    def __init__(self, directory: Path, template: Path) -> None:
        self.home = Home(directory / "manager")
        (self.home.clusters / "c1").mkdir(parents=True)
        for file in (self.home.clusters / "c1/client.yaml", self.home.clusters / "c1/ca.crt", self.home.page_address):
            file.write_text("https://manager")
        self.registry = Registry(self.home)
        self.invitations = {name: self.registry.invite(name, "", "", 7444) for name in NOTIFIERS}
        self.directories = {name: directory / (name or "manager") for name in (MANAGER, *NOTIFIERS)}
        self.worlds: dict[str, World] = {}
        for name, own in self.directories.items():
            own.mkdir(exist_ok=True)
            self.worlds[name] = World(Database(f"sqlite:///{shutil.copy(template, own)}"), own)
        self.manager = self.worlds[MANAGER]
        self.notifiers: dict[str, FallbackNotifier] = {}
        self.dead: set[str] = set()
        self.peers_connected = True
        self._events: list[objects.Event] = []

    async def start(self, name: str) -> None:
        world = self.worlds[name]
        await world.start()
        clusters = cast(Any, world.clusters)
        if name == MANAGER:
            coordinator = Coordinator(MANAGER, world.teller, clusters, lambda: world.monotonic)
            self._service = Notifiers(self.registry, coordinator, world.book, clusters)
        else:
            self.notifiers[name] = FallbackNotifier(
                self.directories[name], self.invitations[name], world.teller, clusters[0], lambda: world.monotonic
            )
        self.dead.discard(name)
        await world.tell(*self._events)

    def show(self, status: api.StatusResponse) -> None:
        for world in self.worlds.values():
            world.clusters[0].status = status

    async def happen(self, reason: str) -> None:
        self._events.append(event(reason, self.manager.now))
        for name in self.worlds.keys() - self.dead:
            await self.worlds[name].tell(self._events[-1])

    async def sync(self, invitation: Invitation, state: pb.SenderState) -> pb.SyncResponse:
        content = seal(invitation.key, pb.SyncRequest(nonce="1", state=state))
        answer = await self._service.sync(pb.Sealed(cluster="c1", name=invitation.name, content=content), Asker(""))
        opened = unseal(invitation.key, answer.content, pb.SyncResponse)
        assert opened is not None
        return opened

    async def run(self, seconds: int) -> list[tuple[str, str]]:
        """Return the sender and the subject of each message that was sent."""
        for _ in range(seconds):
            for name, world in self.worlds.items():
                if name in self.dead:
                    world.now, world.monotonic = world.now + 1, world.monotonic + 1
                else:
                    await world.pass_time(1)
            alive = [(name, one) for name, one in self.notifiers.items() if name not in self.dead]
            for name, notifier in alive:
                if MANAGER in self.dead:
                    notifier.on_failure("no answer")
                else:
                    notifier.on_answer(
                        await self.sync(self.invitations[name], notifier.state()), self.manager.monotonic
                    )
                for other, peer in alive if self.peers_connected else ():
                    if other != name:
                        notifier.coordinator.learn(peer.state(), self.manager.monotonic)
                await notifier.save()
        return [(name, subject) for name, world in self.worlds.items() for subject in world.subjects()]


@pytest.fixture
async def senders(new_database: Path, tmp_path: Path) -> AsyncIterator[Senders]:
    made = Senders(tmp_path, new_database)
    made.show(with_majority())
    for name in made.worlds:
        await made.start(name)
    contact = mail()
    contact.mail.password.value = "secret"
    made.manager.book.put_contact(contact)
    made.manager.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical"))
    await made.run(6)
    yield made
    for world in made.worlds.values():
        world.database.close()


@pytest.mark.parametrize(("dead", "sender"), [((), MANAGER), ((MANAGER,), "n1"), ((MANAGER, "n1"), "n2")])
async def test_the_first_living_sender_sends_an_alert_and_the_others_do_not(
    senders: Senders, dead: tuple[str, ...], sender: str
) -> None:
    senders.dead.update(dead)
    await senders.happen("GroupFailed")
    assert await senders.run(8) == [(sender, FAILED)]
    await senders.run(6)
    for name in dead:
        await senders.start(name)
    assert await senders.run(20) == []


@pytest.mark.parametrize("delay", [1, 4, 5, 6, 9])
async def test_a_manager_that_dies_at_any_moment_loses_no_alert(senders: Senders, delay: int) -> None:
    await senders.happen("GroupFailed")
    sent = await senders.run(delay)
    senders.dead.add(MANAGER)
    assert [subject for _, subject in sent + await senders.run(15)] == [FAILED]


async def test_a_notifier_sends_what_the_manager_cannot_deliver(senders: Senders) -> None:
    senders.manager.refusal = "no route to host"
    await senders.happen("GroupFailed")
    assert await senders.run(10) == [("n1", FAILED)]
    senders.manager.refusal = ""
    assert await senders.run(40) == []


async def test_a_notifier_sends_the_events_of_a_cluster_that_the_manager_cannot_reach(senders: Senders) -> None:
    senders.manager.clusters[0].trouble = "no server answers"
    await senders.run(10)
    await senders.worlds["n1"].tell(event("GroupFailed", senders.manager.now))
    assert await senders.run(10) == [("n1", FAILED)]


async def test_notifiers_that_cannot_reach_each_other_both_send(senders: Senders) -> None:
    senders.dead.add(MANAGER)
    senders.peers_connected = False
    await senders.happen("GroupFailed")
    assert await senders.run(10) == [("n1", FAILED), ("n2", FAILED)]


async def test_a_notifier_with_outdated_rules_does_not_silence_the_next_one(senders: Senders) -> None:
    senders.dead.add("n1")
    senders.manager.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", groups=["web"]))
    await senders.run(2)
    senders.dead.add(MANAGER)
    await senders.start("n1")
    await senders.happen("RedundancyLost")
    assert [name for name, _ in await senders.run(15)] == ["n2"]


async def test_the_notifier_that_reported_an_outage_reports_its_end_even_after_a_restart(senders: Senders) -> None:
    senders.dead.update((MANAGER, "n1"))
    senders.show(without_majority("n2"))
    assert [(name, subject[:42]) for name, subject in await senders.run(10)] == [
        ("n2", "[Critical] cluster factory has no majority")
    ]
    senders.show(with_majority(term=2, epoch=2))
    for name in senders.worlds:
        await senders.start(name)
    assert await senders.run(20) == [("n2", "[OK] cluster factory has a majority again, and 1 more - factory")]


async def test_the_absence_and_the_return_of_the_manager_are_reported_once(senders: Senders) -> None:
    senders.manager.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    await senders.run(1)
    senders.dead.add(MANAGER)
    assert await senders.run(30) == [("n1", "[Warning] the web manager is unreachable from n1 - factory")]
    await senders.start(MANAGER)
    assert await senders.run(10) == [("n1", "[OK] the web manager is reachable again from n1 - factory")]


async def test_a_notifier_gets_only_the_contacts_of_its_cluster_and_none_once_it_is_revoked(senders: Senders) -> None:
    senders.manager.book.put_contact(mail("other"))
    senders.manager.book.put_rule(pb.Rule(id="r2", contacts=["other"], grade="Warning", clusters=["c2"]))
    await senders.run(1)
    key, book = senders.notifiers["n2"].peers.peer_key, senders.worlds["n1"].book
    assert {one.id: one.mail.password.value for one in book.contacts.values()} == {"kim": "secret"}
    assert not any(
        b"secret" in file.read_bytes().replace(b"secrets", b"") for file in senders.directories["n1"].iterdir()
    )
    senders.registry.revoke("n1", "")
    await senders.run(1)
    assert book.contacts == {}
    assert senders.notifiers["n2"].peers.peer_key != key


async def test_a_replaced_token_is_refused(senders: Senders) -> None:
    new = parse_token(senders.registry.invite("n1", "c1", "", 7444).token())
    assert (await senders.sync(new, pb.SenderState())).settings.contacts
    with pytest.raises(Denied, match="does not know this notifier"):
        await senders.sync(senders.invitations["n1"], pb.SenderState())
    with pytest.raises(Refused, match="not valid"):
        parse_token(new.token()[:-20])


async def test_only_a_peer_with_the_key_can_read_a_state(senders: Senders) -> None:
    key, other = (one.key for one in senders.invitations.values())
    async with await serve_peers("127.0.0.1", 0, lambda: key, lambda: pb.SenderState(name="n1")) as server:
        port = server.sockets[0].getsockname()[1]
        assert await query_peer("127.0.0.1", port, key) == pb.SenderState(name="n1")
        assert await query_peer("127.0.0.1", port, other) is None


def test_root_acts_on_the_directory_of_a_service_only_as_its_owner(tmp_path: Path) -> None:
    directory = tmp_path / "private" / "service"
    directory.mkdir(parents=True)
    directory.parent.chmod(0o700)
    owner = os.geteuid() or 61234
    os.chown(directory, owner, -1)
    program = (
        "import sys, pathlib, hasys.cli.notifier as cli; (cli._enter_as_owner(pathlib.Path(sys.argv[1])) / 'f').touch()"
    )
    subprocess.run([sys.executable, "-c", program, str(directory)], check=True)
    assert (directory / "f").stat().st_uid == owner


async def test_an_undelivered_outage_alert_is_not_discarded_when_the_manager_returns(senders: Senders) -> None:
    """The manager, the majority and the route to the mail server failed together, so the manager saw nothing."""
    senders.dead.add(MANAGER)
    for world in senders.worlds.values():
        world.refusal = "no route to host"
    senders.show(without_majority("n2"))
    await senders.run(60)
    senders.show(with_majority(term=2))
    await senders.run(15)
    for world in senders.worlds.values():
        world.refusal = ""
    await senders.start(MANAGER)
    assert any(subject.startswith("[Critical]") for _, subject in await senders.run(120))
