"""Tests for ``hasys manager``, which enrolls a web manager with a single-use token and revokes it."""

import asyncio
import re
import socket
import stat
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.client import join_manager, load_context
from hasys.cli import manager_rights
from hasys.config import Member
from hasys.manager.data_directory import DataDirectory
from hasys.model.errors import Refused
from hasys.node.certificates.pki import common_name, fingerprint, organizational_unit, read_certificate
from hasys.node.installation.manager_systemd_units import SandboxedService
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.join_servers import JoinableCluster, join_server_pids, joinable
from tests.support.cli.simulated_cluster import SimulatedCluster, simulated_cluster
from tests.support.messages import has_message, pattern

__all__ = ["join_server_pids", "joinable"]


@pytest.fixture
def upgraded_cluster() -> Iterator[SimulatedCluster]:
    """Return a cluster with two nodes and a witness that all run the current version."""
    members = tuple(
        Member(name, "Witness" if name == "w" else "Voter", (f"192.0.2.{number}", f"198.51.100.{number}"))
        for number, name in enumerate(("n1", "n2", "w"), 1)
    )
    with simulated_cluster(members, is_idle=True) as cluster:
        cluster.patch.undo()  # The join server is a real process, so only the requests to the API use virtual time.
        cluster.patch.setattr("hasys.cli.cluster_connection.connect", cluster.connect)
        cluster.patch.setattr("hasys.cli.cluster_connection.grpc_event_loop", SimpleNamespace(run=cluster.complete))
        yield cluster


def invite_manager(joinable: JoinableCluster, *args: str) -> str:
    """Invite a manager and return its token."""
    result = joinable.run("manager", "invite", *args, "--join-port", joinable.port)
    assert result.exit_code == 0, result.output
    return result.stdout.splitlines()[-1]


def test_token_enrolls_one_manager_with_registered_certificate(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster, tmp_path: Path
) -> None:
    token = invite_manager(joinable, "office", "--ceiling", "editor")
    directory = asyncio.run(join_manager(token, lambda cluster: tmp_path / "clusters" / cluster))
    context = load_context(directory)
    assert directory == tmp_path / "clusters" / "demo"
    assert context.servers == tuple(f"{net}.{i}:7411" for net in ("192.0.2", "198.51.100") for i in (1, 2, 3))
    certificate = read_certificate(context.certificate)
    assert (organizational_unit(certificate), common_name(certificate)) == ("manager", "office")
    stored = upgraded_cluster.get("Manager", "office").spec
    assert (stored.certificate, stored.ceiling) == (fingerprint(certificate), pb.Access.Editor)
    assert stat.S_IMODE(context.key.stat().st_mode) == 0o600
    assert not (joinable.base_dir / "office.manager").exists()
    with pytest.raises(Refused, match=pattern("join_client.token_used")):
        asyncio.run(join_manager(token, tmp_path / "other"))
    assert not (tmp_path / "other").exists()


def test_member_and_manager_tokens_are_not_interchangeable(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster, tmp_path: Path
) -> None:
    [member_token] = joinable.invite("n2")
    with pytest.raises(Refused, match=pattern("enrollment.member_token", member="n2")):
        asyncio.run(join_manager(member_token, tmp_path / "x"))
    result = joinable.run("join", invite_manager(joinable), "--base-dir", tmp_path / "y")
    assert (result.exit_code, has_message(result.stderr, "join.manager_token")) == (1, True), result.output
    assert not (tmp_path / "x").exists()
    assert not (tmp_path / "y").exists()


def test_existing_directory_is_not_overwritten_and_token_stays_valid(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster, tmp_path: Path
) -> None:
    token = invite_manager(joinable)
    (tmp_path / "x").mkdir()
    with pytest.raises(Refused, match=pattern("enrollment.directory_exists", directory=tmp_path / "x")):
        asyncio.run(join_manager(token, tmp_path / "x"))
    result = joinable.run("manager", "join", token, "--save-to", tmp_path / "z")
    assert (result.exit_code, (tmp_path / "z" / "client.yaml").is_file()) == (0, True), result.output


def test_unnamed_managers_get_unique_names_and_can_be_listed_and_revoked(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster
) -> None:
    invite_manager(joinable)
    invite_manager(joinable)
    assert [row.split() for row in joinable.run("manager", "list").stdout.splitlines()] == [
        ["NAME", "CEILING", "LAST", "SEEN"], ["manager", "Operator", "never"], ["manager-2", "Operator", "never"],
    ]  # fmt: skip
    assert joinable.run("manager", "revoke", "manager").exit_code == 0
    assert upgraded_cluster.names("Manager") == ["manager-2"]
    assert not (joinable.base_dir / "manager.manager").exists()
    result = joinable.run("manager", "revoke", "nobody")
    assert (result.exit_code, has_message(result.stderr, "cli_manager.not_enrolled", name="'nobody'")) == (1, True), (
        result.output
    )


def test_invite_requires_ca_key(upgraded_cluster: SimulatedCluster, joinable: JoinableCluster) -> None:
    (joinable.base_dir / "ca").rename(joinable.base_dir / "safe")
    result = joinable.run("manager", "invite")
    assert (result.exit_code, has_message(result.stderr, "cli_manager.no_ca_key", path=re.compile(r"ca\.key"))) == (
        1,
        True,
    ), result.output
    assert not upgraded_cluster.sent(api.ApplyRequest)
    assert invite_manager(joinable, "--ca", str(joinable.base_dir / "safe"))


def test_invite_changes_no_manager_when_join_server_cannot_listen(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster
) -> None:
    with socket.create_server(("127.0.0.1", joinable.port)):
        result = joinable.run("manager", "invite", "office", "--join-port", joinable.port)
    assert (result.exit_code, "Address already in use" in result.stderr) == (1, True), result.output
    assert not upgraded_cluster.sent(api.ApplyRequest)


def stored_rights(cluster: SimulatedCluster, name: str) -> tuple[int, bool]:
    """Return the manager's ceiling, and whether its administrators have a role."""
    is_granted = f"{name}-administrators" in cluster.names("Access")
    return cluster.get("Manager", name).spec.ceiling, is_granted


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager_rights, "is_interactive", lambda: True)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ((), (pb.Access.Operator, False)),
        (("--grant",), (pb.Access.Operator, True)),
        (("--ceiling", "admin", "--yes"), (pb.Access.Administrator, True)),
        (("--ceiling", "admin", "--yes", "--no-grant"), (pb.Access.Administrator, False)),
    ],
)
def test_script_grants_only_the_rights_that_it_names(
    upgraded_cluster: SimulatedCluster,
    joinable: JoinableCluster,
    tmp_path: Path,
    options: tuple[str, ...],
    expected: tuple[int, bool],
) -> None:
    result = joinable.run("manager", "invite", "office", *options, "--save-to", str(tmp_path / "office"))
    assert result.exit_code == 0, result.output
    assert stored_rights(upgraded_cluster, "office") == expected
    assert has_message(result.output, "cli_manager.admin_warning") == ("admin" in options)
    certificate = fingerprint(read_certificate(load_context(tmp_path / "office").certificate))
    assert upgraded_cluster.get("Manager", "office").spec.certificate == certificate


def test_ceiling_admin_needs_consent(upgraded_cluster: SimulatedCluster, joinable: JoinableCluster) -> None:
    assert has_message(joinable.run("manager", "invite", "--ceiling", "admin").output, "cli_manager.admin_needs_yes")
    assert upgraded_cluster.names("Manager") == []


def test_ceiling_changes_without_a_new_certificate_and_revocation_ends_the_grant(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster, tmp_path: Path
) -> None:
    assert has_message(joinable.run("manager", "ceiling", "office", "editor").output, "cli_manager.not_enrolled")
    joinable.run("manager", "invite", "office", "--save-to", str(tmp_path / "office"))
    certificate = upgraded_cluster.get("Manager", "office").spec.certificate
    assert has_message(joinable.run("manager", "ceiling", "office", "admin").output, "cli_manager.admin_needs_yes")
    assert stored_rights(upgraded_cluster, "office") == (pb.Access.Operator, False)
    assert joinable.run("manager", "ceiling", "office", "admin", "--yes", "--grant").exit_code == 0
    assert stored_rights(upgraded_cluster, "office") == (pb.Access.Administrator, True)
    assert upgraded_cluster.get("Manager", "office").spec.certificate == certificate
    assert joinable.run("manager", "revoke", "office").exit_code == 0
    assert [request.key.kind for request in upgraded_cluster.sent(api.DeleteRequest)] == ["Manager", "Access"]
    assert (upgraded_cluster.names("Manager"), upgraded_cluster.names("Access")) == ([], [])


@pytest.fixture
def manager_clusters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Let ``hasys manager install`` run without systemd, and return the manager's directory of clusters."""
    data_dir = DataDirectory(tmp_path / "manager")
    data_dir.create()
    data_dir.url_file.write_text("https://n1:7443")
    monkeypatch.setattr("hasys.manager.data_directory.default_data_directory", lambda: data_dir.path)
    monkeypatch.setattr(SandboxedService, "start", lambda *arguments: None)
    return data_dir.clusters_dir


def test_install_in_a_script_enrolls_only_with_a_ceiling(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster, manager_clusters: Path
) -> None:
    result = joinable.run("manager", "install", "--start")
    assert (result.exit_code, list(manager_clusters.iterdir())) == (0, [])
    assert has_message(result.output, "cli_manager.local_not_enrolled")
    assert joinable.run("manager", "install", "--start", "--ceiling", "editor").exit_code == 0
    assert stored_rights(upgraded_cluster, "manager") == (pb.Access.Editor, True)
    assert load_context(manager_clusters / "demo").cluster == "demo"
    assert not has_message(joinable.run("manager", "install", "--start").output, "cli_manager.local_not_enrolled")
    assert joinable.run("manager", "install", "--start", "--ceiling", "viewer").exit_code == 0
    assert stored_rights(upgraded_cluster, "manager") == (pb.Access.Viewer, True)


@pytest.mark.usefixtures("terminal", "manager_clusters")
def test_install_on_a_terminal_warns_and_asks_for_the_ceiling(
    upgraded_cluster: SimulatedCluster, joinable: JoinableCluster
) -> None:
    result = joinable.run("manager", "install", "--start", text="admin\n")
    assert has_message(result.output, "cli_manager.admin_warning")
    assert "/enter#" in result.stdout
    assert stored_rights(upgraded_cluster, "manager") == (pb.Access.Administrator, True)
