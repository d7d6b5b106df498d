"""Read the pins of apt and the version locks of dnf. See apt_preferences(5) and dnf-versionlock(8)."""

import re
from fnmatch import fnmatchcase

from hasys.comparison.machine import Machine
from hasys.comparison.packages import Package

APT_PREFERENCES = "/etc/apt/preferences"
SEPARATOR = "; "
MAX_PINS = 8
_VERSION_LOCKS = "/etc/dnf/plugins/versionlock.list"
_PREFERENCES_FILE = re.compile(r"[\w-]+|[\w.-]+\.pref")
_MAX_LINE_CHARS = 1000


def describe_pins(machine: Machine, package: Package) -> str:
    """Return the rules that select the version of this package, such as ``version 10.11.* 1001``.

    A rule for all packages only ranks the repositories, which each node has for itself.
    """
    rules = machine.memoize("pins", lambda: _read_rules(machine))
    own = (
        rule
        for pattern, rule in rules
        if fnmatchcase(f"src:{package.source}" if pattern.startswith("src:") else package.name, pattern)
    )
    return SEPARATOR.join(list(dict.fromkeys(own))[:MAX_PINS])


def _read_rules(machine: Machine) -> list[tuple[str, str]]:
    """Return each rule with the pattern of its packages."""
    names = filter(_PREFERENCES_FILE.fullmatch, machine.list_directory(f"{APT_PREFERENCES}.d"))
    rules = []
    for path in (APT_PREFERENCES, *(f"{APT_PREFERENCES}.d/{name}" for name in sorted(names))):
        fields: dict[str, list[str]] = {}
        for line in (*_read_lines(machine, path), ""):
            name, _, value = line.partition(":")
            fields[name.lower()] = value.split()
            if not line:
                if fields.get("pin") and fields.get("pin-priority"):
                    rule = " ".join((*fields["pin"], fields["pin-priority"][0]))
                    rules += [(pattern, rule) for pattern in fields.get("package", ()) if pattern != "*"]
                fields = {}
    locks = (line for line in _read_lines(machine, _VERSION_LOCKS) if line.count("-") > 1)
    return [*rules, *((line.removeprefix("!").rsplit("-", 2)[0], line) for line in locks)]


def _read_lines(machine: Machine, path: str) -> list[str]:
    lines = (line.strip() for line in machine.read_text(path).splitlines())
    return [line for line in lines if not line.startswith("#") and len(line) <= _MAX_LINE_CHARS]
