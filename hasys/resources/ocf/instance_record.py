"""The record of an OCF resource that was started on this node, and the stop that works from that record."""

import base64
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, fields
from typing import Any

from anyio import to_thread

from hasys.linux.netlink import RouteNetlink
from hasys.linux.source_routes import detach_own_routes
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.ocf.exit_codes import ExitCode
from hasys.resources.application.cgroup import KILL_TIMEOUT_SECONDS, Cgroup
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf.actions import ActionRunner
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class InstanceRecord:
    """What a later agent needs in order to adopt or stop an instance, even if the spec has changed or is gone."""

    manifest: str
    """The resource with which the instance runs, serialized and in Base64. It has no values from the secret file."""
    began_at: float
    """The monotonic time of the start. Instances are stopped in the reverse order."""
    is_started: bool = False
    start_pid: int = 0
    start_ticks: int = 0
    """The process of the start action, as in :class:`hasys.resources.application.process.Process`."""
    rejected_with: int = 0
    """The exit code with which the start action rejected its parameters or this node, or 0."""

    @property
    def resource(self) -> pb.OcfResource:
        return pb.OcfResource.FromString(base64.b64decode(self.manifest))

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @staticmethod
    def from_json(raw: Mapping[str, Any] | None) -> InstanceRecord | None:
        if not raw or "manifest" not in raw:
            return None
        return InstanceRecord(**{field.name: raw[field.name] for field in fields(InstanceRecord) if field.name in raw})


def encode_resource(resource: pb.OcfResource) -> str:
    """Return the value of :attr:`InstanceRecord.manifest`."""
    metadata = pb.Metadata(name=resource.metadata.name, group=resource.metadata.group)
    return base64.b64encode(pb.OcfResource(metadata=metadata, spec=resource.spec).SerializeToString()).decode()


async def stop_instance(runner: ActionRunner, record: InstanceRecord, cgroup: Cgroup, *, needs_proof: bool) -> str:
    """Run the stop action and kill the remaining processes. Return why the action failed, or "" if it succeeded.

    ``needs_proof`` says that the instance may consist of more than these processes. After a failed action, raise
    :class:`TemporaryError` in that case, unless the agent confirms that the instance is not running.
    """
    spec = runner.resource.spec
    if spec.agent == "ocf:heartbeat:IPsrcaddr" and spec.parameters.get("destination", "") in ("", "0.0.0.0/0"):
        await to_thread.run_sync(_reset_source, spec.parameters.get("ipaddress", ""))
    try:
        result = await runner.run("stop")
    except HasysError as e:
        error = str(e)
    else:
        # An agent that rejects the start and the stop alike has failed its checks before it changed anything.
        is_stopped = result.code in (ExitCode.SUCCESS, ExitCode.NOT_RUNNING, record.rejected_with)
        error = "" if is_stopped else result.cause
    await cgroup.destroy(allow_hung_after=KILL_TIMEOUT_SECONDS)
    if error and needs_proof and (await runner.probe()).code != ExitCode.NOT_RUNNING:
        raise build_stop_error(error)
    return error


def _reset_source(address: str) -> None:
    """Undo the start of IPsrcaddr. Without a carrier, its stop action fails and leaves the default route changed."""
    with suppress(OSError), closing(RouteNetlink()) as netlink:
        detach_own_routes(netlink, [address])


def build_stop_error(cause: str) -> TemporaryError:
    """Return the error for a stop that has failed, and that killing the processes cannot replace."""
    return TemporaryError(msg("ocf.may_be_active", t"{cause}; the resource may still be active"))
