"""The result of a keepalived import, with the reasons why it must not be used."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.result import ImportResult, to_comment_text
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused

_MAX_LISTED = 20
_TRANSITION_SETTINGS = ("notify", "notify_master", "notify_backup", "notify_fault")
_ESSENTIAL_BLOCKS = (
    "track_script", "track_process", "track_interface", "track_file", "track_bfd", "virtual_routes", "virtual_rules",
)  # fmt: skip


@dataclass
class KeepalivedImport(ImportResult):
    """The objects, and what only an adoption or a refusal needs to know."""

    blockers: dict[int, str] = field(default_factory=dict)
    """By line, why the objects would not do what keepalived does, with the remedy."""
    replication_lines: list[int] = field(default_factory=list)
    """The lines whose scripts make Redis a replica."""
    weights: dict[tuple[str, str], int] = field(default_factory=dict)
    """The weight of each monitor that has one, by group and name."""

    def describe_blockers(self) -> list[str]:
        return [
            msg("importer.message_at_line", "line {line}: {message}", line=line, message=to_comment_text(text))
            for line, text in sorted(self.blockers.items())[:_MAX_LISTED]
        ]

    def check_equivalent(self) -> None:
        """Raise ``Refused`` if the objects would fail over, or run scripts, differently than keepalived."""
        if self.blockers:
            raise Refused(
                msg(
                    "keepalived.not_equivalent",
                    "hasys would not behave as keepalived does, so nothing was imported:\n{reasons}",
                    reasons=join_texts("\n", (concat("  - ", text) for text in self.describe_blockers())),
                )
            )

    def block_untranslated(self, line: int, reason: str) -> None:
        """Record that an essential line is not translated."""
        text = msg(
            "keepalived.essential_line",
            t"a failover depends on this line, which cannot be translated ({reason}); rewrite or remove it",
        )
        self.blockers.setdefault(line, text)


def find_essential_settings(entries: Sequence[ConfigEntry]) -> list[ConfigEntry]:
    """Return the settings that decide when keepalived fails over, or what it does then."""
    names = {entry.words[1] for entry in entries if entry.name != "vrrp_instance" and len(entry.words) > 1}
    return [setting for entry in entries for setting in _find_in_block(entry, names)]


def _find_in_block(owner: ConfigEntry, defined: Collection[str]) -> Iterator[ConfigEntry]:
    if owner.name == "global_defs":
        yield from (entry for entry in owner.children if entry.name in ("notify_fifo", "vrrp_notify_fifo"))
    if owner.name not in ("vrrp_instance", "vrrp_sync_group"):
        return
    # keepalived itself ignores a second script for the same state, and a tracked name that is not defined.
    yield from {entry.name: entry for entry in reversed(owner.children) if entry.name in _TRANSITION_SETTINGS}.values()
    for block in (entry for entry in owner.children if entry.name in _ESSENTIAL_BLOCKS):
        needs_definition = block.name in ("track_script", "track_process")
        yield from (entry for entry in block.children if entry.name in defined or not needs_definition)


def find_script_lines(entries: Sequence[ConfigEntry]) -> set[tuple[int, str]]:
    """Return the number and the expanded text of the essential lines, and of those that define a check."""
    checks = (setting for entry in entries for setting in entry.children if setting.name in ("script", "process"))
    return {(setting.line, setting.text) for setting in (*find_essential_settings(entries), *checks)}
