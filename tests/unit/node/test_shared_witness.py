"""Test the parts of the shared witness that need no running store."""

import asyncio
import os
import shutil
import socket
import ssl
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.lease import connectivity_probe, wire
from hasys.model.errors import Refused
from hasys.node import jobs
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import plan_cluster
from hasys.node.installation import systemd_unit_installer
from hasys.node.shared_witness import channel, installation, service
from hasys.node.shared_witness import registry as states
from hasys.node.shared_witness.dispatcher import Destination, Dispatcher
from hasys.node.shared_witness.registry import Registry
from hasys.node.shared_witness.restore_detection import STAMP_FILE, discard_restored_journal
from hasys.node.shared_witness.supervisor import is_hung
from hasys.node.shared_witness.worker import StoreInterrupted, StoreThread
from hasys.util import systemd
from hasys.util.tls import cluster_protocol
from hasys.workflows.progress import ignore_progress
from tests.support.messages import pattern
from tests.support.ports import free_ports

CreateWitness = Callable[..., NodeConfig]


@pytest.fixture
def create(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CreateWitness:
    """Return a function that creates a cluster and returns its witness. All witnesses have the same ports."""
    monkeypatch.setenv(states.DIRECTORY_VARIABLE, str(tmp_path / "witness.d"))
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    witness = Member("w", "Witness", ("127.0.0.2",), *free_ports(3))

    def create_witness(name: str, directory: str = "", node: str = "127.0.0.3") -> NodeConfig:
        nodes = [Member("n1", "Voter", (node,)), Member("n2", "Voter", ("127.0.0.4",))]
        write_cluster_directories(plan_cluster(name, [*nodes, witness], "default"), tmp_path / (directory or name))
        return load(tmp_path / (directory or name) / "w")

    return create_witness


def install_separately(config: NodeConfig, unit_dir: Path) -> None:
    systemd_unit_installer.install_service(
        config.path, start=False, unit_dir=unit_dir, on_progress=ignore_progress, on_warning=ignore_progress
    )


def test_first_witness_stays_separate_and_second_one_is_shared(create: CreateWitness, tmp_path: Path) -> None:
    shop, mail = create("shop"), create("mail")
    assert not installation.should_share(shop, tmp_path)
    install_separately(shop, tmp_path)

    assert not installation.should_share(shop, tmp_path)
    assert installation.should_share(mail, tmp_path)
    assert not installation.should_share(load(mail.path.parent.parent / "n1"), tmp_path)


def test_removing_a_shared_witness_leaves_the_others_and_the_last_one_removes_the_unit(
    create: CreateWitness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.executable", "/opt/내 프로그램/100%/bin/python")
    shop, mail = create("shop"), create("mail")
    for config in (shop, mail):
        installation.share(config, tmp_path, start=False, on_progress=ignore_progress, on_warning=ignore_progress)

    systemd_unit_installer.remove_service(shop, ignore_progress, tmp_path)
    assert (list(Registry().links()), service.is_installed(tmp_path)) == (["mail"], True)
    systemd_unit_installer.remove_service(mail, ignore_progress, tmp_path)
    assert (Registry().directory.exists(), service.is_installed(tmp_path)) == (False, False)


def test_cluster_with_the_name_of_a_stopped_one_never_replaces_it(create: CreateWitness) -> None:
    first, second = create("shop"), create("shop", "shop-busan")
    Registry().add(first)
    with pytest.raises(Refused, match=pattern("shared_witness.run_dir_in_use", name="shop")):
        Registry().add(second)

    assert Registry().add(replace(second, run_dir=Path("/run/hasys/other"))) == "shop-busan"
    assert Registry().links() == {"shop": first.path, "shop-busan": second.path}


def test_concurrent_additions_get_different_names(create: CreateWitness) -> None:
    configs = [replace(create("shop", f"site{i}"), run_dir=Path(f"/run/hasys/{i}")) for i in range(8)]
    with ThreadPoolExecutor(len(configs)) as pool:
        names = list(pool.map(Registry().add, configs))
    assert Registry().links() == {name: config.path for name, config in zip(names, configs, strict=True)}
    assert len(set(names)) == len(configs)


def test_machine_never_has_two_votes_in_one_cluster(create: CreateWitness, tmp_path: Path) -> None:
    shop = create("shop")
    Registry().add(shop)
    with pytest.raises(Refused, match=pattern("shared_witness.second_vote")):
        Registry().add(load(shutil.copytree(shop.path.parent, tmp_path / "copy")))


def test_worker_runs_no_job(create: CreateWitness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(states.WORKER_VARIABLE, "1")
    with pytest.raises(Refused, match=pattern("job.shared_witness")):
        jobs.get_handlers(create("shop"))


def rewrite_every_file(data: Path) -> None:
    stamp = data / STAMP_FILE
    before = stamp.stat().st_ctime_ns
    for _ in range(1_000_000):  # The clock of the file system advances only every few milliseconds.
        stamp.write_bytes(b"")
        if stamp.stat().st_ctime_ns != before:
            return


@pytest.mark.parametrize(
    ("change", "is_restored"),
    [
        (lambda data: (data / "marks").write_bytes(b"written by the store"), False),
        (rewrite_every_file, True),
        (lambda data: os.utime(data / "marks", (1e9, 1e9)), True),  # rsync -a
        (lambda data: (data / STAMP_FILE).unlink(), True),
    ],
)
def test_restored_journal_is_set_aside_once(tmp_path: Path, change: Callable[[Path], None], is_restored: bool) -> None:
    for name in ("journal", "marks", "pair"):
        (tmp_path / name).touch()
    assert not discard_restored_journal(tmp_path)
    change(tmp_path)

    assert discard_restored_journal(tmp_path) == is_restored
    assert (tmp_path / "journal").exists() == (tmp_path / "pair").exists() != is_restored
    for name in ("journal", "marks"):
        (tmp_path / name).touch()
    assert not discard_restored_journal(tmp_path)


def client_hello(*protocols: str) -> bytes:
    tls, outgoing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    tls.set_alpn_protocols(protocols)
    with suppress(ssl.SSLWantReadError):
        tls.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="w").do_handshake()
    return outgoing.read()


async def receive(end: socket.socket) -> tuple[int, bytes]:
    """Return the kind of the next input, and its datagram or the bytes that wait on its connection."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(end, readable.set)
    await readable.wait()
    loop.remove_reader(end)
    message, connections = channel.receive(end)
    kind, _, _, data = channel.decode_input(message)
    for connection in connections:
        with connection:
            data = connection.recv(2**16)
    return kind, data


@pytest.mark.anyio
async def test_input_reaches_the_store_of_its_cluster_intact(create: CreateWitness) -> None:
    dispatcher, loop = Dispatcher(), asyncio.get_running_loop()
    shop, mail = create("shop"), create("mail", node="127.0.0.5")
    (shop_in, shop_out), (mail_in, mail_out) = channel.create_pair(), channel.create_pair()
    destinations = (
        Destination(shop, shop_in, frozenset({"127.0.0.3"})),
        Destination(mail, mail_in, frozenset({"127.0.0.5"})),
    )
    for destination in destinations:
        dispatcher.add(destination)

    async def connect(source: str, port: int, hello: bytes) -> socket.socket:
        sock = socket.create_connection(("127.0.0.2", port), source_address=(source, 0))
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for start in (0, *range(3, len(hello), 100)):  # The dispatcher runs between the segments.
            await loop.sock_sendall(sock, hello[start : start + (100 if start else 3)])
            await asyncio.sleep(0)
        return sock

    with shop_in, shop_out, mail_in, mail_out, socket.socket(type=socket.SOCK_DGRAM) as udp:
        large = client_hello(*(f"{i}" * 200 for i in range(10)), cluster_protocol(mail.cluster_id))
        with await connect("127.0.0.3", shop.me.raft_port, large):
            assert await receive(mail_out) == (channel.PEER_CONNECTION, large)
        unnamed = client_hello("h2")
        with await connect("127.0.0.3", shop.me.raft_port, unnamed):  # A node of an earlier version
            assert await receive(shop_out) == (channel.PEER_CONNECTION, unnamed)
        with await connect("127.0.0.5", shop.me.api_port, unnamed):
            assert await receive(mail_out) == (channel.API_CONNECTION, unnamed)
        for source, hello in (("127.0.0.9", unnamed), ("127.0.0.3", client_hello(cluster_protocol("unknown")))):
            with await connect(source, shop.me.raft_port, hello) as sock, pytest.raises(ConnectionResetError):
                await loop.sock_recv(sock, 1)
        probe = connectivity_probe.ProbeRequest("n1", 1, connectivity_probe.NetworkPath("w", 0))
        datagram = connectivity_probe.encode(probe, mail.cluster_id, wire.derive_key(b"secret", "n1"))
        for sent in (b"", b"garbage" * 9, datagram):
            udp.sendto(sent, ("127.0.0.2", shop.me.lease_port))
        assert await receive(mail_out) == (channel.DATAGRAM, datagram)
        for destination in destinations:
            dispatcher.remove(destination)


def test_store_that_computes_forever_can_be_interrupted() -> None:
    started, errors = threading.Event(), []

    class SpinningStore(StoreThread):
        def run(self) -> None:
            try:
                started.set()
                for _ in range(10**10):
                    pass
            except StoreInterrupted as error:
                errors.append(error)

    with socket.socket() as unused:
        thread = SpinningStore(channel.StartRequest("shop", "", ()), [unused])
        thread.start()
        started.wait()
        thread.interrupt()
        thread.join()
    assert errors


@pytest.mark.parametrize(
    ("missed", "neighbors", "expected"),
    [(9, [0, 1], False), (10, [0, 1, 10], True), (10, [], True), (12, [3, 8, 1], False), (25, [25, 25], False)],
)
def test_store_is_hung_only_if_most_neighbors_are_punctual(missed: int, neighbors: list[int], expected: bool) -> None:
    assert is_hung(missed, neighbors) == expected
