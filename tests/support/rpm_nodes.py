"""The nodes of :mod:`tests.support.package_nodes` with a real rpm and a real dnf, and a Standby's scratch layer."""

import shutil
import subprocess
from pathlib import Path

import pytest

from hasys.directories.storage.scratch_layers import OfferedDirectory, ScratchLayers
from hasys.node.installation.package_hook_files import render_dnf_plugin
from hasys.reconciler.upgrades.requests import ADMIT, MIGRATE
from tests.support.package_nodes import Node, Site

VERSION_LOCK_PLUGIN = Path("/usr/lib/python3/dist-packages/dnf-plugins/versionlock.py")
HAS_PROGRAMS = VERSION_LOCK_PLUGIN.exists() and all(map(shutil.which, ("dnf", "rpmbuild", "createrepo_c")))
_SPEC = """\
Name: ledger
{epoch}
Version: {version}
Release: {release}
Summary: a test
License: MIT
BuildArch: noarch
Provides: /bin/sh /bin/bash
{fields}
%description
a test
%install
mkdir -p %{{buildroot}}{data}
%files
%dir {data}
%post
[ "$1" -gt 1 ] || exit 0
echo migrated >>{data}/log
{script}
"""


class RpmSite(Site):
    def publish(self, version: str, script: str = "", fields: str = "") -> Path:
        """Add a version of ``ledger`` to the repository. Its %post migrates the data, and ends with the script."""
        epoch, _, rest = version.rpartition(":")
        upstream, release = rest.split("-")
        spec = self.directory / "ledger.spec"
        spec.write_text(
            _SPEC.format(
                epoch=epoch and f"Epoch: {epoch}",
                version=upstream,
                release=release,
                data=self.mount_point,
                script=script,
                fields=fields,
            )
        )
        self._build(spec)
        return self.repository / f"noarch/ledger-{rest}.noarch.rpm"

    def publish_other(self, name: str, version: int, fields: str = "") -> Path:
        """Add an empty package to the repository."""
        head = f"Name: {name}\nVersion: {version}\nRelease: 1\nSummary: a test\nLicense: MIT\nBuildArch: noarch\n"
        (spec := self.directory / "other.spec").write_text(f"{head}{fields}\n%description\n%files\n")
        self._build(spec)
        return self.repository / f"noarch/{name}-{version}-1.noarch.rpm"

    def _build(self, spec: Path) -> None:
        macros = (f"_topdir {self.directory}/build", f"_dbpath {self.directory}/build/db", f"_rpmdir {self.repository}")
        subprocess.run(["rpmbuild", "--quiet", "-bb", *(f"--define={macro}" for macro in macros), spec], check=True)
        self._index()

    def withdraw(self) -> None:
        shutil.rmtree(self.repository / "noarch")
        self._index()

    def _index(self) -> None:
        subprocess.run(["createrepo_c", "--quiet", "--no-database", self.repository], check=True)


class RpmNode(Node):
    """It begins as a Standby."""

    def __init__(self, site: Site, cluster_dir: Path, name: str) -> None:
        super().__init__(site, cluster_dir, name)
        paths = ("/var/lib", "/var/log", "/var/cache", "/etc/dnf", "/usr/lib/rpm/macros.d")
        self._mounts = {path: self.root / path[1:] for path in paths}
        files = {
            "usr/lib/rpm/macros.d/macros.database": "%_dbpath /var/lib/rpm\n",  # Debian's is in the home directory.
            "etc/dnf/dnf.conf": f"[main]\npluginpath={self.root}/plugins\nreposdir=/etc/dnf/repos\ngpgcheck=0\n",
            "etc/dnf/repos/local.repo": f"[local]\nname=local\nbaseurl=file://{site.repository}\n",
            "etc/dnf/vars/releasever": "9\n",
            "etc/dnf/plugins/versionlock.conf": "[main]\nenabled=1\nlocklist=/etc/dnf/plugins/versionlock.list\n",
            "etc/dnf/plugins/versionlock.list": "",
            "plugins/versionlock.py": VERSION_LOCK_PLUGIN.read_text(),
            "plugins/hasys-test.py": render_dnf_plugin(self.config),
            "var/cache/dnf/.keep": "",
        }
        for path, text in files.items():
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / path).write_text(text)
        self._layers, self._is_standby = ScratchLayers(self.config.run_dir), True
        self.stand_by()

    def sh(self, command: str, *, check: bool = True) -> str:
        point = self._site.mount_point
        view = f"mount --bind -o ro {point} {point}; " * self._is_standby
        return super().sh(f"{view}{command}", check=check)

    def upgrade(self, *, check: bool = True) -> str:
        return self.sh("dnf -y --refresh upgrade", check=check)

    @property
    def package(self) -> str:
        return self.sh("rpm --query --queryformat '%{EVR}' ledger")

    @property
    def locks(self) -> list[str]:
        lines = (self.root / "etc/dnf/plugins/versionlock.list").read_text().splitlines()
        return [line for line in lines if line and not line.startswith("#")]

    def stand_by(self) -> None:
        self.stop_unit()
        self._layers.offer("app", [OfferedDirectory("app", "data", str(self._site.mount_point), False)])
        self._is_standby = True

    def take_over(self, old: RpmNode) -> str:
        """Take the steps of the agent, and return the problem."""
        old.stand_by()
        self._layers.withdraw("app")
        self._is_standby = False
        if problem := self.request(ADMIT).problem:
            return problem
        self.start_unit()
        return self.request(MIGRATE).problem


Nodes = tuple[RpmNode, RpmNode]
ONCE = ["migrated"]


@pytest.fixture
def site(tmp_path: Path) -> RpmSite:
    return RpmSite(tmp_path)


@pytest.fixture
def nodes(site: RpmSite, cluster_dir: Path) -> Nodes:
    """Return the Active and the Standby. Both got version 1.0-1 before hasys was installed."""
    archive, (n1, n2) = site.publish("1.0-1"), (RpmNode(site, cluster_dir, name) for name in ("n1", "n2"))
    for node in (n1, n2):
        node.sh(f"rpm --install --justdb {archive}")
    assert n1.take_over(n2) == ""
    return n1, n2
