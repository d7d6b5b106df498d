"""Check the version that a build gets from each kind of source tree, and its order for each package manager."""

import itertools
import os
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import pytest
from packaging.version import Version as Pep440Version

import hasys
from tests import ROOT
from tools import version as versioning
from tools.checks import steps
from tools.checks.results import Result, committed_sources
from tools.version import Version, build_version, commit_release

NOON = 1_767_268_800
"""2026-01-01 12:00:00 UTC."""
RELEASE = Version((0, 2, 0))


@dataclass(frozen=True, slots=True)
class Repository:
    """A Git repository with the files that determine the version."""

    root: Path

    def git(self, *args: str, timestamp: int = NOON) -> None:
        environment = {**os.environ, "GIT_COMMITTER_DATE": f"{timestamp} +0900"}
        subprocess.run(["git", "-C", str(self.root), *args], env=environment, check=True, capture_output=True)

    def commit(self, timestamp: int) -> Version:
        self.git("commit", "--all", "--allow-empty", "-m", 'area: say "hello"', timestamp=timestamp)
        return build_version(self.root)

    def release(self, passed: Iterable[str] = steps.RELEASE) -> None:
        for step in passed if (sources := committed_sources(self.root)) else ():
            steps.step_log(self.root, sources, "release", step).append(Result(True, 1, selection=sources.prose))
        commit_release(RELEASE, self.root)

    def edit(self, timestamp: int) -> Version:
        (self.root / "CHANGELOG.md").write_text(f"## Unreleased\n\n{timestamp}\n")
        os.utime(self.root / "CHANGELOG.md", (timestamp, timestamp))
        return build_version(self.root)

    def export(self, method: str) -> Path:
        target = self.root.with_name("exported")
        if method == "archive":
            self.git("archive", "--output", f"{target}.tar", "HEAD")
            target.mkdir()
            subprocess.run(["tar", "-C", str(target), "-xf", f"{target}.tar"], check=True)
        else:
            self.git("clone", method, self.root.as_uri(), str(target))
        return target


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    """Return a repository with one commit, which precedes the release 0.2.0."""
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setenv("HASYS_RESULTS", str(tmp_path / "results"))
    root = tmp_path / "repository"
    files = {
        name: (ROOT / name).read_text("utf-8")
        for name in (
            ".gitattributes",
            "setup.py",
            "tools/version.py",
            "MANIFEST.in",
            "hasys/directories/native/sources.py",
        )
    }
    files |= {
        versioning.VERSION_FILE: '__version__ = "0.2.0.dev0"\n',
        versioning.ARCHIVE_FILE: "$Format:%ct %s$\n",
        "CHANGELOG.md": "## 0.2.0 (unreleased)\n",
        "docs/reference/levels.md": "| unreleased | 20 |\n",
        "pyproject.toml": '[project]\nname = "hasys"\ndynamic = ["version"]\n[tool.setuptools]\npackages = ["hasys"]\n',
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, "utf-8")
    repository = Repository(root)
    repository.git("init")
    repository.git("config", "user.name", "Test")
    repository.git("config", "user.email", "test@example.org")
    repository.git("config", "uploadpack.allowFilter", "true")
    repository.git("add", ".")
    repository.commit(NOON)
    return repository


def _is_lower(manager: str, lower: Version, higher: Version) -> bool:
    if manager == "pip":
        return Pep440Version(str(lower)) < Pep440Version(str(higher))
    if manager == "dpkg":
        return subprocess.call(["dpkg", "--compare-versions", lower.native, "lt", higher.native]) == 0
    script = f"%{{lua:print(rpm.vercmp('{lower.native}', '{higher.native}'))}}"
    return subprocess.check_output(["rpm", "--eval", script], text=True).strip() == "-1"


def test_package_declares_the_version() -> None:
    assert str(versioning.declared_version()) == hasys.__version__


@pytest.mark.parametrize("manager", ["pip", *filter(shutil.which, ["dpkg", "rpm"])])
def test_every_build_upgrades_the_previous_one(repository: Repository, manager: str) -> None:
    versions = [Version((0, 1, 0)), Version((0, 2, 0), 0, "unknown"), build_version(repository.root)]
    versions += [repository.commit(NOON), repository.commit(NOON)]  # A rebase.
    versions += [repository.commit(NOON - 3600)]  # A wrong clock.
    versions += [repository.edit(NOON), repository.edit(NOON + 60), repository.commit(NOON + 120)]
    repository.release()
    versions += [build_version(repository.root), Version((0, 2, 0), None, "unknown")]
    versions += [repository.edit(NOON), repository.commit(NOON), repository.commit(NOON), Version((0, 2, 1))]
    assert RELEASE in versions
    assert [pair for pair in itertools.pairwise(versions) if not _is_lower(manager, *pair)] == []


def test_notations(repository: Repository) -> None:
    version = build_version(repository.root)
    assert str(version) == "0.2.0.dev20260101120000"
    assert version.native == "0.2.0~dev20260101120000"
    assert version.semver == "0.2.0-dev.20260101120000"
    assert str(repository.edit(NOON + 1)) == "0.2.0.dev20260101120001+dirty"


@pytest.mark.parametrize("method", ["--depth=1", "--filter=blob:none", "archive"])
@pytest.mark.parametrize("stage", ["before", "release", "after"])
def test_incomplete_history_gives_the_same_version(repository: Repository, method: str, stage: str) -> None:
    repository.commit(NOON + 60)
    if stage != "before":
        repository.release()
    if stage == "after":
        assert str(repository.commit(4_102_444_800 - 1)) == "0.2.1.dev20991231235959"
    assert build_version(repository.export(method)) == build_version(repository.root)


def test_tree_without_history_ignores_an_enclosing_repository(repository: Repository) -> None:
    tree = repository.root / "vendor"
    shutil.copytree(repository.root, tree, ignore=shutil.ignore_patterns(".git", "vendor"))
    assert str(build_version(tree)) == "0.2.0.dev0+unknown"


def test_clone_of_another_user_gives_the_same_version(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    version = repository.edit(NOON + 60)
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    assert build_version(repository.root) == version


def test_archive_keeps_its_version_in_a_repository_without_commits(repository: Repository) -> None:
    archive = Repository(repository.export("archive"))
    archive.git("init")
    assert build_version(archive.root) == build_version(repository.root)


def test_clone_can_be_built_without_git(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    assert str(build_version(repository.root)) == "0.2.0.dev0+unknown"


def test_release_dates_the_changelog_and_names_the_levels(repository: Repository) -> None:
    repository.release()
    assert (repository.root / "CHANGELOG.md").read_text().startswith("## 0.2.0 (20")
    assert (repository.root / "docs/reference/levels.md").read_text() == "| 0.2.0 | 20 |\n"
    assert build_version(repository.root) == RELEASE


@pytest.mark.parametrize(
    ("version", "error"),
    [("0.2.0", "not higher"), ("0.1.9", "not higher"), ("0.3.0.dev1", "form"), ("0.3.0", "section")],
)
def test_invalid_release_is_refused(repository: Repository, version: str, error: str) -> None:
    repository.release()
    with pytest.raises(SystemExit, match=error):
        commit_release(Version.parse(version), repository.root)
    assert build_version(repository.root) == RELEASE


def test_release_is_refused_until_every_step_of_the_release_check_has_passed(repository: Repository) -> None:
    before = build_version(repository.root)
    with pytest.raises(SystemExit, match=r"make release-check.*: vm-test$"):
        repository.release(set(steps.RELEASE) - {"vm-test"})
    assert build_version(repository.root) == before


def test_release_of_dirty_tree_is_refused(repository: Repository) -> None:
    repository.edit(NOON)
    with pytest.raises(SystemExit, match="uncommitted"):
        repository.release()


def _build(root: Path, hook: str, output: Path) -> Path:
    script = f"from setuptools import build_meta; print(build_meta.{hook}({str(output)!r}))"
    environment = {**os.environ, "CC": "false"}
    result = subprocess.run([sys.executable, "-c", script], cwd=root, env=environment, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return output / result.stdout.splitlines()[-1]


@pytest.mark.slow
def test_wheel_has_the_same_version_from_a_clone_and_from_the_sdist(repository: Repository, tmp_path: Path) -> None:
    version = build_version(repository.root)
    sdist = _build(repository.root, "build_sdist", tmp_path)
    subprocess.run(["tar", "-C", str(tmp_path), "-xf", str(sdist)], check=True)
    for source in (repository.root, tmp_path / f"hasys-{version}"):
        wheel = _build(source, "build_wheel", source / "dist")
        assert wheel.name.startswith(f"hasys-{version}-")
        with zipfile.ZipFile(wheel) as archive:
            assert archive.read(versioning.VERSION_FILE).decode() == f'__version__ = "{version}"\n'
    _build(repository.root, "build_editable", tmp_path)
    assert build_version(repository.root) == version, "a build must not change the source"


@pytest.mark.slow
def test_wheel_omits_bytecode_left_among_the_data_files(repository: Repository, tmp_path: Path) -> None:
    """Bytecode from a test run would make the wheel of a working tree differ from that of a fresh clone."""
    for name in ("pyproject.toml", "README.md", "LICENSE"):  # The real settings decide which files are packaged.
        shutil.copy(ROOT / name, repository.root)
    script = "hasys/modules/library/parts/cloud/scripts/address.py"
    bytecode = "hasys/modules/library/parts/cloud/scripts/__pycache__/address.cpython-311.pyc"
    for name in (bytecode, script):
        (repository.root / name).parent.mkdir(parents=True, exist_ok=True)
        (repository.root / name).touch()
    with zipfile.ZipFile(_build(repository.root, "build_wheel", tmp_path)) as wheel:
        assert script in wheel.namelist()
        assert bytecode not in wheel.namelist()
