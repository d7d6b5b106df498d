"""What the packages carry is made of the product itself, and their scripts are sound."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.cli.main import COMMANDS
from hasys.model.level import LEVEL
from tools.packages import Release, client, manual, smaller, tree

RELEASE = Release("1.2.3", "x86_64", 0)
SCRIPTS = ["debian/preinst", "debian/postinst", "debian/prerm", "debian/postrm", "home/package", "home/choose-python"]


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_of_the_packages_has_no_open_place_and_no_error(script: str) -> None:
    text = RELEASE.fill(script)
    assert "@" not in text
    done = subprocess.run(["sh", "-n"], input=text, text=True, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_the_package_before_is_asked_with_the_level_of_this_one() -> None:
    assert f"renew --for-level {LEVEL}\n" in RELEASE.fill("debian/preinst")
    assert f"renew --for-level {LEVEL}\n" in RELEASE.fill("rpm/hasys.spec", {"TREE": "/tree"})


def test_what_several_pythons_have_alike_is_in_the_package_once(tmp_path: Path) -> None:
    texts = {"python3.11/a.py": "x" * 3000, "python3.12/a.py": "x" * 3000, "python3.12/b.py": "y" * 3000}
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert tree.size(tmp_path) == 9
    smaller.once(tmp_path)
    assert tree.size(tmp_path) == 6
    assert {name: (tmp_path / name).read_text() for name in texts} == texts


@dataclass(frozen=True, slots=True)
class Machine:
    """What the scripts see below a folder of its own."""

    root: Path

    def has(self, file: str, text: str = "#!/bin/sh\n") -> None:
        path = self.root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run(self, script: str, *words: str) -> subprocess.CompletedProcess[str]:
        text = re.sub(r"(?<!\w)/(usr|etc|var|run)/", rf"{self.root}/\1/", RELEASE.fill(script))
        return subprocess.run(["sh", "-s", "-", *words], input=text, text=True, capture_output=True, check=False)


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    """The package is unpacked, for Python 3.11 and 3.13."""
    for version in ("3.11", "3.13"):
        (tmp_path / "usr/lib/hasys/lib" / f"python{version}").mkdir(parents=True)
    return Machine(tmp_path)


@pytest.mark.parametrize(
    ("usual", "there", "chosen"),
    [
        ("3.11", ("3.11",), "3.11"),
        ("3.11", ("3.11", "3.13"), "3.11"),
        ("3.13", ("3.11", "3.13"), "3.13"),  # after an upgrade of the distribution
        ("3.9", ("3.9", "3.11"), "3.11"),  # too old, or somebody led it elsewhere
        ("3.13", ("3.11",), "3.11"),  # of no package
    ],
)
def test_hasys_runs_on_a_python_by_its_version_so_that_nobody_can_lead_it_elsewhere(
    machine: Machine, usual: str, there: tuple[str, ...], chosen: str
) -> None:
    machine.has("usr/bin/python3", f"#!/bin/sh\necho {usual}\n")
    for version in there:
        machine.has(f"usr/bin/python{version}")
    assert machine.run("home/choose-python").returncode == 0
    assert (machine.root / "usr/lib/hasys/bin/python").readlink() == machine.root / f"usr/bin/python{chosen}"


def test_without_a_python_that_it_knows_the_package_says_which_it_needs(machine: Machine) -> None:
    done = machine.run("home/choose-python")
    assert done.returncode == 1
    assert "no Python of python3.11 python3.13 in" in done.stderr


def test_a_damaged_program_can_be_removed_where_no_node_needs_it(machine: Machine) -> None:
    assert machine.run("debian/prerm", "remove").returncode == 0
    unit = "etc/systemd/system/hasys-shop-n1-store.service"
    machine.has(unit, f"[Service]\nExecStart={machine.root}/usr/lib/hasys/bin/python -P -m hasys store run\n")
    done = machine.run("debian/prerm", "remove")
    assert done.returncode == 1
    assert done.stderr.count("\n") == 1
    assert "install this package again, then remove it" in done.stderr
    assert machine.run("debian/prerm", "upgrade").returncode == 0


def test_a_purge_takes_what_systemctl_edit_made_for_units_that_are_gone(machine: Machine) -> None:
    units = "etc/systemd/system"
    machine.has(f"{units}/hasys-shop-n1.service.d/override.conf")
    machine.has(f"{units}/hasys-own-n1.service.d/override.conf")
    machine.has(f"{units}/hasys-own-n1.service")  # of an installation by pip
    assert machine.run("debian/postrm", "purge").returncode == 0
    left = {path.name for path in (machine.root / units).iterdir()}
    assert left == {"hasys-own-n1.service", "hasys-own-n1.service.d"}


def test_a_purge_keeps_volumes_and_the_records_of_quarantined_data(machine: Machine) -> None:
    kept = ("volumes/data.img", "set-aside/data-1.img")
    for file in (*(f"var/lib/hasys/{name}" for name in kept), "etc/hasys/shop/n1/data/quarantine/q1.json"):
        machine.has(file)
    done = machine.run("debian/postrm", "purge")
    assert (done.returncode, "is kept" in done.stderr, (machine.root / "etc/hasys").exists()) == (0, True, False)
    assert all((machine.root / "var/lib/hasys" / name).exists() for name in (*kept, "quarantine/q1.json"))


def test_a_purge_removes_a_state_directory_without_data(machine: Machine) -> None:
    (machine.root / "var/lib/hasys/volumes").mkdir(parents=True)
    done = machine.run("debian/postrm", "purge")
    assert (done.returncode, done.stderr, (machine.root / "var/lib/hasys").exists()) == (0, "", False)


def test_every_command_has_a_man_page_and_every_shell_its_completion(tmp_path: Path) -> None:
    manual.write(tmp_path, "1.2.3", 0)
    pages = {page.stem: page.read_text("utf-8") for page in (tmp_path / "man/man1").iterdir()}
    assert set(pages) == {"hasys", *(f"hasys-{name}" for name in COMMANDS)}
    assert "\\-\\-force" in pages["hasys-failover"]
    assert "member replace" in pages["hasys-member"]
    assert (tmp_path / "zsh/site-functions/_hasys").read_text("utf-8").startswith("#compdef hasys\n")
    assert len([path for path in tmp_path.rglob("*") if path.is_file()]) == len(pages) + 3


def test_pip_builds_from_a_clone_which_has_none_of_the_generated_files() -> None:
    """setuptools refuses a build that lacks a file, and takes a pattern without a match."""
    project = tomllib.loads(Path("pyproject.toml").read_text("utf-8"))
    files = [file for files in project["tool"]["setuptools"]["data-files"].values() for file in files]
    assert [file for file in files if "*" not in file] == []
    assert files


def test_the_client_alone_imports_and_has_nothing_of_a_node(tmp_path: Path) -> None:
    client.copy(tmp_path)
    code = "import hasys.api.client as c; from hasys.api.client import watching; print(c.__file__)"
    done = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.stdout.startswith(str(tmp_path)), done.stderr
    assert not [
        path for part in ("store", "guard", "reconciler", "cli") for path in (tmp_path / "hasys" / part).glob("*")
    ]
