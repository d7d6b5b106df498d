"""Import the directory of an HA_SYS installation: ``hasys_variable_opt.sh`` and the scripts beside it.

HA_SYS does not document the files in which it stores the steps of a group. Scripts are therefore recognized by their
names and their commands, and the result states the role that was assumed for every file. Nothing is executed.
"""

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from hasys.api.schema.manifest import InvalidManifest, load
from hasys.api.schema.offline_validation import check_offline
from hasys.features.migration.importing import hasys_v5, shell_variables
from hasys.features.migration.importing.hasys_v5 import storage_and_addresses as system
from hasys.features.migration.importing.hasys_v5.fixed_scripts import FixedScript, Role
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.features.migration.importing.script_resources import add_application, add_units, after_field
from hasys.features.migration.importing.shell_scripts import ShellCommand, find_equivalent_units, parse_commands
from hasys.features.migration.importing.sources import Files, find_file
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

SETTINGS_FILE = "hasys_variable_opt.sh"
_STOP_WORDS = {"startup": "shutdown", "start": "stop", "online": "offline", "up": "down"}
_START_WORD = re.compile(r"startup|(?<!re)start|online|(?<![a-z])up(?![a-z])", re.IGNORECASE)
_OWN_NAME = re.compile(r"(?:hasys|ha_sys|ha_|hb_|hm_|dsync)", re.IGNORECASE)
"""Matches the beginning of the names that HA_SYS gives its own variables, scripts and programs."""
_OLD_COPY = re.compile(
    r"(?:~|[._-](?:bak|old|orig?|org|save|sample|\d{6,8}))(?:[./]|$)|(?:^|/)(?:backup|old)/", re.IGNORECASE
)
_SHELL = re.compile(r"#!\s*\S*/(?:env\s+)?(?:ba|da|k|z)?sh\b")
_ACTION_LABEL = r"""^[ \t]*["']?{}["']?(?:[ \t]*\|[^)\n]*)?\)"""
_SCRIPT_TIMEOUT, _GROUP_STOP_TIMEOUT = "5m", "6m"
_MAX_SCRIPTS = 200
_MAX_VALIDATIONS = 64
"""Further addresses and mounts stay in their scripts and are reported."""
_PREREQUISITE_KINDS = ("VirtualIP", "SharedDisk", "ReplicatedVolume")
_OWN_SCRIPT = msg("import_v5.own_file", "taken to be a part of HA_SYS itself")
_UNRECOGNIZED = msg("import_v5.unrecognized_file", "not recognized; if the group needs it, add a resource for it")
_PROCESS_SEARCH = re.compile(
    r"""\b(?:(?:pidof|pgrep\ -x)\ +["']?(?P<name>\w[\w.-]{0,63})
         | (?:pgrep(?:\ -f)?|ps\ [\w -]{1,99}(?:\|\ *grep\ -v\ \w+\ *)?\|\ *grep)\ +["']?(?P<part>[\w/][\w./-]{0,99})
        )(?=["']|\ *(?:$|[|>;)`&]|2>))""",
    re.VERBOSE,
)


@dataclass(frozen=True, slots=True)
class _Script:
    path: str
    text: str
    commands: Sequence[ShellCommand]

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    def has_action(self, action: str) -> bool:
        """Return whether the script has a branch for this argument, like an init script."""
        return re.search(_ACTION_LABEL.format(action), self.text, re.MULTILINE) is not None


def translate_installation(files: Files, directory: str, options: hasys_v5.ImportOptions) -> ImportResult:
    """Translate the files of an installation that is in ``directory`` on the nodes.

    Raise ``Refused`` unless exactly one of them is the settings file.
    """
    paths = find_file(files, SETTINGS_FILE)
    text = files[paths[0]] if len(paths) == 1 else None
    if text is None:
        raise Refused(
            msg(
                "import_v5.no_installation",
                "expected one readable hasys_variable_opt.sh; name the directory of one server",
            )
        )
    others = {path: content for path, content in files.items() if path != paths[0]}
    return _Installation(text, others, directory.rstrip("/"), options).translate()


class _Installation:
    """The translation of one directory."""

    def __init__(self, settings: str, files: Files, directory: str, options: hasys_v5.ImportOptions) -> None:
        self._files, self._directory = files, directory
        self._group = options.group
        assignments = shell_variables.parse_assignments(settings)[0]
        self._variables = {item.name: item.value for item in assignments if not item.error}
        self._validation_count = 0
        fixed = list(self._find_fixed_scripts())
        self._result = hasys_v5.translate(settings, options, fixed)
        self._reported = {script.path for script in fixed}
        self._translated: set[tuple[str, int]] = set()
        """The file and the line of each command that has become a resource."""
        self._drbd_devices = {
            device: (name, path)
            for path, text in files.items()
            if text and not _OLD_COPY.search(path)
            for device, name in system.parse_drbd_devices(text).items()
        }

    def translate(self) -> ImportResult:
        scripts = {
            path: _Script(path, text, parse_commands(text, self._variables))
            for path, text in self._files.items()
            if text and (_SHELL.match(text) or path.lower().endswith(".sh")) and not self._exclusion_reason(path)
        }
        if len(scripts) > _MAX_SCRIPTS:
            raise Refused(
                msg(
                    "import_v5.too_many_scripts",
                    "the directory has more than {count} scripts; import a copy with those of one group",
                    count=_MAX_SCRIPTS,
                )
            )
        for script in [script for script in scripts.values() if any(map(_runs_hasys_itself, script.commands))]:
            self._report(scripts.pop(script.path).path, _OWN_SCRIPT)
        starts = [script for script in scripts.values() if _is_start_script(script)]
        called = {
            script.path
            for script in starts
            for caller in starts
            if caller is not script and any(_calls(command, script) for command in caller.commands)
        }
        for script in starts:
            self._add_addresses_and_disks(script)
        after = [obj["metadata"]["name"] for obj in self._result.objects if obj["kind"] in _PREREQUISITE_KINDS]
        programs: list[str] = []
        for script in starts:
            stop = scripts.get(_stop_path(script.path))
            self._note_roles(script, stop)
            if script.path not in called:
                programs += self._add_program(script, stop, programs[-1:] or after)
        for script in (script for script in scripts.values() if script.path not in self._reported):
            self._add_process_monitor(script)
        for path in (path for path in self._files if path not in self._reported):
            self._report(path, self._exclusion_reason(path) or _UNRECOGNIZED)
        self._result.record_behavior_difference(
            msg(
                "import_v5.compare_flow",
                "the settings in HA_SYS's web manager were not read; compare the addresses, the start order and the "
                "monitored processes with its resource flow and agent settings",
            )
        )
        return self._result

    def _find_fixed_scripts(self) -> Iterator[FixedScript]:
        for role in Role:
            found = [
                _Script(path, text, parse_commands(text, self._variables))
                for path, text in self._files.items()
                if path.rpartition("/")[2].removesuffix(".sh") == role.value
                and text is not None
                and not _OLD_COPY.search(path)
            ]
            if len(found) != 1:
                continue
            script = found[0]
            calls = [command.line for command in script.commands if _runs_hasys_itself(command)]
            # A mere test has no effect, but is the whole work of a condition.
            has_work = any(
                command.is_conditional
                or not (
                    _runs_hasys_itself(command) or _sources_settings(command) or list(command.words) == ["exit", "0"]
                )
                for command in script.commands
            )
            yield FixedScript(role, script.path, self._command(script)["command"], has_work, sorted(set(calls)))

    def _report(self, path: str, reason: str) -> None:
        self._reported.add(path)
        self._result.record_untranslated(path, reason)

    def _exclusion_reason(self, path: str) -> str:
        """Return why a file is not examined, or ""."""
        name = path.rpartition("/")[2]
        if _OLD_COPY.search(path):
            return msg("import_v5.old_copy", "taken to be an old copy or a sample")
        if self._files[path] is None:
            return msg("import_v5.not_text", "not a readable text file of limited size")
        if name.removesuffix(".sh") in (role.value for role in Role):
            return msg("import_v5.ambiguous_script", "several files have this name; import a copy with the one in use")
        if name.startswith("HA_") and name.endswith(".DAT"):
            return msg("import_v5.command_file", "'hasys command-files' executes such files")
        return _OWN_SCRIPT if _OWN_NAME.match(name) else ""

    def _note_roles(self, start: _Script, stop: _Script | None) -> None:
        paths = [start.path, *([stop.path] if stop else [])]
        self._reported.update(paths)
        self._result.record_behavior_difference(
            msg("import_v5.start_script", "taken to start or stop the group: {paths}", paths=", ".join(paths))
        )

    def _add_addresses_and_disks(self, script: _Script) -> None:
        promotions = [command for command in script.commands if system.promoted_resources(command)]
        for command in script.commands:
            if address := system.parse_address(command):
                name = to_dns_label(f"ip-{address['address'].partition('/')[0]}", "ip")
                self._add_resource("VirtualIP", name, address, "address", script, command)
            elif disk := system.parse_mount(command):
                self._add_disk(disk, promotions, script, command)

    def _add_disk(
        self, spec: dict[str, Any], promotions: Sequence[ShellCommand], script: _Script, command: ShellCommand
    ) -> None:
        name, device = to_dns_label(spec["mountPoint"], "disk"), spec["device"]
        timeout = self._variables.get(hasys_v5.UNMOUNT_TIMEOUT_VARIABLE, "")
        if re.fullmatch(r"[0-9]{1,4}", timeout) and int(timeout) <= 3600:
            spec["unmountTimeout"] = f"{timeout}s"
        if not device.startswith("/dev/drbd"):
            is_added = self._add_resource("SharedDisk", name, spec, "mountPoint", script, command)
        else:
            promoted = {resource for item in promotions for resource in system.promoted_resources(item)} - {"all"}
            is_only_volume = sum(item.program == "mount" for item in script.commands) == len(promoted) == 1
            resource, source = self._drbd_devices.get(device, (promoted.pop() if is_only_volume else "", ""))
            spec = {"drbdResource": resource, **spec}
            is_added = self._add_resource("ReplicatedVolume", name, spec, "mountPoint", script, command)
            if is_added and source and source not in self._reported:
                self._report(source, msg("import_v5.drbd_file", "DRBD keeps using this configuration"))
        if is_added and "unmountTimeout" in spec:
            self._result.skipped = [
                line for line in self._result.skipped if not line.startswith(hasys_v5.UNMOUNT_TIMEOUT_VARIABLE)
            ]
        if is_added and "fsType" not in spec:
            note = msg("import_v5.fs_type", t"{device} is taken to have ext4; otherwise set spec.fsType")
            self._result.record_behavior_difference(note)
        if is_added and re.fullmatch(r"/dev/(?:sd|vd|xvd|nvme)\w+", device):
            note = msg(
                "import_v5.unstable_device",
                t"{device} can be another disk on another node or after a reboot; use its name in /dev/disk/by-id",
            )
            self._result.record_behavior_difference(note)

    def _add_resource(
        self, kind: str, name: str, spec: dict[str, Any], key: str, script: _Script, command: ShellCommand
    ) -> bool:
        """Add the resource that replaces a command, and return whether it is valid. ``key`` identifies it."""
        existing = next((obj["spec"] for obj in self._result.objects if obj["spec"].get(key) == spec[key]), None)
        if existing is None:
            self._result.add_object(kind, name, spec, self._group)
            if not self._is_valid():
                self._result.objects.pop()
                return False
        elif any(existing.get(field) != spec.get(field) for field in ("device", "interface")):
            return False
        self._translated.add((script.path, command.line))
        if command.is_conditional and not script.has_action("start"):
            note = msg(
                "import_v5.conditional",
                "{location} runs under a condition, but its resource always starts",
                location=f"{script.path}:{command.line}",
            )
            self._result.record_behavior_difference(note)
        return True

    def _is_valid(self) -> bool:
        """Return whether the addresses and disks are valid together."""
        group = self._result.objects[0]
        objects = [
            {**group, "spec": {"nodes": group["spec"]["nodes"]}},  # Its other fields refer to monitors.
            *(obj for obj in self._result.objects if obj["kind"] in _PREREQUISITE_KINDS),
        ]
        self._validation_count += 1
        if self._validation_count > _MAX_VALIDATIONS:
            return False
        try:
            return not check_offline(load([("", json.dumps({"kind": "List", "items": objects}))]).objects).faults
        except InvalidManifest:
            return False

    def _is_replaced(self, script: _Script, command: ShellCommand) -> bool:
        """Return whether a resource does what the command does to an address or a disk."""
        if (script.path, command.line) in self._translated and command.program in ("ip", "ifconfig", "mount"):
            return True
        if command.program == "mount" or command.has_hidden_effect or not system.is_network_or_storage_command(command):
            return False
        specs = [obj["spec"] for obj in self._result.objects if obj["kind"] in _PREREQUISITE_KINDS]
        operands = {word.rstrip("/") for word in command.operands}
        if command.program == "drbdadm":
            action, *names = command.operands or [""]
            volumes = {spec["drbdResource"] for spec in specs if "drbdResource" in spec}
            return action in ("primary", "secondary") and bool(names) and set(names) <= volumes
        if command.program == "umount":
            return bool(operands) and operands <= {spec.get(key) for spec in specs for key in ("device", "mountPoint")}
        addresses = [spec for spec in specs if "address" in spec]
        if command.program == "ifconfig":
            alias, *rest = command.operands or [""]
            return rest == ["down"] and any(alias.startswith(f"{spec['interface']}:") for spec in addresses)
        is_release = command.program == "arping" or bool(operands & {"del", "delete"})
        ips = {word.partition("/")[0] for word in operands}
        return is_release and any(spec["address"].partition("/")[0] in ips for spec in addresses)

    def _add_program(self, start: _Script, stop: _Script | None, after: Sequence[str]) -> list[str]:
        """Add the resources that do the rest of the work of two scripts, and return their names."""
        scripts = [start, *([stop] if stop else [])]
        remaining = [
            [
                command
                for command in script.commands
                if not self._is_replaced(script, command) and not _sources_settings(command)
            ]
            for script in scripts
        ]
        units = find_equivalent_units(remaining[0], remaining[1] if stop else [])
        if units is not None:
            known = {obj["spec"].get("unit") for obj in self._result.objects}
            return list(
                add_units(self._result, self._group, [unit for unit in units if unit not in known], after, {}).values()
            )
        for script in scripts:
            self._report_system_commands(script)
        spec: dict[str, Any] = {}
        if start.has_action("start"):
            for action in filter(start.has_action, ("start", "stop", "status")):
                spec[action] = self._command(start, action)
        else:
            spec = {"start": self._command(start), **({"stop": self._command(stop)} if stop else {})}
        self._result.objects[0]["spec"].setdefault("failover", {})["stopTimeout"] = _GROUP_STOP_TIMEOUT
        name = to_dns_label(_START_WORD.sub("", start.name.removesuffix(".sh")), "application")
        return [add_application(self._result, self._group, name, {**spec, **after_field(after)}, start.commands)]

    def _command(self, script: _Script, *arguments: str) -> dict[str, Any]:
        path = f"{self._directory}/{script.path}"
        interpreter = [] if script.text.startswith("#!") else ["/bin/sh"]
        return {"command": [*interpreter, path, *arguments], "timeout": _SCRIPT_TIMEOUT}

    def _report_system_commands(self, script: _Script) -> None:
        for command in filter(system.is_network_or_storage_command, script.commands):
            if self._is_replaced(script, command):
                reason = msg("import_v5.remove_line", "a resource does this now; remove the line from the script")
            else:
                reason = msg(
                    "import_v5.unmanaged_command",
                    "a fence does not undo this command; replace it with a VirtualIP, SharedDisk or ReplicatedVolume",
                )
            self._result.record_untranslated(f"{script.path}:{command.line}: {command.program}", reason)

    def _add_process_monitor(self, script: _Script) -> None:
        """Add a monitor for the processes that a script looks for, unless the script also ends processes."""
        if re.search(r"\b(?:p?kill|killall)\b", script.text):
            return
        lines = (line for line in script.text.split("\n") if not line.lstrip().startswith("#"))
        matches = [match for line in lines for match in _PROCESS_SEARCH.finditer(line[:500])]
        names = dict.fromkeys(match["name"] for match in matches if match["name"])
        patterns = dict.fromkeys(f"*{match['part']}*" for match in matches if match["part"])
        check = {key: list(values)[:64] for key, values in (("names", names), ("patterns", patterns)) if values}
        if check:
            name = to_dns_label(script.name.removesuffix(".sh"), "process")
            name = self._result.add_object("Monitor", name, {"process": check, "action": "Alert"}, self._group)
            self._report(
                script.path,
                msg(
                    "import_v5.process_monitor",
                    t"only its search for processes became the Monitor {name}; if HA_SYS fails over for them, set "
                    t"action: Failover",
                ),
            )


def _is_start_script(script: _Script) -> bool:
    takes_resources = any(system.parse_address(item) or system.promoted_resources(item) for item in script.commands)
    is_init_script = script.has_action("start") and script.has_action("stop")
    return takes_resources or is_init_script or _START_WORD.search(script.name) is not None


def _stop_path(path: str) -> str:
    """Return the path that the stop script has if it is named like the start script, or ""."""
    directory, separator, name = path.rpartition("/")
    match = _START_WORD.search(name)
    if match is None:
        return ""
    word = _STOP_WORDS[match[0].casefold()] if match[0].isascii() else ""
    word = word.upper() if match[0].isupper() else word.title() if match[0].istitle() else word
    return directory + separator + name[: match.start()] + word + name[match.end() :]


def _calls(command: ShellCommand, script: _Script) -> bool:
    """Return whether the command may run the script, directly or through a program such as su."""
    return command.has_effect and any(re.split("[/ ]", word).count(script.name) for word in command.words)


def _sources_settings(command: ShellCommand) -> bool:
    return command.program in (".", "source") and command.words[-1].endswith(SETTINGS_FILE)


def _runs_hasys_itself(command: ShellCommand) -> bool:
    """Return whether the command runs a program of HA_SYS, which must not start again under hasys."""
    words = command.words[: 3 if command.program in ("nohup", "sh", "bash", "systemctl", "service") else 1]
    is_own = any(_OWN_NAME.match(word.rpartition("/")[2]) for word in words)
    return is_own and command.has_effect and not _sources_settings(command)
