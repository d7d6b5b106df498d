"""Build the .deb from the installation tree and the dpkg control files."""

import email.utils
import hashlib
import os
import shutil
import subprocess
from pathlib import Path

from tools.packages import PACKAGING_DIR, Release, remove_earlier_builds, tree

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_MAINTAINER_SCRIPTS = ("preinst", "postinst", "prerm", "postrm")
_SUPPRESSED_LINTIAN_TAGS = (  # third-party binaries are shipped as is
    "unstripped-binary-or-object", "embedded-library", "unusual-interpreter", "library-not-linked-against-libc",
    "non-standard-dir-perm", "bogus-mail-host", "bogus-mail-host-in-debian-changelog",
)  # fmt: skip
_NEEDRESTART_CONF = Path("etc/needrestart/conf.d/hasys.conf")


def build(tree_root: Path, work: Path, release: Release, dist: Path, *, compress: bool = True) -> Path:
    """Build the package from a copy of the tree at ``tree_root`` and return its path."""
    root, architecture = work / "debian", ARCHITECTURES[release.machine]
    shutil.rmtree(root, ignore_errors=True)
    shutil.copytree(tree_root, root, symlinks=True, copy_function=os.link)
    (root / _NEEDRESTART_CONF).parent.mkdir(parents=True)
    shutil.copyfile(PACKAGING_DIR / "debian/needrestart.conf", root / _NEEDRESTART_CONF)
    changelog = release.render_template("debian/changelog", {"DATE": email.utils.formatdate(release.epoch)})
    tree.write_gzip(root / "usr/share/doc/hasys/changelog.gz", changelog)
    tree.normalize(root, release.epoch)
    _write_control_files(root, release, architecture)
    remove_earlier_builds(dist, f"hasys_*_{architecture}.deb")
    package = dist / f"hasys_{release.native_version}_{architecture}.deb"
    compression = ["-Zxz", "-z2"] if compress else ["-Znone"]  # Debian 11's dpkg cannot read zstd.
    options = ["--root-owner-group", "--threads-max=1", *compression]
    environment = {**os.environ, "SOURCE_DATE_EPOCH": str(release.epoch)}
    subprocess.run(
        ["dpkg-deb", *options, "--build", str(root), str(package)],
        env=environment,
        check=True,
        stdout=subprocess.DEVNULL,
    )
    return package


def run_lintian(package: Path) -> None:
    """Check the package with lintian, and abort the build if it reports an error."""
    options = ["--allow-root", "--fail-on", "error", "--suppress-tags", ",".join(_SUPPRESSED_LINTIAN_TAGS)]
    if subprocess.run(["lintian", *options, str(package)], check=False).returncode:
        raise SystemExit(f"packages: lintian refuses {package.name}")


def _write_control_files(root: Path, release: Release, architecture: str) -> None:
    files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
    sums = [f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(root)}\n" for path in files]
    size = tree.size_kib(root)
    control = root / "DEBIAN"
    control.mkdir()
    for name in (*_MAINTAINER_SCRIPTS, "control"):
        text = release.render_template(f"debian/{name}", {"ARCHITECTURE": architecture, "SIZE": size})
        (control / name).write_text(text, "utf-8")
        (control / name).chmod(0o755 if name in _MAINTAINER_SCRIPTS else 0o644)
    (control / "conffiles").write_text(f"/{_NEEDRESTART_CONF}\n", "utf-8")
    (control / "md5sums").write_text("".join(line for line in sums if f"  {_NEEDRESTART_CONF}" not in line), "utf-8")
