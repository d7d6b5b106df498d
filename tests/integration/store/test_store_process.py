"""Test the store process as a whole: its components serve together, and the process exits if one of them ends."""

import asyncio
import logging
import secrets
from dataclasses import replace
from pathlib import Path

import anyio
import pytest

from hasys.api.client import Client, Context
from hasys.api.schema import max_supported_cluster_level
from hasys.config import Member, NodeConfig
from hasys.lease.wire import GuardHealth
from hasys.model.errors import Refused
from hasys.model.log_format import OneLineFormatter
from hasys.store import main
from hasys.store.leader.controllers import Controllers
from hasys.store.log.shutdown_reasons import TakeOverAsSite
from hasys.store.raft.engine import RaftEngine
from hasys.store.sites import switchover
from hasys.util.cancellation import UnexpectedExit
from hasys.v1 import api_pb2, store_pb2
from tests.support.certs import CertificateFiles, issue, make_ca
from tests.support.messages import pattern
from tests.support.ports import free_ports

pytestmark = pytest.mark.anyio


@pytest.fixture
def files(tmp_path: Path) -> CertificateFiles:
    return issue(make_ca(), tmp_path / "pki", "n1", ips=("127.0.0.1",))


@pytest.fixture
def config(tmp_path: Path, files: CertificateFiles) -> NodeConfig:
    """Return the configuration of a one-voter cluster, the smallest that has a quorum."""
    secret = tmp_path / "lease.secret"
    secret.write_text(secrets.token_hex(32))
    api, raft, lease = free_ports(3)
    (tmp_path / "data").mkdir()
    return NodeConfig(
        path=tmp_path / "node.yaml", cluster="demo", cluster_id="test-cluster", name="n1",
        members=(Member("n1", "Voter", ("127.0.0.1",), api, raft, lease),), profile="default", ca=files.ca,
        certificate=files.certificate, key=files.key, lease_secret=secret, node_secret=secret,
        data_dir=tmp_path / "data", run_dir=tmp_path / "run",
    )  # fmt: skip


async def wait_for_status(config: NodeConfig) -> api_pb2.StatusResponse:
    """Return the first status from the API in which the cluster exists."""
    context = Context("demo", (f"127.0.0.1:{config.me.api_port}",), config.ca, config.certificate, config.key)
    async with Client(replace(context, patience=None)) as client:  # the store may still be starting
        async for status in client.watch_status():
            if status.cluster.name and status.nodes:
                return status
    raise AssertionError("the stream of statuses ended")


@pytest.mark.slow
async def test_new_cluster_serves_api_and_stops_on_request(config: NodeConfig) -> None:
    stop = asyncio.Event()
    async with anyio.create_task_group() as group:
        group.start_soon(main.serve, config, stop)
        with anyio.fail_after(20):
            status = await wait_for_status(config)
        stop.set()
    assert (status.cluster.name, status.cluster.leader, status.cluster.quorum) == ("demo", "n1", True)
    assert [(n.name, n.role) for n in status.nodes] == [("n1", "Voter")]


@pytest.mark.slow
async def test_new_leader_answers_what_if_requests(config: NodeConfig) -> None:
    stop = asyncio.Event()
    context = Context("demo", (f"127.0.0.1:{config.me.api_port}",), config.ca, config.certificate, config.key)
    async with anyio.create_task_group() as group:
        group.start_soon(main.serve, config, stop)
        with anyio.fail_after(20):
            await wait_for_status(config)
            async with Client(context) as client:
                response = await client.what_if(api_pb2.WhatIfRequest(lost="n1"))
        stop.set()
    assert response == api_pb2.WhatIfResponse(), "there is no group that could suffer"


@pytest.mark.slow
async def test_state_survives_restart(config: NodeConfig) -> None:
    versions = []
    for _ in range(2):
        stop = asyncio.Event()
        async with anyio.create_task_group() as group:
            group.start_soon(main.serve, config, stop)
            with anyio.fail_after(20):
                versions.append((await wait_for_status(config)).resource_version)
            stop.set()
    assert 0 < versions[0] <= versions[1], "the second process continues where the first ended"


@pytest.mark.slow
async def test_outdated_store_exits_before_applying_entries_of_higher_level(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop = asyncio.Event()
    with monkeypatch.context() as newer:
        newer.setattr("hasys.api.schema.max_supported_cluster_level.LEVEL", max_supported_cluster_level.LEVEL + 1)
        async with anyio.create_task_group() as group:
            group.start_soon(main.serve, config, stop)
            with anyio.fail_after(20):
                await wait_for_status(config)
            stop.set()
    with anyio.fail_after(20), pytest.raises(ExceptionGroup) as error:
        await main.serve(config, asyncio.Event())
    assert error.group_contains(
        Refused,
        match=pattern(
            "api.level_unsupported",
            level=max_supported_cluster_level.LEVEL,
            required=max_supported_cluster_level.LEVEL + 1,
        ),
    )


async def test_successor_takes_over_only_after_final_entry_is_durable(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A replica can receive an entry that is already committed, and then applies it before it is on disk."""
    durable, wait_started, stores = asyncio.Event(), asyncio.Event(), list[main.Store]()

    async def wait_durable(self: object) -> None:
        wait_started.set()
        await durable.wait()

    store_class = main.Store
    monkeypatch.setattr(RaftEngine, "wait_durable", wait_durable)
    monkeypatch.setattr(main, "Store", lambda config: stores.append(store_class(config)) or stores[0])
    async with asyncio.timeout(20):
        serving = asyncio.create_task(main.serve(config, asyncio.Event()))
        await wait_for_status(config)
        command = store_pb2.Command(
            mutations=switchover.build_end_of_generation_entry(stores[0].machine, "n1", "admin")
        )
        await stores[0].engine.propose(command.SerializeToString(), timeout=5)
        await wait_started.wait()
        assert not serving.done()
        durable.set()
        with pytest.raises(ExceptionGroup) as error:
            await serving
    assert error.group_contains(TakeOverAsSite)


@pytest.mark.parametrize("ending", ["returned", "cancelled"])
async def test_process_exits_when_a_component_ends(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    async def end_immediately(self: object) -> None:
        await asyncio.sleep(0)
        if ending == "cancelled":
            raise asyncio.CancelledError  # like a call whose connection is closed

    monkeypatch.setattr(Controllers, "run", end_immediately)
    with pytest.raises(ExceptionGroup) as error:
        async with asyncio.timeout(20):
            await main.serve(config, asyncio.Event())
    assert error.group_contains(UnexpectedExit, match="controllers exited")


def test_log_record_is_formatted_as_one_line() -> None:
    record = logging.LogRecord("x", logging.ERROR, "f", 1, "first\nsecond", None, None)
    assert "\n" not in OneLineFormatter("%(message)s").format(record)


@pytest.mark.parametrize(
    ("description", "timeout"),
    [("none", 0.0), ("watchdog 10s", 10.0), ("iTCO 2.5s", 2.5), ("odds and ends", 0.0), ("", 0.0)],
)
def test_watchdog_timeout_is_parsed_from_guard_health(description: str, timeout: float) -> None:
    assert GuardHealth(watchdog=description).watchdog_timeout == timeout
