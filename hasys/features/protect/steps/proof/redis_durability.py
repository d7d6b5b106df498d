"""Check that Redis or Valkey syncs each change to its append-only file, and turn that on without losing its data."""

import os
import re
import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from hasys.features.protect.steps.proof.setting_changes import (
    FileEdit,
    Risk,
    SettingChange,
    advise_line,
    risk_of_setting,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.programs import CHANGE_TIMEOUT_SECONDS
from hasys.resources.ocf_promotable.redis import read_settings
from hasys.resources.read_budget import ReadBudget
from hasys.util.waiting import wait_until

DURABLE = {"appendonly": "yes", "appendfsync": "always", "no-appendfsync-on-rewrite": "no"}
_DEFAULTS = {"appendonly": "no", "appendfsync": "everysec", "no-appendfsync-on-rewrite": "no"}
_TIMEOUT_SECONDS = 15.0
_MAX_REPLY_BYTES = 1 << 16
Endpoint = str | tuple[str, int]
"""The path of a Unix socket, or a host and a port."""


@dataclass(frozen=True, slots=True)
class Server:
    """A client that connects for each command, so that it outlasts a restart. It raises ``OSError``."""

    endpoint: Endpoint
    password: str = field(repr=False)

    def send(self, *words: str) -> str:
        """Return the reply, or the last element of a reply that is a list."""
        with self._connect() as connection, connection.makefile("rb") as replies:
            for command in [("AUTH", self.password), words] if self.password else [words]:
                parts = (b"$%d\r\n%s\r\n" % (len(part), part) for part in map(os.fsencode, command))
                connection.sendall(b"*%d\r\n%s" % (len(command), b"".join(parts)))
                reply = _read_reply(replies)
        return reply

    def read_info(self, section: str) -> dict[str, str]:
        return {key: value for key, _, value in (row.partition(":") for row in self.send("INFO", section).splitlines())}

    def _connect(self) -> socket.socket:
        if not isinstance(self.endpoint, str):
            return socket.create_connection(self.endpoint, _TIMEOUT_SECONDS)
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_TIMEOUT_SECONDS)
            connection.connect(self.endpoint)
            return connection.dup()


def _read_reply(replies: BinaryIO, *, is_element: bool = False) -> str:
    line = os.fsdecode(replies.readline(_MAX_REPLY_BYTES)).rstrip()
    kind, rest = line[:1], line[1:]
    if kind == "*" and rest in ("0", "2") and not is_element:
        return ["", *(_read_reply(replies, is_element=True) for _ in range(int(rest)))][-1]
    if kind == "$" and rest.isdecimal() and int(rest) < _MAX_REPLY_BYTES:
        return os.fsdecode(replies.read(int(rest) + 2)[:-2])
    if kind != "+":
        raise ConnectionError(rest)
    return rest


def check_redis(
    unit: str, command_line: str, endpoints: Sequence[Endpoint], written_files: Collection[str]
) -> Iterator[Risk]:
    """Yield the risks of the settings that are in effect, and of those with which the server would start again."""
    file = match[0] if (match := re.search(r"(?<!\S)/\S*\.conf(?!\S)", command_line)) else ""
    password, server, live = _read_file(file).get("requirepass", ""), None, {}
    for candidate in (Server(endpoint, password) for endpoint in endpoints):
        with suppress(OSError):
            live = {name: candidate.send("CONFIG", "GET", name) for name in DURABLE}
            server, file = candidate, candidate.read_info("server").get("config_file", "")
            break
    options = {name: value.strip("'\"") for name, value in re.findall(r"(?<!\S)--([\w-]+) (\S+)", command_line)}
    stored = _DEFAULTS | written | options if (written := _read_file(file)) else {}  # It may be in a container.
    live = live or {"appendonly": "yes" if any(path.endswith(".aof") for path in written_files) else "no"}
    wrong = {
        name: value
        for name, value in DURABLE.items()
        if any(settings.get(name, value).lower() not in (value, "") for settings in (live, stored))
    }
    can_change = stored and all(live.values()) and options.keys().isdisjoint(wrong)
    change = _plan_change(unit, server, FileEdit(Path(file), wrong), wrong, live) if server and can_change else None
    if "appendonly" in wrong:
        yield Risk(
            msg(
                "risk.no_aof",
                t"{unit} has no append-only file, so a failover loses all changes since its last snapshot",
            ),
            # After a restart with only the file changed, the server would start empty.
            msg(
                "risk.no_aof_fix",
                "unless it is only a cache, send it 'CONFIG SET appendonly yes' and then 'CONFIG REWRITE'",
            ),
            loses_data=True,
            is_setting=True,
            change=change,
        )
    else:
        yield from (risk_of_setting(unit, name, advise_line(f"{name} {wrong[name]}"), change) for name in wrong)


def _read_file(file: str) -> dict[str, str]:
    with suppress(OSError):
        return read_settings(file, ReadBudget())
    return {}


def _plan_change(
    unit: str, server: Server, edit: FileEdit, wanted: Mapping[str, str], before: Mapping[str, str]
) -> SettingChange:
    def apply() -> None:
        # A server that starts with 'appendonly yes' ignores its snapshot, so the file must have all data first.
        if "appendonly" in wanted:
            server.send("CONFIG", "SET", "appendonly", "yes")
            _wait_for_append_only_file(server)
        edit.apply()

    def undo() -> None:
        # This fails unless the server runs. Its snapshot may be older than the append-only file, which then must stay.
        has_snapshots = bool(server.send("CONFIG", "GET", "save"))
        edit.undo()
        for name in wanted:
            server.send("CONFIG", "SET", name, before[name])
        if "appendonly" in wanted and has_snapshots:
            _wait_until_idle(server)
            server.send("BGSAVE", "SCHEDULE")

    return SettingChange(unit, edit.lines, apply, undo, edit.file)


def _wait_for_append_only_file(server: Server) -> None:
    info = _wait_until_idle(server)
    state = [info.get(name) for name in ("aof_enabled", "aof_rewrite_in_progress", "aof_last_bgrewrite_status")]
    if state != ["1", "0", "ok"] or info.get("aof_rewrite_scheduled") != "0":
        raise Refused(msg("risk.aof_not_written", "it could not write its append-only file; see its log"))


def _wait_until_idle(server: Server) -> dict[str, str]:
    """Return the state of the server's files once it writes none in the background, or at the timeout."""

    def is_idle() -> bool:
        info.update(server.read_info("persistence"))
        # A failed rewrite is scheduled again and again.
        is_pending = info.get("aof_rewrite_scheduled") == "1" and info.get("aof_last_bgrewrite_status") == "ok"
        return not is_pending and "1" not in (info.get("aof_rewrite_in_progress"), info.get("rdb_bgsave_in_progress"))

    info: dict[str, str] = {}
    wait_until(is_idle, CHANGE_TIMEOUT_SECONDS)
    return info
