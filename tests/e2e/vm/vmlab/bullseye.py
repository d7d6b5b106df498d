"""The image of Debian 11: Linux 5.10, nftables 0.9.8, systemd 247 and glibc 2.31.

Its own Python is too old for hasys. tools/guest-python.sh installs a newer one on the host, which the guests mount.
"""

import os
import sysconfig
from compileall import compile_dir
from pathlib import Path

from hasys.lab.shell import run
from tests import ROOT
from tests.e2e.vm.vmlab import image

DIRECTORY = Path(os.environ.get("HASYS_VM_DIR", "/var/tmp/hasys-vm") + "-bullseye")
PYTHON_PREFIX = Path("/opt/hasys-tests/python/guest").resolve()
PYTHON = PYTHON_PREFIX / "bin" / f"python{sysconfig.get_python_version()}"
RECIPE = image.Recipe(
    suite="bullseye",
    packages=(
        "systemd", "systemd-sysv", "udev", "dbus", "kmod", "python3", "iproute2", "iputils-ping", "iputils-arping",
        "procps", "nftables", "ipvsadm", "e2fsprogs", "xfsprogs", "util-linux", "tcpdump", "psmisc", "strace", "socat",
    ),
)  # fmt: skip


def ensure() -> Path:
    """Build the image unless it exists, and return its directory."""
    image.ensure(DIRECTORY, RECIPE)
    return DIRECTORY


def create_python(directory: Path) -> list[tuple[str, str]]:
    """Create a virtual environment that runs this checkout and its libraries, and return the shares that it needs.

    A guest that mounts ``directory`` anywhere can run ``bin/python`` in it.
    """
    run(str(PYTHON), "-m", "venv", "--without-pip", str(directory), timeout=120)
    libraries = sysconfig.get_path("purelib")
    (directory / f"lib/{PYTHON.name}/site-packages/checkout.pth").write_text(
        f"{ROOT}\n{PYTHON_PREFIX}/portable\n{libraries}\n"
    )
    compile_dir(ROOT / "hasys", quiet=2)  # The shares are read-only, so a guest would compile at every start.
    paths = [ROOT, PYTHON_PREFIX, *([] if Path(libraries).is_relative_to(ROOT) else [libraries])]
    return [(str(path), str(path)) for path in paths]
