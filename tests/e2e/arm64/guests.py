"""Emulated ARM64 guests with Debian's kernel and the files of the ARM64 packages.

The image is only unpacked, so the host never executes an ARM64 program and needs no binfmt handler.
"""

import gzip
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hasys.lab.shell import run
from tests.e2e.vm.vmlab import image, qemu

DIRECTORY = Path(os.environ.get("HASYS_VM_DIR", "/var/tmp/hasys-vm") + "-arm64")
_PACKAGES = (
    "linux-image-arm64", "busybox-static", "python3", "libstdc++6", "libgcc-s1", "libnftables1", "mount", "iproute2",
    "kmod", "nftables", "dash", "coreutils", "util-linux", "base-files", "grep", "sed", "findutils", "libc-bin",
    "procps", "netbase",
)  # fmt: skip
_QEMU = (
    "qemu-system-aarch64", "-machine", "virt", "-nodefaults", "-no-user-config", "-display", "none",
    "-accel", "tcg,tb-size=512", "-cpu", "cortex-a72",
)  # fmt: skip
"""The CPU model ``max`` has pointer authentication, which is very slow to emulate."""
_TIMEOUT_SECONDS = 1800.0


def ensure_image(packages: Sequence[Path]) -> Path:
    """Return the directory of an image that contains the files of the given .deb packages, building it if necessary."""
    contents = [*(path.read_bytes() for path in packages), image.DEFAULT.digest().encode(), repr(_PACKAGES).encode()]
    directory = DIRECTORY / f"image-{hashlib.sha256(b''.join(contents)).hexdigest()[:12]}"
    if (directory / "initramfs.gz").exists():
        return directory
    for old in DIRECTORY.glob("image-*"):
        shutil.rmtree(old)
    root = directory / "root"
    directory.mkdir(parents=True)
    run("cp", "-al", str(_ensure_base()), str(root), timeout=_TIMEOUT_SECONDS)
    for package in packages:
        run("dpkg-deb", "--extract", str(package), str(root), timeout=_TIMEOUT_SECONDS)
    (root / "vml").mkdir()
    for name in ("guest-init", "guest-agent.py"):
        _copy_program(image.GUEST_FILES / name, root / "vml" / name)
    _compile(sys.executable, root / "usr/lib/hasys/runtime/lib")
    _write_initramfs(directory)
    return directory


def _ensure_base() -> Path:
    """Return the root file system without hasys."""
    base = DIRECTORY / f"base-{hashlib.sha256(repr(_PACKAGES).encode()).hexdigest()[:12]}"
    if not base.is_dir():
        partial = DIRECTORY / "partial"
        shutil.rmtree(partial, ignore_errors=True)
        options = ["--quiet", "--variant=extract", "--architectures=arm64", f"--include={','.join(_PACKAGES)}"]
        run("mmdebstrap", *options, image.SUITE, str(partial), feed="", timeout=_TIMEOUT_SECONDS)
        _configure(partial)
        partial.rename(base)
    return base


def _configure(root: Path) -> None:
    """Do the parts of the packages' installation scripts that the guests need."""
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/nonexistent:/bin/false\n")
    (root / "etc/group").write_text("root:x:0:\nnogroup:x:65534:\n")
    (root / "bin/hostname").symlink_to("busybox")
    (modules,) = (root / "lib/modules").iterdir()
    for drivers in (modules / "kernel/drivers").iterdir():
        if f"drivers/{drivers.name}" not in image.MODULES:
            shutil.rmtree(drivers)
    run("depmod", "--basedir", str(root), modules.name, timeout=_TIMEOUT_SECONDS)
    _compile("/usr/bin/python3", root / "usr/lib/python3.11")  # Debian 12's, which runs the guest agent.


def _compile(python: str, directory: Path) -> None:
    """Write the bytecode on the host. It is the same on all architectures, and a guest would take an hour."""
    subprocess.run([python, "-m", "compileall", "-qq", directory], check=False)


def _write_initramfs(directory: Path) -> None:
    root, tree = directory / "root", directory / "initramfs"
    (modules,) = (root / "lib/modules").iterdir()
    (directory / "vmlinux").symlink_to(root / "boot" / f"vmlinuz-{modules.name}")
    for name in ("bin", "modules"):
        (tree / name).mkdir(parents=True)
    _copy_program(root / "bin/busybox", tree / "bin/busybox")
    _copy_program(image.GUEST_FILES / "initramfs-init", tree / "init")
    files = image._load_order(modules, image.DEFAULT)
    for file in files:
        shutil.copy(modules / file, tree / "modules")
    (tree / "modules.order").write_text("".join(f"/modules/{Path(file).name}\n" for file in files))
    names = "".join(f"{path.relative_to(tree)}\n" for path in sorted(tree.rglob("*"))).encode()
    archive = subprocess.run(["cpio", "-o", "-H", "newc"], input=names, cwd=tree, capture_output=True, check=True)
    (directory / "initramfs.gz").write_bytes(gzip.compress(archive.stdout, 1))


def _copy_program(source: Path, target: Path) -> None:
    shutil.copyfile(source, target)
    target.chmod(0o755)


def create_guest(image_dir: Path, name: str, directory: Path, **options: Any) -> qemu.Guest:
    """Create a guest that is powered off. The options are those of :class:`qemu.Guest`."""
    guest = qemu.Guest(image_dir, name, directory, accelerator="tcg", kernel_options=["console=ttyAMA0"], **options)
    guest.command[: guest.command.index("-name")] = _QEMU
    return guest
