"""Find the user databases and other private files in /etc whose paths are compiled into a group's programs.

No configuration names such a file, and often only a short-lived child process opens it. The search starts from the
files, so a machine that has none reads no program.
"""

import contextlib
import os
import re
import stat
from collections.abc import Collection, Iterable

from hasys.comparison import sasl
from hasys.comparison.libraries import find_libraries
from hasys.comparison.machine import Machine
from hasys.comparison.packages import PackageDatabase
from hasys.model.sasl_realm import REALM_KEY
from hasys.util.files import open_without_blocking

MAX_PROGRAM_BYTES = 256 << 20
_CHUNK_BYTES, _OVERLAP_BYTES = 1 << 20, 512
_MACHINE_SECRET = re.compile(r"\..*|.*[-~]|g?shadow(\..*)?|krb5\.keytab|crypttab|sudoers|machine-id")
"""Each machine has its own, although common libraries name them."""


class BuiltInFiles:
    """The search for one group."""

    def __init__(
        self, machine: Machine, packages: PackageDatabase, keys: Iterable[str], service_packages: Collection[str]
    ) -> None:
        """``keys`` are the dependencies that are already known."""
        self._machine, self._packages, self._service_packages = machine, packages, service_packages
        self._keys = frozenset(keys)

    def find_private_files(self) -> list[str]:
        """Return the private files that a program of the group, or one of its libraries, names."""
        files = self._machine.memoize("private files", self._list_private_files)
        if all(f"file:{path}" in self._keys for path in files):
            return []
        programs = self._list_programs()
        libraries = {path for program in programs for path in find_libraries(self._machine, program).found}
        binaries = sorted({*programs, *libraries, *self._list_known("library:")})
        return sorted({path for binary in binaries for path in self._find_strings(binary, files)})

    def find_sasl_keys(self, settings: str, *, is_running: bool) -> dict[str, bool]:
        """Return what the group's SASL servers need, each with whether it is required.

        Only the node that runs the group can read all of its settings, so no other one judges the realm.
        """
        machine, packages, keys = self._machine, self._packages, dict[str, bool]()
        found = (path for pattern in sasl.CONFIGURATION for path in machine.expand(pattern))
        configuration = [path for path in found if not packages.matches_package(path)]
        settings = "\n".join((settings, *map(machine.read_text, configuration)))
        if not (configuration or sasl.has_users(machine, settings)):
            return keys
        programs = (path for path in self._list_programs() if self._find_strings(path, (sasl.SERVER_SYMBOL,)))
        for name in sorted({packages.owner_of(path) or os.path.basename(path) for path in programs}):
            if server := sasl.identify_server(name, settings):
                files = (*configuration, *sasl.list_databases(machine, settings))
                keys |= {f"file:{path}": True for path in files}
                keys |= {f"package:{item}": needs for item, needs in sasl.PACKAGES.items() if item in packages.packages}
                for realm in sasl.list_possible_host_realms(machine, server, settings) if is_running else ():
                    keys[f"{REALM_KEY}{server.name}/{realm}"] = True
        return keys

    def _list_private_files(self) -> tuple[str, ...]:
        machine, files = self._machine, []
        for name in machine.list_directory("/etc"):
            location = machine.locate(path := f"/etc/{name}")
            if location.entry is None or not location.is_file or location.entry.mode & stat.S_IROTH:
                continue
            if path in sasl.DATABASES or _MACHINE_SECRET.fullmatch(name):
                continue
            if (signature := machine.signature(location.path)) and signature[1]:
                files += [] if self._packages.matches_package(path) else [path]
        return tuple(files)

    def _list_known(self, prefix: str) -> set[str]:
        locations = (self._machine.locate(key.removeprefix(prefix)) for key in self._keys if key.startswith(prefix))
        return {location.path for location in locations if location.is_file}

    def _list_programs(self) -> set[str]:
        """Return the group's programs, with those of its packages that may not be running now."""
        paths = (path for name in self._service_packages for path in self._packages.programs_of(name))
        return self._list_known("program:") | {item.path for item in map(self._machine.locate, paths) if item.is_file}

    def _find_strings(self, path: str, strings: tuple[str, ...]) -> frozenset[str]:
        """Return those of the strings that an ELF file contains."""

        def search() -> frozenset[str]:
            found, data = set[str](), b""
            with contextlib.suppress(OSError), open(machine.root + path, "rb", opener=open_without_blocking) as file:
                is_elf = file.read(4) == b"\x7fELF"
                while is_elf and file.tell() < MAX_PROGRAM_BYTES and (chunk := file.read(_CHUNK_BYTES)):
                    data = data[-_OVERLAP_BYTES:] + chunk
                    found.update(text for text in strings if b"\0%b\0" % os.fsencode(text) in data)
            return frozenset(found)

        machine = self._machine
        return machine.derive(("strings", strings), path, search)
