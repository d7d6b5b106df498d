"""Translate notify scripts. The master script runs after the group has started, and the backup script is its undo."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.importing.keepalived import script_setting_parser
from hasys.importing.keepalived.parser import ConfigEntry
from hasys.importing.keepalived.script_setting_parser import Script
from hasys.importing.keepalived.setting_tracker import SettingTracker
from hasys.importing.result import ImportResult
from hasys.model.coded_messages import msg

NOOP_COMMAND = {"command": ["true"]}


class NotifyTranslator:
    """Translates the notify scripts of a file into ``Command`` resources."""

    def __init__(self, result: ImportResult, settings: SettingTracker, user: str) -> None:
        self._result, self._settings, self._user = result, settings, user

    def add_notify_commands(self, owner: ConfigEntry, group: str, after: Sequence[str], priority: int) -> list[str]:
        """Add the commands of an instance or a sync group, ordered after the resources in ``after``, and return their
        names.
        """
        names = []
        on_master, on_backup = self._read_script(owner, "notify_master"), self._read_script(owner, "notify_backup")
        if on_master or on_backup:
            run = on_master.to_spec() if on_master else dict(NOOP_COMMAND)
            names.append(self._add_command(group, run, on_backup.to_spec() if on_backup else None, after))
        on_any_state = self._read_script(owner, "notify")
        if on_any_state:
            kind = "GROUP" if owner.name == "vrrp_sync_group" else "INSTANCE"
            run, undo = (
                on_any_state.to_spec(kind, owner.words[1], state, str(priority)) for state in ("MASTER", "BACKUP")
            )
            names.append(self._add_command(group, run, undo, [*after, *names][-64:]))
        return names

    def _add_command(self, group: str, run: object, undo: object, after: Sequence[str]) -> str:
        spec = {"run": run, **({"undo": undo} if undo else {}), "onStartFailure": "Continue"}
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
