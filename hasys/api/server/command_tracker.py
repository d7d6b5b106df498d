"""Store the records of multi-step commands, and notice when the client of such a command has gone."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.errors import Invalid, TooLarge
from hasys.api.schema.kinds import wrap
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.schema.unfinished_commands import (
    NAME_PREFIX,
    SILENCE_SECONDS,
    describe_in_progress,
    has_expired,
    is_claimed,
)
from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.api.server.resources_service import retry_write_on_errors
from hasys.model.coded_messages import msg
from hasys.model.command_limits import MAX_RECORDS_BYTES
from hasys.model.errors import Conflict, HasysError, NotFound, Refused
from hasys.model.stored_commands import respell_command_line
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

CHECK_SECONDS = 1.0


class CommandTracker:
    """The leader's part of :mod:`hasys.workflows.tracking`. A heartbeat writes nothing to the log."""

    def __init__(self, machine: ClusterStateMachine, writer: CommandWriter, is_leader: Callable[[], bool]) -> None:
        self._machine = machine
        self._writer = writer
        self._is_leader = is_leader
        self._heard_at: dict[str, float] = {}
        """The time of the last heartbeat, by the name of the record."""
        self._superseded: deque[str] = deque(maxlen=100)
        """The IDs of interrupted commands that another has replaced. Their clients may only have been suspended."""

    async def track(self, request: api_pb2.TrackCommandRequest, call: CallContext) -> None:
        """Store, renew or remove a record. Raise ``Refused`` if another running command has its name."""
        # Administrators run the remedy as root, so nobody with fewer rights may write it.
        call.caller.require_admin(msg("permission.run_commands", "run commands"))
        record = request.command
        if not record.name.startswith(NAME_PREFIX):
            raise Invalid(
                (), msg("unfinished_command.invalid_name", "the name must begin with {prefix}", prefix=NAME_PREFIX)
            )
        if record.id and record.id in self._superseded:
            raise NotFound(
                msg(
                    "unfinished_command.superseded",
                    "another command has taken over while this one did not respond; see 'hasys status'",
                )
            )

        async def write(part: int) -> None:
            records = self._load()
            stored = records.pop(record.name, None)
            if stored is not None and stored.id != record.id and is_claimed(stored):
                raise Refused(describe_in_progress(stored))
            if not request.finished:
                record.since.CopyFrom(stored.since if stored is not None and stored.id == record.id else now())
                records[record.name] = record
                self._heard_at[record.name] = asyncio.get_running_loop().time()
                if sum(item.ByteSize() for item in records.values()) > MAX_RECORDS_BYTES:
                    raise TooLarge(
                        msg("unfinished_command.too_many", "too many commands are unfinished; see 'hasys status'")
                    )
            await self._store(records, call, part)
            if stored is not None and stored.id != record.id:
                self._superseded.append(stored.id)

        await retry_write_on_errors(write, Conflict)

    async def run(self) -> None:
        """Until cancelled, mark the records of silent clients as interrupted, and remove obsolete ones."""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            records, time = self._load() if self._is_leader() else {}, asyncio.get_running_loop().time()
            # A new leader gives each client the full time to find it.
            self._heard_at = {name: self._heard_at.get(name, time) for name in records}
            silent = [record for name, record in records.items() if time - self._heard_at[name] >= SILENCE_SECONDS]
            events = []
            for record in silent:
                was_running, record.interrupted = is_claimed(record), True
                if has_expired(record, self._machine.list("Group")):
                    del records[record.name]
                elif was_running:
                    events.append(self._build_interruption_event(record))
            if silent:
                with suppress(HasysError):  # The next check tries again.
                    await self._store(records, CallContext(Caller(NODE, self._writer.name), None), events=events)

    def _build_interruption_event(self, record: pb.UnfinishedCommand) -> pb.Event:
        """Return an event about the cluster, because the group of an installation may not exist yet."""
        name, command = (self._machine.cluster() or pb.Cluster()).metadata.name, respell_command_line(record.command)
        return cluster_event("CommandInterrupted", name=name, command=command, host=record.host)

    def _load(self) -> dict[str, pb.UnfinishedCommand]:
        """Return copies of the stored records, by name."""
        cluster = self._machine.cluster()
        records = () if cluster is None else wrap(cluster).cluster.status.unfinished_commands
        return {record.name: record for record in records}

    async def _store(
        self,
        records: dict[str, pb.UnfinishedCommand],
        call: CallContext,
        part: int = 0,
        events: Sequence[pb.Event] = (),
    ) -> None:
        cluster = self._machine.cluster()
        if cluster is not None and records != self._load():
            updated = wrap(cluster)
            del updated.cluster.status.unfinished_commands[:]
            updated.cluster.status.unfinished_commands.extend(records[name] for name in sorted(records))
            mutation = store_pb2.Mutation(put_status=updated, expect_version=cluster.metadata.resource_version)
            await self._writer.write(call, [mutation, *(store_pb2.Mutation(record=each) for each in events)], part=part)
