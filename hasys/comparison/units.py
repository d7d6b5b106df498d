"""Read a systemd unit and its drop-ins from their files, as systemd.unit(5) describes."""

import re
import shlex
from dataclasses import dataclass, field

from hasys.comparison.machine import Machine

SEARCH_PATH = (
    "/etc/systemd/system.control", "/run/systemd/system.control", "/etc/systemd/system", "/run/systemd/system",
    "/run/systemd/generator", "/usr/local/lib/systemd/system", "/lib/systemd/system", "/usr/lib/systemd/system",
    "/run/systemd/generator.late",
)  # fmt: skip
"""The directories of units, beginning with the one that takes precedence."""
PROGRAM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where systemd looks for the program of a command."""
_GENERATED_DIR, _SYSV_GENERATOR = SEARCH_PATH[-1], "/lib/systemd/system-generators/systemd-sysv-generator"
_IGNORED = ("Description", "Documentation", "SourcePath")
_LIST_PREFIXES = (
    "Exec", "Environment", "Condition", "Assert", "Listen", "After", "Before", "Wants", "Requires", "BindsTo", "PartOf",
    "Conflicts", "ReadWrite", "ReadOnly", "Inaccessible", "Bind", "Supplementary", "Capability", "Ambient",
    "SystemCall", "RestrictAddress", "IPAddress", "Device", "LoadCredential",
)  # fmt: skip
"""The beginnings of the settings whose assignments accumulate. For the others, the last one counts."""


@dataclass(slots=True)
class Unit:
    """The effective settings of a unit."""

    files: list[str] = field(default_factory=list)
    """The unit file and then its drop-ins. Empty if the unit does not exist."""
    is_masked: bool = False
    settings: dict[str, list[str]] = field(default_factory=dict)

    def words(self, *names: str) -> list[str]:
        """Return the words of all values of the settings."""
        return [word for name in names for value in self.settings.get(name, ()) for word in value.split()]


def read_unit(machine: Machine, name: str) -> Unit:
    """Return a unit without the drop-ins of hasys, which differ between the Active and a Standby."""
    return machine.memoize(("unit", name), lambda: _load(machine, name))


def split_words(text: str) -> list[str]:
    """Return the words of a command or of a list of assignments."""
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()


def is_being_generated(machine: Machine, name: str) -> bool:
    """Return whether the file of a unit is missing or empty only because systemd is reloading.

    Each reload, such as those of a package upgrade, deletes the units of init scripts and generates them again.
    """
    unit, script = read_unit(machine, name), machine.locate(f"/etc/init.d/{name.removesuffix('.service')}")
    if unit.files and not (unit.is_masked and unit.files[0].startswith(_GENERATED_DIR)):
        return False
    if not (script.entry and script.entry.mode & 0o100 and machine.locate(_SYSV_GENERATOR).is_file):
        return False
    # A script that is newer than the directory has had no reload yet. The last part of a signature is the ctime.
    directory, added = machine.signature(_GENERATED_DIR), machine.signature(script.path)
    return directory is None or added is None or directory[-1] >= added[-1]


def _load(machine: Machine, name: str) -> Unit:
    template = re.sub(r"@.{0,255}\.", "@.", name)
    candidates = (machine.locate(f"{directory}/{file}") for file in (name, template) for directory in SEARCH_PATH)
    main = next((location for location in candidates if location.is_file or location.path == "/dev/null"), None)
    if main is None:
        return Unit()
    if not machine.read_text(main.path):
        return Unit([main.path], is_masked=True)
    stem, _, suffix = name.rpartition(".")
    prefixes = [f"{stem[: dash.end()]}.{suffix}" for dash in re.finditer("-", stem.partition("@")[0])]
    owners = dict.fromkeys([name, template, main.path.rpartition("/")[2], *reversed(prefixes), suffix])
    drop_ins: dict[str, str] = {}
    for directory in SEARCH_PATH:
        for owner in owners:
            for file in machine.list_directory(f"{directory}/{owner}.d"):
                if file.endswith(".conf") and "hasys" not in file:
                    drop_ins.setdefault(file, machine.locate(f"{directory}/{owner}.d/{file}").path)
    unit = Unit([main.path, *(drop_ins[file] for file in sorted(drop_ins))])
    prefix, _, instance = stem.partition("@")
    specifiers = {"n": name, "N": stem, "p": prefix, "i": instance, "I": instance.replace("-", "/"), "E": "/etc"}
    for path in unit.files:
        text = re.sub(r"%(.)", lambda match: specifiers.get(match[1], match[0]), machine.read_text(path))
        _apply_settings(unit.settings, text)
    return unit


def _apply_settings(settings: dict[str, list[str]], text: str) -> None:
    section = ""
    lines = (line.strip() for line in text.replace("\0", "\n").splitlines())  # As systemd does.
    for line in "\n".join(line for line in lines if not line.startswith(("#", ";"))).replace("\\\n", " ").splitlines():
        name, has_value, value = (part.strip() for part in line.partition("="))
        if line.startswith("["):
            section = line
        elif has_value and section != "[Install]" and name not in _IGNORED:
            earlier = settings.pop(name, [])
            if value:
                settings[name] = earlier if name.startswith(_LIST_PREFIXES) else []
                settings[name].append(value)
