"""The files that guests boot from: a Debian root file system, an uncompressed kernel and an initramfs.

Guests mount the root file system read-only over 9p, with a tmpfs overlay, so no disk image is built. Building needs
root, mmdebstrap and access to a Debian mirror.
"""

import fcntl
import gzip
import hashlib
import lzma
import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.lab.shell import run

GUEST_FILES = Path(__file__).with_name("guest")
SUITE = "bookworm"
KERNEL_PACKAGE = "linux-image-amd64"
"""The smaller cloud kernel has no 9p."""
PACKAGES = (
    "systemd", "systemd-sysv", "udev", "dbus", "kmod", "python3", "iproute2", "iputils-ping", "iputils-arping",
    "procps", "drbd-utils", "keepalived", "ipvsadm", "nftables", "lvm2", "nbd-client", "nbd-server", "fio", "e2fsprogs",
    "xfsprogs", "util-linux", "tcpdump", "conntrack", "psmisc", "strace", "socat", "nfs-kernel-server",
)  # fmt: skip
MODULES = (
    "arch/x86/crypto", "crypto", "drivers/block", "drivers/char", "drivers/md", "drivers/net", "drivers/virtio",
    "drivers/watchdog", "fs/9p", "fs/ext4", "fs/fscache", "fs/fuse", "fs/jbd2", "fs/lockd", "fs/mbcache.ko", "fs/netfs",
    "fs/nfs", "fs/nfs_common", "fs/nfsd", "fs/nls", "fs/overlayfs", "fs/xfs", "lib", "net",
    "fs/autofs", "fs/smb",
)  # fmt: skip
"""The parts of the kernel's module tree that guests get."""
BOOT_MODULES = (
    "virtio_pci", "virtio_blk", "virtio_net", "virtio_console", "virtio_rng", "9p", "9pnet_virtio", "overlay", "ext4",
    "crc32c_generic",
)  # fmt: skip
"""The modules that the initramfs loads, unless they are built into the kernel."""
_XZ_MAGIC = b"\xfd7zXZ\x00"
_TIMEOUT_SECONDS = 1800.0


@dataclass(frozen=True)
class Recipe:
    """The contents of an image. The default is Debian 12 with everything that the DRBD and IPVS tests need."""

    suite: str = SUITE
    packages: tuple[str, ...] = PACKAGES
    modules: tuple[str, ...] = MODULES
    boot_modules: tuple[str, ...] = BOOT_MODULES

    def digest(self) -> str:
        scripts = [path.read_bytes() for path in sorted(GUEST_FILES.iterdir()) if path.is_file()]
        contents = (self.suite, self.packages, self.modules, self.boot_modules, scripts)
        return hashlib.sha256(repr(contents).encode()).hexdigest()


DEFAULT = Recipe()


def ensure(directory: Path, recipe: Recipe = DEFAULT) -> None:
    """Build the image in a directory, unless that already holds one from the same recipe and guest files."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    with directory.with_name(f"{directory.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        stamp = directory / "contents"
        if stamp.exists() and stamp.read_text() == recipe.digest():
            return
        shutil.rmtree(directory, ignore_errors=True)
        downloads = directory / "downloads"
        downloads.mkdir(parents=True)
        _build_root(directory / "root", recipe)
        apt = _apt_options(directory / "root", downloads)
        modules = _install_kernel(directory, downloads, apt, recipe)
        _build_initramfs(directory, downloads, modules, recipe)
        shutil.rmtree(downloads)
        stamp.write_text(recipe.digest())


def _build_root(root: Path, recipe: Recipe) -> None:
    run("mmdebstrap", "--quiet", "--variant=apt", f"--include={','.join(recipe.packages)}", recipe.suite, str(root),
        feed="", timeout=_TIMEOUT_SECONDS)  # fmt: skip
    for unused in ("var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man", "usr/share/locale"):
        shutil.rmtree(root / unused, ignore_errors=True)
    (root / "vml").mkdir()
    for name in ("guest-init", "guest-agent.py"):
        _copy_program(GUEST_FILES / name, root / "vml" / name)


def _apt_options(root: Path, downloads: Path) -> list[str]:
    """Fetch the package lists of the image's suite, and return the options that make the host's apt use them."""
    (downloads / "lists/partial").mkdir(parents=True)
    settings = {
        "Dir::Etc::SourceList": root / "etc/apt/sources.list",
        "Dir::Etc::SourceParts": root / "etc/apt/sources.list.d",
        "Dir::State::Lists": downloads / "lists",
        "Dir::State::Status": root / "var/lib/dpkg/status",
        "Dir::Cache": downloads,
    }
    options = [f"-o{name}={value}" for name, value in settings.items()]
    run("apt-get", *options, "update", "-qq", timeout=_TIMEOUT_SECONDS)
    return options


def _unpack(package: str, downloads: Path, apt: Sequence[str] = ()) -> Path:
    """Download and unpack a Debian package without installing it, and return the directory with its files."""
    run("env", "-C", str(downloads), "apt-get", *apt, "download", "-qq", package, timeout=_TIMEOUT_SECONDS)
    (archive,) = downloads.glob(f"{package}_*.deb")
    run("dpkg-deb", "-x", str(archive), str(downloads / package), timeout=_TIMEOUT_SECONDS)
    return downloads / package


def _install_kernel(directory: Path, downloads: Path, apt: Sequence[str], recipe: Recipe) -> Path:
    """Write ``vmlinux``, copy the modules into the root file system, and return their directory."""
    dependencies = run("apt-cache", *apt, "depends", KERNEL_PACKAGE, timeout=_TIMEOUT_SECONDS)
    version = re.findall(r"linux-image-(\d\S+)", dependencies)[0]
    unpacked = _unpack(f"linux-image-{version}", downloads, apt)
    compressed = (unpacked / "boot" / f"vmlinuz-{version}").read_bytes()
    # QEMU boots a plain ELF kernel directly. Under emulation, that saves seconds of decompression at every boot.
    (directory / "vmlinux").write_bytes(lzma.LZMADecompressor().decompress(compressed[compressed.index(_XZ_MAGIC) :]))
    source, target = unpacked / "lib/modules" / version, directory / "root/lib/modules" / version
    target.mkdir(parents=True)
    selected = [*source.glob("modules.*"), *(source / "kernel" / part for part in recipe.modules)]
    for path in filter(Path.exists, selected):
        moved = target / path.relative_to(source)
        moved.parent.mkdir(parents=True, exist_ok=True)
        path.rename(moved)
    run("chroot", str(directory / "root"), "depmod", version, timeout=_TIMEOUT_SECONDS)
    return target


def _load_order(modules: Path, recipe: Recipe) -> list[str]:
    """Return the files of the boot modules and their dependencies, dependencies first."""
    chains = {}
    for line in (modules / "modules.dep").read_text().splitlines():
        file, _, dependencies = line.partition(":")
        chains[Path(file).name.partition(".ko")[0].replace("-", "_")] = [*reversed(dependencies.split()), file]
    return list(dict.fromkeys(file for name in recipe.boot_modules for file in chains.get(name, ())))


def _build_initramfs(directory: Path, downloads: Path, modules: Path, recipe: Recipe) -> None:
    tree = downloads / "initramfs"
    for name in ("bin", "modules"):
        (tree / name).mkdir(parents=True)
    _copy_program(_unpack("busybox-static", downloads) / "bin/busybox", tree / "bin/busybox")
    _copy_program(GUEST_FILES / "initramfs-init", tree / "init")
    files = _load_order(modules, recipe)
    for file in files:
        shutil.copy(modules / file, tree / "modules")
    (tree / "modules.order").write_text("".join(f"/modules/{Path(file).name}\n" for file in files))
    names = "".join(f"{path.relative_to(tree)}\n" for path in sorted(tree.rglob("*"))).encode()
    cpio = [tree / "bin/busybox", "cpio", "-o", "-H", "newc"]
    archive = subprocess.run(cpio, input=names, cwd=tree, capture_output=True, check=True).stdout
    (directory / "initramfs.gz").write_bytes(gzip.compress(archive, 1))


def _copy_program(source: Path, target: Path) -> None:
    shutil.copyfile(source, target)
    target.chmod(0o755)
