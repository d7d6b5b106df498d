"""Tests for ``hasys version`` and for the checks of Python and the libraries in ``hasys doctor``."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import hasys as package
from hasys.node.doctor import host_checks, software_versions
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.node.doctor.software_versions import Library
from tests import ROOT
from tests.support.cli.fixtures import Run
from tests.support.messages import english


def test_first_line_has_stable_format_for_scripts(hasys: Run) -> None:
    assert hasys("version").stdout.splitlines()[0] == f"hasys {package.__version__}"


def test_version_is_available_as_json(hasys: Run) -> None:
    output = json.loads(hasys("version", "-o", "json").stdout)
    assert (output["version"], output["python"]) == (package.__version__, sys.version.split()[0])
    assert {"grpcio", "protobuf", "pysyncobj"} <= set(output["libraries"])


def test_absent_tools_are_omitted(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "which", lambda *_arguments, **_options: None)
    assert not {"systemd", "nftables", "commit"} & set(json.loads(hasys("version", "-o", "json").stdout))


def test_version_is_reported_when_package_is_copied_and_not_installed(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "hasys", tmp_path / "hasys", ignore=shutil.ignore_patterns("__pycache__"))
    code = (
        "import importlib.metadata as m; none = lambda name: (_ for _ in ()).throw(m.PackageNotFoundError(name))\n"
        "m.distribution = none\n"
        "from hasys.cli.main import main; main()"
    )
    args = [sys.executable, "-c", code, "version", "-o", "json"]
    process = subprocess.run(args, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert json.loads(process.stdout)["version"] == package.__version__


@pytest.mark.parametrize(
    ("installed", "tested", "is_tested"),
    [
        ("6", "<8,>=6", True), ("7.2.2", "<8,>=6", True), ("8.0", "<8,>=6", False), ("5.9.8", "<8,>=6", False),
        ("10.1", ">=9.2", True), ("6.0", "==6", True), ("0.3.18", "==0.3.17", False), ("1.0.post1", "", True),
        ("0.66b2", "<1,>=0.66b2", True), ("0.66b1", "<1,>=0.66b2", False), ("0.66", "<1,>=0.66b10", True),
        ("", ">=1", False),
    ],
)  # fmt: skip
def test_library_counts_as_tested_only_within_its_range(installed: str, tested: str, is_tested: bool) -> None:
    assert Library("x", tested, installed).is_tested is is_tested


def test_every_declared_version_range_is_parsable() -> None:
    libraries = software_versions.list_libraries()
    assert len(libraries) > 10
    for library in libraries:
        assert re.fullmatch(r"((==|>=|<)\d+(\.\d+)*(b\d+)?,?)+", library.tested_range), library


def test_only_required_libraries_are_reported_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    class FakeDistribution:
        requires = ("nowhere<2,>=1", 'nor-this>=3; extra == "top"', 'click<9,>=8; extra == "top"')

    monkeypatch.setattr(software_versions, "_package_metadata", FakeDistribution)
    assert [(library.name, bool(library.installed_version)) for library in software_versions.list_libraries()] == [
        ("nowhere", False), ("click", True),
    ]  # fmt: skip


def test_untested_python_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    assert host_checks.check_python().state == GOOD
    monkeypatch.setattr(software_versions, "tested_pythons", lambda: ["3.1", "3.2"])
    finding = host_checks.check_python()
    assert (finding.state, "use Python 3.2," in finding.fix) == (WARN, True)


def test_untested_library_is_reported_with_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    assert host_checks.check_libraries().state == GOOD
    libraries = [Library("psutil", "<8,>=6", "9.1"), Library("rich", ">=14", ""), Library("click", ">=8", "8.5")]
    monkeypatch.setattr(software_versions, "list_libraries", lambda: libraries)
    finding = host_checks.check_libraries()
    assert (finding.state, finding.detail) == (
        WARN,
        english("doctor.libraries_untested", names="psutil 9.1, rich missing"),
    )
    assert finding.fix.endswith("-m pip install 'psutil<8,>=6' 'rich>=14'")
