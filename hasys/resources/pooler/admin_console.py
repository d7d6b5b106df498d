"""Control a running PgBouncer through its admin console.

The console supports only the simple query protocol, which the client library of the agent cannot use for results.
"""

import struct
from collections import Counter
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.pooler.access_rules import quote_name
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.virtual_ip.tcp_reset import reset_connection
from hasys.util.waiting import Attempts

TIMEOUT_SECONDS = 5.0
"""The timeout for a command."""
PROBE_SECONDS, MAX_SILENT_PROBES = 2.0, 3
"""The pause after an answered probe, and the number of unanswered ones in a row that prove a hang."""
LOGIN_WAIT_SECONDS = 0.2
"""The longest wait for server logins in progress before a command that would abort them."""
POLL_SECONDS = 0.005
"""The interval between checks of the server connections."""
_PROTOCOL_VERSION = 3 << 16
_HEADER = struct.Struct("!cI")
_FIELD_DESCRIPTION_BYTES = 18

Row = dict[str, str]


class ConsoleUnavailable(HasysError):
    """PgBouncer did not answer."""


class ConsoleSilent(ConsoleUnavailable):
    """PgBouncer did not react at all, although its socket exists."""


class CommandRejected(ConsoleUnavailable):
    """PgBouncer answered with an error."""


class AdminConsole:
    """The console of one PgBouncer. Every method may be cancelled and repeated, and raises ``ConsoleUnavailable``."""

    def __init__(self, socket_path: Path) -> None:
        self._socket_path = socket_path

    async def wait_until_hung(self) -> None:
        """Return when PgBouncer has stopped answering. An error, such as too many clients, counts as an answer."""
        silent_probes = 0
        while silent_probes < MAX_SILENT_PROBES:
            if not silent_probes:
                await anyio.sleep(PROBE_SECONDS)
            try:
                await self.execute("SHOW VERSION")
                silent_probes = 0
            except ConsoleUnavailable as e:
                silent_probes = silent_probes + 1 if isinstance(e, ConsoleSilent) else 0

    async def pause(self) -> None:
        """Hold new transactions from now on, without waiting for the running ones."""
        await self._wait_for_server_logins()
        # PAUSE takes effect at once. Its reply comes when no transaction is left, or says that it was already paused.
        await self.execute("PAUSE", wait_for_reply=False)

    async def wait_for_transactions(self, timeout: float) -> int:
        """Wait until a paused PgBouncer has no running transaction, and return how many are left after ``timeout``."""
        async for _ in Attempts(timeout, POLL_SECONDS):
            if not (count := (await self._count_servers())["active"]):
                break
        return count

    async def resume(self) -> None:
        """Forward the held transactions."""
        with suppress(CommandRejected):  # It is not paused.
            await self.execute("RESUME")
        for database in await self.execute("SHOW DATABASES"):
            if database["paused"] != "0":
                await self.execute(f"RESUME {quote_name(database['name'])}")

    async def reload(self) -> None:
        """Read the files again. Each server connection is replaced when its transaction has ended."""
        await self._wait_for_server_logins()
        await self.execute("RELOAD")

    async def disconnect_servers(self) -> None:
        """End the transactions that are left on a former primary. PgBouncer must be paused, and stays paused.

        If that server has lost power, nothing else would ever tell their clients. Resetting the connections affects no
        other client. If the kernel cannot do that, all clients of the same databases are disconnected.
        """
        servers = [server for server in await self.execute("SHOW SERVERS") if server["state"] == "active"]
        try:
            for server in servers:
                local, remote = (server["local_addr"], int(server["local_port"])), (server["addr"], int(server["port"]))
                await to_thread.run_sync(reset_connection, local, remote)
        except OSError:
            await self.execute("RESUME")  # KILL is refused during a pause.
            for database in {server["database"] for server in servers}:
                await self.execute(f"KILL {quote_name(database)}")
            await self.pause()

    async def _wait_for_server_logins(self) -> None:
        """Wait briefly until no server connection is being opened.

        PAUSE and RELOAD abort such a login. PgBouncer counts that as a failure of the server, and rejects new
        transactions instead of queuing them until its next login succeeds.
        """
        with anyio.move_on_after(LOGIN_WAIT_SECONDS):
            while (await self._count_servers())["new"]:  # noqa: ASYNC110  # The console offers no event.
                await anyio.sleep(POLL_SECONDS)

    async def _count_servers(self) -> Counter[str]:
        return Counter(server["state"] for server in await self.execute("SHOW SERVERS"))

    async def execute(self, command: str, *, wait_for_reply: bool = True) -> list[Row]:
        """Run a command on a new connection, and return its rows.

        Without ``wait_for_reply``, return as soon as PgBouncer has read the command.
        """
        try:
            with anyio.fail_after(TIMEOUT_SECONDS):
                async with await anyio.connect_unix(self._socket_path) as connection:
                    replies = BufferedByteReceiveStream(connection)
                    parameters = f"user\0{ROLE}\0database\0pgbouncer\0\0".encode()
                    await connection.send(struct.pack("!II", len(parameters) + 8, _PROTOCOL_VERSION) + parameters)
                    await _read_reply(replies)
                    query = command.encode("utf-8", "surrogateescape") + b"\0"
                    await connection.send(_HEADER.pack(b"Q", len(query) + 4) + query)
                    if wait_for_reply:
                        return await _read_reply(replies)
                    await connection.send_eof()
                    async for _ in connection:  # PgBouncer closes the connection after it has read the command.
                        pass
                    return []
        except (OSError, anyio.IncompleteRead, anyio.BrokenResourceError) as e:
            raise (ConsoleSilent if isinstance(e, TimeoutError) else ConsoleUnavailable)(
                msg("pooler.console_failed", "PgBouncer does not answer: {output}", output=str(e) or type(e).__name__)
            ) from None


async def _read_reply(replies: BufferedByteReceiveStream) -> list[Row]:
    """Read the messages up to ReadyForQuery, and return the rows among them."""
    names: list[str] = []
    rows: list[Row] = []
    while True:
        kind, length = _HEADER.unpack(await replies.receive_exactly(_HEADER.size))
        body = await replies.receive_exactly(length - 4)
        if kind == b"Z":
            return rows
        if kind == b"E":
            text = next(field[1:] for field in body.split(b"\0") if field.startswith(b"M"))
            raise CommandRejected(f"PgBouncer: {text.decode('utf-8', 'replace')}")
        if kind == b"T":
            names = _parse_row_description(body)
        elif kind == b"D":
            rows.append(dict(zip(names, _parse_data_row(body), strict=True)))


def _parse_row_description(body: bytes) -> list[str]:
    names, rest = [], body[2:]
    while rest:
        name, _, rest = rest.partition(b"\0")
        names.append(name.decode())
        rest = rest[_FIELD_DESCRIPTION_BYTES:]
    return names


def _parse_data_row(body: bytes) -> list[str]:
    """Return the values of a row, with "" for NULL."""
    values, offset = [], 2
    while offset < len(body):
        length = max(0, struct.unpack_from("!i", body, offset)[0])
        values.append(body[offset + 4 : offset + 4 + length].decode("utf-8", "surrogateescape"))
        offset += 4 + length
    return values
