"""Ask dpkg or rpm about the packages that can migrate a group's data."""

import hashlib
import ipaddress
import os
import re
import shutil
import socket
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from hasys.model.package_versions import compare_versions
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.versions import Installed
from hasys.util import commands, systemd
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty
from hasys.util.install_hints import APT, detect_package_manager

DPKG_DIR = Path("/var/lib/dpkg")
DBCONFIG_SETTINGS, DBCONFIG_SHARE = Path("/etc/dbconfig-common"), Path("/usr/share/dbconfig-common")
_TIMEOUT_SECONDS = 20.0
_LOOKUP_SECONDS = 5.0
"""The time for all names of one group's database servers."""
_DPKG_FORMAT = (
    r"${Package}\t${Version}\t${Config-Version}\t${db:Status-Status}\t${db:Status-Want}\t${source:Package}\t"
    r"${Architecture}\n"
)
_RPM_FORMAT = r"%{NAME}\t%{EPOCHNUM}:%{VERSION}-%{RELEASE}\t%{SOURCERPM}\t%{ARCH}\n"
_SEPARATOR = "\x1e"
_SCRIPTLET_FORMAT = "".join(
    f"[%{{{tag}PROG}} ]{_SEPARATOR}%|{tag}?{{%{{{tag}}}}}|{_SEPARATOR}" for tag in ("POSTIN", "POSTTRANS")
)
_COMPLETE_STATES = ("installed", "triggers-pending", "triggers-awaited")
_UNIT_DIRECTORIES = ("/lib/systemd/system", "/usr/lib/systemd/system", "/etc/systemd/system")
_DATABASE_UNITS = {"mysql": ("mariadb", "mysql"), "pgsql": ("postgresql",)}
"""For each type of server that dbconfig-common supports, the beginnings of its units' names."""
_LOCAL_HOSTS = ("", "localhost", "127.0.0.1", "::1")
_DBCONFIG_SETTING = re.compile(r"^dbc_(install|dbtype|dbserver|basepath)=['\"]?([^'\"\n]*)", re.MULTILINE)
_NO_SERVICE = re.compile(
    r"(hasys|apache2|httpd|nginx|php[0-9.]{0,8})(-.*)?|base-files|filesystem|systemd|postgresql-common"
    r"|.*-(doc|dev|devel|libs|client|client-core)|lib.*\d[a-z]?"
)
"""The packages that own a unit or a directory of a group, or share a source with one, but never touch its data."""
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_PROGRAM = re.compile(r"(?m)^ExecStart ?= ?[-@:+!]{0,4}(/usr/(?!local/)\S+|/s?bin/\S+|[\w.-]{1,255}(?!\S))")
_RUNTIME = re.compile(
    r"(python|pypy|perl|ruby|lua|tcl|nodejs|npm|java|openjdk|temurin|dotnet|mono|erlang|gunicorn|uwsgi|bash|dash|zsh"
    r"|busybox|coreutils|util-linux|systemd|dpkg|sudo|screen|tmux|docker|containerd|podman)([-.\d].*)?"
)
"""The packages and sources whose program a unit starts only to run another one."""


def uses_dpkg() -> bool:
    return detect_package_manager() == APT


def find_lock() -> Path:
    """Return the file whose lock excludes package managers. Raises ``OSError``."""
    if uses_dpkg():
        return DPKG_DIR / "lock-frontend"
    return Path(commands.run(("rpm", "--eval", "%{_rpmlock_path}"), timeout=_TIMEOUT_SECONDS).stdout.strip())


def read_installed(names: Collection[str] | None = None) -> dict[str, Installed]:
    """Return those of the packages that are at least unpacked, by default all. Raises ``OSError``."""
    if names is not None and not names:
        return {}
    found = {}
    if uses_dpkg():
        for row in _query("dpkg-query", "--show", f"--showformat={_DPKG_FORMAT}", "--", *(names or ())):
            name, version, configured, state, selection, source, architecture = row.split("\t")
            if state not in ("not-installed", "config-files"):
                is_complete, is_held = state in _COMPLETE_STATES, selection == "hold"
                configured = version if is_complete else configured
                found[name] = Installed(version, configured, is_complete, is_held, source, architecture)
        return found
    for row in _query("rpm", "--query", f"--queryformat={_RPM_FORMAT}", *(("--", *names) if names else ("--all",))):
        if len(fields := row.split("\t")) == 4:  # Other lines name a package that is not installed.
            version, source = fields[1].removeprefix("0:"), fields[2].rsplit("-", 2)[0]
            found[fields[0]] = Installed(version, version, source=source, architecture=fields[3])
    return found


def read_file(file: str) -> Installed:
    """Describe the package in an RPM file or a Debian archive. Raises ``OSError``."""
    if uses_dpkg():
        return Installed(_query_archive(file, "${Version}"), "", is_complete=False, file=file)
    version = _query_rpm("%{EPOCHNUM}:%{VERSION}-%{RELEASE}", "--package", "--", file).removeprefix("0:")
    return Installed(version, "", is_complete=False, file=file)


def list_archives(pid: int) -> dict[str, str]:
    """Return the archive of each package that this ``dpkg -i`` will install. It tells its hooks nothing about them."""
    words = os.fsdecode(read_or_empty(Path(f"/proc/{pid}/cmdline"))).split("\0")[1:]
    is_recursive = any(word == "--recursive" or (re.fullmatch(r"-[A-Za-z]+", word) and "R" in word) for word in words)
    files = list[Path]()
    for path in (Path(f"/proc/{pid}/cwd", word) for word in words if word and not word.startswith("-")):
        if path.suffix == ".deb" and not path.exists():  # dpkg will give up at once, without its last hook.
            return {}
        files += sorted(path.rglob("*.deb")) if is_recursive and path.is_dir() else [path]
    archives, versions = dict[str, str](), dict[str, str]()
    for file in (str(path) for path in files if path.is_file()):  # Opening a pipe would take it away from dpkg.
        name, _, version = _query_archive(file, "${Package} ${Version}").partition(" ")
        if name and compare_versions(version, versions.get(name, version)) >= 0:
            archives[name], versions[name] = file, version
    return archives


def _query_archive(file: str, template: str) -> str:
    return "".join(_query("dpkg-deb", "--show", f"--showformat={template}", "--", file))


def find_packages(scope: Scope, installed: Mapping[str, Installed], known: Collection[str]) -> list[str]:
    """Return the group's packages in the order for their scripts, in which database servers come first.

    These are the owners of its units, of the programs of hand-written units and of its directories, the other parts of
    the same sources, and the applications for which dbconfig-common maintains a database in the group. Libraries and
    interpreters do not migrate data.

    This may wait for DNS, so only the hook and the job call it. An application that is ``known`` to the group stays in
    it, because a record that some runs of dpkg do not update would repeat a migration.
    """
    paths, programs = list(scope.mount_points), list[str]()
    for unit in scope.units.values():
        names = {unit, re.sub(r"@[^.]{0,255}\.", "@.", unit)}
        programs += _list_programs(names)
        paths += (f"{directory}/{name}" for directory in _UNIT_DIRECTORIES for name in names)
        paths.append(f"/etc/init.d/{unit.removesuffix('.service')}")
    owners = _find_owners(paths)
    if programs:
        found = _find_owners(programs) & installed.keys()
        owners |= {name for name in found if not any(map(_RUNTIME.fullmatch, (name, installed[name].source)))}
    sources = {installed[name].source for name in owners if name in installed and not _NO_SERVICE.fullmatch(name)}
    found = {name for name, package in installed.items() if package.source in sources}
    found = {name for name in found if not _NO_SERVICE.fullmatch(name)}
    found |= _find_clients(scope, known) & installed.keys()
    servers = tuple(prefix for prefixes in _DATABASE_UNITS.values() for prefix in prefixes)
    return sorted(found, key=lambda name: (not name.startswith(servers), name))


def _list_programs(units: Iterable[str]) -> list[str]:
    """Return the programs of the units that an administrator has written, by each path that a package may list.

    Only the system's directories count, because any other may be on a mount that hangs.
    """
    texts = (read_or_empty(systemd.UNIT_DIR / unit, MAX_TEXT_BYTES).decode(errors="replace") for unit in units)
    named = (name for text in texts for name in _PROGRAM.findall(text))
    real = {os.path.realpath(name if name.startswith("/") else shutil.which(name, path=_PATH) or "/") for name in named}
    return sorted({*real, *(path.removeprefix("/usr") for path in real)} - {"/"})


def _find_owners(paths: Collection[str]) -> set[str]:
    if not uses_dpkg():
        return set(_query("rpm", "--query", r"--queryformat=%{NAME}\n", "--file", "--", *paths))
    lines = _query("dpkg-query", "--search", "--", *(re.sub(r"[][*?\\]", r"\\\g<0>", path) for path in paths))
    return {name.partition(":")[0] for line in lines for name in line.partition(": ")[0].split(", ")}


def _find_clients(scope: Scope, known: Collection[str]) -> set[str]:
    units = scope.units.values()
    types = {kind for kind, prefixes in _DATABASE_UNITS.items() if any(unit.startswith(prefixes) for unit in units)}
    types.update("pgsql" for _ in scope.databases)
    clients, deadline = set(), time.monotonic() + _LOOKUP_SECONDS
    for file in DBCONFIG_SETTINGS.glob("*.conf"):
        name = file.stem.partition("_")[0]  # A package with several instances has a file for each.
        settings = dict(_DBCONFIG_SETTING.findall(read_or_empty(file, MAX_TEXT_BYTES).decode(errors="replace")))
        is_in_directory = any(map(Path(settings.get("basepath", "")).is_relative_to, scope.mount_points))
        if settings.get("install") != "true" or not (is_in_directory or settings.get("dbtype") in types):
            continue
        if is_in_directory or name in known or _may_be_in_group(settings.get("dbserver", ""), scope, deadline):
            clients.add(name)
    return clients


def _may_be_in_group(server: str, scope: Scope, deadline: float) -> bool:
    """A name without an answer counts, because a script that is postponed by mistake damages nothing."""
    own = {*_LOCAL_HOSTS, socket.gethostname(), *scope.addresses}
    if server in own or (seconds := deadline - time.monotonic()) <= 0:
        return True
    with suppress(ValueError):
        return (address := ipaddress.ip_address(server)).is_loopback or str(address) in own
    # The answer has the addresses and the canonical name.
    words = commands.output_or_empty(("getent", "--", "ahosts", server), timeout=seconds).lower().split()
    return not words or any(word in own or word.startswith("127.") for word in words)


def find_script(name: str, package: Installed) -> Path | None:
    """Return the script that configures a Debian package, if it has one."""
    files = (DPKG_DIR / "info" / f"{stem}.postinst" for stem in (name, f"{name}:{package.architecture}"))
    return next((file for file in files if file.exists()), None)


def read_scriptlets(name: str, package: Installed) -> list[tuple[str, str]]:
    """Return the interpreter and the code of an RPM package's %post and %posttrans. Only rpm itself can run Lua."""
    if uses_dpkg():
        return []
    selection = ("--package", "--", package.file) if package.file else ("--", f"{name}-{package.version}")
    fields = _query_rpm(_SCRIPTLET_FORMAT, *selection).split(_SEPARATOR)
    return [(program.strip(), code) for program, code in (fields[:2], fields[2:4]) if code]


def list_database_upgrades(name: str) -> list[Path]:
    """Return the directories with the upgrades that dbconfig-common applies for a package."""
    return sorted(DBCONFIG_SHARE.glob(f"*/{name}/upgrade*"))


def digest_scripts(name: str, package: Installed) -> str:
    """Identify the code with which a package could migrate data, apart from comments and its own version."""
    if package.file and uses_dpkg():
        if any(DBCONFIG_SHARE.glob(f"*/{name}")):  # Its upgrades are unknown until it is unpacked.
            return ""
        text = "\n".join(_query("dpkg-deb", "--info", "--", package.file, "postinst")).encode()
    elif script := find_script(name, package):
        text = read_or_empty(script)
    else:
        text = "\n".join(code for _, code in read_scriptlets(name, package)).encode()
    lines = text.replace(package.version.encode(), b"").splitlines()
    code = [line for line in lines if line.strip() and not line.lstrip().startswith(b"#")]
    upgrades = sorted(bytes(file) for directory in list_database_upgrades(name) for file in directory.rglob("*"))
    return hashlib.sha256(b"\n".join((*code, *upgrades))).hexdigest()[:12]


def _query_rpm(template: str, *selection: str) -> str:
    """dnf has checked the signature of a file, as far as the administrator wants that."""
    argv = ("rpm", "--query", "--nosignature", f"--queryformat={template}", *selection)
    return commands.run(argv, timeout=_TIMEOUT_SECONDS).stdout


def _query(*argv: str) -> list[str]:
    """Both programs exit with an error if one of the names is unknown, and still print the others."""
    return commands.run(argv, timeout=_TIMEOUT_SECONDS, check=False).stdout.splitlines()
