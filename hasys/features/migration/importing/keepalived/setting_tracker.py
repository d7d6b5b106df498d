"""Track which settings the importer has used. All others are reported at the end, so no line is silently dropped."""

import itertools
import re
from collections.abc import Iterator, Sequence

from hasys.features.migration.importing.keepalived import unsupported_settings
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.model.coded_messages import msg

MAX_EXPLAINED_SETTINGS = 1000
"""Further unused settings get no individual reason. Finding one is slow, and an included log has many lines."""
_SECONDS_PATTERN = re.compile(r"\d{1,9}(\.\d{1,6})?", re.ASCII)


class SettingTracker:
    """The settings of one file as one host reads it, and the translation status of each."""

    def __init__(self, entries: Sequence[ConfigEntry]) -> None:
        self.entries = entries
        self._blocks: dict[str, list[ConfigEntry]] = {}
        for entry in entries:
            self._blocks.setdefault(entry.name, []).append(entry)
        self._parents: dict[ConfigEntry, ConfigEntry] = {
            inner: outer for outer in _walk(entries) for inner in outer.children
        }
        self._used: set[ConfigEntry] = set()
        self._skip_reasons: dict[ConfigEntry, str] = {}

    def top_level_blocks(self, name: str) -> list[ConfigEntry]:
        """Return the top-level blocks called ``name``."""
        return self._blocks.get(name, [])

    def blocks_by_name(self, kind: str) -> dict[str, ConfigEntry]:
        """Return the blocks of one kind by name. Like keepalived, use the first of each name and skip unnamed ones."""
        by_name: dict[str, ConfigEntry] = {}
        for entry in self.top_level_blocks(kind):
            name = entry.words[1] if len(entry.words) > 1 else ""
            if not name or entry.block is None:
                self.mark_block_untranslated(
                    entry,
                    msg("keepalived.incomplete_block", t"keepalived skips a {kind} without a name or a block"),
                )
            elif name in by_name:
                self.mark_block_untranslated(
                    entry,
                    msg(
                        "keepalived.duplicate_block",
                        "{name} is already defined on line {line}; keepalived skips this definition",
                        name=name,
                        line=by_name[name].line,
                    ),
                )
            else:
                by_name[name] = entry
        return by_name

    def mark_used(self, entry: ConfigEntry) -> ConfigEntry:
        """Mark a setting as translated, and return it. The settings in its block are not marked."""
        self._used.add(entry)
        return entry

    def mark_block_used(self, entry: ConfigEntry) -> None:
        """Mark a setting and everything in its block as translated."""
        self._used.update(_walk([entry]))

    def mark_untranslated(self, entry: ConfigEntry, reason: str) -> None:
        """Mark a setting as not translated, with a reason that only the caller knows."""
        self._skip_reasons.setdefault(entry, reason)

    def mark_block_untranslated(self, entry: ConfigEntry, reason: str) -> None:
        """Mark a setting and everything in its block as not translated."""
        for descendant in _walk([entry]):
            self.mark_untranslated(descendant, reason)

    def consume_first(self, block: ConfigEntry, name: str) -> ConfigEntry | None:
        """Mark as used and return the first setting called ``name``. For scripts, keepalived uses the first."""
        setting = next((entry for entry in block.children if entry.name == name), None)
        return None if setting is None else self.mark_used(setting)

    def consume_last(self, block: ConfigEntry, *names: str) -> ConfigEntry | None:
        """Mark as used and return the last setting with one of ``names``, which is the one that keepalived uses."""
        setting = next((entry for entry in reversed(block.children) if entry.name in names), None)
        return None if setting is None else self.mark_used(setting)

    def consume_value(self, block: ConfigEntry, *names: str) -> str:
        """Mark a setting as used like :meth:`consume_last`, and return the word after its name, or ""."""
        setting = self.consume_last(block, *names)
        if setting is None:
            return ""
        if len(setting.words) < 2:
            self.mark_untranslated(setting, msg("keepalived.value_missing", "a value is missing"))
            return ""
        if len(setting.words) > 2:
            rest = " ".join(setting.words[2:])[:60]
            self.mark_untranslated(
                setting,
                unsupported_settings.same_line_skip_reason(setting)
                or msg("keepalived.options_dropped", "imported without {options}", options=repr(rest)),
            )
        return setting.words[1]

    def consume_duration(self, block: ConfigEntry, *names: str, minimum: float, maximum: float = 3600) -> str:
        """Return a number of seconds as a duration within the bounds, and report a value that is not used as it is.

        Return "" for a value that is missing, invalid or 0, with which keepalived uses its default.
        """
        text, setting = self.consume_value(block, *names), self.consume_last(block, *names)
        if setting is None or not text:
            return ""
        if not _SECONDS_PATTERN.fullmatch(text):
            reason = msg("keepalived.invalid_duration", "expected a number of seconds")
            self.mark_untranslated(setting, unsupported_settings.placeholder_skip_reason(setting) or reason)
            return ""
        if not float(text):
            return ""
        duration = f"{min(maximum, max(minimum, float(text))):.6g}s"
        if not minimum <= float(text) <= maximum:
            self.mark_untranslated(setting, msg("keepalived.duration_limited", t"out of range, so {duration} is used"))
        return duration

    @property
    def used_lines(self) -> frozenset[int]:
        """The line numbers of the settings that were used."""
        return frozenset(entry.line for entry in self._used)

    def untranslated(self) -> Iterator[tuple[int, str, str]]:
        """Yield the line number, text and reason of each setting that was not translated."""
        explained = itertools.count(1)
        for entry in _walk(self.entries):
            if entry in self._skip_reasons:
                yield entry.line, self._display_text(entry), self._skip_reasons[entry]
            elif entry not in self._used and not self._is_shown_as_prefix(entry):
                is_explained = next(explained) <= MAX_EXPLAINED_SETTINGS
                reason = self._unused_reason(entry) if is_explained else msg("keepalived.not_used", "not used")
                yield entry.line, self._display_text(entry), reason

    def _is_heading(self, entry: ConfigEntry) -> bool:
        """Return whether ``entry`` is a block without arguments, whose name is shown with each setting in it."""
        return len(entry.words) == 1 and bool(entry.children)

    def _is_shown_as_prefix(self, entry: ConfigEntry) -> bool:
        """Return whether ``entry`` is a heading with a setting of its own. Nested headings show only their own name."""
        return self._is_heading(entry) and not all(map(self._is_heading, entry.children))

    def _display_text(self, entry: ConfigEntry) -> str:
        parent = self._parents.get(entry)
        prefix = f"{parent.name}: " if parent is not None and self._is_heading(parent) else ""
        text = f"{entry.name} ..." if entry.name in unsupported_settings.SECRET_SETTINGS else entry.text or "{"
        return f"{prefix}{text}"

    def _unused_reason(self, entry: ConfigEntry) -> str:
        parent = self._parents.get(entry)
        siblings = parent.children if parent is not None else ()
        effective = next((e for e in siblings if e is not entry and e.name == entry.name and e in self._used), None)
        if effective is not None and entry.block is None and len(entry.words) > 1:
            return msg("keepalived.duplicate_setting", t"keepalived uses only the setting on line {effective.line}")
        inherited = ""
        while parent is not None and not inherited:
            inherited = "" if parent in self._used else unsupported_settings.block_skip_reason(parent)
            inherited = (
                msg("keepalived.see_line", t"see line {parent.line}") if parent in self._skip_reasons else inherited
            )
            parent = self._parents.get(parent)
        return unsupported_settings.skip_reason(entry, inherited)


def _walk(entries: Sequence[ConfigEntry]) -> Iterator[ConfigEntry]:
    """Yield every setting, including nested ones, in the order of the file."""
    stack = list(reversed(entries))
    while stack:
        entry = stack.pop()
        yield entry
        stack += reversed(entry.children)


def find_instance_on_peer(settings: SettingTracker, instance: ConfigEntry) -> ConfigEntry | None:
    """Return the instance with the same name in the file as another node reads it, or None."""
    matches = (entry for entry in settings.top_level_blocks("vrrp_instance") if entry.words[1:2] == instance.words[1:2])
    return next(matches, None)
