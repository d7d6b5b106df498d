"""Text of others in logs and messages: one line, nothing that moves a cursor."""

from __future__ import annotations

import json
import logging
import os
import sys
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime


def one_line(text: str) -> str:
    """The text without anything that could move a cursor or begin another line: such characters are written out."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape", "replace").decode("ascii") for c in text)


class OneLineFormatter(logging.Formatter):
    """One line per record, whatever tracebacks and foreign texts contain."""

    def format(self, record: logging.LogRecord) -> str:
        """The record; line ends of tracebacks become " | "."""
        record.message = one_line(record.getMessage())
        if self.usesTime():
            record.asctime = self.formatTime(record, self.datefmt)
        parts = [self.formatMessage(record)]
        if record.exc_info:
            parts += self.formatException(record.exc_info).splitlines()
        return " | ".join(one_line(part) for part in parts)


_LOG_CONTEXT: ContextVar[tuple[str, int]] = ContextVar("_ABOUT", default=("", 0))


def set_log_context(group: str, epoch: int = 0) -> None:
    """What the records of this task, and of those that it starts from now on, are about; 0: no epoch is known."""
    _LOG_CONTEXT.set((group, epoch))


@dataclass(frozen=True, slots=True)
class LogSource:
    """Whose log it is. Empty: not said."""

    role: str = ""
    """store | guard | agent | telemetry."""
    node: str = ""


class JsonFormatter(logging.Formatter):
    """One JSON object per record: see :func:`format_json_line`."""

    def __init__(self, source: LogSource = LogSource()) -> None:
        super().__init__()
        self._source = source

    def format(self, record: logging.LogRecord) -> str:
        trace = self.formatException(record.exc_info) if record.exc_info else ""
        return format_json_line(record.created, record.levelname, record.name, record.getMessage(), trace, self._source)


def format_json_line(
    timestamp: float, level: str, component: str, message: str, trace: str = "", source: LogSource = LogSource()
) -> str:
    """``time`` (RFC 3339 UTC), ``level``, ``role``, ``node``, ``group``, ``epoch`` as far as they are known, ``component``,
    ``message``, a fault's ``trace``. ``timestamp``: seconds of the wall clock. ASCII: no text of others moves a cursor."""
    time = datetime.fromtimestamp(timestamp, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    group, epoch = _LOG_CONTEXT.get()
    context = {"role": source.role, "node": source.node, "group": group, "epoch": epoch}
    present = {name: value for name, value in context.items() if value}
    entry = {"time": time, "level": level, **present, "part": component, "message": message}
    return json.dumps({**entry, "trace": trace} if trace else entry)


def log_to_stderr(log_format: str = "text", role: str = "", node: str = "") -> None:
    """Send this process's log to standard error: time, level, part, text; as ``json`` one object per line.
    ``HASYS_LOG`` names the least level."""
    handler = logging.StreamHandler(sys.stderr)
    text_formatter = OneLineFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s")
    handler.setFormatter(JsonFormatter(LogSource(role, node)) if log_format == "json" else text_formatter)
    logging.basicConfig(level=os.environ.get("HASYS_LOG", "INFO"), handlers=[handler])
