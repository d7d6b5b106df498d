"""Decide in what surroundings the script that configures a Debian package runs.

dpkg has no option for that, so a wrapper is mounted over the script while dpkg configures the package. Its database
does not change, and nothing is left after a power loss. The wrapper runs a copy of the script, next to links to the
package's other control files, where debconf looks for them.

``dpkg -i`` replaces a script and runs it without calling a hook in between, so such a script cannot be wrapped. It
finds the wrappers of Debian's helpers through links in its ``PATH`` instead.
"""

import os
import shlex
import shutil
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.util import commands, systemd
from hasys.util.files import read_or_empty, replace_file

TIME_LIMIT_VARIABLE = "HASYS_SCRIPT_SECONDS"
"""Limits a script that runs without the data. It may be waiting for a service that cannot start."""
KILL_DELAY_SECONDS = 5
"""The time between SIGTERM and SIGKILL for a script that has reached that limit."""
_TIMEOUT_SECONDS = 10.0
_STARTERS = ("deb-systemd-invoke", "invoke-rc.d")
_LINK_DIRECTORY = Path("/usr/local/sbin")
"""It comes first in root's ``PATH``. A mount over a helper would keep dpkg from upgrading that helper."""
_SYSTEMCTL = """\
case " $* " in *" is-enabled "*)
  for unit; do :; done
  for own in {units}; do
    [ "$own" = "$unit" ] || [ "$own" = "$unit.service" ] || continue
    case " $* " in *" --quiet "*) ;; *) echo enabled ;; esac
    exit 0
  done ;;
esac
exec {program} "$@"
"""
"""Debian's helpers start only enabled units, and those of a group are disabled so that a boot does not start them."""
_WITH_DATA = """\
[ "$1" = configure ] || exec {script} "$@"
PATH={starters}:$PATH {script} configure {previous} || exit
{on_success}
"""
_WITHOUT_DATA = """\
[ "$1" = configure ] || exec {script} "$@"
unshare --mount --propagation slave --net {isolate} "$@" || printf '%s\\n' {on_failure} >&2
"""
_ISOLATE = """\
set -e
ip link set lo up 2>/dev/null || true
for path in {hidden}; do [ ! -d "$path" ] || mount -t tmpfs hasys "$path"; done
mount -t tmpfs hasys {layers}
for path in {mount_points}; do
  # On a Standby, the directory already has a scratch layer. During a takeover, it is the real one.
  mountpoint -q "$path" && [ "$(stat -f -c %T "$path")" != overlayfs ] || continue
  layer=$(mktemp -d -p {layers}); mkdir "$layer/lower" "$layer/upper" "$layer/work"
  chown --reference="$path" "$layer/upper"; chmod --reference="$path" "$layer/upper"
  mount --bind "$path" "$layer/lower"
  mount -t overlay -o "lowerdir=$layer/lower,upperdir=$layer/upper,workdir=$layer/work,metacopy=on" hasys "$path" ||
    mount --bind -o ro "$path" "$path"
done
exec ${{{limit}:+timeout -k {delay} ${limit}}} {script} "$@"
"""


def describe_incomplete(package: str, group: str) -> str:
    """Return the note for a script that has failed without the data, or has reached its time limit."""
    return msg(
        "package_hook.script_incomplete",
        t"the script of {package} could not finish without the data of {group}. That is expected on a "
        t"Standby: the migration runs on the first Active that has this version",
    )


def shield_data(mount_points: Iterable[str], hidden: Iterable[str], empty_directory: Path) -> list[str]:
    """Return the beginning of a command that cannot change the data. rpm has no script to wrap."""
    isolation = _ISOLATE.format(
        hidden=_words(hidden),
        layers=_words([empty_directory]),
        mount_points=_words(mount_points),
        limit=TIME_LIMIT_VARIABLE,
        delay=KILL_DELAY_SECONDS,
        script="",
    )
    return ["unshare", "--mount", "--propagation", "slave", "--net", "sh", "-c", isolation, "sh"]


class Wrappers:
    """The wrappers of one run of dpkg. Every method may raise ``OSError``."""

    def __init__(self, run_dir: Path) -> None:
        self._directory = run_dir / "package-scripts"

    def is_open(self) -> bool:
        return self._directory.exists()

    def open(self, pid: int, started_units: Collection[str]) -> None:
        """Begin a set of wrappers for a process. Scripts that run with the data can start these units."""
        self._directory.mkdir(exist_ok=True)
        # /run is usually mounted with noexec.
        commands.run(["mount", "-t", "tmpfs", "-o", "mode=755", "hasys", self._directory], timeout=_TIMEOUT_SECONDS)
        replace_file(self._directory / "owner", str(pid).encode(), durable=False)
        (self._directory / "layers").mkdir()
        if systemctl := shutil.which(systemd.command_line()[0]):
            text = _SYSTEMCTL.format(units=_words(started_units), program=_words([systemctl]))
            self._write("enabled/systemctl", text)
        # Only the helpers get that answer. A script that got it might enable the unit.
        path = _words([self._directory / "enabled"])
        for program in filter(None, map(shutil.which, _STARTERS)):
            self._write(f"starters/{Path(program).name}", f'PATH={path}:$PATH exec {_words([program])} "$@"\n')

    def link_starters(self) -> None:
        """Let scripts without a wrapper start the units too. After a power loss, the links lead nowhere."""
        for starter in self._directory.glob("starters/*"):
            with suppress(OSError):  # The directory may be read-only, or have the administrator's own helper.
                (_LINK_DIRECTORY / starter.name).symlink_to(starter)

    def are_starters_in_path(self) -> bool:
        """Return whether a script with the ``PATH`` of this process finds the links instead of the helpers."""
        return all(self._is_own_link(Path(program)) for program in filter(None, map(shutil.which, _STARTERS)))

    def write_with_data(self, script: Path, previous: str, on_success: str = "") -> Path:
        """Return a wrapper that migrates the data from the version ``previous``, by default that which dpkg names."""
        text = _WITH_DATA.format(
            script=_words([self._copy(script)]),
            starters=_words([self._directory / "starters"]),
            previous=_words([previous]) if previous else '"$2"',
            on_success=on_success,
        )
        return self._write(f"wrappers/{script.name}", text)

    def write_without_data(
        self, script: Path, mount_points: Iterable[str], hidden: Iterable[str | Path], on_failure: str
    ) -> Path:
        """Return a wrapper that can neither reach the data nor fail. The ``hidden`` directories appear empty."""
        copy = _words([self._copy(script)])
        isolation = _ISOLATE.format(
            hidden=_words(hidden),
            layers=_words([self._directory / "layers"]),
            mount_points=_words(mount_points),
            limit=TIME_LIMIT_VARIABLE,
            delay=KILL_DELAY_SECONDS,
            script=copy,
        )
        isolate = _words([self._write(f"isolation/{script.name}", isolation)])
        text = _WITHOUT_DATA.format(script=copy, isolate=isolate, on_failure=_words([on_failure]))
        return self._write(f"wrappers/{script.name}", text)

    def write_scriptlet(self, program: str, code: str) -> Path:
        """Return a program that runs a scriptlet of an RPM package."""
        return self._write("scriptlet", code, program)

    def cover(self, script: Path, wrapper: Path) -> None:
        """Make dpkg run a wrapper instead of the script."""
        (self._directory / f"{script.name}.covered").symlink_to(script)
        commands.run(["mount", "--bind", wrapper, script], timeout=_TIMEOUT_SECONDS)

    def close(self, pids: Collection[int] = ()) -> bool:
        """Remove the wrappers if their process is one of these or has exited, and return whether none is left."""
        owner = read_or_empty(self._directory / "owner").decode()
        if owner and int(owner) not in pids and os.path.exists(f"/proc/{owner}"):
            return False  # dpkg runs its hooks before it finds that another one has the lock.
        for link in filter(self._is_own_link, (_LINK_DIRECTORY / name for name in _STARTERS)):
            with suppress(OSError):  # A link that stays leads nowhere.
                link.unlink()
        if not self.is_open():
            return True
        for path in (*(link.readlink() for link in self._directory.glob("*.covered")), self._directory):
            commands.run(["umount", "--lazy", path], timeout=_TIMEOUT_SECONDS, check=False)
        with suppress(FileNotFoundError):
            self._directory.rmdir()
        return True

    def _is_own_link(self, path: Path) -> bool:
        try:
            return path.readlink().is_relative_to(self._directory)
        except OSError:
            return False

    def _copy(self, script: Path) -> Path:
        directory = self._directory / "info"
        directory.mkdir(exist_ok=True)
        for file in script.parent.glob(f"{script.stem}.*"):
            if file != script and file.stem == script.stem:
                (directory / file.name).symlink_to(file)
        return Path(shutil.copy(script, directory))

    def _write(self, name: str, text: str, program: str = "/bin/sh") -> Path:
        file = self._directory / name
        file.parent.mkdir(exist_ok=True)
        replace_file(file, os.fsencode(f"#!{program}\n{text}"), 0o755, durable=False)
        return file


def _words(words: Iterable[str | Path]) -> str:
    return shlex.join(map(str, words))
