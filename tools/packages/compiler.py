"""The compiler for the fast path of replicated directories.

The compiler of the build machine links against that machine's glibc. Zig's C compiler has the headers and symbol
versions of every glibc for every architecture, so that the result is the same on all build machines.
"""

import hashlib
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tools.packages import PACKAGING_DIR, elf, tree

_REQUIREMENTS = PACKAGING_DIR / "compiler-requirements.txt"


def environment(machine: str, work: Path) -> dict[str, str]:
    """Install the compiler below ``work``, and return the variables with which setuptools builds for ``machine``."""
    directory = _install(work)
    # Debian's pyconfig.h includes one file per architecture. The limited API is the same on both architectures.
    multiarch = Path("/usr/include", sysconfig.get_config_var("MULTIARCH") or "")
    include = directory / f"include-{machine}"
    include.mkdir(exist_ok=True)
    (include / f"{machine}-linux-gnu").unlink(missing_ok=True)
    (include / f"{machine}-linux-gnu").symlink_to(multiarch)
    program = directory / f"cc-{machine}"
    tree.write_executable(
        program,
        f'#!/bin/sh\nhere=$(dirname "$0")\nexec "$here/ziglang/zig" cc -target {machine}-linux-gnu.{elf.GLIBC}'
        f' -idirafter "$here/{include.name}" "$@"\n',
    )
    command = f"'{program}'"
    return {
        "CC": command,
        "LDSHARED": f"{command} -shared",
        "CFLAGS": "-O2 -DNDEBUG -fwrapv -fstack-protector-strong",
        "CPPFLAGS": "",
        "LDFLAGS": "-O2 -s",
        "ZIG_GLOBAL_CACHE_DIR": str(directory / "cache"),
        "ZIG_LOCAL_CACHE_DIR": str(directory / "cache"),
        "_PYTHON_HOST_PLATFORM": f"linux-{machine}",
    }


def _install(work: Path) -> Path:
    directory = work / f"compiler-{hashlib.sha256(_REQUIREMENTS.read_bytes()).hexdigest()[:12]}"
    if not directory.is_dir():
        partial = work / "partial-compiler"
        shutil.rmtree(partial, ignore_errors=True)
        options = ["-qq", "--disable-pip-version-check", "--no-deps", "--no-compile", "--require-hashes"]
        pip = [sys.executable, "-m", "pip", "install", *options, "--target", str(partial), "-r", str(_REQUIREMENTS)]
        subprocess.run(pip, check=True)
        partial.rename(directory)
    return directory
