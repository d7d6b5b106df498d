"""Build the wheel, sdist, .deb, .rpm and a client-only wheel into dist/."""

from __future__ import annotations

import argparse
import os
import platform
import subprocess
import tomllib

from tools.packages import ROOT, Release, client, deb, manpages, rpm, source, tree, wheels


def main() -> None:
    parser = argparse.ArgumentParser(prog="make packages", description=__doc__)
    parser.add_argument("only", nargs="*", help="of: wheel deb rpm; else all")
    parser.add_argument("--machine", default=platform.machine(), choices=list(deb.ARCHITECTURES), help="processor")
    parser.add_argument("--check", action="store_true", help="let lintian look at the .deb (minutes)")
    arguments = parser.parse_args()
    os.umask(0o022)
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    release = Release(version, arguments.machine, _source_date_epoch())
    dist, work = ROOT / "dist", ROOT / "build"
    dist.mkdir(exist_ok=True)
    formats = arguments.only or ["wheel", "deb", "rpm"]

    manpages.write(ROOT / "share", version, release.epoch)
    wheel, sdist = source.build(release, dist)
    packages = [wheel, sdist, client.build(release, work, dist)]
    if {"deb", "rpm"} & set(formats):
        dependencies = wheels.fetch(release.machine, work / "wheels")
        tree.build(work / "tree", wheel, dependencies, release.epoch)
        packages += [
            builder.build(work / "tree", work, release, dist)
            for builder in (deb, rpm)
            if builder.__name__.rpartition(".")[2] in formats
        ]
    if arguments.check:
        for package in (package for package in packages if package.suffix == ".deb"):
            deb.run_lintian(package)
    for package in packages:
        print(f"{package.relative_to(ROOT)}  {package.stat().st_size / 2**20:.1f} MiB")


def _source_date_epoch() -> int:
    """Return ``SOURCE_DATE_EPOCH`` if set, or else the commit time, so that builds of a commit are identical."""
    override = os.environ.get("SOURCE_DATE_EPOCH")
    return int(override or subprocess.check_output(["git", "-C", str(ROOT), "log", "-1", "--format=%ct"], text=True))


if __name__ == "__main__":
    main()
