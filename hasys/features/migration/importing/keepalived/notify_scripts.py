"""Translate notify scripts into Commands that have a script for each of the states MASTER, BACKUP and FAULT."""

from collections.abc import Mapping, Sequence

from hasys.features.migration.importing.keepalived import script_setting_parser
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.keepalived.script_setting_parser import Script
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.keepalived.stop_script_detection import ScriptReader, inspect_command
from hasys.model.coded_messages import msg

_STATES = {"run": "MASTER", "standby": "BACKUP", "fault": "FAULT"}


class NotifyTranslator:
    """Translates the notify scripts of a file into ``Command`` resources."""

    def __init__(self, result: KeepalivedImport, settings: SettingTracker, user: str, read_file: ScriptReader) -> None:
        self._read_file = read_file
        self._result, self._settings, self._user = result, settings, user

    def add_notify_commands(self, owner: ConfigEntry, group: str, after: Sequence[str], priority: int) -> list[str]:
        """Add the commands of an instance or a sync group, ordered after the resources in ``after``, and return their
        names.
        """
        names = []
        scripts = {field: self._read_script(owner, f"notify_{state.lower()}") for field, state in _STATES.items()}
        if any(scripts.values()):
            specs = {field: script.to_spec() if script else {"command": ["true"]} for field, script in scripts.items()}
            names.append(self._add_command(group, specs, after))
        if script := self._read_script(owner, "notify"):
            kind = "GROUP" if owner.name == "vrrp_sync_group" else "INSTANCE"
            specs = {
                field: script.to_spec(kind, owner.words[1], state, str(priority)) for field, state in _STATES.items()
            }
            names.append(self._add_command(group, specs, [*after, *names][-64:]))
            if kind == "INSTANCE":
                text = msg(
                    "keepalived.fixed_priority", "a 'notify' script gets the same priority argument on every node"
                )
                self._result.record_behavior_difference(text, owner.line)
        if names:
            text = msg(
                "keepalived.no_promotion",
                "no BACKUP becomes MASTER without a quorum or under the two-node policy safe, so a replica keeps "
                "following a MASTER that restarts empty; use a witness, and let the service keep its data on disk",
            )
            self._result.record_behavior_difference(text, owner.line)
        return names

    def _add_command(self, group: str, scripts: Mapping[str, object], after: Sequence[str]) -> str:
        spec = {**scripts, "standbyNeedsActive": True, "onStartFailure": "Continue"}
        return self._result.add_object(
            "Command", "notify", {**spec, **({"after": list(after)} if after else {})}, group
        )

    def _read_script(self, owner: ConfigEntry, name: str) -> Script | None:
        setting = self._settings.consume_first(owner, name)
        if setting is None:
            return None
        script = script_setting_parser.parse_script(setting, self._user)
        if script.error:
            self._settings.mark_untranslated(setting, script.error)
            return None
        inspection = inspect_command(script.command, self._read_file)
        if inspection.blocker:
            self._result.blockers[setting.line] = inspection.blocker
        if inspection.replicates_redis:
            self._result.replication_lines.append(setting.line)
        for note in script.notes:
            self._result.record_behavior_difference(note, setting.line)
        if not script.user:
            self._result.record_behavior_difference(
                msg(
                    "keepalived.script_runs_as_root",
                    "scripts without a user run as root, whereas keepalived uses the user keepalived_script if "
                    "it exists",
                ),
                setting.line,
            )
        return script
