"""Tests for modules in the web UI: their questions, and the manifest that is rendered from the answers."""

from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from hasys.api.schema.manifest import load
from hasys.manager.services.modules import Modules, module_to_proto, validate_and_render_command
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.modules import signed_archive
from hasys.modules.builtin import LIBRARY_DIR, builtin_modules

DISCOVERED = {
    "unit": "mariadb.service",
    "folder": "/srv/mysql",
    "socket": "/run/mysqld/mysqld.sock",
    "port": "3306",
    "config-folder": "/etc/mysql",
}
"""The answers that ``hasys protect --module`` would discover on the server."""


def _render(**answers: str) -> pb.Made:
    request = pb.MakeRequest(module="mariadb", group="db", nodes=["n1", "n2"])
    defaults = {
        question.name: "" if question.found else question.default
        for question in module_to_proto(builtin_modules()["mariadb"]).questions
    }
    request.answers.update(defaults | answers)
    return validate_and_render_command(builtin_modules()["mariadb"], request)


def test_request_may_omit_the_advanced_parameters() -> None:
    request = pb.MakeRequest(module="mariadb", group="db", nodes=["n1", "n2"])
    request.answers.update({"address": "192.0.2.9/24", "data": "directory", **DISCOVERED})
    result = validate_and_render_command(builtin_modules()["mariadb"], request)
    assert (dict(result.faults), result.text) == ({}, _render(**request.answers).text)


def test_answers_are_rendered_as_manifest_with_preparation_steps() -> None:
    result = _render(address=" 192.0.2.9/24 ", **DISCOVERED)
    assert len(load([("text", result.text)]).objects) == 6
    assert result.before == ["systemctl disable --now mariadb.service"]
    assert "192.0.2.9의 3306번 포트로" in result.notes["ko"]


def test_install_command_is_offered_when_answers_need_discovery() -> None:
    result = _render(address="192.0.2.9/24")
    command = "hasys protect --module mariadb --group db --node n1 --node n2 --set address=192.0.2.9/24"
    assert (result.command, result.text) == (command, "")
    assert "--set folder=/srv/mysql" in _render(address="192.0.2.9/24", **DISCOVERED).command
    assert "--set data=disk" in _render(address="192.0.2.9/24", data="disk").command


@pytest.mark.parametrize(("question", "answer"), [("address", ""), ("address", "192.0.2.9"), ("data", "tape")])
def test_invalid_answer_is_reported_for_its_question(question: str, answer: str) -> None:
    result = _render(**{"address": "192.0.2.9/24", question: answer})
    assert (set(result.faults), result.text, result.command) == ({question}, "", "")


@pytest.mark.anyio
async def test_uploaded_archive_is_read_only_if_its_signature_is_valid() -> None:
    key = Ed25519PrivateKey.generate()
    archive = signed_archive.pack(signed_archive.read_module_files(LIBRARY_DIR / "mirror"), key)
    [module] = (await Modules().list(pb.ListModulesRequest(archive=archive), Mock())).modules
    assert (module.name, module.signer) == ("mirror", signed_archive.fingerprint(key.public_key().public_bytes_raw()))
    with pytest.raises(Refused):
        await Modules().list(pb.ListModulesRequest(archive=archive + b"x"), Mock())
