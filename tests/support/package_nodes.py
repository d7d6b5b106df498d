"""Nodes that consist of a real dpkg, a real apt and the package hook, each in a mount namespace of its own.

They share one directory as the replicated data of the group ``app``. The test decides which node is the Active.
"""

import hashlib
import shlex
import subprocess
import sys
from pathlib import Path

import yaml

from hasys.config.node_yaml_parser import load
from hasys.config.state import records
from hasys.node.installation.package_hook_files import render_files
from hasys.reconciler.upgrades.requests import Outcome, Request
from hasys.resources.adoption_records import RuntimeRecords
from hasys.util import dataclass_json
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_SYSTEMCTL = """#!/bin/sh
case " $* " in
  *" is-enabled "*) echo disabled; exit 1 ;;
  *" is-active "*) exit 3 ;;
  *" show "*) echo ActiveState=active ;;
  *" start "*) touch {directory}/started ;;
esac
"""


class Site:
    """The data and the repository."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.data, self.mount_point, self.repository = (directory / name for name in ("data", "mnt/data", "repository"))
        for path in (self.data, self.mount_point, self.repository):
            path.mkdir(parents=True)

    @property
    def migrations(self) -> list[str]:
        """The version from which each run of a script has migrated the data."""
        return (self.data / "log").read_text().split() if (self.data / "log").exists() else []

    def publish(self, version: str, script: str = "") -> Path:
        """Make this the only version of the package ``ledger`` in the repository. Its upgrade needs the data."""
        tree, archive = self.directory / f"tree-{version}", self.repository / f"ledger_{version}.deb"
        (tree / "DEBIAN").mkdir(parents=True)
        (tree / self.mount_point.relative_to("/")).mkdir(parents=True)
        control = f"Package: ledger\nVersion: {version}\nArchitecture: all\nMaintainer: root\nDescription: a test\n"
        (tree / "DEBIAN/control").write_text(control)
        migration = f'[ -n "$2" ] || exit 0\n{script}\necho "$2" >>{self.mount_point}/log\n'
        (tree / "DEBIAN/postinst").write_text(f"#!/bin/sh\nset -e\n{migration}")
        (tree / "DEBIAN/postinst").chmod(0o755)
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, archive], check=True, capture_output=True)
        digest, size = hashlib.sha256(archive.read_bytes()).hexdigest(), archive.stat().st_size
        (self.repository / "Packages").write_text(
            f"{control}Filename: ./{archive.name}\nSize: {size}\nSHA256: {digest}\n"
        )
        return archive

    def withdraw(self) -> None:
        (self.repository / "Packages").write_text("")


class Node:
    def __init__(self, site: Site, cluster_dir: Path, name: str) -> None:
        self._site, self.root = site, site.directory / name
        file = cluster_dir / name / "node.yaml"
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"runDir": str(self.root / "run")}))
        self.config = load(file)
        private = ("/var/lib/dpkg", "/etc/dpkg", "/etc/apt", "/var/log", "/usr/local/sbin")
        self._mounts = {path: self.root / path[1:] for path in private}
        (self.root / "usr/local/sbin").mkdir(parents=True)
        directories = "run bin lists/partial cache/archives/partial var/log/apt var/lib/dpkg/info var/lib/dpkg/updates"
        for directory in (*directories.split(), "etc/apt/preferences.d", "etc/apt/apt.conf.d", "etc/dpkg/dpkg.cfg.d"):
            (self.root / directory).mkdir(parents=True)
        files = {
            **{f"etc/{path}": text for path, text in render_files(self.config).items()},
            "var/lib/dpkg/status": "",
            "etc/apt/sources.list": f"deb [trusted=yes] file:{site.repository} ./\n",
            "etc/apt/apt.conf": f'Dir::State "{self.root}"; Dir::Cache "{self.root}/cache"; APT::Sandbox::User "root";'
            f'Dir::State::status "/var/lib/dpkg/status"; DPkg::Path "{self.root}/bin:/usr/sbin:/usr/bin:/sbin:/bin";',
            # apt takes an index of the same size and the same second for the one that it has cached.
            "etc/apt/apt.conf.d/no-cache": 'Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache "";',
            "bin/systemctl": _SYSTEMCTL.format(directory=self.root),
        }
        for path, text in files.items():
            (self.root / path).write_text(text)
        (self.root / "bin/systemctl").chmod(0o755)
        self._records = RuntimeRecords(self.config.run_dir / "resources")
        self.create_group("1")

    def create_group(self, uid: str, status: pb.GroupStatus | None = None) -> None:
        nodes = [pb.GroupNode(name="n1"), pb.GroupNode(name="n2")]
        group = pb.Group(metadata=pb.Metadata(name="app", uid=uid), spec=pb.GroupSpec(nodes=nodes), status=status)
        unit, directory = pb.SystemdUnit(), pb.ReplicatedDirectory()
        unit.metadata.name, unit.metadata.group, unit.spec.unit = "unit", "app", "ledger.service"
        directory.metadata.name, directory.metadata.group = "data", "app"
        directory.spec.path = str(self._site.mount_point)
        objects = pb.Object(group=group), pb.Object(systemd_unit=unit), pb.Object(replicated_directory=directory)
        self.config.data_dir.mkdir(exist_ok=True)
        records.write(self.config.object_cache_file, api.ListResponse(objects=objects).SerializeToString())

    def sh(self, command: str, *, check: bool = True) -> str:
        """Run a command. The data is writable on every node, so only hasys can keep a script away from it."""
        point = self._site.mount_point
        mounts = {**self._mounts, str(point): self._site.data}
        setup = [f"mount -t tmpfs none {point.parent}; mkdir {point}"]  # The data is on another file system.
        setup += [shlex.join(("mount", "--bind", str(source), target)) for target, source in mounts.items()]
        # The hook must not find the machine's own systemd, or its policy for starting services.
        setup += [
            "mount -t tmpfs none /run",
            "[ ! -e /usr/sbin/policy-rc.d ] || mount --bind /bin/true /usr/sbin/policy-rc.d",
        ]
        script = "\n".join(("set -e", *setup, f"PATH={self.root}/bin:/usr/local/sbin:$PATH:/usr/sbin:/sbin", command))
        result = subprocess.run(
            ["unshare", "--mount", "sh", "-c", script],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
        )  # fmt: skip
        print(f"{self.config.name}# {command}\n{result.stdout}")
        assert not check or result.returncode == 0, result.stdout
        return result.stdout

    def upgrade(self, *, check: bool = True) -> str:
        leftovers = "! grep package-scripts /proc/self/mountinfo"
        return self.sh(f"apt-get -qq update; apt-get -y install ledger; {leftovers}", check=check)

    @property
    def package(self) -> str:
        return self.sh("dpkg-query -Wf '${Version} ${Status}' ledger")

    def request(self, action: str, **fields: object) -> Outcome:
        file = self.config.run_dir / "packages/test.request"
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(dataclass_json.encode(Request(action, "app", **fields)))
        self.sh(f"{sys.executable} -P -m hasys.reconciler.upgrades.job {self.config.path} {file}")
        return dataclass_json.decode(Outcome, file.with_suffix(".outcome").read_bytes())

    def start_unit(self) -> None:
        self._records.write("app", "unit", {})

    def stop_unit(self) -> None:
        self._records.delete("app", "unit")
