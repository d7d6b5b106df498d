"""Take over with the RPM files that the Active has kept, with the real dnf and rpm, the hook and the package job."""

import os
import shlex
import sys

import pytest

from hasys.config.state import records
from hasys.reconciler.upgrades.installer import copy_directory
from tests.support.cli.fixtures import cluster_dir, hasys  # noqa: F401
from tests.support.messages import has_message
from tests.support.rpm_nodes import HAS_PROGRAMS, ONCE, Nodes, RpmNode, RpmSite, nodes, site  # noqa: F401

# ruff: noqa: F811
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0 or not HAS_PROGRAMS, reason="it needs root and dnf: make long"),
]
_IMPORTS = """\
from pathlib import Path
from hasys.reconciler.upgrades import installer, rpm_files
from hasys.v1 import objects_pb2 as pb
"""


def copy(active: RpmNode, standby: RpmNode, version: str = "2.0-1") -> bool:
    """Take the steps of the release job without the network, and return whether the Standby accepts the copy."""
    (directory := copy_directory(standby.config, "app")).mkdir(parents=True)
    kept = f"rpm_files.KeptFiles(Path('{active.config.data_dir}'), pb.Group(metadata=pb.Metadata(name='app')))"
    active.sh(shlex.join((sys.executable, "-c", f"{_IMPORTS}{kept}.provide(Path('{directory}'))")))
    check = f"print(installer.can_install_copies({{'ledger': '{version}'}}, Path('{directory}')))"
    return standby.sh(shlex.join((sys.executable, "-c", _IMPORTS + check))).split()[-1] == "True"


def list_kept(node: RpmNode) -> list[str]:
    return sorted(file.name.removesuffix("-1.noarch.rpm") for file in node.config.data_dir.glob("rpm-files/*/*"))


def list_installed(node: RpmNode) -> list[str]:
    return sorted(node.sh("rpm --query --all --queryformat '%{NAME}-%{VERSION} '").split())


def test_takeover_installs_a_file_that_no_repository_has_despite_a_lock(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    n2.sh("dnf versionlock add ledger")
    file = site.publish("1:2.0-1", f"readlink /proc/self/ns/net >{site.directory}/network")
    n1.sh(f"dnf -y upgrade {file}")
    file.write_bytes(b"the next download")
    site.withdraw()
    assert (copy(n1, n2, "1:2.0-1"), n2.package) == (True, "1.0-1")
    assert (n2.take_over(n1), n2.package, site.migrations) == ("", "1:2.0-1", ONCE)
    assert (site.directory / "network").read_text().strip() != os.readlink("/proc/self/ns/net")
    assert list_kept(n2) == ["ledger-2.0"]  # The next Standby may need it.
    assert (n1.config.data_dir / "rpm-files").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    ("relation", "upgraded"), [("lib", ["lib-1", "plugin-1"]), ("(lib >= 2 or other)", ["lib-2", "plugin-2"])]
)
def test_takeover_installs_what_the_upgrade_needs_and_nothing_else(
    site: RpmSite, nodes: Nodes, relation: str, upgraded: list[str]
) -> None:
    n1, n2 = nodes
    for version in (1, 2):
        fields = {"lib": "", "plugin": f"Requires: lib = {version}", "editor": ""}
        files = [str(site.publish_other(name, version, text)) for name, text in fields.items()]
        for node in nodes if version == 1 else ():
            node.sh(f"rpm --install --justdb {shlex.join(files)}")
    site.publish_other("new", 1, "Provides: driver(new)")
    site.publish("2.0-1", fields=f"Requires: {relation}, driver(new)")
    n1.upgrade()
    site.withdraw()
    assert list_kept(n1) == ["ledger-2.0", "lib-2", "new-1", "plugin-2"]
    assert (copy(n1, n2), n2.take_over(n1)) == (True, "")
    assert list_installed(n2) == sorted(["editor-1", "ledger-2.0", "new-1", *upgraded])


@pytest.mark.parametrize("is_published", [True, False])
def test_dependency_that_the_active_had_before_needs_a_repository(
    site: RpmSite, nodes: Nodes, is_published: bool
) -> None:
    n1, n2 = nodes
    n1.sh(f"rpm --install --justdb {site.publish_other('lib', 1)}")
    n1.sh(f"dnf -y upgrade {site.publish('2.0-1', fields='Requires: lib')}")
    site.withdraw()
    site.publish_other("lib" if is_published else "other", 1)
    assert (copy(n1, n2), n2.take_over(n1) == "") == (is_published, is_published)


def test_new_package_from_a_local_file_is_kept_for_a_program_without_a_package(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    n1.sh(f"dnf -y install {site.publish_other('converter', 1)}")
    site.withdraw()
    copy(n1, n2)
    options = "overrides_holds=False, is_takeover=True, is_downgrade=False, is_new=True"
    add = f"installer.install({{'converter': '1-1'}}, None, Path('{copy_directory(n2.config, 'app')}'), {options})"
    n2.sh(shlex.join((sys.executable, "-c", _IMPORTS + add)))
    assert "converter-1" in list_installed(n2)


def test_standby_that_demands_signatures_rejects_an_unsigned_file(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    n2.sh("echo localpkg_gpgcheck=1 >>/etc/dnf/dnf.conf")
    n1.sh(f"dnf -y upgrade {site.publish('2.0-1')}")
    site.withdraw()
    assert not copy(n1, n2)
    assert has_message(n2.take_over(n1), "upgrades.too_old")
    assert n2.package == "1.0-1"


def test_damaged_copy_does_not_hide_the_repository(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    site.publish("2.0-1")
    n1.upgrade()
    assert copy(n1, n2)
    (file,) = copy_directory(n2.config, "app").iterdir()
    os.truncate(file, file.stat().st_size - 8)
    (file.parent / "a.rpm").write_text("damaged")
    assert (n2.take_over(n1), n2.package) == ("", "2.0-1")


def test_only_the_installed_version_of_an_existing_group_is_kept(site: RpmSite, nodes: Nodes) -> None:
    n1, n2 = nodes
    for version, script in (("1.5-1", ""), ("2.0-1", ""), ("3.0-1", "%pre\nfalse")):
        site.publish(version, script)
        n1.upgrade(check=False)
    assert list_kept(n1) == ["ledger-2.0"]
    n1.sh(f"rpm --upgrade --force {site.publish('2.0-1', '# Another build has the same version.')}")
    assert not copy(n1, n2)
    n1.sh(f"dnf -y upgrade {site.publish('4.0-1')}")
    assert list_kept(n1) == ["ledger-4.0"]
    records.write(n1.config.object_cache_file, b"")
    n1.sh("echo n | dnf remove ledger", check=False)
    assert list_kept(n1) == []


def test_full_disk_does_not_fail_dnf(site: RpmSite, nodes: Nodes) -> None:
    n1, _ = nodes
    (kept := n1.config.data_dir / "rpm-files").mkdir(mode=0o700)
    output = n1.sh(f"mount -t tmpfs -o size=4k,mode=700 none {kept}; dnf -y upgrade {site.publish('2.0-1')}")
    assert has_message(output, "package_hook.files_not_kept")
    assert (n1.package, site.migrations) == ("2.0-1", ONCE)


def test_files_stay_while_the_groups_are_unknown(site: RpmSite, nodes: Nodes) -> None:
    n1, _ = nodes
    n1.sh(f"dnf -y upgrade {site.publish('2.0-1')}")
    records.remove(n1.config.object_cache_file)
    n1.sh(f"dnf -y install {site.publish_other('editor', 1)}")
    assert list_kept(n1) == ["ledger-2.0"]
