"""Test which secrets a node stores for a repository, with the real restic."""

import asyncio
import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import MagicMock, Mock

import pytest

from hasys.api.client.caller_certificate_identity import ADMIN, NODE, Caller
from hasys.api.schema.errors import Denied
from hasys.api.schema.node_steps import backup_setup_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.node_steps.replies import read_reply
from hasys.api.server.call_context import CallContext
from hasys.api.server.node_diagnostics_service import NodesService
from hasys.config import NodeConfig
from hasys.features.backups.checks import check_repository
from hasys.features.backups.commands.dialog import TerminalDialog
from hasys.features.backups.steps.setup import access, inspection, sftp
from hasys.features.backups.steps.setup.steps import get_handlers
from hasys.features.backups.workflow.data import access as workflow
from hasys.features.backups.workflow.data.secret_files import read_secret_files
from hasys.model.backup_setup import Access, Envelope, NodeFacts
from hasys.model.errors import NotFound, Refused
from hasys.node import secret_transfer as transfer
from hasys.node.step_runner import run_step
from hasys.util import backup_secrets, envelopes
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.backups.repositories import PASSPHRASE, create_repository
from tests.support.backups.servers import append_only_server, s3_server, sftp_server
from tests.support.messages import has_message, pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")


@pytest.fixture
def config(tmp_path: Path) -> NodeConfig:
    return cast(
        NodeConfig, SimpleNamespace(path=tmp_path / "node.yaml", run_dir=tmp_path, data_dir=tmp_path, cluster="demo")
    )


def seal(config: NodeConfig, **files: str) -> Envelope:
    key = transfer.create_key(config)
    return Envelope(key, envelopes.seal(key, files))


def connect(config: NodeConfig, repository: Path, **files: str) -> Access:
    return access.connect(config, str(repository), "", seal(config, **files), create=True)


def test_an_envelope_in_the_history_cannot_be_opened_again(config: NodeConfig) -> None:
    envelope = seal(config, passphrase=PASSPHRASE)
    assert transfer.open_envelope(config, envelope) == {"passphrase": PASSPHRASE}
    for copy in (envelope, Envelope(transfer.create_key(config), envelope.sealed)):
        with pytest.raises(Refused, match=pattern("backup_setup.key_lost")):
            transfer.open_envelope(config, copy)


def test_the_passphrase_of_a_repository_is_never_replaced(config: NodeConfig, tmp_path: Path) -> None:
    repository = create_repository(tmp_path / "repository")
    with pytest.raises(Refused, match=pattern("backup_setup.passphrase_required")):
        connect(config, repository)
    name = connect(config, repository, passphrase=PASSPHRASE).secrets
    with pytest.raises(Refused, match=pattern("backup_setup.wrong_passphrase")):
        connect(config, repository, passphrase="a mistyped passphrase")
    backup_secrets.write_set(config.path, name, {"passphrase": "another one"})
    assert [connect(config, repository).secrets] == backup_secrets.list_sets(config.path, str(repository)) == [name]


@pytest.mark.parametrize("passphrase", ["short", "# The passphrase\nin the second line"])
def test_a_new_repository_needs_a_sound_passphrase(config: NodeConfig, tmp_path: Path, passphrase: str) -> None:
    with pytest.raises(Refused, match=pattern("backup_setup.weak_passphrase")):
        connect(config, tmp_path / "repository", passphrase=passphrase)


@pytest.mark.parametrize("file", ["keys/1", "data/report.txt"])
def test_no_repository_is_created_over_other_files(config: NodeConfig, tmp_path: Path, file: str) -> None:
    (path := tmp_path / "repository" / file).parent.mkdir(parents=True)
    path.touch()
    with pytest.raises(Refused, match=pattern("backup_setup.remains")):
        connect(config, tmp_path / "repository", passphrase=PASSPHRASE)


def run_on_node(config: NodeConfig, call: StepCall[Any]) -> Any:
    """Run a step with the encoding of its arguments and its reply."""
    return read_reply(call.step, pb.RunResult(reply=run_step(call.command, get_handlers(config), as_answer=True)))


def test_the_clone_needs_space_only_for_what_is_replicated(config: NodeConfig, tmp_path: Path, monkeypatch) -> None:
    def check_space(path: str, size: int) -> None:
        if size > 50_000:
            raise Refused("full")

    monkeypatch.setattr(inspection, "check_space_for_backup", check_space)
    monkeypatch.setattr(inspection, "_REFLINK_TYPES", ())
    (tmp_path / "cache").write_bytes(os.urandom(100_000))
    for excluded, problem in (([], "full"), (["cache"], "")):
        call = backup_setup_steps.inspect("/mnt/backup", [], {str(tmp_path): excluded}, is_active=True)
        assert run_on_node(config, call).space_problem == problem


@pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root")
def test_an_sftp_setup_is_repeated_with_the_same_key(config: NodeConfig, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(workflow, "call_step", lambda _, __, call: asyncio.to_thread(run_on_node, config, call))
    dialog = Mock(authorize=Mock(return_value=False))
    with sftp_server(tmp_path) as (location, _):

        def set_up(base: str = "") -> Access:
            files = {"passphrase": PASSPHRASE}
            return asyncio.run(workflow.connect_repository(Mock(), "n1", location, base, files, dialog, create=True))

        with pytest.raises(Refused, match=pattern("backup_setup.key_rejected")) as refusal:
            set_up()
        (tmp_path / "client.pub").write_text(str(refusal.value).splitlines()[-1])
        name = set_up().secrets
        assert dialog.trust.call_count == 2
        assert sftp.read_host_key(config, location, name).is_trusted
        backup_secrets.write_set(config.path, "old", {"known-hosts": "host ssh-ed25519 AAAA"})
        assert sftp.read_host_key(config, location, "old").has_changed


@pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root")
def test_an_sftp_setup_uses_only_the_host_key_of_its_plan(config: NodeConfig, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(workflow, "call_step", lambda _, __, call: asyncio.to_thread(run_on_node, config, call))
    with sftp_server(tmp_path) as (location, keys):

        def set_up(fingerprint: str, base: str = "", *, yes: bool = True) -> str:
            (file := tmp_path / "secret").write_text(f"{keys['ssh-key']}HOST_KEY={fingerprint}\n")
            files, dialog = {**read_secret_files(location, None, file), "passphrase": PASSPHRASE}, TerminalDialog(yes)
            connection = workflow.connect_repository(Mock(), "n1", location, base, files, dialog, create=False)
            return asyncio.run(connection).secrets

        shown = asyncio.run(workflow.preview_host_key(Mock(), location, {"n1": NodeFacts()})).fingerprint
        name, other = set_up(shown, yes=False), f"SHA256:{'A' * 43}"
        assert set_up("", name) == name
        for fingerprint, base in (("", ""), (other, ""), (other, name)):
            with pytest.raises(Refused, match=pattern("backup_setup.unconfirmed_host_key")):
                set_up(fingerprint, base)
        backup_secrets.write_set(config.path, "old", {"known-hosts": "host ssh-ed25519 AAAA"})
        with pytest.raises(Refused, match=pattern("cli_data.new_key_refused")):
            set_up(shown, "old")


@pytest.mark.deep
@pytest.mark.parametrize(("server", "code"), [(append_only_server, "append_only"), (s3_server, "deletable")])
def test_the_doctor_asks_the_server_about_deletions(config: NodeConfig, tmp_path: Path, server, code: str) -> None:
    with server(tmp_path) as (location, files):
        name = access.connect(config, location, "", seal(config, passphrase=PASSPHRASE, **files), True).secrets
        finding = check_repository(config.path, "shop", pb.GroupBackup(repository=location, secrets=name))
    assert has_message(finding.detail, f"doctor.backups_{code}")


@pytest.mark.anyio
async def test_a_store_sends_a_set_only_to_the_nodes_of_its_group(config: NodeConfig) -> None:
    for name in ("used", "former"):
        backup_secrets.write_set(config.path, name, {"passphrase": PASSPHRASE})
    (shop := group("shop", "n1", "n2")).group.spec.backup.secrets = "used"
    service = NodesService(MagicMock(**vars(config)), Mock(), Mock(list=lambda _: [shop, group("other", "n3")]))

    async def read(role: str, caller: str, name: str) -> bytes:
        request = api.ReadOfferRequest(offer=name)
        return (await service.read_offer(request, CallContext(Caller(role, caller), None))).parts[0]

    assert PASSPHRASE.encode() in await read(NODE, "n2", "used")
    for denied in ((NODE, "n3", "used"), (NODE, "w", "used"), (ADMIN, "n2", "used"), (NODE, "n2", "former")):
        with pytest.raises((NotFound, Denied)):
            await read(*denied)
