"""Tests that a server other than the first can replace members. Each machine has its own cluster directory."""

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.client import Client, load_context
from hasys.api.schema.errors import Denied
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.node.certificates.remote_renewal import exchange_certificate
from hasys.node.membership import invitations
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.groups import GROUP
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.machines import Machines, machines
from tests.support.fork_server import shared_fork_server
from tests.support.messages import has_message, pattern
from tests.support.ports import free_port

__all__ = ["join_server_pids", "machines"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("join_server_pids")]


def test_second_server_replaces_the_dead_first_server_after_a_mistyped_address(machines: Machines) -> None:
    cluster = machines.cluster
    machines.form()
    assert (machines.has_ca("n2"), machines.has_ca("w")) == (True, False)
    cluster.kill("n1")
    shutil.rmtree(machines.root / "n1")
    machines.use("n2")
    cluster.wait_until(lambda: cluster.states().get("n1") == "Silent", "n1 is missed")
    invitations.write(cluster.directory, invitations.InvitationList(free_port()))

    command = ("node", "replace", "n1", "n4", "--address")
    assert cluster.run(*command, cluster.address("typo"), "--timeout", "10ms").exit_code == 4
    machines.join("n4", cluster.run(*command, cluster.address("n4"), "--timeout", "10ms").stdout)
    assert has_message(cluster.run_ok(*command, cluster.address("n4")), "member_workflow.replaced", node="n4")

    assert cluster.states().keys() == {"n2", "n4", "w"}
    assert machines.has_ca("n4")
    current = {cluster.address(name) for name in ("n2", "n4", "w")}
    cluster.wait_until(lambda: all(machines.servers(n) == current for n in ("n2", "n4", "w")), "client.yaml is updated")
    cluster.wait_until(lambda: cluster.run(*command, cluster.address("n4")).exit_code == 0, "a second run succeeds")


@pytest.mark.parametrize("has_channel", [True, False], ids=["current", "earlier-version"])
def test_first_server_renews_its_own_certificate_and_that_of_the_witness(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, has_channel: bool
) -> None:
    machines.form()
    if not has_channel:  # The witness then treats the connection as one for consensus, as earlier versions do.
        monkeypatch.setattr("hasys.api.join.certificate_channel.SERVER_NAME", "unknown.hasys")
    files = [machines.config(name).with_name(file) for name in ("n1", "w") for file in ("node.crt", "node.key")]
    before = [file.read_bytes() for file in files]
    machines.cluster.run_ok("cluster", "cert", "renew", "--member", "w", "--member", "n1")
    assert [file.read_bytes() != old for file, old in zip(files, before, strict=True)] == [
        True,
        True,
        True,
        has_channel,
    ]
    machines.cluster.kill("w", "n2")
    machines.cluster.processes["w"] = shared_fork_server().start_store(machines.config("w"), machines.root / "w.log")
    machines.cluster.wait_until_voter("w")

    other = exchange_certificate(load(machines.config("n2")), [])
    for text in (other, "no certificate"):
        with pytest.raises(Refused, match=pattern("remote_certificate.foreign")):
            exchange_certificate(load(machines.config("w")), [text])


def test_doctor_warns_until_a_second_server_has_fetched_the_key(machines: Machines, hasys: Run) -> None:
    machines.form("--no-ca")
    assert machines.ca_finding("n2") == ("look", "only on n1")
    assert has_message(hasys("cluster", "cert", "fetch-ca", "--config", machines.config("w")).stderr, "ca.wrong_role")
    result = hasys("cluster", "cert", "fetch-ca", "--config", machines.config("n2"))
    assert has_message(result.stdout, "cli_cert.ca_copied", node="n1")
    first, second = (machines.root / name / "ca" for name in ("n1", "n2"))
    assert {f.name: (f.read_bytes(), f.stat().st_mode) for f in first.iterdir()} == {
        f.name: (f.read_bytes(), f.stat().st_mode) for f in second.iterdir()
    }
    assert machines.ca_finding("n1")[1] == "on n1, n2"

    (second / "ca.key").unlink()
    machines.cluster.kill("n1")
    assert has_message(
        hasys("cluster", "cert", "fetch-ca", "--config", machines.config("n2")).stderr, "ca.holder_unreachable"
    )


@proves("T74")
def test_key_is_sent_only_to_an_administrator_certificate_on_a_direct_connection(machines: Machines) -> None:
    cluster = machines.cluster
    machines.form()
    cluster.run_ok(
        "cluster",
        "cert",
        "issue",
        "kim",
        "--user",
        "--ca",
        cluster.directory / "ca",
        "--save-to",
        machines.root / "kim",
    )
    access = "apiVersion: hasys/v1\nkind: Access\nmetadata: {name: kim}\nspec: {role: Administrator, person: kim}\n"
    cluster.run_ok("apply", "-f", "-", text=access)

    async def request_key(client_dir: Path, server: str) -> bytes:
        context = replace(load_context(client_dir), servers=(f"{cluster.address(server)}:7411",), follow_leader=False)
        async with Client(context) as client:
            return (await client.get_ca("n1", include_key=True)).key

    admin = machines.root / "n2" / "client"
    assert asyncio.run(request_key(admin, "n1")) == (cluster.directory / "ca" / "ca.key").read_bytes()
    for client_dir, server in ((admin, "w"), (machines.root / "w" / "client", "n1"), (machines.root / "kim", "n1")):
        with pytest.raises(Denied):
            asyncio.run(request_key(client_dir, server))


def test_administrator_certificate_of_a_removed_server_is_rejected_until_the_name_is_added_again(
    machines: Machines,
) -> None:
    cluster = machines.cluster
    machines.form()
    cluster.run_ok(
        "cluster",
        "cert",
        "issue",
        "admin-kim",
        "--admin",
        "--ca",
        cluster.directory / "ca",
        "--save-to",
        machines.root / "kim",
    )
    cluster.run_ok("node", "remove", "n2")
    machines.use("n2")
    cluster.wait_until(
        lambda: has_message(cluster.run("node", "list").stderr, "authentication.removed_server", node="n2"),
        "the certificate of n2 is rejected",
    )
    assert machines.hasys("--context", machines.root / "kim", "node", "list").exit_code == 0

    cluster.kill("n2")
    shutil.rmtree(machines.root / "n2")
    machines.use("n1")
    machines.join("n2", cluster.run_ok("node", "add", "n2", "--address", cluster.address("n2")))
    machines.use("n2")
    cluster.wait_until_voter("n2")


def test_dead_first_server_returns_under_its_name_at_another_address(machines: Machines) -> None:
    cluster = machines.cluster
    machines.form("--no-ca")
    machines.use("n2")
    command = ("node", "replace", "n1", "n1", "--address", cluster.address("new"), "--timeout", "10ms")
    assert has_message(cluster.run_refused(*command), "member_workflow.name_taken", node="n1")
    assert machines.has_ca("n2"), "the command copies the key if this server lacks it"
    cluster.kill("n1")
    shutil.rmtree(machines.root / "n1")
    cluster.wait_until(lambda: cluster.states().get("n1") == "Silent", "n1 is missed")
    invitations.write(cluster.directory, invitations.InvitationList(free_port()))
    machines.join("n1", cluster.run(*command).stdout)
    cluster.wait_until_voter("n1")
    assert has_message(cluster.run_ok(*command), "member_workflow.already_running", node="n1")
    current = {cluster.address(name) for name in ("new", "n2", "w")}
    cluster.wait_until(lambda: all(machines.servers(n) == current for n in ("n1", "n2", "w")), "client.yaml is updated")


def test_undo_removes_an_unused_cluster_from_one_machine_after_the_other(machines: Machines, hasys: Run) -> None:
    machines.form()
    undo = ("init", "--undo", "--yes", "--save-to")
    assert has_message(hasys(*undo, machines.root / "n1").stderr, "init_undo.still_running")
    for name in ("n1", "n2", "w"):  # The last two find no leader.
        machines.cluster.kill(name)
        result = hasys(*undo, machines.root / name)
        assert result.exit_code == 0, result.output
        assert not list((machines.root / name).glob("*/"))


def test_undo_refuses_a_cluster_with_groups_even_without_a_leader(machines: Machines, hasys: Run) -> None:
    cluster = machines.cluster
    machines.form()
    cluster.kill("n2")  # The entry is then certainly in the logs of the other two.
    cluster.wait_until(lambda: cluster.states().get("n2") == "Silent", "n2 is missed")
    cluster.run_ok("apply", "-f", "-", text=GROUP.format(name="web", node="n1"))
    for name, stopped in (("n1", ()), ("w", ("n1",)), ("n1", ())):
        cluster.kill(*stopped)
        result = hasys("init", "--undo", "--yes", "--save-to", machines.root / name)
        assert has_message(result.stderr, "init_undo.has_groups", names="web")
        assert machines.config(name).exists()
