"""Root file systems for the machines of the manual: a fresh Debian 12, and cached layers of installed software.

A page that only requires a package gets a layer in which that package is already installed. Installing it on every
machine in every test would take most of the suite's time.
"""

import copy
import fcntl
import hashlib
import shutil
import subprocess
import sys
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from tests import ROOT
from tests.e2e.install.bare_machine import PATH
from tests.e2e.install.root_filesystems import CACHE_DIR, MIRROR_DIR, ensure_rootfs
from tools.packages.tree import INSTALL_DIR, RUNTIME_DIR, SITE_DIR

MIRRORED_PACKAGES = (
    "ansible-core", "bind9", "bind9-dnsutils", "curl", "etcd-client", "etcd-server", "fence-agents", "firewalld",
    "haproxy", "ipmitool", "ipvsadm", "mariadb-server", "openssh-server", "openssl", "python3-venv", "redis-server",
    "rsync", "ufw",
)  # fmt: skip
"""The packages that pages require or install, besides those that every mirror has."""
COMMON_PACKAGES = ("curl", "openssh-server")
"""The packages that the manual expects on any server."""

_LAYER_SCRIPT = f"""
set -e
lower=$1 layer=$2 script=$3; shift 3
mkdir "$layer/files" "$layer/work" "$layer/root"
mount -t overlay overlay -o "lowerdir=$lower,upperdir=$layer/files,workdir=$layer/work" "$layer/root"
cd "$layer/root"
mount -t proc proc proc
[ $# -eq 0 ] || cp "$@" tmp/
printf '#!/bin/sh\\nexit 101\\n' >usr/sbin/policy-rc.d
chmod +x usr/sbin/policy-rc.d
chroot . env -i {PATH} HOME=/root LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive sh -ec "$script"
rm -f usr/sbin/policy-rc.d tmp/*.deb
"""
"""Runs a script in a new layer. The arguments are the lower layers, the layer, the script and files for its /tmp."""

_COMMON_SCRIPT = f"""
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/lab
apt-get -y -qq install {" ".join(COMMON_PACKAGES)}
mkdir -p -m 700 /root/.ssh
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts
"""
"""Lets root log in from every machine to every other one, as the pages that use ``scp`` require."""


class Images:
    """Builds and caches the layers. Each method returns the ``lowerdir`` option of an overlay mount."""

    def __init__(self, package: Path, checkout_layer: Path | None = None, suite: str = "bookworm") -> None:
        """Prepare images for the hasys .deb ``package``.

        If ``checkout_layer`` is an empty directory, the source files of this checkout are copied into it and replace
        the installed ones. A change can then be tested without building the package again. Another ``suite`` than
        Debian 12 has only the common packages.
        """
        self.package = self._installed_package = package
        mirrored = MIRRORED_PACKAGES if suite == "bookworm" else COMMON_PACKAGES
        self._rootfs = str(ensure_rootfs(suite, [package], mirrored))
        self._checkout_layer = checkout_layer
        if checkout_layer:
            version = subprocess.check_output(["dpkg-deb", "--field", package, "Version"], text=True).strip()
            directory = checkout_layer / INSTALL_DIR / "versions" / f"{version.replace('~', '.')}-1"
            target = directory / SITE_DIR.relative_to(RUNTIME_DIR) / "hasys"
            subprocess.run([sys.executable, "-m", "compileall", "-qq", str(ROOT / "hasys")], check=False)
            shutil.copytree(ROOT / "hasys", target)

    @cached_property
    def package_to_install(self) -> Path:
        """The .deb that a reader installs. It has the source files of this checkout, if that was requested."""
        if not self._checkout_layer:
            return self.package
        tree = self._checkout_layer.with_name("package-tree")
        package = tree.with_name(self.package.name)
        subprocess.run(["dpkg-deb", "--raw-extract", self.package, tree], check=True)
        shutil.copytree(ROOT / "hasys", tree / SITE_DIR / "hasys", dirs_exist_ok=True)
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, package], check=True)
        shutil.rmtree(tree)
        return package

    def with_installed(self, package: Path) -> Images:
        """Return the same images, but with another .deb installed."""
        images = copy.copy(self)
        images._installed_package, images._checkout_layer = package, None
        return images

    def without_hasys(self, software: Sequence[str] = ()) -> str:
        """Return a Debian server with the packages ``software``."""
        return self._with_software(_add_layer(self._rootfs, _COMMON_SCRIPT), software)

    def with_hasys(self, software: Sequence[str] = ()) -> str:
        """Return a Debian server with hasys and the packages ``software``."""
        return self.with_checkout(self._with_software(self.installed(), software))

    def installed(self) -> str:
        """Return a Debian server with the hasys package, as a base for cached layers."""
        common = _add_layer(self._rootfs, _COMMON_SCRIPT)
        return _add_layer(common, "apt-get -y -qq install /tmp/*.deb", [self._installed_package])

    def with_checkout(self, layers: str) -> str:
        """Return ``layers`` with the source files of this checkout on top, if that was requested."""
        return f"{self._checkout_layer}:{layers}" if self._checkout_layer else layers

    def _with_software(self, lower: str, software: Sequence[str]) -> str:
        if not software:
            return lower
        index = Path(f"{self._rootfs}{MIRROR_DIR}/Packages").read_text().splitlines()
        if all(f"Package: {name}" in index for name in software):
            return _add_layer(lower, f"apt-get -y -qq install {' '.join(sorted(software))}")
        return _add_layer(lower, "apt-get -y -qq --no-install-recommends install /tmp/*.deb", self.download(software))

    def download(self, software: Sequence[str]) -> list[Path]:
        """Return packages that the machines' mirror lacks, with their dependencies, from the sources of this host."""
        key = repr((self._rootfs, sorted(software)))
        directory = CACHE_DIR / "downloads" / hashlib.sha256(key.encode()).hexdigest()[:12]
        if not (directory / "complete").exists():
            (directory / "partial").mkdir(parents=True, exist_ok=True)
            subprocess.run(
                ["apt-get", "-y", "-qq", "--download-only", "--no-install-recommends", "-o", "Debug::NoLocking=1",
                 "-o", f"Dir::State::status={self._rootfs}/var/lib/dpkg/status", "-o", "Dir::Cache::pkgcache=",
                 "-o", f"Dir::Cache::archives={directory}", "install", *software],
                check=True, stdin=subprocess.DEVNULL,
            )  # fmt: skip
            (directory / "complete").touch()
        return sorted(directory.glob("*.deb"))


def _add_layer(lower: str, script: str, files: Sequence[Path] = ()) -> str:
    """Return ``lower`` with one more layer, which holds the changes that ``script`` makes."""
    key = [lower, script, _LAYER_SCRIPT, *((file.name, file.stat().st_size, file.stat().st_mtime) for file in files)]
    layer = CACHE_DIR / "layers" / hashlib.sha256(repr(key).encode()).hexdigest()[:12]
    layer.parent.mkdir(exist_ok=True)
    with layer.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (layer / "complete").exists():
            shutil.rmtree(layer, ignore_errors=True)
            layer.mkdir()
            namespaces = ("unshare", "--mount", "--pid", "--net", "--ipc", "--uts", "--fork", "--kill-child")
            result = subprocess.run(
                [*namespaces, "sh", "-c", _LAYER_SCRIPT, "layer", lower, str(layer), script, *map(str, files)],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
            )  # fmt: skip
            assert result.returncode == 0, f"{script}\n{result.stdout[-3000:]}"
            (layer / "complete").touch()
    return f"{layer / 'files'}:{lower}"
