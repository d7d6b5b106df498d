"""Driver for DnsName resources, which point a name at the group's node when the nodes have different addresses.

The group does not wait for the update. A failure is reported and retried. Each name server is checked periodically,
because one that was down comes back with its old records. A lost node that keeps running sees that a later owner has
written the name, and leaves it alone. A stop also leaves the records in place for the next node to overwrite.
"""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.service_interface import ServicePaths, build_command
from hasys.resources.dns_name import dns_query_and_update_client
from hasys.resources.dns_name.dns_query_and_update_client import (
    OWNER_PREFIX,
    DnsCredentials,
    DnsError,
    NameRecords,
    OwnerStamp,
)
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State
from hasys.v1 import objects_pb2 as pb

CHECK_SECONDS = 30.0
"""The interval between checks of a name that is correct."""
RETRY_SECONDS = 5.0
"""The delay before a failed update is retried."""


@dataclass(frozen=True, slots=True)
class DnsTarget:
    """The addresses that a name should resolve to."""

    addresses: Sequence[str]
    generation: int
    """The cluster generation, as recorded in :class:`OwnerStamp`."""


def credentials_of(spec: pb.DnsNameSpec) -> DnsCredentials:
    return DnsCredentials(spec.key_file, spec.keytab)


class DnsNameDriver(Driver):
    """The driver of a DnsName resource."""

    def __init__(
        self, context: DriverContext, spec: pb.DnsNameSpec, paths: ServicePaths, get_target: Callable[[], DnsTarget]
    ) -> None:  # fmt: skip
        super().__init__(context)
        self._spec, self._paths, self._get_target = spec, paths, get_target
        self._name = spec.name.rstrip(".").lower()
        self._errors: dict[str, str] = {}
        """The current error for each server. The empty key stands for the update command."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return self._paths.is_record_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, DnsNameDriver)

    async def run(self) -> None:
        await self.context.wait_for_permit()
        if not await self.adopt():
            self._paths.save_record()
        self.set_state(State.RUNNING)
        if self._spec.HasField("command"):
            await self._keep_name_current("", self._run_update_command_once)
        async with anyio.create_task_group() as tasks:
            for server in self._spec.servers:
                tasks.start_soon(self._keep_name_current, server, self._update_name_at_server)

    async def stop(self, *, force: bool) -> None:
        self._paths.delete_record()

    async def _keep_name_current(self, server: str, update: Callable[[str, DnsTarget, OwnerStamp], object]) -> None:
        """Keep the name current at one server until cancelled. ``update`` returns whether it changed anything."""
        while True:
            await self.context.wait_for_permit()
            target = self._get_target()
            stamp, error = OwnerStamp(target.generation, self.context.instance.epoch, self.context.instance.node), ""
            try:
                if await update(server, target, stamp):  # type: ignore[misc]
                    self.context.record_event("NameWritten", f"{self._name}: {', '.join(target.addresses)}")
            except HasysError as e:
                error = str(e)
            self._report_update_result(server, error)
            await anyio.sleep(RETRY_SECONDS if error else CHECK_SECONDS)

    def _report_update_result(self, server: str, error: str) -> None:
        if error and not self._errors.get(server):
            self.context.record_event("NameNotWritten", error)
        self._errors[server] = error
        self.set_state(State.RUNNING, join_texts("; ", filter(None, self._errors.values())))

    async def _update_name_at_server(self, server: str, target: DnsTarget, stamp: OwnerStamp) -> bool:
        """Update the name at ``server`` unless a later owner has written it. Return whether anything changed."""
        credentials = credentials_of(self._spec)
        records = await dns_query_and_update_client.query(server, self._name, credentials)
        owner = records.find_owner()
        if owner is not None and owner != stamp and owner[:2] >= stamp[:2]:
            raise DnsError(
                msg(
                    "dns_name.owned_by_later_node",
                    "{name} on {server} belongs to {node}, which took over later; if that owner is permanently "
                    "gone, delete the TXT record {prefix}{name}",
                    name=self._name,
                    server=server,
                    node=owner.node,
                    prefix=OWNER_PREFIX,
                )
            )
        if owner == stamp and _resolves_to(records, target):
            return False
        ttl = round(duration_field_seconds(self._spec, "ttl"))
        try:
            await dns_query_and_update_client.replace_records(
                server, self._name, records, target.addresses, stamp, ttl, credentials
            )
        except DnsError:  # The reply may be lost, or signed unusually as by Samba.
            current = await dns_query_and_update_client.query(server, self._name, credentials)
            if current.find_owner() != stamp or not _resolves_to(current, target):
                raise
        return True

    async def _run_update_command_once(self, server: str, target: DnsTarget, stamp: OwnerStamp) -> bool:
        """Run the update command once per target, even across agent restarts. Return whether it ran."""
        written = [*target.addresses, str(stamp)]
        if self._paths.load_record().get("written") == written:
            return False
        script = self._spec.command
        command = build_command(script, self._paths)
        variables: Mapping[str, str] = {
            "HASYS_NAME": self._name,
            "HASYS_ADDRESSES": " ".join(target.addresses),
            "HASYS_TTL": str(round(duration_field_seconds(self._spec, "ttl"))),
            "HASYS_HISTORY": str(stamp.generation),
        }
        command = replace(command, environment={**command.environment, **variables})
        file = self._paths.output_file()
        timeout = duration_field_seconds(script, "timeout")
        result = await script_runner.run(command, self._paths.helper_cgroup, output_files.pipe_path(file), timeout)
        self._paths.outputs.drain_pipe_to_file(file)
        if result.code != 0:
            detail = best_error_line(output_files.tail(file))
            raise DnsError(concat("command", ": ", result.describe(detail)))
        with contextlib.suppress(HasysError):  # If this fails, the command runs once more.
            self._paths.save_record(written=written)
        return True


def _resolves_to(records: NameRecords, target: DnsTarget) -> bool:
    return {address for addresses in records.addresses.values() for address in addresses} == set(target.addresses)


async def preflight_error(spec: pb.DnsNameSpec) -> str:
    """Return why this node could not update the name, or "" if no obstacle is known."""
    name, errors = spec.name.rstrip(".").lower(), list[str]()
    for server in spec.servers:
        try:
            await dns_query_and_update_client.query(server, name, credentials_of(spec))
        except DnsError as e:
            errors.append(str(e))
    return errors[0] if errors and len(errors) == len(spec.servers) else ""
