"""Test that a hint names the package manager and the packages of the machine that lacks them."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from hasys.model.coded_messages import iter_coded_messages
from hasys.model.errors import Refused
from hasys.modules.builtin import builtin_modules
from hasys.util import install_hints
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import node_selection
from hasys.workflows.installation.modules import render_requirements


@pytest.mark.parametrize(
    ("dpkg_status", "programs", "command"),
    [
        ("Package: dnf", ["dnf", "zypper"], "apt install apache2 postgresql-16 dovecot-imapd dovecot-lmtpd"),
        ("", ["apt", "dnf"], "dnf install httpd postgresql16-server dovecot"),
        ("", ["dnf", "zypper"], "zypper install apache2 postgresql16-server dovecot"),
        ("", [], "apt install apache2 postgresql-16 dovecot-imapd dovecot-lmtpd"),
    ],
)
def test_command_follows_the_package_manager_of_the_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dpkg_status: str, programs: list[str], command: str
) -> None:
    (tmp_path / "status").write_text(dpkg_status)
    for name in programs:
        (tmp_path / name).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DPKG_ADMINDIR", str(tmp_path))
    assert install_hints.install_command("apache2", "postgresql-16", "dovecot-imapd", "dovecot-lmtpd") == command


@pytest.mark.anyio
async def test_requirement_names_the_command_of_the_node_that_fails_it(monkeypatch: pytest.MonkeyPatch) -> None:
    results = [pb.RunResult(exit_code=1), pb.RunResult(output="zypper\n")]
    probe = AsyncMock(side_effect=results)
    monkeypatch.setattr(node_selection, "run_on_node", probe)
    requirements = render_requirements(builtin_modules()["mariadb"], {}, "db")
    with pytest.raises(Refused) as refusal:
        await node_selection.check_server_requirements(AsyncMock(), ["n2"], requirements)
    (message,) = iter_coded_messages(str(refusal.value))
    assert (message.code, message.arguments) == (
        "module_install.package_missing",
        {"command": "zypper install mariadb"},
    )
    assert probe.call_args.args[1] == "n2"
