"""Tests of renewals and CA replacements over real TLS. Each member has its own files, and threads for its processes."""

import asyncio
import itertools
import shutil
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.api.client import load_context
from hasys.api.join import certificate_channel as channel
from hasys.api.schema.user_roles import Role
from hasys.api.server.call_context import CommandWriter, service_methods
from hasys.api.server.maintenance_service import MaintenanceService
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates import helper, pki, renewal
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.ca_replacement import CaReplacement
from hasys.node.certificates.issuer import Issuer
from hasys.node.certificates.self_renewal import renew_own_certificates
from hasys.node.membership.leave import was_removed
from hasys.portable import files as portable_files
from hasys.store.log.connections import TlsContexts
from hasys.store.log.shutdown_reasons import NodeReplaced
from hasys.store.log.transport import Transport, TransportCallbacks
from hasys.store.member_list_resolution import MemberRegistry
from hasys.util.credentials import Credentials
from hasys.util.tls import NO_CHECK_TIME, tls_context
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manager_enrollment import manager_object
from tests.support.aged_certificates import days_left, set_days_left
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message, pattern
from tests.support.ports import free_subnet

NAMES = ("n1", "n2", "w")


class Members:
    """The servers n1 and n2, which have the CA key, and the witness w."""

    def __init__(self, hasys: Run, root: Path) -> None:
        network, self.root, self.original = free_subnet(), root, root / "original"
        options = [f"--{'witness' if n == 'w' else 'node'}={n}={network}.{i}" for i, n in enumerate(NAMES, 1)]
        assert hasys("init", "--cluster", "shop", *options, "--save-to", self.original).exit_code == 0
        for name in NAMES:
            for part in (name,) if name == "w" else (name, "ca", "client"):
                shutil.copytree(self.original / part, root / name / part)
        self.configs = {name: load(root / name / name) for name in NAMES}
        self.listed = {name: config.me for name, config in self.configs.items()}
        self.ca = root / "n1" / "ca"
        self.unreachable: set[str] = set()
        self.silent: set[str] = set()
        self.absent_state = "Silent"
        self.managers: list[pb.Object] = []
        self._store: SimulatedCluster | None = None
        self.listeners = {n: socket.create_server((m.addresses[0], m.raft_port)) for n, m in self.listed.items()}
        for name in NAMES:
            threading.Thread(target=self._serve, args=(name,), daemon=True).start()

    def _serve(self, name: str) -> None:
        server = channel.ChannelServer(self.configs[name], lambda: [*self.listed.values()])
        with suppress(OSError), self.listeners[name] as listener:
            while True:
                connection, source = listener.accept()
                connection.close() if name in self.unreachable else server.accept(connection, source[0])

    def files(self, name: str) -> Credentials:
        return Credentials.in_directory(self.root / name / name, "node")

    def renew(self, name: str) -> None:
        renew_own_certificates(self.configs[name], lambda: self.configs[name].members)

    def replace_ca(self, host: str = "n1", *, force: bool = False) -> str:
        issuer, lines = Issuer(CaDirectory(self.root / host / "ca"), is_manual=True), list[str]()

        async def run() -> None:
            client = (await self._prepare_store()).client
            client.context = load_context(self.root / host / "client")
            await CaReplacement(client, issuer, lines.append, force=force).run(host)

        asyncio.run(run())
        return "\n".join(lines)

    async def _prepare_store(self) -> SimulatedCluster:
        """Return the cluster's store. n1 leads it, and sees the members as the test has described them."""
        store = self._store = self._store or SimulatedCluster(is_idle=True)
        engine, heard = store.engine, frozenset(self.listed.keys() - self.silent)
        engine.stores, engine.live_voters = tuple(self.listed.values()), lambda: heard
        engine.status = lambda: replace(type(engine).status(engine), connected=tuple(heard))
        engine.learners = lambda: frozenset(self.silent if self.absent_state == "Joining" else ())
        parts = self.configs["n1"], store.machine, store.engine
        (registry := MemberRegistry(*parts)).refresh()
        service = MaintenanceService(*parts, registry, CommandWriter(store.engine, "n1"), lambda: None)
        store.methods.update((method.path, method) for method in service_methods(service, "Maintenance"))
        if self.managers:
            await store.client.apply(self.managers)
        return store

    def assert_all_connect(self) -> None:
        for config, server in itertools.product(self.configs.values(), NAMES):
            for client in renewal.member_credentials(config).values():
                assert connects(client, self.files(server)), (client.certificate, server)

    def assert_only_trusted_ca_is_not(self, old: bytes) -> None:
        (trusted,) = {file.read_bytes() for name in NAMES for file in (self.root / name).glob("*/ca.crt")}
        assert trusted.count(b"BEGIN") == 1
        assert trusted != old
        assert (self.ca / "ca.key").read_bytes() == (self.root / "n2/ca/ca.key").read_bytes()
        assert [*self.root.glob("*/*/*next*"), *self.root.glob("w/ca")] == []


def connects(client: Credentials, server: Credentials) -> bool:
    """Return whether a handshake with all the checks of an API connection succeeds, including those of the dates."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialing = tls_context(client.ca, client.certificate, client.key, server=False)
    accepting = tls_context(server.ca, server.certificate, server.key, server=True)
    for context in (dialing, accepting):
        context.verify_flags = ssl.VerifyFlags(int(context.verify_flags) & ~int(NO_CHECK_TIME))
    dialer, acceptor = dialing.wrap_bio(down, up), accepting.wrap_bio(up, down, server_side=True)
    try:
        for end in (dialer, acceptor, dialer):
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
        acceptor.do_handshake()
    except ssl.SSLError:
        return False
    return True


@pytest.fixture
def members(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Members]:
    monkeypatch.setattr(channel, "run_helper", helper.respond)
    created = Members(hasys, tmp_path)
    yield created
    for listener in created.listeners.values():
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("days", [300, -400])
def test_members_without_the_ca_key_get_new_keys_and_certificates(members: Members, days: int) -> None:
    shutil.rmtree(members.root / "n2" / "ca")
    files = [members.files("w").certificate, members.files("n2").certificate, members.root / "n2/client/client.crt"]
    set_days_left(members.ca, days, *files)
    before = [pki.read_certificate(file) for file in files]
    members.renew("w")
    members.renew("n2")
    for file, old in zip(files, before, strict=True):
        new = pki.read_certificate(file)
        assert (days_left(file), new.subject, [*new.extensions]) == (731, old.subject, [*old.extensions])
        assert new.public_key() != old.public_key()
        assert file.with_suffix(".key").stat().st_mode & 0o777 == 0o600
    members.assert_all_connect()


def test_cluster_that_was_off_beyond_the_end_of_its_ca_renews_everything(members: Members) -> None:
    set_days_left(members.ca, -1, *members.root.glob("*/*/*.crt"))
    assert not connects(members.files("w"), members.files("n1"))
    for name in reversed(NAMES):
        members.renew(name)
    assert {days_left(members.files(name).ca) for name in NAMES} == {3652}
    members.assert_all_connect()


def test_members_connect_while_only_some_have_the_extended_ca(members: Members) -> None:
    set_days_left(members.ca, 100, *members.root.glob("*/*/ca.crt"))
    for name in NAMES:
        members.renew(name)
        assert days_left(members.files(name).ca) == 3652
        members.assert_all_connect()


@pytest.mark.parametrize("years", [-40, -5, 5, 40])
def test_certificates_issued_under_a_wrong_clock_work_under_the_right_one(members: Members, years: int) -> None:
    wrong = time.time() + years * 365 * 86_400
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: wrong)
        members.renew("n1")
        members.replace_ca()
    members.assert_all_connect()
    assert min(days_left(members.files(name).certificate) for name in NAMES) >= 731


def test_expired_member_finds_issuers_that_its_node_yaml_lacks(members: Members) -> None:
    members.configs["w"] = replace(members.configs["w"], members=(members.listed["w"],))
    set_days_left(members.ca, -1, members.files("w").certificate)
    members.renew("w")
    members.assert_all_connect()


def test_ca_directory_of_another_cluster_is_never_changed(members: Members, hasys: Run) -> None:
    hasys("init", "--cluster", "other", "--node", "n1=127.0.0.1", "--save-to", members.root / "other")
    key = shutil.copytree(members.root / "other/ca", members.root / "w/ca") / "ca.key"
    before, new = key.read_bytes(), CaDirectory(members.ca).current().create_successor().issued
    grant = channel.Grant(channel.SIGN, new.certificate_pem.decode(), ca_key=new.key_pem.decode())
    assert (helper.respond(members.configs["w"], grant).error, key.read_bytes()) == ("", before)


def test_removed_member_is_not_renewed(members: Members) -> None:
    set_days_left(members.ca, 10, members.files("w").certificate)
    del members.listed["w"]
    with pytest.raises(Refused, match=pattern("certificate_channel.not_a_member")):
        members.renew("w")


def test_former_machine_of_a_name_that_is_in_use_again_is_not_renewed(members: Members) -> None:
    former = load(shutil.copytree(members.original / "w", members.root / "former" / "w"))
    set_days_left(members.ca, 10, former.certificate)
    with pytest.raises(Refused):
        renew_own_certificates(former, lambda: former.members)
    assert days_left(former.certificate) == 10


def test_machine_of_an_earlier_key_generation_is_not_renewed(members: Members) -> None:
    with pytest.raises(Refused, match=pattern("certificate_renewal.not_renewable")):
        Issuer(CaDirectory(members.ca), key_generation=1, is_manual=True).update_member(members.listed["n2"])


def test_administrator_certificate_is_renewed_only_on_a_server_that_has_its_key(members: Members) -> None:
    shutil.copytree(members.original / "client", members.root / "w" / "client")
    (members.root / "n2/client/client.key").write_bytes(pki.create_key_pair()[0])
    for name in ("w", "n2"):
        files = members.files(name).certificate, members.root / name / "client/client.crt"
        set_days_left(members.ca, 10, *files)
        Issuer(CaDirectory(members.ca)).update_member(members.listed[name])
        assert [days_left(file) for file in files] == [731, 10]


@pytest.mark.parametrize(("directory", "kind"), [("n1", "node"), ("client", "client")])
def test_only_the_holder_of_the_ca_key_can_change_a_member(members: Members, directory: str, kind: str) -> None:
    files = Credentials.in_directory(members.original / directory, kind)
    context = tls_context(files.ca, files.certificate, files.key, server=False)
    with pytest.raises(Refused, match=pattern("certificate_channel.not_an_issuer")):
        channel.call(members.listed["w"], "", context, channel.Grant(channel.TRUST, files.ca.read_text()))


def test_replacement_ends_the_trust_in_the_old_ca_and_its_key(members: Members) -> None:
    members.replace_ca()
    members.assert_all_connect()
    members.assert_only_trusted_ca_is_not((members.original / "ca/ca.crt").read_bytes())
    old_admin = replace(Credentials.in_directory(members.original / "client", "client"), ca=members.ca / "ca.crt")
    assert not any(connects(old_admin, members.files(name)) for name in NAMES)


@pytest.mark.deep
@pytest.mark.timeout(900)
@pytest.mark.parametrize("resuming_host", ["n1", "n2"])
def test_cluster_works_after_a_crash_at_each_write_and_any_issuer_finishes(
    members: Members, resuming_host: str
) -> None:
    rename = portable_files.replace
    for allowed in range(200):
        old, writes = (members.ca / "ca.crt").read_bytes(), iter(range(allowed))

        def rename_until_crash(*paths: Any, writes: Iterator[int] = writes) -> None:
            if not str(paths[1]).endswith(".key.next") and next(writes, None) is None:  # An offer changes nothing.
                raise OSError("power failure")
            rename(*paths)

        with pytest.MonkeyPatch.context() as patch, suppress(HasysError, OSError):
            patch.setattr(portable_files, "replace", rename_until_crash)
            members.replace_ca()
            break
        for config in members.configs.values():
            renewal.finish_interrupted_renewal(config)
        members.assert_all_connect()
        members.replace_ca(resuming_host)
        members.assert_only_trusted_ca_is_not(old)
        for retired in members.root.glob("*/ca/retired-*"):  # They would slow down the later rounds.
            retired.unlink()
    assert 30 < allowed < 199


@pytest.mark.parametrize("absent", ["w", "n2"])
def test_member_that_missed_two_replacements_returns_only_by_command(members: Members, absent: str) -> None:
    set_days_left(members.ca, -1, members.files(absent).certificate)
    members.unreachable = members.silent = {absent}
    with pytest.raises(Refused, match=pattern("ca_replacement.members_lost")):
        members.replace_ca()
    for _ in range(2):
        assert has_message(members.replace_ca(force=True), "ca_replacement.left_behind", node=absent)
    members.unreachable.clear()
    with pytest.raises(channel.ChannelUnavailable):
        Issuer(CaDirectory(members.ca)).update_member(members.listed[absent])
    Issuer(CaDirectory(members.ca), is_manual=True).update_member(members.listed[absent])
    members.assert_all_connect()
    members.assert_only_trusted_ca_is_not((members.original / "ca/ca.crt").read_bytes())


def test_member_that_missed_only_the_last_stage_completes_it_by_itself(members: Members) -> None:
    members.replace_ca()
    old, file = (members.original / "ca/ca.crt").read_bytes(), members.files("w").ca
    file.write_bytes(old + file.read_bytes())
    members.renew("w")
    members.assert_only_trusted_ca_is_not(old)


def test_force_does_not_cut_off_a_member_that_the_cluster_still_hears(members: Members) -> None:
    members.unreachable = {"w"}
    with pytest.raises(channel.ChannelUnavailable):
        members.replace_ca(force=True)
    members.assert_all_connect()


@pytest.mark.parametrize("case", ["left behind", "other site", "pair"])
def test_force_does_not_leave_out_members_that_could_serve_by_themselves(members: Members, case: str) -> None:
    members.unreachable = members.silent = {"n2"}
    members.absent_state = "Joining" if case == "left behind" else "Silent"
    members.listed["n2"] = replace(members.listed["n2"], copies=case == "other site")
    if case == "pair":
        del members.listed["w"]
    with pytest.raises(Refused, match=pattern("ca_replacement.members_required")):
        members.replace_ca(force=True)


def test_unfinished_replacement_does_not_carry_an_administrator_over(members: Members) -> None:
    directory = CaDirectory(members.ca)
    pem = directory.current().issue_client_certificate("admin", "former").certificate_pem.decode()
    directory.advance(directory.current().create_successor().issued, channel.SIGN)
    assert helper.respond(members.configs["n1"], channel.ClientRenewal(pem)).certificate == pem


def test_replacement_needs_force_to_leave_a_manager_behind(members: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.node.certificates.ca_replacement.MANAGER_WAIT_SECONDS", 0.0)
    members.managers = [manager_object("office", Role.OPERATOR, "0" * 64)]
    with pytest.raises(Refused, match=pattern("ca_replacement.managers_silent")):
        members.replace_ca()
    assert has_message(members.replace_ca(force=True), "ca_replacement.managers_left_behind", names="office")


def test_files_of_a_member_that_has_not_joined_are_reissued_for_the_new_ca(members: Members) -> None:
    members.replace_ca()
    CaDirectory(members.ca).refresh_undelivered(members.original / "w")
    assert connects(Credentials.in_directory(members.original / "w", "node"), members.files("n1"))


def on_free_ports(config: NodeConfig) -> NodeConfig:
    """Avoid the consensus ports, on which :class:`Members` listens."""
    return replace(config, members=tuple(replace(m, raft_port=m.raft_port + 100) for m in config.members))


@asynccontextmanager
async def consensus(config: NodeConfig, peer: str, generation: int = 1) -> AsyncIterator[tuple[Transport, Mock]]:
    """Run the transport of a pair's store. The mock records what it reports."""
    config, owner = replace(on_free_ports(config), policy="safe"), Mock()
    callbacks = TransportCallbacks(
        owner.message, owner.connected, owner.disconnected, owner.closed, owner.failure,
        get_log_identity=lambda: (generation, False), has_membership=lambda: True,
        on_other_generation=owner.other_generation,
    )  # fmt: skip
    transport = Transport(config, TlsContexts.load(config), callbacks)
    transport.set_members(member for member in config.members if member.name == peer)
    await transport.start()
    try:
        yield transport, owner
    finally:
        await transport.stop()


async def eventually(condition: Callable[[], object]) -> None:
    async for _ in Attempts(20, 0.02):
        if condition():
            return
    pytest.fail("the condition never held")


def set_key_generation(config: NodeConfig, ca: Path) -> None:
    authority, key = CaDirectory(ca).current().for_generation(1), pki.parse_key(config.key.read_bytes())
    issued = authority.issue_node_certificate(config.name, config.me.addresses, key)
    config.certificate.write_bytes(issued.certificate_pem)


@pytest.mark.parametrize(("earlier", "later"), [(0, 0), (0, 1), (0, 2), (1, 1)])
@pytest.mark.parametrize("fate", ["replaced", "removed"])
def test_former_machine_learns_its_fate_after_any_replacements(
    members: Members, fate: str, earlier: int, later: int
) -> None:
    for _ in range(earlier):
        members.replace_ca()
    former = load(shutil.copytree(members.root / "n2/n2", members.root / "former/n2"))
    if fate == "replaced":
        set_key_generation(members.configs["n1"], members.ca)
    for _ in range(later):
        members.replace_ca()

    async def boot() -> None:
        async with (
            consensus(members.configs["n1"], "n2" if fate == "replaced" else "w") as (_, present),
            consensus(former, "n1") as (transport, owner),
        ):
            await eventually(lambda: owner.failure.called if fate == "replaced" else transport.rejected_by)
            assert all(isinstance(call.args[0], NodeReplaced) for call in owner.failure.mock_calls)
            assert present.mock_calls == []
            if (earlier, later) == (0, 1):
                assert await was_removed(on_free_ports(former))

    asyncio.run(boot())


@pytest.mark.parametrize("claim", ["nothing", "key generation", "cluster generation"])
def test_machine_of_a_retired_ca_has_no_effect_on_a_member(members: Members, claim: str) -> None:
    members.replace_ca()
    former = load(members.original / "n2")
    if claim == "key generation":
        set_key_generation(former, members.original / "ca")

    async def boot() -> None:
        async with (
            consensus(members.configs["n1"], "n2") as (member, present),
            consensus(former, "n1", 2 if claim == "cluster generation" else 1) as (transport, owner),
        ):
            if claim == "nothing":
                await eventually(
                    lambda: has_message(transport.peers["n1"].certificate_error, "store_transport.other_ca")
                )
                assert not await was_removed(on_free_ports(former))
            elif claim == "cluster generation":
                await eventually(lambda: owner.other_generation.called)
            else:  # Without its own check, it completes the connection.
                transport.check_keys = Mock()
                await eventually(lambda: owner.disconnected.called)
            assert (present.mock_calls, member.peers["n2"].receivers, transport.rejected_by) == ([], set(), set())

    asyncio.run(boot())


def test_members_with_expired_certificates_connect(members: Members) -> None:
    set_days_left(members.ca, -1, *members.root.glob("n?/n?/*.crt"))

    async def boot() -> None:
        async with consensus(members.configs["n1"], "n2") as (n1, _), consensus(members.configs["n2"], "n1") as (n2, _):
            await eventually(lambda: n1.peers["n2"].receivers and n2.peers["n1"].receivers)

    asyncio.run(boot())


def test_earlier_version_that_refuses_a_date_is_known_to_run_until_it_stops(members: Members) -> None:
    set_days_left(members.ca, -1, members.files("n1").certificate)

    async def boot() -> None:
        async with consensus(members.configs["n1"], "n2") as (n1, _):
            async with consensus(members.configs["n2"], "n1") as (n2, _):
                for context in (n2._tls.server, n2._tls.client):
                    context.verify_flags = ssl.VERIFY_DEFAULT
                await eventually(lambda: has_message(n1.peers["n2"].certificate_error, "store_transport.refused"))
            await eventually(lambda: not n1.peers["n2"].certificate_error)

    asyncio.run(boot())


def test_open_consensus_connections_end_with_their_ca(members: Members) -> None:
    async def replace_while_connected() -> None:
        async with (
            consensus(members.configs["n1"], "n2") as (member, _),
            consensus(load(members.original / "n2"), "n1"),
        ):
            peer = member.peers["n2"]
            await eventually(lambda: peer.receivers and peer.is_reachable)
            await asyncio.to_thread(members.replace_ca)
            await eventually(lambda: not peer.receivers and not peer.is_reachable)

    asyncio.run(replace_while_connected())


def test_issuer_whose_clock_is_ahead_gives_other_members_the_usual_lifetime(members: Members) -> None:
    own, other = members.files("n1").certificate, members.files("w").certificate
    set_days_left(members.ca, 100, own, other)
    wrong = pki.read_certificate(own).not_valid_after_utc + 20 * pki.LEAF_LIFETIME
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pki, "_now", lambda: wrong)
        members.renew("w")
        CaDirectory(members.ca).reissue(members.files("n1"))
    assert days_left(other) == 731 < days_left(own)
    Issuer(CaDirectory(members.ca), is_manual=True).update_member(members.listed["n1"])
    assert days_left(own) == 731


def test_member_whose_clock_is_behind_gets_the_usual_lifetime(members: Members) -> None:
    set_days_left(members.ca, 30, file := members.files("w").certificate)
    file.write_bytes(pki.to_pem(CaDirectory(members.ca).current().extend(pki.read_certificate(file), owner_time=1)))
    assert days_left(file) == 731


def test_automatic_renewal_leaves_the_files_to_a_replacement_that_has_just_begun(members: Members) -> None:
    new, trace = CaDirectory(members.ca).current().create_successor().issued, members.root / "renewed"
    with (members.root / "n1/client/ca.crt").open("ab") as trusted:  # The command changes its own files first.
        trusted.write(new.certificate_pem)
    renewal.RenewalSchedule().run_if_due(members.configs["n1"], ["touch", str(trace)])
    assert not trace.exists()
