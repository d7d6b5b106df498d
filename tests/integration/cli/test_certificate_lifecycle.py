"""Tests of renewals and of a CA replacement with real stores, clients and a web manager's connection."""

import asyncio
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from hasys.api.client import Client, from_node_config, load_context
from hasys.api.client.certificate_renewal import renew_certificate
from hasys.api.client.tls import TlsIdentity
from hasys.api.join.certificate_channel import REISSUE
from hasys.api.schema.errors import Denied
from hasys.api.schema.user_roles import Role
from hasys.config import Member
from hasys.config.node_yaml_parser import load
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.model.errors import Refused, Unavailable
from hasys.node.certificates import pki
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.ca_distribution import fetch_ca
from hasys.node.certificates.issuer import Issuer, Outcome
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.workflows.manager_enrollment import manager_object
from tests.support.aged_certificates import days_left, set_days_left
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.machines import Machines, machines
from tests.support.fork_server import shared_fork_server
from tests.support.messages import has_message, pattern

__all__ = ["join_server_pids", "machines"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("join_server_pids")]


@pytest.fixture(autouse=True)
def _time_for_a_second_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.support.cli.real_cluster.TIMEOUT_SECONDS", 120.0)


def start(machines: Machines, *names: str) -> None:
    for name in names:
        log = machines.cluster.directory / f"{name}.log"
        machines.cluster.processes[name] = shared_fork_server().start_store(machines.config(name), log)


def issue(machines: Machines, name: str, *options: str) -> Path:
    out = machines.root / name
    machines.cluster.run_ok(
        "cluster", "cert", "issue", name, *options, "--ca", machines.root / "n1/ca", "--save-to", out
    )
    return out


def has_access(machines: Machines, directory: Path) -> bool:
    return machines.hasys("--context", directory, "node", "list").exit_code == 0


async def watch_until_closed(directory: Path, server: str, is_open: asyncio.Event) -> None:
    """Read a stream that, unlike a watch of objects, does not end with a change of the leader."""
    context = load_context(directory)
    credentials = TlsIdentity(context.ca, context.certificate, context.key).client_credentials()
    async with grpc.aio.secure_channel(server, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
        with suppress(grpc.aio.AioRpcError):
            async for _ in channel.unary_stream("/grpc.health.v1.Health/Watch")(b""):
                is_open.set()


def list_refusing_members(machines: Machines, name: str) -> list[str]:
    """Return the members that this member's own store shows as running, but refusing it."""
    config = load(machines.config(name))

    async def fetch_names() -> list[str]:
        async with Client(replace(from_node_config(config), servers=config.me.api_endpoints)) as client:
            nodes = (await client.status(timeout=30)).nodes
        return sorted(n.name for n in nodes if (n.state, n.message_code) == ("NotReady", "CertificateRefused"))

    return asyncio.run(fetch_names())


def test_cluster_whose_certificates_expired_while_it_was_off_returns_by_itself(machines: Machines) -> None:
    cluster = machines.cluster
    machines.form("--no-ca")
    cluster.kill("n1", "n2", "w")
    set_days_left(machines.root / "n1/ca", -1, *machines.root.glob("*/*/*.crt"))
    start(machines, "n1", "n2", "w")
    cluster.wait_until(lambda: days_left(machines.root / "n2/client/client.crt") == 731, "n2 is renewed")
    cluster.wait_until(lambda: days_left(machines.root / "w/w/node.crt") == 731, "w is renewed")
    for name in ("n1", "n2", "w"):
        cluster.wait_until_voter(name)
    cluster.wait_until(lambda: cluster.run("events").stdout.count("CertificateRenewed") >= 3, "all have reported")


def test_only_clients_that_have_access_and_were_issued_to_renew_are_renewed(machines: Machines) -> None:
    machines.form()
    access = "apiVersion: hasys/v1\nkind: Access\nmetadata: {name: kim}\nspec: {role: Viewer, person: kim}\n"
    machines.cluster.run_ok("apply", "-f", "-", text=access)
    renewing = [issue(machines, "script", "--admin"), issue(machines, "kim", "--user")]
    guest, copy = (
        issue(machines, "guest", "--admin", "--days", "30"),
        shutil.copytree(machines.root / "n1/client", machines.root / "c"),
    )
    ending = [guest, copy, issue(machines, "left", "--user")]
    assert days_left(guest / "client.crt") == 30
    set_days_left(machines.root / "n1/ca", 30, *(directory / "client.crt" for directory in renewing + ending))
    for directory in renewing:
        subject = pki.read_certificate(directory / "client.crt").subject
        assert has_access(machines, directory)
        assert (days_left(directory / "client.crt"), pki.read_certificate(directory / "client.crt").subject) == (
            731,
            subject,
        )
        assert has_access(machines, directory)
    for directory, code in zip(
        ending, ["certificate_renewal.not_renewable"] * 2 + ["authorization.no_access"], strict=True
    ):
        with pytest.raises(Refused, match=pattern(code)):
            asyncio.run(renew_certificate(load_context(directory)))
    assert has_message(machines.cluster.run_refused("cluster", "cert", "renew", guest), "cli_cert.fixed_lifetime")
    for directory in (copy, guest, *renewing):
        warnings = machines.hasys("--context", directory, "status").stderr
        assert has_message(warnings, "cli_status.client_certificate_expiring") == (directory == copy)


def test_replacement_carries_a_manager_over_and_ends_the_access_of_other_clients(machines: Machines) -> None:
    cluster, office = machines.cluster, machines.root / "office"
    machines.form()
    guest, authority = (
        issue(machines, "guest", "--admin", "--days", "30"),
        pki.CertificateAuthority.load(machines.root / "n1/ca"),
    )
    issued = authority.issue_manager_certificate("office")
    write_client_dir(office, authority, issued, "real", load_context(guest).servers)
    assert has_message(
        cluster.run("cluster", "cert", "renew", "--replace-ca").stderr, "cli_cert.replace_ca_unconfirmed"
    )

    async def replace_while_connected() -> None:
        async with Client(load_context(guest)) as old, asyncio.TaskGroup() as tasks:
            await old.apply([manager_object("office", Role.VIEWER, pki.fingerprint(issued.certificate))])
            is_open = asyncio.Event()
            streams = [tasks.create_task(watch_until_closed(guest, s, is_open)) for s in old.context.servers]
            await is_open.wait()
            manager = tasks.create_task(WatchedCluster(office, time.time, lambda: None, []).follow())
            command = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "hasys",
                "--context",
                cluster.directory / "client",
                "cluster",
                "cert",
                "renew",
                "--replace-ca",
                "--yes",
            )
            finished = tasks.create_task(command.wait())
            while not finished.done():  # The calls keep the connection open.
                with suppress(Denied, Unavailable):
                    await old.members()
                await asyncio.wait([finished], timeout=1)
            assert finished.result() == 0
            with pytest.raises((Denied, Unavailable)):
                await old.members()
            await asyncio.wait_for(asyncio.gather(*streams), 30)
            manager.cancel()

    asyncio.run(replace_while_connected())
    assert (has_access(machines, office), has_access(machines, guest)) == (True, False)
    cluster.run_ok("cluster", "cert", "renew", guest)
    assert (has_access(machines, guest), days_left(guest / "client.crt")) == (True, 30)
    cluster.run_ok("config", "delete", "manager", "office")
    assert not has_access(machines, office)


def test_later_members_and_enrollments_are_linked_to_the_retired_ca(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines.form()
    clusters = shutil.copytree(machines.root / "n1/client", machines.root / "clusters/shop").parent
    machines.cluster.run_ok("cluster", "cert", "renew", "--replace-ca", "--yes")

    async def join(token: str, directory_for: Callable[[str], Path]) -> Path:
        return shutil.copytree(machines.root / "n1/client", directory_for("shop"))

    async def enroll_again() -> str:
        registry = ClusterRegistry(clusters, time.time)
        await registry.follow_stored_clusters()
        try:
            return (await registry.join("token")).id
        finally:
            await registry.close()

    monkeypatch.setattr("hasys.manager.cluster_registry.join_manager", join)
    assert asyncio.run(enroll_again()) == "shop"

    shutil.rmtree(machines.root / "n2/ca")
    asyncio.run(fetch_ca(load(machines.root / "n2/n2")))
    (identity := machines.root / "w/w/retired-ca-first.pem").unlink()
    CaDirectory(machines.root / "n2/ca").refresh_undelivered(identity.parent)
    assert pki.common_name(pki.read_certificate(identity)) == "w"


def test_second_server_finishes_the_replacement_of_a_dead_one_and_brings_it_back(machines: Machines) -> None:
    cluster, update = machines.cluster, Issuer.update_member
    machines.form()

    def fail_midway(issuer: Issuer, member: Member, stage: int) -> Outcome:
        if (member.name, stage) == ("w", REISSUE):
            raise Refused("interrupted")
        return update(issuer, member, stage)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Issuer, "update_member", fail_midway)
        assert "interrupted" in cluster.run_refused("cluster", "cert", "renew", "--replace-ca", "--yes")
    cluster.kill("n1", "w")
    start(machines, "w")
    machines.use("n2")
    cluster.wait_until(lambda: cluster.states().get("n1") == "Silent", "n1 is missed")
    assert "hasys cluster cert renew --replace-ca" in cluster.run("status").output
    output = cluster.run_ok("cluster", "cert", "renew", "--replace-ca", "--force")
    assert has_message(output, "ca_replacement.left_behind", node="n1")
    assert "--replace-ca" not in cluster.run("status").output
    start(machines, "n1")
    cluster.wait_until(
        lambda: has_message(cluster.run("status", "-o", "json").stdout, "store_transport.other_ca"), "advice"
    )
    cluster.wait_until(lambda: list_refusing_members(machines, "n1") == ["n2", "w"], "n1 knows that the others run")
    cluster.run_ok("cluster", "cert", "renew", "--member", "n1")
    machines.use("n1")
    cluster.wait_until_voter("n1")
