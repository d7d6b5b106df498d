"""The service of a promotable resource on this node: its actions, its processes, and the record of both.

An unpromoted instance runs in ``copies/<group>/<resource>``, outside the lease. Before a promotion, its processes move
to the resource's cgroup, which a fence kills. They move back only after the resource agent has confirmed the demotion.
An instance without processes has a marker (:mod:`hasys.util.stop_markers`) for that time, for which the guard waits.
"""

import hashlib
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Ref
from hasys.api.schema.kinds.ocf_resource import KIND, META_PREFIX, instance_name, is_semisynchronous
from hasys.config.state.quarantine import Quarantine
from hasys.linux.cgroup import MAX_KILL_PASSES
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.ocf.environment import action_timeout, monitor_interval
from hasys.ocf.exit_codes import ExitCode
from hasys.ocf.metadata import Metadata
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import process
from hasys.resources.application.cgroup import REPLICAS_DIR, Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.ocf import processes
from hasys.resources.ocf.actions import ActionResult, ActionRunner
from hasys.resources.ocf.instance_record import InstanceRecord, build_stop_error, encode_resource
from hasys.resources.ocf.pending_stops import build_detached_paths, suggest_manual_stop
from hasys.resources.ocf_promotable import commands, mysql
from hasys.resources.ocf_promotable.command_server import CommandServer
from hasys.resources.ocf_promotable.commands import Call, Mode, Response
from hasys.resources.ocf_promotable.meta_attributes import clone_attributes, notification_attributes, resource_lists
from hasys.resources.ocf_promotable.shared_state import GroupState, Sender, SharedState
from hasys.util import stop_markers
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RECORD_GROUP = "ocf.instances"
"""The directory of the instances among the runtime records. It outlasts each release of a group."""
COMMAND_TIMEOUT_SECONDS = 5.0
"""The time that a command waits for the store before it fails."""
_NOT_PROMOTED_CODES = (ExitCode.SUCCESS, ExitCode.NOT_RUNNING)
"""The results of ``stop`` and ``monitor`` that rule out a promoted instance."""


@dataclass(frozen=True, slots=True)
class NodeServices:
    """The parts of the agent on which the instances depend."""

    node: str
    base_cgroup: Cgroup
    records: RuntimeRecords
    outputs: OutputFiles
    data_directory: Path
    server: CommandServer
    tasks: TaskGroup
    send: Sender
    get_group: Callable[[pb.OcfResource], GroupState]
    report_status: Callable[[Ref, str, str], None]
    """Report the state of an instance, with a message."""
    record_event: Callable[[str, Ref, int, str], None]
    quarantine: Quarantine


@dataclass(frozen=True, slots=True)
class LocalRecord:
    """What the next agent must know about an instance. A reboot erases it."""

    uid: str = ""
    manifest: str = ""
    """The resource with which the instance was started. Empty if hasys has left nothing to stop."""
    is_running: bool = False
    """Whether the start succeeded, and the instance has not been seen stopped since."""
    has_processes: bool = False
    is_fenceable: bool = False
    """Whether the processes are in the cgroup that a fence kills, so that the instance may be promoted."""
    handled: int = 0
    """The last notification whose action has begun, or for ``post-demote`` has ended. No other one may be repeated."""
    followed_term: int = 0
    """The term of the primary to which a MariaDB or MySQL server was pointed."""
    received: str = ""
    """The latest GTIDs that a MariaDB server is known to have received. It forgets them with its relay log."""

    @property
    def needs_demotion(self) -> bool:
        """Whether the instance may be promoted, and only an action can end that."""
        return self.is_fenceable and not self.has_processes

    @property
    def resource(self) -> pb.OcfResource:
        resource = InstanceRecord(self.manifest, 0.0).resource
        resource.metadata.uid = self.uid
        return resource


def parse_local_record(raw: Mapping[str, object] | None) -> LocalRecord:
    names = {field.name for field in fields(LocalRecord)}
    return LocalRecord(**{name: value for name, value in (raw or {}).items() if name in names})  # type: ignore[arg-type]


class PromotableService:
    """Runs one action at a time, and answers the commands that the action calls."""

    def __init__(self, services: NodeServices, resource: pb.OcfResource, state: SharedState) -> None:
        group, name = resource.metadata.group, resource.metadata.name
        self.resource = resource
        """The latest version of the resource. A running instance keeps the parameters with which it was started."""
        self.ref = Ref(KIND.name, group, name)
        self.local = LocalRecord()
        self.is_withdrawn = False
        """Whether the resource was deleted or this node has left the group, so that commands change nothing."""
        self.ballot = ""
        """A digest of the attributes that the last action in the mode ``BALLOT`` has set."""
        self._services, self._state = services, state
        base = services.base_cgroup
        self._paths = build_detached_paths(
            services.node, group, name, "instance", base, services.records, services.outputs
        )
        self.fenced_cgroup = self._paths.cgroup
        self._unfenced_cgroup = Cgroup(base.path / REPLICAS_DIR / group / name)
        self.marker = services.records.directory / RECORD_GROUP / f"{self._record_name}.promoted"
        """The file that keeps the guard from releasing the group while :attr:`LocalRecord.needs_demotion` is set."""
        self._requested_marker = Path(f"{self.marker}{stop_markers.REQUEST_SUFFIX}")
        self._runner = ActionRunner(resource, self._paths)
        self._lock = anyio.Lock()
        self._ballot_attributes: dict[str, str] = {}
        self._reported_commands: set[str] = set()

    # ------------------------------------------------------------ the local record
    def load_record(self) -> None:
        """Read what an earlier agent has recorded."""
        record = parse_local_record(self._services.records.read(RECORD_GROUP, self._record_name))
        self.local = record if record.uid == self.resource.metadata.uid else LocalRecord()
        self._remove_obsolete_marker()

    def update_record(self, **changes: object) -> None:
        """Change the local record. Raise ``TemporaryError`` if it cannot be written."""
        record = replace(self.local, uid=self.resource.metadata.uid, **changes)  # type: ignore[arg-type]
        try:
            if record.needs_demotion and not self.local.needs_demotion:
                self.marker.touch()
            self._services.records.write(RECORD_GROUP, self._record_name, asdict(record))
        except OSError as error:
            raise TemporaryError(f"{self._services.records.directory}: {error.strerror}") from None
        self.local = record
        self._remove_obsolete_marker()
        self._state.wake()

    def delete_record(self) -> None:
        self._services.records.delete(RECORD_GROUP, self._record_name)
        self.local = LocalRecord()
        self._remove_obsolete_marker()

    def _remove_obsolete_marker(self) -> None:
        if not self.local.needs_demotion:
            for path in (self.marker, self._requested_marker):  # This order allows for a concurrent rename.
                path.unlink(missing_ok=True)

    @property
    def is_demotion_requested(self) -> bool:
        """Whether a fence waits for the demotion of an instance without processes."""
        return self._requested_marker.exists()

    @property
    def _record_name(self) -> str:
        return f"{self.ref.group}.{self.ref.name}"

    @property
    def has_old_parameters(self) -> bool:
        """Whether the instance runs with other parameters than those in the spec."""
        old, new = self._effective_resource().spec, self.resource.spec
        return (old.parameters, old.secret_file, old.instance) != (new.parameters, new.secret_file, new.instance)

    def _effective_resource(self) -> pb.OcfResource:
        """Return the latest resource with the parameters that the instance was started with."""
        resource = pb.OcfResource(metadata=self.resource.metadata, spec=self.resource.spec)
        if self.local.manifest:
            started = self.local.resource.spec
            resource.spec.parameters.clear()
            resource.spec.parameters.update(started.parameters)
            resource.spec.secret_file, resource.spec.instance = started.secret_file, started.instance
        return resource

    # ------------------------------------------------------------ actions
    async def load_metadata(self) -> Metadata:
        """Return the agent's metadata. Raise ``HasysError`` if the agent cannot run here."""
        return self._runner.metadata or await self._runner.load()

    async def load_parameters(self) -> dict[str, str]:
        """Return the parameters as the agent sees them, with their defaults and secrets."""
        defaults = {entry.name: entry.default for entry in (await self._runner.load()).parameters if entry.default}
        return {**defaults, **self._effective_resource().spec.parameters, **self._runner.secrets}

    @property
    def is_semisynchronous(self) -> bool:
        """Whether a commit is acknowledged once the primary's disk and any one Standby have it."""
        return is_semisynchronous(self.resource.spec.agent)

    async def create_client(self) -> mysql.Client:
        return mysql.Client(await self.load_parameters())

    async def validate(self) -> None:
        """Raise ``HasysError`` unless the agent is promotable and the secrets can be read.

        The parameters are left to the agent, because its metadata must not prevent a start that it would perform.
        """
        if not (await ActionRunner(self.resource, self._paths).load(needs_secrets=True)).is_promotable:
            agent = self.resource.spec.agent
            raise PermanentError(msg("promotable.agent_not_promotable", t"{agent} has no promote action"))

    async def timeout_of(self, action: str) -> float:
        return action_timeout(self.resource.spec, await self.load_metadata(), action)

    async def monitor_interval(self) -> float:
        role = "promoted" if self.local.is_fenceable else "unpromoted"
        return monitor_interval(self.resource.spec, await self.load_metadata(), role=role)

    async def monitor(self, mode: Mode = Mode.NORMAL, meta: Mapping[str, str] | None = None) -> ActionResult:
        """Run a recurring monitor action."""
        return await self.run("monitor", mode=mode, meta=meta, interval=await self.monitor_interval())

    async def notify(self, notification: pb.PromotionNotification) -> ActionResult:
        """Run the notify action, if the agent has one."""
        if not (await self.load_metadata()).supports("notify"):
            return ActionResult("notify", 0, 0.0)
        meta = notification_attributes(self._state.value, self._services.get_group(self.resource), notification)
        return await self.run("notify", meta=meta)

    async def run(
        self, action: str, *, mode: Mode = Mode.NORMAL, meta: Mapping[str, str] | None = None, interval: float = 0.0
    ) -> ActionResult:
        """Run an action. Raise ``HasysError`` if it cannot be started."""
        services, spec = self._services, self.resource.spec
        await services.server.ensure_listening()
        async with self._lock:
            group = services.get_group(self.resource)
            attributes = {**clone_attributes(self._state.value, group, services.node, action), **(meta or {})}
            attributes |= resource_lists(attributes, group, instance_name(self._effective_resource()))
            environment = {f"OCF_RESKEY_{META_PREFIX}{name}": value for name, value in attributes.items()}
            environment |= services.server.environment(f"{self.resource.metadata.uid} {mode.name}")
            self._runner.resource, self._ballot_attributes = self._effective_resource(), {}
            if action == "start" and mysql.is_mysql(spec.agent) and self._state.record.primary == services.node:
                environment |= await self._keep_binary_log()
            began = anyio.current_time()
            result = await self._runner.run(
                action,
                interval=interval,
                check_level=spec.check_level if interval and spec.HasField("check_level") else None,
                extra_environment=environment,
                service_cgroup=None if action in ("monitor", "stop") else self.cgroup,
            )
            if action != "monitor":
                kind = "-".join(attributes.get(f"notify_{name}", "") for name in ("type", "operation")).strip("-")
                took = anyio.current_time() - began
                log.info("%s/%s: %s, in %.1f s", self.ref.group, self.ref.name, f"{kind} {result.cause}".strip(), took)
            if mode is Mode.BALLOT:
                written = sorted(self._ballot_attributes.items())
                self.ballot = hashlib.sha256(repr(written).encode()).hexdigest()[:16] if written else ""
            return result

    async def _keep_binary_log(self) -> dict[str, str]:
        """Return the variables for the start of a server whose last commits may exist nowhere else."""
        options = mysql.primary_start_options(self.resource.spec.agent)
        log.info("%s/%s: the last primary starts with %s", self.ref.group, self.ref.name, options)
        configured = (await self.load_parameters()).get("additional_parameters", "")
        return {"OCF_RESKEY_additional_parameters": f"{configured.strip()} {options}"}

    async def execute_command(self, mode: Mode, argv: Sequence[str]) -> Response:
        """Execute a Pacemaker command for an action."""
        group, resource = self._services.get_group(self.resource), self._runner.resource
        response = Response(commands.NOT_CONNECTED, error="the store of hasys is not available")

        def execute(state: pb.Promotion) -> None:
            nonlocal response
            if mode is Mode.READ_ONLY or self.is_withdrawn:
                state = pb.Promotion.FromString(state.SerializeToString())
            node = self._services.node
            nodes = group.nodes if node in group.nodes else (*group.nodes, node)
            call = Call(state, instance_name(resource), resource.spec.agent, node, nodes, group.lost_nodes, mode)
            response = call.execute(argv)
            self._ballot_attributes.update([call.written] if call.written else [])

        unavailable = response
        try:
            with anyio.move_on_after(COMMAND_TIMEOUT_SECONDS) as scope:
                await self._state.change(execute)
        except HasysError as error:
            self._report_command(argv[0], str(error))
            return Response(1, error=str(error))
        if response.status == commands.UNSUPPORTED:
            self._report_command(argv[0], response.error)
        return unavailable if scope.cancelled_caught else response

    def _report_command(self, command: str, error: str) -> None:
        """Record the first failure of each command, since agents often discard the error."""
        if command in commands.COMMANDS and command not in self._reported_commands:
            self._reported_commands.add(command)
            self._services.record_event("AgentCommandRefused", self.ref, 0, f"{command}: {error}")

    # ------------------------------------------------------------ processes
    @property
    def cgroup(self) -> Cgroup:
        return self.fenced_cgroup if self.local.is_fenceable else self._unfenced_cgroup

    @property
    def has_lost_processes(self) -> bool:
        """Whether the instance had processes, and all of them have exited."""
        return self.local.has_processes and not (
            self.fenced_cgroup.is_populated() or self._unfenced_cgroup.is_populated()
        )

    def begin(self) -> None:
        """Record that hasys is responsible for the instance from now on, with the parameters in the spec."""
        manifest = encode_resource(self.resource)
        self.update_record(manifest=manifest, is_running=False, has_processes=False, followed_term=0, received="")

    async def collect_processes(self) -> None:
        """Move the processes that ``su`` has put into a login session into the instance's cgroup.

        Raise ``PermanentError`` if a systemd unit owns one of them, because a fence would not reach it.
        """
        metadata, resource = await self.load_metadata(), self._effective_resource()
        async with self._lock:
            try:
                foreign = await to_thread.run_sync(processes.move_into_cgroup, resource, metadata, self.cgroup)
            except OSError as error:
                raise TemporaryError(f"{self.cgroup.path}: {error.strerror}") from None
            has_processes = self.cgroup.is_populated()
        if foreign:
            raise PermanentError(
                msg(
                    "promotable.foreign_process",
                    "process {pid} belongs to {cgroup}, where a fence would not kill it; stop and disable that service",
                    pid=foreign[0][0],
                    cgroup=foreign[0][1],
                )
            )
        self.update_record(has_processes=has_processes)

    async def set_fenceable(self, *, is_fenceable: bool) -> None:
        """Move the processes into the cgroup that a fence kills, or out of it. Raise ``TemporaryError`` on failure."""
        async with self._lock:
            if is_fenceable:
                self.update_record(is_fenceable=True)
                _move_processes(self._unfenced_cgroup, self.fenced_cgroup)
            else:
                _move_processes(self.fenced_cgroup, self._unfenced_cgroup)
                self.update_record(is_fenceable=False)

    async def kill(self) -> None:
        """Kill the processes, and record that the instance is not running. The stop action has yet to clean up."""
        self.update_record(is_running=False)
        pids = self.fenced_cgroup.pids() + self._unfenced_cgroup.pids()
        await self.fenced_cgroup.destroy()
        await self._unfenced_cgroup.destroy()
        await process.wait_until_reaped(pids)

    async def stop(self) -> None:
        """Run the stop action, and kill what it leaves. Raise ``TemporaryError`` if the instance may stay promoted."""
        self.update_record(is_running=False)
        try:
            cause = await (self._demote_and_stop() if self.local.needs_demotion else self._run_stop_action())
        except HasysError as error:  # The agent was uninstalled, for example.
            cause = error.args[0]
        await self.kill()
        if cause and self.local.needs_demotion and stop_markers.has_marker(str(self.marker)):
            path = self._requested_marker if self.is_demotion_requested else self.marker
            raise TemporaryError(suggest_manual_stop(build_stop_error(cause), path))
        self.update_record(manifest="", has_processes=False, is_fenceable=False)

    async def _run_stop_action(self) -> str:
        """Return why the stop action has failed, or ""."""
        result = await self.run("stop")
        return "" if result.code in _NOT_PROMOTED_CODES else result.cause

    async def _demote_and_stop(self) -> str:
        """Return why the instance may still be promoted, or ""."""
        await self.run("demote")
        cause = await self._run_stop_action()
        return cause if cause and (await self.run("monitor")).code not in _NOT_PROMOTED_CODES else ""

    def abandon(self) -> None:
        """Leave the processes running outside the cgroups of hasys, for another cluster manager."""
        for cgroup in (self.fenced_cgroup, self._unfenced_cgroup):
            _move_processes(cgroup, Cgroup(self._services.base_cgroup.path.parent))
            cgroup.remove()
        self.delete_record()


def _move_processes(source: Cgroup, target: Cgroup) -> None:
    """Move every process, including those that are forked meanwhile."""
    target.create()
    for _ in range(MAX_KILL_PASSES):
        if not (pids := source.pids()):
            return
        for pid in pids:
            try:
                target.procs_file.write_text(str(pid))
            except ProcessLookupError:
                continue
            except OSError as error:
                raise TemporaryError(f"{target.procs_file}: {error.strerror}") from None
    raise TemporaryError(msg("promotable.processes_remain", t"cannot move all processes from {source.path}"))
