"""Choose and install packages with the real dnf, between two root directories that share a local repository."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from hasys.features.protect.steps.preparation import dnf, inventory
from hasys.features.protect.steps.preparation.blueprint import Software
from hasys.features.protect.steps.preparation.package_choice import choose_packages, select_changes
from hasys.resources.systemd_unit.upgrades import packages
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.deep,
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("dnf", "rpmbuild", "createrepo_c"))),
        reason="needs root and dnf",
    ),
]

PACKAGES = (
    ("shop", 1, "Epoch: 2\nRequires: (driver(a) or driver(b) >= 1)\nRecommends: thumbnails, unwanted"),
    ("shop", 2, "Epoch: 2"),
    ("a", 1, "Provides: driver(a)"),
    ("b", 1, "Provides: driver(b) = 1"),
    ("thumbnails", 1, ""),
    ("unwanted", 1, ""),
    ("rival", 1, "Conflicts: shop"),
)


def run(*argv: str | Path) -> None:
    subprocess.run(argv, check=True, timeout=300)


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Build the packages, and confine dnf and rpm to the directory of the node in ``$NODE``."""
    for name, version, fields in PACKAGES:
        head = f"Name: {name}\nVersion: {version}\nRelease: 1\nSummary: x\nLicense: MIT\nBuildArch: noarch\n"
        (tmp_path / "spec").write_text(f"{head}{fields}\n%description\n%files\n")
        run("rpmbuild", "-bb", "--quiet", "--define", f"_topdir {tmp_path}", tmp_path / "spec")
    run("createrepo_c", "--quiet", "--no-database", tmp_path / "RPMS")
    only_local = f"--releasever=9 --noplugins --nogpgcheck --setopt=reposdir={tmp_path}"
    (tmp_path / "local.repo").write_text(f"[local]\nname=local\nbaseurl=file://{tmp_path}/RPMS\n")
    for program, options in (("dnf", f"{only_local} --installroot"), ("rpm", "--root")):
        (tmp_path / program).write_text(f'#!/bin/sh\nexec {shutil.which(program)} {options}={tmp_path}/$NODE "$@"\n')
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(inventory, "uses_apt", lambda: False)
    monkeypatch.setattr(packages, "uses_dpkg", lambda: False)
    return tmp_path / "RPMS"


def test_standby_gets_the_same_version_and_choices_or_an_obstacle(
    repository: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copies = repository.with_name("copies")
    monkeypatch.setenv("NODE", "n1")
    run("dnf", "-y", "install", "shop-2:1", "b", "--exclude=unwanted")
    source = inventory.read_inventory()
    assert [name for name, package in source.packages.items() if package.is_automatic] == ["thumbnails"]
    software = Software(packages=tuple(source.packages.values()), wanted=tuple(choose_packages(source, ["shop"], [])))

    monkeypatch.setenv("NODE", "n2")
    changes = select_changes(software, inventory.read_inventory())
    assert dnf.check(changes, ["shop"], copies).obstacles == ()
    assert dnf.install(changes, copies)
    versions = {name: package.version for name, package in inventory.read_inventory().packages.items()}
    assert versions == {"shop": "2:1-1", "b": "1-1", "thumbnails": "1-1"}

    monkeypatch.setenv("NODE", "n3")
    run("dnf", "-y", "install", "rival")
    assert "rival" in dnf.check(changes, ["shop"], copies).obstacles[0]
    file = (repository / "noarch/shop-1-1.noarch.rpm").rename(repository.with_name("shop-1-1.noarch.rpm"))
    run("createrepo_c", "--quiet", "--no-database", repository)
    assert has_message(dnf.check(changes, ["shop"], copies).obstacles[0], "preparation.rpm_unavailable")

    monkeypatch.setenv("NODE", "n4")
    copies.mkdir()
    shutil.copy(file, copies)
    assert dnf.check(changes, ["shop"], copies).obstacles == ()
    assert dnf.install(changes, copies)
    assert {name: package.version for name, package in inventory.read_inventory().packages.items()} == versions
