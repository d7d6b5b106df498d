"""Test that a process keeps the directory of its version, and that a former directory goes when nothing uses it."""

import subprocess
import sys
import venv
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.guard import softdog
from hasys.linux import selinux
from hasys.node.installation import unit_files, versions
from hasys.util import installation

CHILD_PREFIX = "import subprocess, sys; subprocess.run([sys.executable, '-c', 'import sys; print(sys.prefix)'])"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return tmp_path / "a b/hasys"


def install(home: Path, name: str) -> Path:
    venv.create(version := home / "versions" / name, symlinks=True)
    versions.activate(version)
    return version


def remaining(home: Path) -> set[str]:
    versions.prune(home)
    return {path.name for path in (home / "versions").iterdir()}


@contextmanager
def running(python: Path) -> Iterator[subprocess.Popen[str]]:
    """Yield a process that starts a child when its input ends."""
    command = [python, "-uc", f"print(); open(0).read(); {CHILD_PREFIX}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        process.stdout.readline()
        yield process


def test_process_and_its_children_keep_their_version_until_they_exit(home: Path) -> None:
    first = install(home, "1")
    with running(home / "bin/python") as old:
        install(home, "2")
        third = install(home, "3")
        assert remaining(home) == {"1", "3"}
        assert old.communicate()[0] == f"{first}\n"
    assert remaining(home) == {"3"}
    assert subprocess.check_output([home / "bin/python", "-c", CHILD_PREFIX], text=True) == f"{third}\n"


@pytest.mark.parametrize("variable", ["PYTHONHOME", "PYTHONPATH"])
def test_children_ignore_the_variables_of_another_python(home: Path, tmp_path: Path, variable: str) -> None:
    """The package's command has the option -I, which its children do not inherit."""
    version = install(home, "1")
    (tmp_path / "sitecustomize.py").write_text("print('a foreign module')")
    command = [home / "bin/python", "-Ic", CHILD_PREFIX]
    assert subprocess.check_output(command, env={variable: str(tmp_path)}, text=True) == f"{version}\n"


def test_launcher_gets_the_selinux_label_of_a_program(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    labels = {}
    monkeypatch.setattr(selinux, "mode", lambda: "enforcing")
    monkeypatch.setattr(selinux, "default_label", lambda path, file_mode: f"{path.parent.name}_t")
    monkeypatch.setattr(selinux, "set_label", lambda path, label: labels.update({path.stat().st_ino: label}))
    install(home, "1")
    assert labels[(home / "bin/python").stat().st_ino] == "bin_t"


def test_environment_that_was_never_current_is_kept(home: Path) -> None:
    venv.create(home / "versions/2", symlinks=True)
    install(home, "1")
    assert remaining(home) == {"1", "2"}


def test_files_of_the_previous_release_stay_while_one_of_its_processes_runs(home: Path) -> None:
    venv.create(home, symlinks=True)
    interpreter = Path(sys.executable).resolve().stat()
    with running(home / "bin/python"):
        install(home, "legacy")
        version = install(home, "1")
        assert (remaining(home), (home / "lib").exists()) == ({"legacy", "1"}, True)
    assert (remaining(home), (home / "lib").exists()) == ({"1"}, False)
    assert subprocess.check_output([home / "bin/python3", "-c", CHILD_PREFIX], text=True) == f"{version}\n"
    assert Path(sys.executable).resolve().stat().st_ino == interpreter.st_ino


def test_first_unit_creates_the_launcher_that_it_names(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (version := home / "versions/1").mkdir(parents=True)
    monkeypatch.setattr(sys, "prefix", str(version))
    units = {"own": f"ExecStart='{installation.lasting_python()}' -m hasys", "other": "ExecStart=/opt/bin/python -m x"}
    unit_files.write_units(units, home, home, print)
    assert versions.find_current(home) == version
    assert [name for name in units if unit_files.runs_this_installation(home / name)] == ["own"]


def test_versions_of_another_program_are_no_home(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "prefix", "/root/.pyenv/versions/3.15.1")
    assert (installation.find_home(), installation.lasting_python()) == (None, sys.executable)


def test_softdog_is_not_left_to_the_guard_of_the_previous_release(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "prefix", str(install(home, "1")))
    assert softdog.is_known_to_next_guard()
    (home / "bin/python").unlink()
    (home / "bin/python").symlink_to("/usr/bin/python3.11")
    assert not softdog.is_known_to_next_guard()
