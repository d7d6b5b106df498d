"""Describe the state of one dependency on this machine.

Every node examines the same keys, whichever node discovered them. :mod:`hasys.model.difference_rules` interprets the
attributes. No content of a file leaves this module except as a keyed digest.
"""

import contextlib
import fnmatch
import os
import re
import stat
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import field
from pathlib import Path

from hasys.comparison import containers, processes, sasl, system_settings, user_lookup
from hasys.comparison.config_text import Digester, find_paths, parse_settings, significant_lines
from hasys.comparison.later_accounts import read_password_hashes
from hasys.comparison.libraries import find_libraries
from hasys.comparison.machine import MAX_TEXT_BYTES, Entry, Location, Machine, is_below, is_remote
from hasys.comparison.packages import PackageDatabase, hash_file
from hasys.comparison.pins import describe_pins
from hasys.comparison.script_text import is_script, script_lines
from hasys.comparison.software.digests import SoftwareDigests
from hasys.comparison.software.listing import DIST_INFO, find_metadata
from hasys.comparison.software.releases import read_release
from hasys.comparison.units import is_being_generated, read_unit
from hasys.model.difference_rules import DEFAULT, LOOKUP_SEPARATOR, NO_PASSWORD, SCRIPT_TEXT, UNLIMITED
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class
from hasys.util import certificate_validity

MAX_HASHED_BYTES = 512 * 1024 * 1024
"""Larger files are compared by their size."""
LIMIT_SETTING = re.compile(r"Limit[A-Z]+|Memory(Max|High|Limit|SwapMax)|TasksMax|CPUQuota")
"""The settings of a unit that have keys of their own, because a higher value does no harm."""
_PER_HOST_FILES = re.compile(
    "|".join(
        fnmatch.translate(pattern)
        for pattern in (
            "*snakeoil*", "*/ssh_host_*", "*/rndc.key", "*/unbound_control.*", "*/unbound_server.*", "*/debian.cnf",
            "*/dhparam*", "*/dh.pem", "/etc/dovecot/private/*", "/etc/machine-id", "/etc/hostname", "/etc/mailname",
        )
    )
)  # fmt: skip
"""The files that packages generate separately on each machine. Only their existence and permissions count."""
_NAMED_SETTINGS_FILE = re.compile(r".*\.(conf|cnf|cfg|cf|ini|env|ya?ml|toml|properties)|/etc/(default|sysconfig)/.*")
"""The files whose lines begin with names. In another file, the first word of a line could be a secret."""
_LOCALE = re.compile(r"\b[a-z]{2}_[A-Z]{2}\.[\w-]+")
_HOST_NAME = re.compile(r"[A-Za-z][\w.-]{1,80}")
_ENDPOINT = re.compile(r"localhost|127\.|::1|/run/|sock|unix:|ldapi:")
_VERSION = re.compile(r'"version"[ \t]*:[ \t]*"(\d[\w.+-]{0,40})"')
_MAX_WORDS = 2000
_MAX_MISSING_LIBRARIES = 10


@value_class
class Fact:
    """The state of a dependency. It has no attributes if the dependency is missing."""

    attributes: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, str] = field(default_factory=dict)


@value_class
class References:
    """The things that a text mentions. They stay on this machine, unless they turn out to be dependencies."""

    paths: tuple[str, ...] = ()
    locales: tuple[str, ...] = ()
    words: frozenset[str] = frozenset()
    """The words that could be host names."""
    users: tuple[str, ...] = ()
    endpoint_lines: tuple[str, ...] = ()
    """The lines that could name a local port or a Unix socket."""
    sasl_lines: tuple[str, ...] = ()
    """The lines that could say how a server uses SASL."""

    @staticmethod
    def of(lines: list[str]) -> References:
        text, settings = "\n".join(lines), parse_settings(lines)
        users = (value.strip("'\"").partition(" ")[0] for name in ("user", "User") for value in settings.get(name, ()))
        words = frozenset(list(dict.fromkeys(_HOST_NAME.findall(text)))[:_MAX_WORDS])
        endpoints = tuple(line for line in lines if _ENDPOINT.search(line))
        paths, locales = tuple(find_paths(text)), tuple(set(_LOCALE.findall(text)))
        return References(paths, locales, words, tuple(users), endpoints, tuple(filter(sasl.SETTING.search, lines)))


@value_class
class FileContent:
    """The result of reading a file."""

    fact: Fact
    references: References = References()
    interpreter: tuple[str, ...] = ()
    """The words of a script's first line."""
    validity: certificate_validity.Validity | None = None
    """The validity period, if the file is a certificate."""


class Examiner:
    """Examines keys during one pass."""

    def __init__(
        self, machine: Machine, packages: PackageDatabase, digester: Digester, *, reports_validity: bool = False
    ) -> None:
        """``reports_validity`` adds the dates of certificates, which an older leader would take for a difference."""
        self._reports_validity = reports_validity
        self.machine, self.packages, self.digester = machine, packages, digester
        self._handlers: Mapping[str, Callable[[str], Fact | None]] = {
            "package": self._examine_package,
            "version": lambda name: _fact(version=read_release(machine, name).version or None),
            "unit": self._examine_unit,
            "limit": self._examine_limit,
            "file": self._examine_file,
            "directory": self._examine_directory,
            "link": lambda path: _fact(value=machine.find_managed(path) or None),
            "program": self._examine_program,
            "library": self._examine_binary,
            "mount": self._examine_mount,
            "user": lambda name: _fact(groups=",".join(user.groups) if (user := machine.user(name)) else None),
            "password": self._examine_password,
            "uid": lambda name: _fact(value=user.uid if (user := machine.user(name)) else None),
            "group": lambda name: _fact(value=None if machine.group_id(name) is None else "exists"),
            "gid": lambda name: _fact(value=machine.group_id(name)),
            "lookup": lambda _: _fact(value=LOOKUP_SEPARATOR.join(user_lookup.describe(machine))),
            "realm": lambda name: _fact(value="own" if sasl.is_host_name(name.partition("/")[2]) else "foreign"),
            "sysctl": lambda name: _fact(value=system_settings.read_sysctl(machine, name)),
            "system": self._examine_system,
            "locale": lambda name: _fact(value="installed" if name in system_settings.list_locales(machine) else None),
            "image": lambda name: Fact(containers.describe_image(name)),
            "docker": lambda name: _fact(value=containers.read_docker_setting(name)),
            **dict.fromkeys(("layer", "compose"), lambda _: Fact()),  # Only the Active reports these.
            "host": lambda name: _fact(value=system_settings.read_hosts(machine).get(name)),
        }

    def examine(self, key: str, *, is_running: bool) -> Fact | None:
        """Return the state of a dependency, or None if it is off limits, in flux or of a kind from a later version.

        ``is_running`` says whether the group has processes on this node, which then own its ports.
        """
        kind, _, name = key.partition(":")
        if kind == "port":
            listeners = () if is_running else processes.list_listeners(self.machine)
            is_taken = any(name == f"tcp/{port}" and is_wildcard for port, is_wildcard, _ in listeners)
            return _fact(value="taken" if is_taken else "available")
        handler = self._handlers.get(kind)
        return self.machine.memoize(("fact", key), lambda: handler(name)) if handler else None

    def examine_software(
        self, path: str, digests: SoftwareDigests | None, local_paths: Collection[str], compared: Collection[str]
    ) -> Fact | None:
        """Return the state of unpackaged software, or None if it is off limits or has not been read completely.

        Without ``digests``, the fact says only whether the software exists. ``compared`` has the files to leave out.
        """
        machine, location = self.machine, self.machine.locate(path)
        if not path.startswith("/") or location.is_off_limits:
            return None
        if is_below(path, *local_paths) or is_below(location.path, *local_paths):
            return Fact()
        real = machine.root + location.path
        metadata = find_metadata(real) if path.endswith(DIST_INFO) else []
        if location.entry is None and not metadata:
            return Fact()
        if digests is None or location.path in compared:
            return _fact(value="installed")
        excluded = {machine.root + item for item in (*machine.managed_paths, *machine.mounts, *local_paths, *compared)}
        if (summary := digests.summarize(real, excluded)) is None:
            return None
        if not summary.files and not any(is_below(item, location.path) for item in compared):
            return Fact()
        versions = [name.removesuffix(DIST_INFO).rpartition("-")[2] for name in metadata]
        versions += _VERSION.findall(machine.read_text(f"{path}/package.json"))[:1]
        # A link to a program can lead to another release that begins with the same file.
        target = location.path if location.is_file else ""
        value = self.digester.digest(path, summary.digest, target)
        code = " ".join(
            ":".join((bucket, count, *(self.digester.digest(path, part)[:8] for part in parts)))
            for bucket, (count, *parts) in sorted(summary.buckets.items())
        )
        return _fact(value=value, code=code or None, count=summary.files, version=", ".join(versions) or None)

    def _examine_package(self, name: str) -> Fact:
        package = self.packages.packages.get(name)
        if package is None:
            return Fact()
        unmet = self.packages.first_unmet_dependency(package)
        hold, pins = "yes" if package.is_held else None, describe_pins(self.machine, package) or None
        return _fact(version=package.version, state=package.state or None, unmet=unmet or None, hold=hold, pins=pins)

    def _examine_password(self, name: str) -> Fact:
        password = read_password_hashes(self.machine).get(name)
        if password is None:
            return Fact()
        return _fact(value=self.digester.digest("password", name, password) if password else NO_PASSWORD)

    def _examine_system(self, name: str) -> Fact | None:
        setting = system_settings.SYSTEM_SETTINGS.get(name)
        return _fact(value=setting[0](self.machine)) if setting else None

    def _examine_unit(self, name: str) -> Fact | None:
        if is_being_generated(self.machine, name):
            return None
        unit = read_unit(self.machine, name)
        if not unit.files or unit.is_masked:
            return _fact(type="masked" if unit.is_masked else None)
        settings = {
            setting: values for setting, values in unit.settings.items() if not LIMIT_SETTING.fullmatch(setting)
        }
        lines = [f"{setting}={value}" for setting, values in sorted(settings.items()) for value in values]
        attributes = {"type": "loaded", **self.digester.describe_lines(name, lines)}
        if all(self.packages.matches_package(path) for path in unit.files):
            attributes["packaged"] = "yes"
        return Fact(attributes, self.digester.describe_settings(name, settings, is_public=True))

    def _examine_limit(self, name: str) -> Fact | None:
        unit_name, _, setting = name.rpartition("/")
        if not unit_name:
            return _fact(value=system_settings.read_sysctl(self.machine, name))
        unit = read_unit(self.machine, unit_name)
        if not LIMIT_SETTING.fullmatch(setting) or is_being_generated(self.machine, unit_name):
            return None
        default = DEFAULT if setting.startswith(("Limit", "Tasks")) else UNLIMITED
        return _fact(value=" ".join(unit.words(setting)) or default)

    def _examine_mount(self, point: str) -> Fact:
        mount = self.machine.mounts.get(point)
        if mount is None:
            return _fact(type="unmounted" if point in system_settings.read_fstab(self.machine) else None)
        if mount.type == "autofs" or is_remote(mount):
            return _fact(value="remote" if mount.writable else "remote, read-only")
        return _fact(value="local")

    # ------------------------------------------------------------ files
    def _describe_entry(self, entry: Entry) -> dict[str, str]:
        return {
            "type": "file" if stat.S_ISREG(entry.mode) else "directory" if stat.S_ISDIR(entry.mode) else "special file",
            "owner": f"{self.machine.user_name(entry.uid)}:{self.machine.group_name(entry.gid)}",
            "mode": f"{stat.S_IMODE(entry.mode):04o}",
        }

    def _examine_directory(self, path: str) -> Fact | None:
        location = self.machine.locate(path)
        if location.entry is None:
            return None if location.is_off_limits else Fact()
        mount = self.machine.mount_of(location.path)
        restriction = {"restriction": "ro"} if mount is not None and not mount.writable else {}
        return Fact(self._describe_entry(location.entry) | restriction)

    def _examine_file(self, path: str) -> Fact | None:
        location = self.machine.locate(path)
        if location.entry is None:
            return None if location.is_off_limits else Fact()
        attributes = self._describe_entry(location.entry)
        if not location.is_file:
            return Fact(attributes)
        if _PER_HOST_FILES.match(path) or _PER_HOST_FILES.match(location.path):
            return Fact(attributes | {"secret": "yes"})
        content = self.read_content(path, location)
        if self.packages.matches_package(location.path):
            attributes["packaged"] = "yes"
        if (validity := content.validity) is not None and validity.not_after < time.time():
            attributes["expired"] = time.strftime("%Y-%m-%d", time.gmtime(validity.not_after))
        if validity is not None and self._reports_validity:
            attributes |= {"not_before": str(int(validity.not_before)), "not_after": str(int(validity.not_after))}
        return Fact({**attributes, **content.fact.attributes}, content.fact.settings)

    def _examine_binary(self, path: str) -> Fact | None:
        """Examine a program or a library. For one that is as its package installed it, the package's version counts."""
        location = self.machine.locate(path)
        if location.entry is None or not location.is_file or not self.packages.matches_package(location.path):
            return self._examine_file(path)
        return Fact(self._describe_entry(location.entry) | {"content": "packaged"})

    def _examine_program(self, path: str) -> Fact | None:
        fact, location = self._examine_binary(path), self.machine.locate(path)
        if fact is None or not location.is_file:
            return fact
        libraries = find_libraries(self.machine, location.path)
        damaged = next((found for found in libraries.found if self.packages.matches_package(found) is False), None)
        restriction = None
        with contextlib.suppress(OSError):
            restriction = "noexec" if os.statvfs(self.machine.root + location.path).f_flag & os.ST_NOEXEC else None
        defects = _fact(
            unresolved=", ".join(libraries.missing[:_MAX_MISSING_LIBRARIES]) or None,
            damaged=damaged,
            restriction=restriction,
        )
        return Fact({**fact.attributes, **defects.attributes})

    def read_content(self, path: str, location: Location) -> FileContent:
        """Return the content of the regular file that ``path`` leads to."""
        purpose = "content", path, self.digester
        return self.machine.derive(purpose, location.path, lambda: self._read_content(path, location))

    def _read_content(self, path: str, location: Location) -> FileContent:
        digester, signature = self.digester, self.machine.signature(location.path)
        size = signature[1] if signature else 0
        data = self.machine.read_bytes(location.path) if size <= MAX_TEXT_BYTES else b"\0"
        if b"\0" in data:
            digest = hash_file(self.machine.root + location.path, "sha256") if size <= MAX_HASHED_BYTES else str(size)
            return FileContent(_fact(content=digester.digest(path, digest)))
        text = data.decode("latin-1")  # Every byte counts, whatever the file's encoding is.
        if re.search(r"^-----BEGIN [A-Z ]*(CERTIFICATE|PRIVATE KEY)-----", text, re.MULTILINE):
            return self._read_pem(path, location, text)
        lines = significant_lines(text)
        is_public = location.entry is not None and bool(location.entry.mode & stat.S_IROTH)
        has_names = _NAMED_SETTINGS_FILE.fullmatch(path) and (
            is_public or all("=" in line or line[0] == "[" for line in lines)
        )
        settings = digester.describe_settings(path, parse_settings(lines), is_public=is_public) if has_names else {}
        interpreter = tuple(text[2:].partition("\n")[0].split()) if text.startswith("#!") else ()
        attributes = digester.describe_lines(path, lines)
        if is_script(path, text):
            attributes[SCRIPT_TEXT] = " ".join(digester.describe_lines(path, script_lines(path, text)).values())
        return FileContent(Fact(attributes, settings), References.of(lines), interpreter)

    def _read_pem(self, path: str, location: Location, text: str) -> FileContent:
        attributes = {"content": self.digester.digest(path, "".join(text.split()))}
        if "PRIVATE KEY-----" in text:
            attributes |= {"secret": "yes"}
        file = Path(self.machine.root + location.path)
        try:
            validity, names = certificate_validity.read_validity(file), certificate_validity.read_names(file)
        except ConfigRefused:
            return FileContent(Fact(attributes))
        attributes["names"] = self.digester.digest(*sorted(set(names)))
        attributes["portable_names"] = self.digester.digest(*sorted(set(map(self.digester.make_portable, names))))
        return FileContent(Fact(attributes), validity=validity)


def _fact(**attributes: object) -> Fact:
    """Return a fact with the attributes that are not None."""
    return Fact({name: str(value) for name, value in attributes.items() if value is not None})
