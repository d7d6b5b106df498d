"""The configuration files that make dpkg, apt and dnf run the package hook (:mod:`hasys.cli.package_hook`).

dpkg aborts if a hook fails, so the configured command limits the hook's time and ignores its exit status.
"""

import shlex
from collections.abc import Callable
from functools import partial
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.util.install_hints import DNF, detect_package_manager
from hasys.util.installation import find_home, lasting_python
from hasys.util.package_holds import PackageHolds

TIMEOUT_SECONDS = 60
"""The longest time for which the hook can delay dpkg."""
_MAX_LINE_CHARS = 1000
"""dpkg refuses to run at all if a line of its configuration is much longer."""
_HOOK_MODULE = "hasys.cli.package_hook"
_HOOK_FILE = Path(__file__).parents[2] / "cli" / "package_hook.py"
_DNF_PLUGIN_DIRECTORIES = "usr/lib/python3*/*-packages/dnf-plugins"
_DNF_PLUGIN = """\
# {note}
import atexit
import subprocess

import dnf


class Hasys(dnf.Plugin):
    name = {name!r}
    has_begun = False

    def resolved(self):
        # pre_transaction() would be too late, because rpm's test transaction rejects read-only directories.
        conf = self.base.conf
        if self.base.transaction and conf.installroot == "/" and not conf.downloadonly and not conf.assumeno:
            self.has_begun = True
            atexit.register(self.transaction)
            names = ["--incoming=" + package.name for package in self.base.transaction.install_set]
            subprocess.call(["sh", "-c", {begin!r}, "sh"] + names)

    def pre_transaction(self):
        if self.has_begun:
            files = [package.name + "=" + package.localPkg() for package in self.base.transaction.install_set]
            subprocess.call(["sh", "-c", {announce!r}, "sh"] + ["--file=" + file for file in files])

    def transaction(self):
        if self.has_begun:
            self.has_begun = False
            subprocess.call({end!r}, shell=True)
"""
"""A plugin for dnf 4. It runs in the system's Python, which can be as old as 3.6."""


def hook_command(config: NodeConfig, arguments: str) -> str:
    """Return the shell command that runs the hook, and that never fails."""
    # While hasys itself is removed, its files may be missing. With DPKG_ROOT, dpkg changes another system.
    run_dir = shlex.quote(str(config.run_dir))
    hook_file = shlex.quote(lasting_python() if find_home() else str(_HOOK_FILE))
    conditions = f"[ ! -w {run_dir} ] || [ ! -f {hook_file} ] || [ x${{DPKG_ROOT:+set}} != x ]"
    program = shlex.join([lasting_python(), "-P", "-m", _HOOK_MODULE, str(config.path)])
    return f"{conditions} || timeout -s KILL {TIMEOUT_SECONDS} {program} {arguments} </dev/null || true"


def _note(config: NodeConfig) -> str:
    return f"Written by hasys for {config.name} of {config.cluster}. See 'hasys help --manual maintenance'."


def render_dnf_plugin(config: NodeConfig) -> str:
    """Return the source of the plugin for dnf."""
    begin, end = hook_command(config, 'begin $PPID "$@"'), hook_command(config, "end $PPID")
    announce, name = hook_command(config, 'announce "$@"'), f"hasys-{config.instance}"
    return _DNF_PLUGIN.format(note=_note(config), name=name, begin=begin, announce=announce, end=end)


def render_files(config: NodeConfig) -> dict[str, str]:
    """Return the content of the files for dpkg and apt, by path relative to /etc. Raises ``Refused``."""
    command = partial(hook_command, config)
    if len(longest := command("end --frontend")) > _MAX_LINE_CHARS or '"' in longest or "\n" in longest:
        raise Refused(msg("package_hook.unsuitable_path", "the path of hasys or of node.yaml is unsuitable for apt"))
    note = _note(config)
    dpkg_file, apt_file = _file_names(config)
    return {
        dpkg_file: f"# {note}\npre-invoke={command('begin $PPID')}\npost-invoke={command('end $PPID')}\n",
        apt_file: f'// {note}\nDPkg::Post-Invoke {{ "{command("end --frontend")}"; }};\n',
    }


def install(config: NodeConfig, unit_dir: Path, on_warning: Callable[[str], None]) -> None:
    """Write the files for a node that runs groups, if the machine has dpkg or dnf."""
    etc = _etc_directory(unit_dir)
    if etc is None or not config.me.runs_groups:
        return
    try:
        if detect_package_manager() == DNF:
            for path in _dnf_plugin_paths(config, etc):
                replace_file(path, render_dnf_plugin(config).encode(), PUBLIC_MODE)
        elif (etc / _file_names(config)[0]).parent.is_dir():
            for name, text in render_files(config).items():
                if (etc / name).parent.is_dir():
                    replace_file(etc / name, text.encode(), PUBLIC_MODE)
    except (OSError, Refused) as error:
        on_warning(msg("package_hook.not_installed", t"warning: cannot install the package hook: {error}"))


def remove(config: NodeConfig, unit_dir: Path, on_progress: Callable[[str], None]) -> None:
    """Remove the files, and end an upgrade in progress, such as the removal of hasys. Raises ``OSError``."""
    if (etc := _etc_directory(unit_dir)) is None:
        return
    for path in (*(etc / name for name in _file_names(config)), *_dnf_plugin_paths(config, etc)):
        if path.exists():  # On a read-only /usr, unlink fails even if the file is missing.
            path.unlink()
    if pids := PackageHolds(config.run_dir).pids():
        from hasys.reconciler.host.package_upgrades import PackageUpgrade

        PackageUpgrade(config, on_progress).end(pids)


def _file_names(config: NodeConfig) -> tuple[str, str]:
    # apt runs its hooks in the order of the names. needrestart restarts services from 99needrestart.
    return f"dpkg/dpkg.cfg.d/hasys-{config.instance}", f"apt/apt.conf.d/99zz-hasys-{config.instance}"


def _dnf_plugin_paths(config: NodeConfig, etc: Path) -> list[Path]:
    return [directory / f"hasys-{config.instance}.py" for directory in etc.parent.glob(_DNF_PLUGIN_DIRECTORIES)]


def _etc_directory(unit_dir: Path) -> Path | None:
    """Return the /etc that contains ``unit_dir``, or None if the units are written somewhere else."""
    return unit_dir.parent.parent if unit_dir.parts[-3:] == ("etc", "systemd", "system") else None
