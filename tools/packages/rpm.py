"""Build the .rpm from the same installation tree as the .deb."""

import os
import shutil
import subprocess
from pathlib import Path

from tools.packages import Release, remove_earlier_builds


def build(tree_root: Path, work: Path, release: Release, dist: Path, *, compress: bool = True) -> Path:
    """Build the package from the tree at ``tree_root`` and return its path."""
    top = work / "rpm"
    shutil.rmtree(top, ignore_errors=True)
    top.mkdir()
    spec = top / "hasys.spec"
    spec.write_text(release.render_template("rpm/hasys.spec", {"TREE": tree_root}), "utf-8")
    command = [
        "rpmbuild",
        "-bb",
        "--quiet",
        "--target",
        f"{release.machine}-linux",
        "--define",
        f"_topdir {top}",
        "--define",
        f"_binary_payload {'w2.xzdio' if compress else 'w0.gzdio'}",  # Early releases of Red Hat 8 cannot read zstd.
        str(spec),
    ]
    environment = {**os.environ, "SOURCE_DATE_EPOCH": str(release.epoch)}
    subprocess.run(command, env=environment, check=True, stdout=subprocess.DEVNULL)
    (package,) = (top / "RPMS").rglob("*.rpm")
    remove_earlier_builds(dist, f"hasys-[0-9]*.{release.machine}.rpm")
    return Path(shutil.move(package, dist / package.name))
