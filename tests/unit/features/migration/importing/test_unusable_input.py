"""Tests that oversized files, and files that only resemble a configuration, get a clear answer without much work."""

from pathlib import Path

import pytest

from hasys.cli import exit_codes
from hasys.features.migration.importing import keepalived
from hasys.features.migration.importing.keepalived import setting_tracker
from hasys.features.migration.importing.pacemaker import elements
from tests.support.cli import import_samples as samples
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message

NODES = ("--node", "n1", "--node", "n2")
CRM = "primitive ip IPaddr2 params ip=192.0.2.1 cidr_netmask=24\n"
CIB = """<cib><configuration><resources><primitive id="web" class="systemd" type="nginx"/></resources></configuration>
<status>{}</status></cib>"""
LOG_LINE = "Mar  3 04:00:00 n1 daemon[12]: the state has not changed since the last check\n"


def log(size: int) -> str:
    return LOG_LINE * (size // len(LOG_LINE) + 1)


def assert_refused(hasys: Run, code: str, *arguments: str | Path, text: str = "") -> None:
    result = hasys("config", "import", *arguments, *NODES, text=text)
    assert (result.exit_code, result.stdout) == (exit_codes.REFUSED, "")
    assert has_message(result.stderr, code)


@pytest.mark.parametrize("command", ["", "keepalived", "pacemaker", "patroni", "safekit", "hasys-v5"])
def test_oversized_file_is_refused_before_it_is_decoded(hasys: Run, tmp_path: Path, command: str) -> None:
    (tmp_path / "file").write_bytes(b"\xff" + log(1 << 20).encode())
    assert_refused(hasys, "importer.too_large", *command.split(), tmp_path / "file")


def test_configuration_that_is_followed_by_a_log_is_refused(hasys: Run) -> None:
    assert_refused(
        hasys, "importer.too_large", "-", text=CRM + "Mar  3 n1 cib[9]: diff: <cib epoch=1>\n" + log(1 << 20)
    )
    assert_refused(hasys, "importer.too_many_entries", "-", text=samples.PATRONI + log(200 << 10))


def test_oversized_file_is_refused_when_another_names_it(hasys: Run, tmp_path: Path) -> None:
    samples.write_files(tmp_path, {"keepalived.conf": samples.KEEPALIVED + "include *.log\n", "a.log": log(1 << 20)})
    assert_refused(hasys, "keepalived.too_many_includes", tmp_path)
    assert_refused(hasys, "importer.too_large", "-", "--dynamic", tmp_path / "a.log", text=samples.PATRONI)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_cib_may_have_a_large_status(hasys: Run, tmp_path: Path, encoding: str) -> None:
    (tmp_path / "cib.xml").write_text(CIB.format(log(1 << 20)), encoding)
    assert "kind: SystemdUnit" in hasys("config", "import", "pacemaker", tmp_path, *NODES).stdout


def test_number_of_xml_elements_is_limited(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(elements, "MAX_ELEMENTS", 100)
    assert_refused(hasys, "importer.too_many_entries", "-", text=CIB.format("<a/>" * 100))


def test_stray_lines_are_all_listed_but_only_the_first_are_explained(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(setting_tracker, "MAX_EXPLAINED_SETTINGS", 2)
    skipped = keepalived.translate(LOG_LINE * 3 + samples.KEEPALIVED, ["n1", "n2"]).skipped
    assert [has_message(line, "keepalived.not_used") for line in skipped[:3]] == [False, False, True]


@pytest.mark.parametrize("command", ["", "pacemaker", "keepalived"])
@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("n1 \\\n  IPaddr::192.0.2.9/24/eth0 drbddisk::r0 mysql\n", "importer.heartbeat"),
        ("# The web server\n\nn1.example.com 192.0.2.9/24 httpd\n", "importer.heartbeat"),
        ("keepalive 2\ndeadtime 30\nnode n1 n2\n", "importer.heartbeat"),
        ("Resource: ip (class=ocf provider=heartbeat type=IPaddr2)\n  ip=192.0.2.9\n", "importer.pacemaker_listing"),
        ("  * ip\t(ocf::heartbeat:IPaddr2):\t Started n1\n", "importer.pacemaker_listing"),
        ("totem {\n  version: 2\n}\n", "importer.pacemaker_listing"),
    ],
)
def test_related_format_is_named_with_the_next_step(hasys: Run, command: str, text: str, code: str) -> None:
    assert_refused(hasys, code, *command.split(), "-", text=text)
