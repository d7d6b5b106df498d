"""Empty .rpm packages that stand in for the base system of Red Hat, so that dnf can resolve the dependencies of hasys.

The files that they claim to provide are those of the Debian machine on which dnf runs.
"""

import shutil
import tempfile
from pathlib import Path

from hasys.lab.shell import run

CAPABILITIES = {
    "base": "/bin/sh, libc.so.6(GLIBC_2.28)(64bit), libgcc_s.so.1()(64bit), libstdc++.so.6()(64bit)"
    ", libz.so.1()(64bit), util-linux",
    "nftables": "libnftables.so.1()(64bit)",
}
_SPEC = """\
Name: {name}
Version: 1
Release: 1
Summary: Stand-in
License: Apache-2.0
BuildArch: noarch
Provides: {provides}
%description
%files
"""
_TIMEOUT_SECONDS = 300.0


def write(name: str, directory: Path) -> None:
    """Write the stand-in of that name to ``directory``."""
    with tempfile.TemporaryDirectory() as top:
        spec = Path(top, "stand-in.spec")
        spec.write_text(_SPEC.format(name=name, provides=CAPABILITIES[name]))
        run("rpmbuild", "-bb", "--quiet", "--define", f"_topdir {top}", str(spec), timeout=_TIMEOUT_SECONDS)
        shutil.copy(next(Path(top).rglob("*.rpm")), directory)
