"""Change this node's packages, holds and pins with apt or dnf."""

import re
import tempfile
from collections.abc import Collection, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

from hasys.comparison.machine import Machine
from hasys.comparison.packages import Package
from hasys.comparison.pins import APT_PREFERENCES, SEPARATOR, describe_pins
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.reconciler.upgrades import dnf, rpm_files
from hasys.resources.systemd_unit.upgrades import notes, packages
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.scripts import TIME_LIMIT_VARIABLE, shield_data
from hasys.resources.systemd_unit.upgrades.versions import Installed
from hasys.util import commands
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.util.install_hints import ZYPPER, detect_package_manager, install_command

LOCK_TIMEOUT_SECONDS, TAKEOVER_LOCK_SECONDS = 600, 3
"""Before a takeover's job, the agent waits for the lock, because it can tell the user what it waits for."""
TAKEOVER_SCRIPT_SECONDS = 60
"""How long clients wait for a script that runs without the data."""
_QUERY_TIMEOUT_SECONDS = 120.0
_INSTALLED_PRIORITY, _DEFAULT_PRIORITY = 100, 500
"""See apt_preferences(5)."""
_APT = (
    "apt-get", "--yes", "--quiet", "-oAcquire::Retries=0", "-oAcquire::http::Timeout=15",
    "-oAcquire::https::Timeout=15", "-oDpkg::Use-Pty=false", "-oDpkg::Options::=--force-confold",
)  # fmt: skip
WITHOUT_REPOSITORIES = (
    "-oDir::Etc::SourceList=/dev/null", "-oDir::Etc::SourceParts=/dev/null", "-oDir::Cache::pkgcache=",
    "-oDir::Cache::srcpkgcache=",
)  # fmt: skip
COPIES = "releases"
"""The directory in the node's data directory that has the copies of newer software on the Active."""
_DNF = (
    "dnf", "--assumeyes", "--setopt=*.skip_if_unavailable=True", "--setopt=*.timeout=15", "--setopt=retries=1",
    dnf.NO_WAIT,
)  # fmt: skip
_UNLOCK = "--disableplugin=versionlock"
_OFFLINE = ("unshare", "--net", "sh", "-c", 'ip link set lo up 2>/dev/null; exec "$@"', "sh")
"""A Standby keeps its mount namespace, in which the hook mounts the scratch layers and a failover removes them."""
_NAME, _VERSION = re.compile(r"[A-Za-z0-9][\w+.-]*"), re.compile(r"[0-9A-Za-z][\w+.:~^-]*")


def environment() -> dict[str, str]:
    """Return an environment in which packages ask nothing, and restart no other service."""
    quiet = {"DEBIAN_FRONTEND": "noninteractive", "UCF_FORCE_CONFFOLD": "1", "NEEDRESTART_SUSPEND": "1"}
    quiet |= {"APT_LISTCHANGES_FRONTEND": "none", "APT_LISTBUGS_FRONTEND": "none"}
    return {**commands.untranslated_environment(), **quiet}


def copy_directory(config: NodeConfig, group: str) -> Path:
    return config.data_dir / COPIES / group / "copy"


def format_command(versions: Mapping[str, str]) -> str:
    """Return the command with which an administrator installs these versions."""
    return install_command(*_select(versions))


def install(
    versions: Mapping[str, str],
    scope: Scope | None,
    copies: Path,
    *,
    overrides_holds: bool,
    is_takeover: bool,
    is_downgrade: bool,
    is_new: bool = False,
) -> None:
    """Try to install exactly these versions from the repositories, or at a takeover from the archives in ``copies``.

    During a takeover, the data of the ``scope`` is writable, and may be migrated already.
    The caller checks the result, and restores the holds, because dpkg ends that of each package that it installs.
    """
    if not all(_NAME.fullmatch(name) and _VERSION.fullmatch(version) for name, version in versions.items()):
        return
    if detect_package_manager() == ZYPPER:
        return
    lock_seconds = TAKEOVER_LOCK_SECONDS if is_takeover else LOCK_TIMEOUT_SECONDS
    # The upgrade of a new package's dependency must not restart the service of another group.
    offline = {"SYSTEMD_OFFLINE": "1"} if is_new else {}
    if not packages.uses_dpkg():
        unlock = [_UNLOCK] * overrides_holds
        command = [*_DNF, *unlock, "install" if is_new else "downgrade" if is_downgrade else "upgrade"]
        shielded = scope if is_takeover else None
        limit = dnf.ScriptLimit(TAKEOVER_SCRIPT_SECONDS, ", ".join(versions), shielded.name) if shielded else None
        with suppress(dnf.Locked):
            runner = dnf.Runner(environment() | offline, lock_seconds, limit)
            # These files are the originals, so clients need not wait for a repository.
            copied = _resolve_rpm_copies(command, versions, copies, runner) if is_takeover and not is_downgrade else []
            _install_with_dnf([*command, *(copied or _select(versions))], shielded, runner)
        return
    extra = {TIME_LIMIT_VARIABLE: str(TAKEOVER_SCRIPT_SECONDS)} if is_takeover else {}
    command = [*_APT, "install", "--no-remove", *["--allow-change-held-packages"] * overrides_holds]
    command.append("--no-install-recommends" if is_new else "--only-upgrade")
    command += ["--allow-downgrades"] * is_downgrade
    command.append(f"-oDPkg::Lock::Timeout={lock_seconds}")
    if any(packages.DPKG_DIR.glob("updates/[0-9]*")):  # apt refuses to work after dpkg was interrupted.
        _run("dpkg", "--force-confold", "--configure", "--pending", **extra)
    command += _select(versions)
    extra |= offline
    if is_new and (sources := _list_sources(copies)) and _run(*command, *sources, **extra):
        return  # A repository may be unreachable.
    if _run(*command, **extra):
        return
    _run(*_APT, "update")
    # The Active may have rebuilt these archives from its files, so the repository's originals come first.
    if not _run(*command, **extra) and is_takeover and (sources := _list_sources(copies)):
        _run(*command, *sources, **extra)


def can_install_copies(versions: Mapping[str, str], copies: Path) -> bool:
    if not packages.uses_dpkg():
        command, runner = [*_DNF, _UNLOCK, "upgrade"], dnf.Runner(environment(), LOCK_TIMEOUT_SECONDS)
        if detect_package_manager() != ZYPPER:
            with suppress(dnf.Locked):
                return bool(_resolve_rpm_copies(command, versions, copies, runner))
        return False
    options = ("--simulate", "--no-remove", "--allow-change-held-packages", *_list_sources(copies))
    return _run(*_APT, "install", *options, "--", *_select(versions))


def _resolve_rpm_copies(command: list[str], versions: Mapping[str, str], copies: Path, runner: dnf.Runner) -> list[str]:
    """Return the arguments with which dnf can install these versions from the copies, or none.

    The repositories are enabled only for what the copies lack. dnf checks the signatures of local files if the
    administrator has set ``localpkg_gpgcheck``.
    """
    found, choices = rpm_files.find_copies(versions, copies)
    others = _select({name: version for name, version in versions.items() if name not in found})
    for sources in [others] if others else [["--disablerepo=*"], []]:
        for files in choices:
            arguments = [*files, *sources, "--best"]  # dnf would otherwise skip what it cannot resolve, and succeed.
            if runner.run(*command, *arguments, "--refresh", "--downloadonly"):
                return arguments
    return []


def _list_sources(copies: Path) -> list[str]:
    sources = [f"--with-source={file}" for file in sorted(copies.glob("*.deb"))]
    return sources and [*WITHOUT_REPOSITORIES, "-oAPT::Sandbox::User=root", *sources]


def list_available(name: str, package: Installed) -> list[str]:
    """Return the versions in the repositories that neither a hold nor a pin forbids. dnf enforces its locks later."""
    if package.is_held or not _NAME.fullmatch(name):
        return []
    if not packages.uses_dpkg():
        query = (*_DNF, "--refresh", "--quiet", "repoquery", "--queryformat=%{evr}\n", name)
        return commands.output_or_empty(query, timeout=_QUERY_TIMEOUT_SECONDS).split()
    policy = commands.output_or_empty(("apt-cache", "policy", name), timeout=_QUERY_TIMEOUT_SECONDS)
    priorities = {version: int(number) for version, number in re.findall(r"(?m)^ [ *]{3} (\S+) (-?\d+)$", policy)}
    own = priorities.get(package.version, 0)
    least = own if own > _DEFAULT_PRIORITY else _INSTALLED_PRIORITY
    # apt ignores the pin of a version that no repository has, but the administrator wants that version.
    pins = re.findall(r"version (\S+) (\d+)", read_pins(name, package))
    patterns = [pattern for pattern, number in pins if int(number) > _DEFAULT_PRIORITY] or ["*"]
    return [
        version
        for version, priority in priorities.items()
        if priority >= least and any(fnmatchcase(version, pattern) for pattern in patterns)
    ]


def read_pins(name: str, package: Installed) -> str:
    """Return the pins of a package in the form of the comparison."""
    return describe_pins(Machine(), Package(name, package.version, package.source))


def finish_for_takeover() -> None:
    """Try to configure the packages that dpkg has only unpacked. It gives up at once if apt is running."""
    _run("dpkg", "--force-confold", "--configure", "--pending", **{TIME_LIMIT_VARIABLE: str(TAKEOVER_SCRIPT_SECONDS)})


def set_hold(name: str, *, is_held: bool) -> bool:
    """Return whether the change has succeeded."""
    return bool(_NAME.fullmatch(name)) and _run("apt-mark", "hold" if is_held else "unhold", name)


def set_pins(name: str, pins: str, *, replaces: bool) -> bool:
    """Set the pins that hasys keeps for a package, in the form of the comparison. Return whether that has succeeded."""
    entries = [entry for entry in pins.split(SEPARATOR) if entry]
    if not (_NAME.fullmatch(name) and pins.isprintable()):
        return False
    if not packages.uses_dpkg():
        versionlock = partial(dnf.Runner(environment(), LOCK_TIMEOUT_SECONDS).run, "dnf", dnf.NO_WAIT, "versionlock")
        with suppress(dnf.Locked):
            is_cleared = not replaces or versionlock("delete", name)
            return is_cleared and all(versionlock("add", "--raw", "--", entry) for entry in entries)
        return False
    file = _pin_file(name)
    stanzas = (
        f"Explanation: Copied from the Active by hasys.\nPackage: {name}\nPin: {pin}\nPin-Priority: {priority}\n"
        for pin, _, priority in (entry.rpartition(" ") for entry in entries)
    )
    if entries:
        replace_file(file, "\n".join(stanzas).encode(), PUBLIC_MODE)
    else:
        file.unlink(missing_ok=True)
    return True


def describe_copies(config: NodeConfig, groups: Collection[str] | None = None) -> list[str]:
    """Name the holds and pins that these groups leave, by default all. They stay, as the service may go on here."""
    found, removals = notes.find(config.data_dir, groups), []
    installed = packages.read_installed({name for own in found for name in (*own.copied_holds, *own.copied_pins)})
    for name, package in installed.items():
        if package.is_held and any(name in own.copied_holds for own in found):
            removals.append(f"apt-mark unhold {name}")
        if any(name in own.copied_pins for own in found) and read_pins(name, package):
            removals.append(f"rm -f {_pin_file(name)}" if packages.uses_dpkg() else f"dnf versionlock delete {name}")
    message = msg(
        "upgrades.copies_stay",
        "{node} keeps the holds and pins that hasys has copied from the Active, which prevent upgrades; to remove "
        "them, run '{command}' there",
        node=config.name,
        command="; ".join(removals),
    )
    return [message] if removals else []


def _install_with_dnf(command: list[str], shielded: Scope | None, runner: dnf.Runner) -> None:
    """Download first, so that the scriptlets can run without the network, through which they would reach the data."""
    if not runner.run(*command, "--refresh", "--downloadonly"):
        return
    with tempfile.TemporaryDirectory() as layers:
        shield = list(_OFFLINE)
        if shielded:
            sockets = (path for database in shielded.databases for path in database.list_socket_directories())
            shield = shield_data(shielded.mount_points, sockets, Path(layers))
        offline = (*shield, *command, "--cacheonly")
        # The second call fails only if the isolation does, or if dnf now prefers a repository that it had to skip.
        if not runner.run(*offline) and not runner.run(*offline, "--downloadonly"):
            # As with dpkg, a script that cannot be isolated does not run, and does not keep the service down.
            runner.run(*command, "--refresh", "--setopt=tsflags=noscripts,notriggers")


def _pin_file(name: str) -> Path:
    return Path(f"{APT_PREFERENCES}.d", f"hasys-{name.replace('+', '_')}.pref")  # apt ignores a name with a plus sign.


def _select(versions: Mapping[str, str]) -> list[str]:
    return [f"{name}{'=' if packages.uses_dpkg() else '-'}{version}" for name, version in versions.items()]


def _run(*argv: str, **variables: str) -> bool:
    options = commands.Options(environment={**environment(), **variables}, capture=False)
    return not commands.run(argv, timeout=commands.UNTIL_STALLED, check=False, **options).status
