"""Tests that the doctor reports a firewall that blocks other members, with the command that opens the ports."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hasys.config import Member
from hasys.node.doctor.firewall import _ufw_rule_allows_port, check_firewall
from hasys.node.doctor.host_checks import GOOD, WARN
from tests.support.messages import ends_with_message

MEMBER = Member("n1", "Voter", ("10.0.0.1",))
FIREWALLD = """#!/bin/sh
case "$1" in --state) echo running;; --query-port=741{open}/*) echo yes;; *) echo no; exit 1;; esac
"""
UFW = (
    "#!/bin/sh\necho 'Status: {status}'; echo; echo '7411/tcp   ALLOW   Anywhere'; echo '7412  ALLOW  Anywhere'; {more}"
)


@pytest.fixture
def bin_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a directory of fake firewall programs. ``PATH`` contains only this directory and the default path."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    for name in ("firewall-cmd", "ufw"):
        write_script(tmp_path / name, "#!/bin/sh\nexit 1\n")
    return tmp_path


def write_script(program: Path, text: str) -> None:
    program.write_text(text)
    program.chmod(0o755)


@pytest.mark.parametrize(("name", "text"), [
    ("firewall-cmd", FIREWALLD.format(open="[12]")), ("ufw", UFW.format(status="active", more="")),
])  # fmt: skip
def test_closed_ports_are_reported_with_command_to_open_them(bin_dir: Path, name: str, text: str) -> None:
    write_script(bin_dir / name, text)
    finding = check_firewall(MEMBER)
    assert finding is not None
    assert (finding.state, ends_with_message(finding.detail, "doctor.firewall_closed", ports="7413/udp, 7413/tcp")) == (
        WARN,
        True,
    )
    assert name in finding.fix
    assert all(port in finding.fix for port in ("7410/tcp", "7411/tcp", "7412/tcp", "7413/udp", "7413/tcp"))


@pytest.mark.parametrize(("name", "text"), [
    ("firewall-cmd", FIREWALLD.format(open="[123]")),
    ("ufw", UFW.format(status="active", more="echo '7413 ALLOW Anywhere'")),
])  # fmt: skip
def test_open_ports_are_good(bin_dir: Path, name: str, text: str) -> None:
    write_script(bin_dir / name, text)
    finding = check_firewall(MEMBER)
    assert finding is not None
    assert finding.state == GOOD


@pytest.mark.parametrize(
    ("rule", "covers"),
    [("7411", True), ("7411/tcp", True), ("7411/udp", False), ("7410:7412/tcp", True), ("7412:7413/tcp", False),
     ("Anywhere", True), ("OpenSSH", False), ("22/tcp", False)],
)  # fmt: skip
def test_ufw_rules_are_parsed_as_ufw_prints_them(rule: str, covers: bool) -> None:
    assert _ufw_rule_allows_port(rule, "7411/tcp") == covers


def test_no_finding_without_active_firewall(bin_dir: Path) -> None:
    assert check_firewall(MEMBER) is None
    write_script(bin_dir / "ufw", UFW.format(status="inactive", more=""))
    assert check_firewall(MEMBER) is None
