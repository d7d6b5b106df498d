"""Tests for ``hasys new directory``: how it normalizes the path, and which addresses it creates for other sites."""

from ipaddress import ip_interface
from pathlib import Path

import click
import pytest

from hasys.api.schema.manifest import load
from hasys.cli.commands.new import directory
from hasys.config import Member
from hasys.model.errors import HasysError, Refused
from hasys.workflows.new_services.directory import render_manifest
from hasys.workflows.per_site_virtual_ips import GroupAddresses, resolve_addresses
from tests.proofs import proves
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern


@proves("D3")
@pytest.mark.parametrize("typed", ["data/", "data", "./data/.", "link"])
def test_trailing_slash_relative_path_and_symlink_resolve_to_directory(
    typed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "link").symlink_to("data")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(directory, "local_node_name", lambda: "n1")
    monkeypatch.setattr(directory, "run_with_client", lambda action: ["n1", "n2"])
    monkeypatch.setattr(directory, "check_directory", lambda path: "" if path.startswith("/") else "no plain path")
    directory.prepare(typed, "", None, "data", tmp_path / "data.yaml")
    assert f"path: {tmp_path.resolve()}/data\n" in (tmp_path / "data.yaml").read_text()
    assert has_message(capsys.readouterr().out, "cli_new.symbolic_link") == (typed == "link")


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the directory of a fake server, which has the directory ``data`` and the file ``app.conf``."""
    (tmp_path / "data").mkdir()
    (tmp_path / "app.conf").write_text("port = 1\n")
    (tmp_path / "app.conf").chmod(0o664)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(directory, "local_node_name", lambda: "n1")
    monkeypatch.setattr(directory, "run_with_client", lambda action: ["n1", "n2"])
    monkeypatch.setattr(directory, "check_persistent_file", lambda path: "")  # Temporary directories are volatile.
    return tmp_path.resolve()


@pytest.mark.parametrize("path", ["data", "app.conf"])
def test_single_file_gets_a_config_file_with_its_permissions_before_the_service(server: Path, path: str) -> None:
    exclude = ["*.pid", "임시"] if path == "data" else []
    directory.prepare(path, "app.service", None, "app", server / "app.yaml", (), exclude, ["app.conf"])
    text = (server / "app.yaml").read_text().replace(str(server), "/srv")
    _, *directories, file, unit = load([("f", text)]).objects
    assert [list(obj.replicated_directory.spec.exclude) for obj in directories] == ([exclude] if exclude else [])
    spec = file.config_file.spec
    assert (spec.path, spec.owner, spec.mode) == ("/srv/app.conf", (server / "app.conf").owner(), "0664")
    assert unit.systemd_unit.spec.after == ["app-data", "app-file1"][-1 - len(directories) :]


def test_private_file_is_refused(server: Path) -> None:
    (server / "app.conf").chmod(0o640)
    with pytest.raises(HasysError, match=pattern("config_file.private")):
        directory.prepare("data", "", None, "app", server / "app.yaml", file_paths=["app.conf"])


def test_write_back_is_set_for_a_directory_and_refused_for_a_file(server: Path) -> None:
    directory.prepare("data", "", None, "app", server / "app.yaml", write_back=True)
    _, created = load([("f", (server / "app.yaml").read_text().replace(str(server), "/srv"))]).objects
    assert created.replicated_directory.spec.write_mode == created.replicated_directory.spec.WriteBack
    with pytest.raises(click.UsageError, match="requires a directory"):
        directory.prepare("app.conf", "", None, "app", server / "other.yaml", write_back=True)


@pytest.mark.parametrize(
    ("file", "code"),
    [
        ("/etc/passwd", "protected_path.machine_file"),
        ("/etc/ssh/ssh_host_rsa_key", "protected_path.machine_file"),
        ("link", "protected_path.machine_file"),
        ("none", "cli_new.file_missing"),
        ("data/x", "cli_new.file_in_directory"),
        ("large", "config_file.file_too_large"),
        ("empty", "config_file.empty"),
    ],
)
def test_file_that_cannot_be_replicated_is_refused_before_a_manifest_is_written(
    server: Path, file: str, code: str
) -> None:
    (server / "link").symlink_to("/etc/shadow")
    (server / "large").write_bytes(b"x" * 100_000)
    (server / "empty").touch()
    with pytest.raises((click.UsageError, HasysError), match=pattern(code)):
        directory.prepare("data", "", None, "app", server / "app.yaml", file_paths=[file])
    assert not (server / "app.yaml").exists()


def test_manifest_suggests_address_and_dns_name_for_remote_site() -> None:
    """The manifest is valid as written, and also with the suggestions uncommented."""
    address, nodes = ip_interface("192.0.2.120/24"), ["n1", "n2", "dr1"]
    text = render_manifest(Path("f"), "/srv", "web", nodes, "", GroupAddresses(address, {"dr1": "busan"}))
    kinds = ["group", "replicated_directory", "virtual_ip"]
    assert [str(obj.WhichOneof("kind")) for obj in load([("f", text)]).objects] == kinds
    assert "nodes: [n1, n2]}" in text
    uncommented = text.replace("\n#---\n#", "\n---\n").replace("\n#kind", "\nkind").replace("\n#metadata", "\nmetadata")
    assert [str(obj.WhichOneof("kind")) for obj in load([("f", uncommented.replace("\n#spec", "\nspec"))]).objects] == [
        *kinds,
        "virtual_ip",
        "dns_name",
    ]


def test_each_site_gets_own_address_without_dns(
    simulated: SimulatedCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """A site gets its own address only if the first address does not work there. dr2 is on the same network."""
    simulated.add_member(Member("dr1", "Observer", ("198.51.100.7",), site="busan", copies=True))
    simulated.add_member(Member("dr2", "Observer", ("192.0.2.7",), site="daegu", copies=True))
    address, nodes = ip_interface("192.0.2.120/24"), ["n1", "dr1", "dr2"]
    addresses = simulated.complete(resolve_addresses(simulated.connect(), nodes, address, ["busan=198.51.100.120/24"]))
    text = render_manifest(Path("f"), "/srv", "web", nodes, "", addresses)
    *_, local, remote = (obj.virtual_ip.spec for obj in load([("f", text)]).objects)
    assert [(spec.address, list(spec.nodes)) for spec in (local, remote)] == [
        ("192.0.2.120/24", ["n1", "dr2"]),
        ("198.51.100.120/24", ["dr1"]),
    ]
    addresses.report_site_address_hints(print, "f")
    assert has_message(capsys.readouterr().out, "site_address.client_hint", site="busan", address="198.51.100.120")
    for argument, message in {
        "busn=198.51.100.120/24": pattern(
            "site_address.unknown_site", site="'busn'", advice=english("site_address.valid_sites", names="busan")
        ),
        "busan=198.51.100.120": pattern("site_address.site_prefix_required", example="busan=198.51.100.120/24"),
    }.items():
        with pytest.raises(Refused, match=message):
            simulated.complete(resolve_addresses(simulated.connect(), nodes, address, [argument]))
