"""The risks of an application's settings, and the changes with which ``hasys protect`` removes them."""

import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Findings
from hasys.util.files import PUBLIC_MODE, read_regular, replace_file

HEADING = "# Set by 'hasys protect', so that a failover loses no acknowledged change."
_FORMER = "# Before 'hasys protect': "


@dataclass(frozen=True, slots=True, eq=False)
class SettingChange:
    """A change of a running service that is in effect after its next start. Its functions raise ``OSError``."""

    unit: str
    lines: tuple[str, ...]
    """The new settings, or the statements that make them, in the syntax of the service."""
    apply: Callable[[], None]
    undo: Callable[[], None]
    """Also works after ``apply`` has failed, and after a restart of the service."""
    file: Path | None = None
    """The configuration file that changes, unless the setting is stored with the data."""

    def describe(self) -> str:
        """Return the line of the plan."""
        lines = ", ".join(self.lines)
        if self.file is None:
            return msg("risk.plan_statement", t"{self.unit}: run {lines}")
        return msg("risk.plan_file", "{unit}: set {lines} in {path}", unit=self.unit, lines=lines, path=self.file)


@dataclass(frozen=True, slots=True)
class Risk:
    """A setting that voids the guarantee."""

    problem: str
    fix: str
    loses_data: bool = False
    """Whether acknowledged changes are at stake. ``hasys status`` shows such a risk for as long as it exists."""
    is_setting: bool = False
    """Whether a known setting causes it, rather than a table or what the service appears to do."""
    change: SettingChange | None = None
    """What removes the risk, if hasys knows that. Several risks can share one."""
    manual_change: SettingChange | None = None
    """What would remove the risk, but only the user can do on every node."""


def describe_remaining(risks: Iterable[Risk]) -> Findings:
    """Describe risks that hasys will not remove. Those of settings are obstacles."""
    unchangeable: list[str] = []
    warnings: list[str] = []
    advice: dict[SettingChange, list[str]] = {}
    for risk in risks:
        change = risk.change or risk.manual_change
        lines = advice.setdefault(change, []) if change else unchangeable if risk.is_setting else warnings
        lines.append(concat(risk.problem, "; ", risk.fix))
    obstacles = (join_texts("\n", [*lines, _describe_manual(change)]) for change, lines in advice.items())
    return Findings((*obstacles, *unchangeable), tuple(warnings))


def _describe_manual(change: SettingChange) -> str:
    if change.file is None:
        return change.describe()
    return msg(
        "risk.set_everywhere", "then make sure that {path} has these lines on every node: {lines}",
        path=change.file, lines=", ".join(change.lines),
    )  # fmt: skip


def risk_of_setting(unit: str, setting: str, fix: str, change: SettingChange | None) -> Risk:
    problem = msg(
        "risk.loses_commits", t"{unit} can lose acknowledged changes at a power loss, because of its setting {setting}"
    )
    return Risk(problem, fix, loses_data=True, is_setting=True, change=change)


def advise_line(line: str) -> str:
    return msg("risk.change_setting", t"set '{line}' in its configuration, and restart it")


class FileEdit:
    """Appends settings to a file in which the last line counts, and turns their former lines into comments."""

    def __init__(self, file: Path, settings: Mapping[str, str], *, separator: str = " ", section: str = "") -> None:
        self.file = Path(os.path.realpath(file))
        self.lines = tuple(f"{name}{separator}{value}" for name, value in settings.items())
        self._former = re.compile(rf"(?im)^(?=[ \t]*(?:{'|'.join(settings)})[ \t=])")
        self._section = section
        self._before: bytes | None = None
        self._after: bytes | None = None

    def apply(self) -> None:
        self._before = self._read()
        kept = self._former.sub(_FORMER, os.fsdecode(self._before or b""))
        added = "".join(f"{line}\n" for line in (HEADING, self._section, *self.lines) if line)
        self._after = os.fsencode(f"{kept}\n{added}" if kept else added)
        self._write(self._after)

    def undo(self) -> None:
        """Restore the file. Raises :class:`Refused` if someone else has edited it since."""
        if self._after is None or (current := self._read()) == self._before:
            return
        if current != self._after:
            raise Refused(msg("risk.file_edited", "{path} has been edited since", path=self.file))
        if self._before is None:
            self.file.unlink()
        else:
            self._write(self._before)

    def _read(self) -> bytes | None:
        return read_regular(self.file, None) if self.file.exists() else None

    def _write(self, content: bytes) -> None:
        if self._before is None:
            replace_file(self.file, content, PUBLIC_MODE)
        else:
            info = self.file.stat()
            replace_file(self.file, content, stat.S_IMODE(info.st_mode), owner=(info.st_uid, info.st_gid))


@contextmanager
def changing(
    changes: Sequence[SettingChange], on_progress: Callable[[str], None], on_warning: Callable[[str], None]
) -> Iterator[None]:
    """Make the changes, and undo them if one of them or the block fails. The block must leave the services running."""
    begun: list[SettingChange] = []
    try:
        for change in changes:
            begun.append(change)
            on_progress(change.describe())
            _apply(change)
        yield
    except BaseException:
        for change in reversed(begun):
            try:
                change.undo()
            except (HasysError, OSError) as error:
                on_warning(
                    msg(
                        "risk.not_restored", "{unit} may keep the new settings ({lines}): {error}",
                        unit=change.unit, lines=", ".join(change.lines), error=error,
                    )
                )  # fmt: skip
        raise


def _apply(change: SettingChange) -> None:
    try:
        change.apply()
    except (HasysError, OSError) as error:
        raise Refused(
            msg(
                "risk.change_failed",
                "cannot change the settings of {unit} ({error}); it still runs as before; correct that, or add "
                "--keep-settings",
                unit=change.unit, error=error,
            )
        ) from None  # fmt: skip
