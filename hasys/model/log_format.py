"""Log formatters, and escaping that keeps untrusted text on one line and free of terminal control characters."""

import json
import logging
import os
import sys
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime

from hasys.model.coded_messages import transform_keeping_codes
from hasys.model.secret_patterns import redact_lines


def escape_to_one_line(text: str) -> str:
    """Return the text with line breaks, control characters and other unprintable characters escaped."""
    if text.isprintable():
        return text
    return transform_keeping_codes(text, escape_unprintable)


def escape_unprintable(text: str) -> str:
    """Escape undecodable bytes, and the control characters with which a foreign text could rewrite the screen."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape", "replace").decode("ascii") for c in text)


def redact_log(text: str) -> str:
    """Return the lines of a log as plain text without secrets."""
    return "".join(f"{escape_unprintable(line)}\n" for line in redact_lines(text).expandtabs().splitlines())


class OneLineFormatter(logging.Formatter):
    """A formatter that writes each record on one line, even if it contains a traceback or untrusted text."""

    def format(self, record: logging.LogRecord) -> str:
        """Format the record, joining the lines of a traceback with " | "."""
        record.message = escape_to_one_line(record.getMessage())
        if self.usesTime():
            record.asctime = self.formatTime(record, self.datefmt)
        parts = [self.formatMessage(record)]
        if record.exc_info:
            parts += self.formatException(record.exc_info).splitlines()
        return " | ".join(escape_to_one_line(part) for part in parts)


_LOG_CONTEXT: ContextVar[tuple[str, int]] = ContextVar("_ABOUT", default=("", 0))


def set_log_context(group: str, epoch: int = 0) -> None:
    """Attach a group and an epoch to the log records of this task and of the tasks that it starts later.

    An epoch of 0 means that the epoch is unknown.
    """
    _LOG_CONTEXT.set((group, epoch))


@dataclass(frozen=True, slots=True)
class LogSource:
    """The process that writes a log. Empty fields are omitted from the output."""

    role: str = ""
    """One of ``store``, ``guard``, ``agent`` and ``telemetry``."""
    node: str = ""


class JsonFormatter(logging.Formatter):
    """A formatter that writes each record as one JSON object. See :func:`format_json_line`."""

    def __init__(self, source: LogSource = LogSource()) -> None:
        super().__init__()
        self._source = source

    def format(self, record: logging.LogRecord) -> str:
        trace = self.formatException(record.exc_info) if record.exc_info else ""
        return format_json_line(record.created, record.levelname, record.name, record.getMessage(), trace, self._source)


def format_json_line(
    timestamp: float, level: str, component: str, message: str, trace: str = "", source: LogSource = LogSource()
) -> str:
    """Format a log entry as one line of JSON. ``timestamp`` is in seconds since 1970.

    The keys are ``time`` (RFC 3339, UTC), ``level``, ``component`` and ``message``, plus ``role``, ``node``, ``group``,
    ``epoch`` and ``trace`` if they are set. The output is ASCII, so untrusted text cannot control a terminal.
    """
    time = datetime.fromtimestamp(timestamp, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    group, epoch = _LOG_CONTEXT.get()
    context = {"role": source.role, "node": source.node, "group": group, "epoch": epoch}
    present = {name: value for name, value in context.items() if value}
    entry = {"time": time, "level": level, **present, "part": component, "message": message}
    return json.dumps({**entry, "trace": trace} if trace else entry)


def log_to_stderr(log_format: str = "text", role: str = "", node: str = "") -> None:
    """Send this process's log to standard error, as text or, if ``log_format`` is ``json``, as JSON lines.

    A text line has the time, level, component and message. The variable ``HASYS_LOG`` sets the minimum level.
    """
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(_create_formatter(log_format, role, node))
    logging.basicConfig(level=os.environ.get("HASYS_LOG", "INFO"), handlers=[handler])


def change_log_format(log_format: str, role: str, node: str) -> None:
    """Change the format that :func:`log_to_stderr` has set."""
    for handler in logging.getLogger().handlers:
        handler.setFormatter(_create_formatter(log_format, role, node))


def _create_formatter(log_format: str, role: str, node: str) -> logging.Formatter:
    if log_format == "json":
        return JsonFormatter(LogSource(role, node))
    return OneLineFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s")
