"""Build the wheel, sdist, .deb, .rpm and a client-only wheel into dist/."""

import argparse
import os
import platform
from functools import partial

from tools.packages import ROOT, Release, client, deb, elf, manpages, python, rpm, source, tree, wheels, windows
from tools.packages.progress import Progress
from tools.version import build_version, find_source

_FORMATS = ("wheel", "deb", "rpm")


def main() -> None:
    parser = argparse.ArgumentParser(prog="make packages", description=__doc__)
    parser.add_argument("only", nargs="*", choices=_FORMATS, help="what to build; default: all")
    parser.add_argument("--machine", default=platform.machine(), choices=list(deb.ARCHITECTURES), help="processor")
    parser.add_argument("--check", action="store_true", help="check the .deb with lintian (takes minutes)")
    parser.add_argument("--reuse", action="store_true", help="build nothing if the last build made the same packages")
    arguments = parser.parse_args()
    os.umask(0o022)
    release = Release(str(build_version()), arguments.machine, _source_date_epoch())
    dist, work = ROOT / "dist", ROOT / "build"
    dist.mkdir(exist_ok=True)
    progress = Progress()
    formats = set(arguments.only or _FORMATS)
    builders = {name: builder for name, builder in {"deb": deb, "rpm": rpm}.items() if name in formats}
    last_build, identity = dist / ".last-build", {release.version, release.machine, "wheel", *formats}
    if arguments.reuse and last_build.exists() and identity <= set(last_build.read_text("utf-8").split()):
        return
    last_build.unlink(missing_ok=True)
    progress(f"building hasys {release.version} for {release.machine}")

    progress("writing the man pages and the shell completions")
    manpages.write(ROOT / "share", release.version, release.epoch)
    wheel, sdist = source.build(release, dist, progress)
    progress("building the client wheel")
    packages = [wheel, sdist, client.build(release, work, dist), windows.build(wheel, dist)]
    if builders:
        dependencies = wheels.fetch(release.machine, work / "wheels", progress)
        progress("preparing Python, and unpacking and stripping the libraries")
        interpreter = python.fetch(release.machine, work)
        tree.build(work / "tree", wheel, dependencies, release, partial(python.copy, interpreter))
        elf.check(work / "tree", release.machine)
        for name, builder in builders.items():
            progress(f"building the .{name}")
            python.link_certificates(work / "tree", name, release.epoch)
            packages.append(builder.build(work / "tree", work, release, dist))
    if arguments.check:
        for package in (package for package in packages if package.suffix == ".deb"):
            progress("checking the .deb with lintian")
            deb.run_lintian(package)
    last_build.write_text(" ".join(sorted(identity)), "utf-8")
    progress("done")
    for package in packages:
        print(f"{package.relative_to(ROOT)}  {package.stat().st_size / 2**20:.1f} MiB")


def _source_date_epoch() -> int:
    """Return ``SOURCE_DATE_EPOCH`` if set, or else the commit time, so that builds of a commit are identical."""
    if override := os.environ.get("SOURCE_DATE_EPOCH"):
        return int(override)
    if commit := find_source():
        return commit.timestamp
    raise SystemExit("packages: the time of the commit is unknown; build in a clone, or set SOURCE_DATE_EPOCH")


if __name__ == "__main__":
    main()
