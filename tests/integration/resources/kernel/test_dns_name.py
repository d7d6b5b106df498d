"""Test against a real BIND that a DNS name points to the group's current node and never to a former one (A29)."""

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.dns_name import dns_query_and_update_client
from hasys.resources.dns_name import driver as dns_name
from hasys.resources.dns_name.dns_query_and_update_client import OwnerStamp
from hasys.resources.dns_name.driver import DnsNameDriver, DnsTarget, preflight_error
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.bind import ZONE, NameServer
from tests.support.lab.network import ip, private_network
from tests.support.messages import has_message, pattern
from tests.support.waiting import until

pytestmark = [pytest.mark.lab, pytest.mark.anyio, proves("A29")]

NAME = f"www.{ZONE}"
LOCAL_SERVER_IP, REMOTE_SERVER_IP = "10.9.0.1", "10.9.0.2"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns_name, "RETRY_SECONDS", 0.05)
    monkeypatch.setattr(dns_name, "CHECK_SECONDS", 0.1)


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[tuple[NameServer, NameServer]]:
    """Yield one name server for each site."""
    with private_network():
        ip("address", "add", f"{REMOTE_SERVER_IP}/24", "dev", "eth0")
        with (
            NameServer(tmp_path / "here", LOCAL_SERVER_IP) as local,
            NameServer(tmp_path / "there", REMOTE_SERVER_IP) as remote,
        ):
            yield local, remote


class FakeNode:
    """A node that has owned the group since the given epoch."""

    def __init__(self, directory: Path, name: str, epoch: int, address: str, generation: int = 0) -> None:
        self.events: list[tuple[str, str]] = []
        self._instance, self._target = ResourceInstance(name, "web", "name", epoch), DnsTarget((address,), generation)
        cgroup = Cgroup(directory / "none")
        self._paths = ServicePaths(
            self._instance, cgroup, cgroup, RuntimeRecords(directory / name), OutputFiles(directory / name)
        )

    @asynccontextmanager
    async def run_driver(self, *servers: NameServer, key: Path | None = None) -> AsyncIterator[DnsNameDriver]:
        spec = pb.DnsNameSpec(name=NAME, servers=[server.address for server in servers])
        spec.key_file = str(key or servers[0].key)
        context = DriverContext(
            self._instance, anyio.lowlevel.checkpoint, lambda: None, lambda *event: self.events.append(event)
        )  # fmt: skip
        driver = DnsNameDriver(context, spec, self._paths, lambda: self._target)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(driver.run)
            yield driver
            tasks.cancel_scope.cancel()


async def wait_resolves_to(server: NameServer, address: str) -> None:
    await until(lambda: server.query(NAME) == [address], lambda: server.query(NAME))


async def wait_for_message(driver: DnsNameDriver, regex: str) -> None:
    await until(lambda: bool(re.search(regex, driver.condition.message)), lambda: driver.condition)


async def test_name_follows_group_and_former_owner_leaves_it_unchanged(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    local, remote = servers
    n1, n2 = FakeNode(tmp_path, "n1", 3, "192.0.2.1"), FakeNode(tmp_path, "n2", 4, "198.51.100.2")
    async with n1.run_driver(local, remote) as old_driver:
        await wait_resolves_to(local, "192.0.2.1")
        await wait_resolves_to(remote, "192.0.2.1")
        assert local.query(f"_hasys.{NAME}", "TXT") == ['"hasys: history=0 epoch=3 node=n1"']
        async with n2.run_driver(local, remote):
            await wait_resolves_to(local, "198.51.100.2")
            await wait_resolves_to(remote, "198.51.100.2")
            await wait_for_message(
                old_driver, pattern("dns_name.owned_by_later_node", name=NAME, server=LOCAL_SERVER_IP, node="n2")
            )
            assert old_driver.condition.state is State.RUNNING
    assert local.query(NAME) == remote.query(NAME) == ["198.51.100.2"]
    assert ("NameWritten", f"{NAME}: 198.51.100.2") in n2.events


async def test_newer_cluster_generation_outranks_any_epoch(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    async with FakeNode(tmp_path, "dr1", 4, "198.51.100.2", generation=1).run_driver(servers[0]):
        await wait_resolves_to(servers[0], "198.51.100.2")
    async with FakeNode(tmp_path, "n1", 400, "192.0.2.1").run_driver(servers[0]) as old_driver:
        await wait_for_message(old_driver, pattern("dns_name.owned_by_later_node", node="dr1"))
    assert servers[0].query(NAME) == ["198.51.100.2"]


async def test_old_active_paused_between_query_and_update_changes_nothing(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    server, credentials = servers[0], dns_query_and_update_client.DnsCredentials(str(servers[0].key))
    stale_records = await dns_query_and_update_client.query(LOCAL_SERVER_IP, NAME, credentials)
    async with FakeNode(tmp_path, "n2", 4, "198.51.100.2").run_driver(server):
        await wait_resolves_to(server, "198.51.100.2")
    with pytest.raises(dns_query_and_update_client.DnsError, match=pattern("dns_name.concurrent_update")):
        await dns_query_and_update_client.replace_records(
            LOCAL_SERVER_IP, NAME, stale_records, ["192.0.2.1"], OwnerStamp(0, 3, "n1"), 30, credentials
        )
    assert server.query(NAME) == ["198.51.100.2"]


async def test_update_with_lost_response_is_confirmed_by_querying_server(
    servers: tuple[NameServer, NameServer], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace = dns_query_and_update_client.replace_records

    async def replace_and_lose_response(*args: Any) -> None:
        await replace(*args)
        raise dns_query_and_update_client.DnsError("no answer")

    monkeypatch.setattr(dns_query_and_update_client, "replace_records", replace_and_lose_response)
    node = FakeNode(tmp_path, "n1", 3, "192.0.2.1")
    async with node.run_driver(servers[0]) as driver:
        await until(lambda: node.events != [], lambda: driver.condition)
    assert node.events == [("NameWritten", f"{NAME}: 192.0.2.1")]


async def test_stopped_server_delays_nothing_and_is_updated_when_it_returns(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    local, remote = servers
    local.stop()
    node = FakeNode(tmp_path, "n2", 4, "198.51.100.2")
    async with node.run_driver(local, remote) as driver:
        await wait_resolves_to(remote, "198.51.100.2")
        await wait_for_message(driver, pattern("dns_name.query_no_response", server=LOCAL_SERVER_IP))
        assert driver.condition.state is State.RUNNING
        local.start()
        await wait_resolves_to(local, "198.51.100.2")
        await until(lambda: not driver.condition.message, lambda: driver.condition)
    assert [reason for reason, _ in node.events].count("NameNotWritten") == 1


@pytest.mark.deep
async def test_clock_skew_is_reported_instead_of_key_error(
    servers: tuple[NameServer, NameServer], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = dns_query_and_update_client._run

    async def run_with_clock_skew(argv: list[str], *args: Any) -> tuple[int, str]:
        return await run([argv[0], "+fuzztime", *argv[1:]], *args)  # dig signs with a time far in the past.

    monkeypatch.setattr(dns_query_and_update_client, "_run", run_with_clock_skew)
    async with FakeNode(tmp_path, "n1", 3, "192.0.2.1").run_driver(servers[0]) as driver:
        await wait_for_message(driver, re.escape(f"{LOCAL_SERVER_IP}: ") + pattern("dns_name.clock_skew"))


async def test_rejected_update_is_reported_with_its_reason(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    server, other_key = servers[0], tmp_path / "other"
    other_key.write_text(server.key.read_text().replace('"hasys"', '"nobody"'))
    other_key.chmod(0o644)
    async with FakeNode(tmp_path, "n1", 3, "192.0.2.1").run_driver(server, key=other_key) as driver:
        await wait_for_message(driver, pattern("private_file.accessible", mode="0644"))
        other_key.chmod(0o600)
        await wait_for_message(driver, pattern("dns_name.query_key_unknown", server=LOCAL_SERVER_IP))
    assert server.query(NAME) == []
    invalid_names = {"alias": "dns_name.is_alias", "www.elsewhere": "dns_name.query_refused"}
    for name, code in invalid_names.items():
        fqdn = f"{name}.{ZONE}" if name == "alias" else f"{name}.test"
        spec = pb.DnsNameSpec(name=fqdn, servers=[LOCAL_SERVER_IP], key_file=str(server.key))
        assert has_message(await preflight_error(spec), code)
    servers[1].stop()
    two_server_spec = pb.DnsNameSpec(name=NAME, servers=[REMOTE_SERVER_IP, LOCAL_SERVER_IP], key_file=str(server.key))
    assert await preflight_error(two_server_spec) == "", "one is enough"


@pytest.mark.deep
async def test_manual_address_records_are_replaced_and_other_records_kept(
    servers: tuple[NameServer, NameServer], tmp_path: Path
) -> None:
    server, records = servers[0], ("A 192.0.2.7", "A 192.0.2.8", "AAAA 2001:db8::7", f"MX 10 ns.{ZONE}.")
    lines = [
        f"server {LOCAL_SERVER_IP}",
        f"zone {ZONE}.",
        *(f"update add {NAME}. 86400 {record}" for record in records),
        "send",
        "",
    ]
    await anyio.run_process(["nsupdate", "-k", str(server.key)], input="\n".join(lines).encode())
    assert server.query(NAME, "AAAA") == ["2001:db8::7"]
    async with FakeNode(tmp_path, "dr1", 4, "198.51.100.2").run_driver(server):
        await wait_resolves_to(server, "198.51.100.2")
    assert (server.query(NAME, "AAAA"), server.query(NAME, "MX")) == ([], [f"10 ns.{ZONE}."])
