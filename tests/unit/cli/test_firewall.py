"""A firewall that keeps the other members out is named with the line that lets them in."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hasys.cli.firewall import _covers, firewall
from hasys.cli.machine import GOOD, WARN
from hasys.config import Member

ME = Member("n1", "Voter", ("10.0.0.1",))
FIREWALLD = """#!/bin/sh
case "$1" in --state) echo running;; --query-port=741{open}/*) echo yes;; *) echo no; exit 1;; esac
"""
UFW = (
    "#!/bin/sh\necho 'Status: {status}'; echo; echo '7411/tcp   ALLOW   Anywhere'; echo '7412  ALLOW  Anywhere'; {more}"
)


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with the only programs there are, beside the shell's own."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    for name in ("firewall-cmd", "ufw"):
        write(tmp_path / name, "#!/bin/sh\nexit 1\n")
    return tmp_path


def write(program: Path, text: str) -> None:
    program.write_text(text)
    program.chmod(0o755)


@pytest.mark.parametrize(("name", "text"), [
    ("firewall-cmd", FIREWALLD.format(open="[12]")), ("ufw", UFW.format(status="active", more="")),
])  # fmt: skip
def test_closed_ports_are_named_with_the_line_that_opens_them(programs: Path, name: str, text: str) -> None:
    write(programs / name, text)
    found = firewall(ME)
    assert found is not None
    assert (found.state, found.found.endswith("keep the other members out: 7413/udp, 7413/tcp")) == (WARN, True)
    assert name in found.mend
    assert all(port in found.mend for port in ("7410/tcp", "7411/tcp", "7412/tcp", "7413/udp", "7413/tcp"))


@pytest.mark.parametrize(("name", "text"), [
    ("firewall-cmd", FIREWALLD.format(open="[123]")),
    ("ufw", UFW.format(status="active", more="echo '7413 ALLOW Anywhere'")),
])  # fmt: skip
def test_open_ports_are_well(programs: Path, name: str, text: str) -> None:
    write(programs / name, text)
    found = firewall(ME)
    assert found is not None
    assert found.state == GOOD


@pytest.mark.parametrize(
    ("rule", "covers"),
    [("7411", True), ("7411/tcp", True), ("7411/udp", False), ("7410:7412/tcp", True), ("7412:7413/tcp", False),
     ("Anywhere", True), ("OpenSSH", False), ("22/tcp", False)],
)  # fmt: skip
def test_rules_of_ufw_are_read_as_it_prints_them(rule: str, covers: bool) -> None:
    assert _covers(rule, "7411/tcp") == covers


def test_without_a_firewall_there_is_nothing_to_say(programs: Path) -> None:
    assert firewall(ME) is None
    write(programs / "ufw", UFW.format(status="inactive", more=""))
    assert firewall(ME) is None
