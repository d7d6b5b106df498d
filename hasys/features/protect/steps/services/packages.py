"""Query the package database of this machine, with dpkg or rpm."""

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

from hasys.node.programs import query
from hasys.util.files import read_or_empty
from hasys.util.install_hints import APT, DNF, ZYPPER, detect_package_manager, format_command


class PackageDatabase(Protocol):
    """The installed packages."""

    install_command: str

    def owners(self, paths: Iterable[str]) -> set[str]:
        """Return the packages that contain any of the paths."""

    def files(self, package: str) -> list[str]:
        """Return the files and directories of a package."""

    def source(self, package: str) -> str:
        """Return the source package from which a package was built."""

    def version(self, package: str) -> str:
        """Return the version of a package, or "" unless it is completely installed."""

    def install_script(self, package: str) -> str:
        """Return the script that ran after the package was unpacked."""


def open_package_database() -> PackageDatabase:
    return Dpkg() if (manager := detect_package_manager()) == APT and shutil.which("dpkg-query") else Rpm(manager)


class Dpkg:
    """The package database of Debian and Ubuntu."""

    install_command = format_command(APT)

    def owners(self, paths: Iterable[str]) -> set[str]:
        # A package may list /lib/x for the file that the kernel calls /usr/lib/x, and the reverse.
        names = {name for path in paths for name in (path, path.removeprefix("/usr"), f"/usr{path}")}
        literal = sorted(name for name in names if name.startswith("/") and not set(name) & set("*?[\\"))
        lines = query("dpkg-query", "--search", *literal).splitlines() if literal else []
        listed = (line.partition(": /")[0] for line in lines if "diversion " not in line.partition(": /")[0])
        return {package.partition(":")[0] for packages in listed for package in packages.split(", ")}

    def files(self, package: str) -> list[str]:
        return [line for line in query("dpkg-query", "--listfiles", package).splitlines() if line.startswith("/")]

    def source(self, package: str) -> str:
        return query("dpkg-query", "--show", "--showformat=${source:Package}\n", package).partition("\n")[0]

    def version(self, package: str) -> str:
        lines = query("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}\n", package).splitlines()
        return next((line.split()[1] for line in lines if line.startswith(("installed ", "triggers-"))), "")

    def install_script(self, package: str) -> str:
        return read_or_empty(Path(f"/var/lib/dpkg/info/{package}.postinst")).decode(errors="replace")


class Rpm:
    """The package database of Red Hat and SUSE."""

    def __init__(self, manager: str = DNF) -> None:
        self.install_command = format_command(ZYPPER if manager == ZYPPER else DNF)

    def owners(self, paths: Iterable[str]) -> set[str]:
        return set(self._query("%{NAME}", "--file", *sorted(paths)))

    def files(self, package: str) -> list[str]:
        return [line for line in query("rpm", "--query", "--list", package).splitlines() if line.startswith("/")]

    def source(self, package: str) -> str:
        return "".join(self._query("%{SOURCERPM}", package)[:1])

    def version(self, package: str) -> str:
        return "".join(self._query("%{VERSION}-%{RELEASE}", package)[:1])

    def install_script(self, package: str) -> str:
        return query("rpm", "--query", "--scripts", package)

    @staticmethod
    def _query(field: str, *arguments: str) -> list[str]:
        """Return a field of the selected packages. The prefix separates it from the errors on the same stream."""
        lines = query("rpm", "--query", f"--queryformat=={field}\n", *arguments).splitlines()
        return [line.removeprefix("=") for line in lines if line.startswith("=")]
