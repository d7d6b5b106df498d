"""Print the version that a build of this source tree gets, or commit a release.

hasys/__init__.py declares the version. A build adds the time of its commit, unless that commit is a release. Tags and
commit counts are not used, because a shallow clone and an archive have neither. docs/development/releasing.md lists
the resulting versions.

setup.py loads this file by its path, also in an sdist, so it imports only the standard library.
"""

import argparse
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Self

ROOT = Path(__file__).resolve().parents[1]
VERSION_FILE = "hasys/__init__.py"
ARCHIVE_FILE = "tools/archived-commit.txt"
"""The file in which ``git archive`` records the time and the subject of the commit."""
_DECLARATION = re.compile(r'^__version__ = "(.*)"$', re.MULTILINE)
_VERSION = re.compile(r"(\d+)\.(\d+)\.(\d+)(?:\.dev(\d+))?(?:\+([a-z]+))?")
_UNRELEASED_HEADING = re.compile(r"^## .*unreleased.*$", re.MULTILINE | re.IGNORECASE)
_RELEASE_SUBJECT = "release: version {}"


@dataclass(frozen=True, slots=True)
class Version:
    """A version, with the notation of each package manager. ``str`` returns that of PEP 440."""

    release: tuple[int, int, int]
    dev: int | None = None
    """The number of a build that precedes the release, or None for the release itself."""
    local: str = ""
    """``dirty`` if files differ from the commit, or ``unknown`` if the commit cannot be determined."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the PEP 440 notation."""
        match = _VERSION.fullmatch(text)
        if not match:
            raise SystemExit(f"version: {text!r} must have the form 1.2.3 or 1.2.3.dev0")
        major, minor, patch, dev, local = match.groups()
        return cls((int(major), int(minor), int(patch)), None if dev is None else int(dev), local or "")

    def __str__(self) -> str:
        return self._format(".dev")

    @property
    def native(self) -> str:
        """The notation of dpkg and rpm, in which only a tilde sorts before the release."""
        return self._format("~dev")

    @property
    def semver(self) -> str:
        """The notation of npm and Ansible Galaxy."""
        return self._format("-dev.")

    def _format(self, dev_separator: str) -> str:
        dev = "" if self.dev is None else f"{dev_separator}{self.dev}"
        return ".".join(map(str, self.release)) + dev + (f"+{self.local}" if self.local else "")


@dataclass(frozen=True, slots=True)
class Source:
    """The commit from which a tree is built."""

    timestamp: int
    """The time of the last change, in seconds since the Unix epoch."""
    subject: str
    is_dirty: bool = False


def declared_version(root: Path = ROOT) -> Version:
    """Return the version in hasys/__init__.py."""
    (text,) = _DECLARATION.findall((root / VERSION_FILE).read_text("utf-8"))
    return Version.parse(text)


def build_version(root: Path = ROOT) -> Version:
    """Return the version of a build of the tree at ``root``."""
    declared = declared_version(root)
    if (root / "PKG-INFO").exists():  # An sdist declares the version with which it was built.
        return declared
    source = find_source(root)
    if source is None:
        return Version(declared.release, declared.dev, "unknown")
    major, minor, patch = declared.release
    if declared.dev is None:
        if source.subject == _RELEASE_SUBJECT.format(declared) and not source.is_dirty:
            return declared
        patch += 1  # The lowest possible next release, so that every actual one sorts higher.
    number = int(time.strftime("%Y%m%d%H%M%S", time.gmtime(source.timestamp)))
    return Version((major, minor, patch), number, "dirty" if source.is_dirty else "")


def find_source(root: Path = ROOT) -> Source | None:
    """Return the commit of a clone or of a Git archive, or None if it cannot be determined."""
    if (root / ".git").exists():  # Without this check, Git would describe an unrelated repository above the tree.
        try:
            return _read_clone(root)
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"version: cannot determine the commit: {error}", file=sys.stderr)
    archive = root / ARCHIVE_FILE
    timestamp, _, subject = (archive.read_text("utf-8") if archive.exists() else "").strip().partition(" ")
    return Source(int(timestamp), subject) if timestamp.isdigit() else None


def write_version(root: Path, version: Version | str) -> None:
    """Declare ``version`` in the hasys package below ``root``."""
    path = root / VERSION_FILE
    text = _DECLARATION.sub(f'__version__ = "{version}"', path.read_text("utf-8"))
    path.unlink()  # setuptools stages an sdist as hard links to the source files.
    path.write_text(text, "utf-8")


def commit_release(version: Version, root: Path = ROOT) -> None:
    """Declare ``version``, date its section of the changelog, and commit both."""
    if version != Version(version.release):
        raise SystemExit(f"version: a release must have the form 1.2.3, not {version}")
    declared = declared_version(root)
    if version.release < declared.release or version == declared:
        raise SystemExit(f"version: {version} is not higher than the declared version {declared}")
    if _changed_files(root):
        raise SystemExit("version: the tree has uncommitted changes; commit them first")
    changelog, levels = root / "CHANGELOG.md", root / "docs/reference/levels.md"
    heading = f"## {version} ({time.strftime('%Y-%m-%d', time.gmtime())})"
    text, found = _UNRELEASED_HEADING.subn(heading, changelog.read_text("utf-8"), count=1)
    if not found:
        raise SystemExit("version: CHANGELOG.md has no section '## Unreleased'; describe the changes first")
    _require_release_check(root)
    changelog.write_text(text, "utf-8")
    levels.write_text(levels.read_text("utf-8").replace("| unreleased |", f"| {version} |"), "utf-8")
    write_version(root, version)
    body = "Builds recognize a release by this subject. CHANGELOG.md lists the changes."
    _git(root, "commit", "--quiet", "--all", "-m", _RELEASE_SUBJECT.format(version), "-m", body)


def _require_release_check(root: Path) -> None:
    from tools.checks.steps import unfinished_release_steps  # A build cannot import it.

    if steps := unfinished_release_steps(root):
        raise SystemExit(f"version: run 'make release-check' first; not passed on these sources: {', '.join(steps)}")


def _read_clone(root: Path) -> Source:
    log = _query_git(root, "log", "--no-show-signature", "--first-parent", "--format=%ct %s").removesuffix("\n")
    commits = [line.partition(" ") for line in log.split("\n")]
    # A rebase creates many commits within one second, and clocks can be wrong. Each commit therefore counts as at
    # least one second later than its parent.
    timestamp = max(int(seconds) + distance for distance, (seconds, _, _) in enumerate(commits))
    changed = _changed_files(root)
    edit_times = [int(path.stat().st_mtime) for path in changed if path.exists()]
    return Source(max([timestamp, *edit_times]), commits[0][2], is_dirty=bool(changed))


def _changed_files(root: Path) -> list[Path]:
    """Return the tracked files that differ from the commit."""
    status = _query_git(root, "status", "--porcelain", "-z", "--no-renames", "--untracked-files=no")
    return [root / entry[3:] for entry in status.split("\0") if entry]


def _query_git(root: Path, *args: str) -> str:
    """Run a Git command that changes nothing, also in a clone that belongs to another user.

    Git refuses such a clone because its configuration could run commands. A build runs the code of the clone anyway,
    and root commonly builds the clone of an ordinary user.
    """
    return _git(root, "-c", f"safe.directory={root.resolve()}", "--no-optional-locks", *args)


def _git(root: Path, *args: str) -> str:
    return subprocess.check_output(["git", "-C", str(root), *args], encoding="utf-8", errors="surrogateescape")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m tools.version", description=__doc__.partition("\n")[0])
    parser.add_argument("--semver", action="store_true", help="use the notation of npm and Ansible Galaxy")
    parser.add_argument("--release", metavar="VERSION", type=Version.parse, help="commit the release of this version")
    arguments = parser.parse_args()
    if arguments.release:
        commit_release(arguments.release)
    version = build_version()
    print(version.semver if arguments.semver else version)


if __name__ == "__main__":
    main()
