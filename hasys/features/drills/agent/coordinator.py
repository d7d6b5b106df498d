"""Coordinate a drill on this node: clone the groups' data, run their resources, and discard everything.

The work is done by separate processes (see :mod:`hasys.features.drills.sandbox`). When a group really starts on this
node, they are killed immediately and the start does not wait for them. The directories are listed in a file before they
are cloned, so that the next agent can clean up if this one is killed.
"""

import json
import logging
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import Process

from hasys.api.schema.kinds import kind_name, unwrap_resource, wrap
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration, event_time, seconds
from hasys.config.state import records
from hasys.directories.paths import DRILL_CLONE
from hasys.features.drills.agent.backups import STEP_KIND, FindSnapshot, restore_backup
from hasys.features.drills.sandbox import agent_messages
from hasys.features.drills.sandbox.agent_messages import ClonePass
from hasys.features.drills.sandbox.clients import SandboxRecord
from hasys.linux import procfs
from hasys.model.coded_messages import concat, msg
from hasys.model.drill_options import SNAPSHOT_ID, DrillInconclusive, DrillOptions
from hasys.model.errors import HasysError, Refused
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.model.snapshots import unknown_snapshot
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.reconciler.replicas.interfaces import ReplicaChangedDuringFreeze
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.deadline import Deadline, DiskProbe, ProgressProbe
from hasys.resources.drill_behavior import drill_obstacle, drill_settings
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.postgresql.replica import PostgresReplica
lazy from hasys.resources.postgresql.standby_backup_session import BaseBackup

log = logging.getLogger(__name__)

DIRECTORY_NAME = "drill"
"""The name of the drill's cgroup, and of its directory below the node's run directory."""
FROZEN_PASSES = (ClonePass.BUSY, ClonePass.ALL) * 4
"""The final pass of each attempt to clone directories. One kind suits many files, and the other scattered changes."""
CLEANUP_RETRY_SECONDS = 0.5, 5.0
"""The delays between attempts to remove clones. Clones that remain use disk space until the next drill."""
DEFAULT_LIMIT_SECONDS = 1800.0
"""The only timeout that progress extends. With any other, a user may test the time of a recovery."""
_LOW_IO_PRIORITY = ("ionice", "-c", "2", "-n", "7", "-t")
"""A command prefix that gives other processes priority on the disk."""


@dataclass
class Drill:
    """The state of one drill, from its preliminary checks to its end."""

    groups: Sequence[str]
    objects: Sequence[pb.Object]
    directories: dict[str, str]
    """Maps the path of each replicated directory to its group."""
    report: pb.DrillReport
    clones: list[str] = field(default_factory=list)
    """All directories that are cloned."""
    restored: list[pb.PostgreSQL] = field(default_factory=list)
    """The databases that start from a backup instead of a clone."""
    restored_groups: list[pb.Group] = field(default_factory=list)
    """The groups whose directories start from a backup."""
    options: DrillOptions = field(default_factory=DrillOptions)
    on_kept: Callable[[pb.DrillReport, SandboxRecord], None] | None = None
    limit: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    """Expires at the timeout, or at the end of the time for which the sandbox is kept."""
    stopped_groups: Sequence[str] = ()
    """The groups that were already stopped when the drill began."""
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    abort_reason: str = ""
    """The reason why the drill was aborted, or ""."""


class DrillCoordinator:
    """Runs drills on this node, one at a time."""

    def __init__(
        self,
        node: str,
        base_cgroup: Cgroup,
        cache: ObjectCache,
        freeze: Callable[[str], AbstractAsyncContextManager[float]],
        open_replica: Callable[[pb.PostgreSQL], Awaitable[PostgresReplica]],
        run_dir: Path,
        data_dir: Path,
        load_backups: Callable[[], Awaitable[FindSnapshot]] | None = None,
        clone: Callable[[Mapping[str, str]], Awaitable[float | None]] | None = None,
    ) -> None:
        """Create the coordinator.

        ``freeze`` returns a context in which this node's replica of a group's directories does not change, and which
        yields the age of the data. ``open_replica`` returns this node's replica of a database. ``clone`` clones
        directories and returns that age, or None if their changes cannot be recorded.
        """
        self._node, self._cache, self._freeze, self._open_replica = node, cache, freeze, open_replica
        self._cgroup = Cgroup(base_cgroup.path / DIRECTORY_NAME)
        self._directory = run_dir / DIRECTORY_NAME
        self._clone = clone
        self._clone_list = data_dir / "drill.json"
        self._interrupted_message = msg(
            "agent.drill_killed", t"the drill was interrupted because its processes on {node} were terminated"
        )
        self._load_backups = load_backups
        self._lock = anyio.Lock()
        self.explain_postponed: Callable[[str], Awaitable[str]] | None = None
        """Returns why a group's packages on this node do not suit its data yet. A drill runs no package script."""
        self._running: Drill | None = None
        self._ready = anyio.Event()
        self.progress = 0
        """Rises whenever the restore of a backup makes progress, which begins the drill's timeout again."""

    # ------------------------------------------------------------ public interface
    def abort_for_group_start(self, group: str) -> None:
        """Abort any running drill because ``group`` is starting on this node. This does not block."""
        self._abort(msg("agent.drill_preempted", t"the drill was aborted because {group} is starting on {self._node}"))

    def abort_if_released(self, name: str) -> None:
        """Abort a drill of a group that is deleted or stopped, after which its metadata and clones may be removed."""
        if self._running is not None and name in self._running.groups and self._cache.synced:
            group = self._cache.groups.get(name)
            if group is None or group.metadata.HasField("deleting"):
                self._abort(msg("agent.drill_group_missing", t"group {name} does not exist"))
            elif group.status.assignment.stopped and name not in self._running.stopped_groups:
                self._abort(
                    msg("agent.drill_group_stopped", "the drill was aborted because {group} was stopped", group=name)
                )

    async def cancel(self, groups: Iterable[str]) -> None:
        """Abort a drill that includes one of the groups, and wait until its data is removed."""
        if self._running is not None and set(groups) & set(self._running.groups):
            self._abort(msg("agent.drill_cancelled", "the drill was cancelled"))
            async with self._lock:
                pass

    def _abort(self, reason: str) -> None:
        if (running := self._running) is not None and not running.abort_reason:
            running.abort_reason = reason
            self._cgroup.kill()
            running.scope.cancel()

    async def run(
        self,
        groups: Sequence[str],
        timeout: float,
        from_backup: bool = False,
        options: DrillOptions | None = None,
        on_kept: Callable[[pb.DrillReport, SandboxRecord], None] | None = None,
    ) -> pb.DrillReport:
        """Run a drill to completion, clean up after it, and return its report.

        With ``from_backup``, all data that has backups starts from the latest one, or from the one that ``options``
        select. If they keep the sandbox, ``on_kept`` receives the report, and this call lasts until the sandbox ends.

        Raises ``Refused`` if the drill cannot run, and ``DrillInconclusive`` if it ended for a reason unrelated to the
        groups.
        """
        if self._running is not None and self._running.options.keep_seconds:
            raise Refused(
                msg(
                    "agent.drill_sandbox_busy",
                    "a drill keeps its sandbox on {node}; 'hasys status' shows its group, and 'hasys doctor drill "
                    "GROUP --cancel' ends it",
                    node=self._node,
                )
            )
        if self._lock.locked():
            raise Refused(msg("agent.drill_busy", t"another drill is running on {self._node}"))
        async with self._lock:
            drill, result = self._prepare(groups), pb.DrillReport()
            drill.options, drill.on_kept = options or DrillOptions(), on_kept
            if from_backup:
                _select_backups(drill, self._cache.groups)
            self._running = drill
            try:
                with drill.scope:
                    for group in () if from_backup or drill.options.keep_seconds else groups:
                        if self.explain_postponed and (reason := await self.explain_postponed(group)):
                            raise Refused(reason)
                    result = await self._run_with_timeout(drill, timeout)
            except anyio.BrokenResourceError as e:
                raise DrillInconclusive(drill.abort_reason or self._interrupted_message) from e
            except (HasysError, OSError) as e:
                raise DrillInconclusive(drill.abort_reason or str(e)) from e
            finally:
                self._running = None
                with anyio.CancelScope(shield=True):
                    await self._ready.wait()
                    await self.clean_up()
            if drill.scope.cancel_called:
                raise DrillInconclusive(drill.abort_reason)
            return result

    async def start(self) -> None:
        """Remove what a previous agent left behind. Drills wait for this, or their clones would be removed too."""
        try:
            await self.clean_up()
        finally:
            self._ready.set()

    async def clean_up(self) -> None:
        """Remove the processes and clones of the last drill, whether this agent or a previous one ran it."""
        with suppress(HasysError):
            await self._cgroup.destroy()
        try:
            paths = await to_thread.run_sync(records.read, self._clone_list, json.loads, records.IfRemoved.ACCEPT)
        except records.Damaged:
            paths = []
        if paths is None:
            return
        try:
            for pause in (*CLEANUP_RETRY_SECONDS, None):
                async with self._spawn("remove", paths) as process:
                    exit_status = await process.wait()
                if not exit_status:
                    break
                if pause is None:
                    raise OSError(f"exit status {exit_status}")
                await anyio.sleep(pause)
            await to_thread.run_sync(records.remove, self._clone_list)
        except OSError as e:
            log.warning("cannot remove the drill's clones in %s: %s", ", ".join(paths), e)

    # ------------------------------------------------------------ preparation
    def _prepare(self, groups: Sequence[str]) -> Drill:
        """Check the groups and collect their objects. Raises ``Refused`` if they cannot be drilled here."""
        if not self._cache.synced:
            raise Refused(
                msg("agent.drill_cache_not_synced", t"{self._node} has not received the groups from the store yet")
            )
        objects: list[pb.Object] = []
        directories: dict[str, str] = {}
        groups = self._groups_with_dependencies(groups)
        for name in groups:
            self._require_drillable_group(name)
            for member in self._cache.resources(name).values():
                objects.append(wrap(member))
                if isinstance(member, pb.ReplicatedDirectory):
                    directories[member.spec.path] = name
            objects += map(wrap, self._cache.monitors(name).values())
        stopped = [name for name in groups if self._cache.groups[name].status.assignment.stopped]
        return Drill(
            groups, objects, directories, pb.DrillReport(groups=groups, node=self._node), stopped_groups=stopped
        )

    def _groups_with_dependencies(self, groups: Iterable[str]) -> Sequence[str]:
        """Return the groups and their dependencies in start order.

        Farms are omitted because they are never drilled and already run on this node.
        """
        ordered: dict[str, None] = {}

        def visit(name: str) -> None:
            group = self._cache.groups.get(name)
            for other in group.spec.needs if group is not None else ():
                needed = self._cache.groups.get(other)
                if other not in ordered and needed is not None and needed.spec.mode != pb.GroupSpec.Farm:
                    visit(other)
            ordered[name] = None

        for name in groups:
            if name not in ordered:
                visit(name)
        return tuple(ordered)

    def _require_drillable_group(self, name: str) -> None:
        """Raise ``Refused`` if the group cannot be drilled on this node."""
        group = self._cache.groups.get(name)
        if group is None:
            raise Refused(msg("agent.drill_group_missing", t"group {name} does not exist"))
        if group.spec.mode == pb.GroupSpec.Farm:
            raise Refused(
                msg("agent.drill_farm", t"cannot drill {name}: it is a farm, which already runs on all of its nodes")
            )
        if self._node not in [node.name for node in group.spec.nodes]:
            raise Refused(msg("agent.drill_foreign_node", t"{self._node} is not a node of group {name}"))
        if self._node in (group.status.assignment.node, group.status.assignment.previous_node):
            raise Refused(
                msg(
                    "agent.drill_on_active",
                    t"{name} is on {self._node}; run the drill on a node that does not hold the group",
                )
            )
        for resource in self._cache.resources(name).values():
            if obstacle := drill_obstacle(resource):
                raise Refused(
                    msg(
                        "agent.drill_obstacle",
                        "cannot drill {group} because of {kind} {resource_name}: {reason}",
                        group=name,
                        kind=kind_name(resource),
                        resource_name=resource.metadata.name,
                        reason=obstacle,
                    )
                )

    # ------------------------------------------------------------ execution
    async def _run_with_timeout(self, drill: Drill, timeout: float) -> pb.DrillReport:
        """Run the drill and return its report. Raises :class:`HasysError` or ``OSError`` if it is inconclusive."""
        drill.limit.deadline = anyio.current_time() + timeout
        with drill.limit:
            async with AsyncExitStack() as stack:
                if (restored := await self._restore_backups(drill, timeout, stack)) is not None:
                    await self._execute(drill, restored)
        timed_out = drill.limit.cancelled_caught
        if timed_out and not drill.report.HasField("began"):
            raise Refused(
                msg("agent.drill_clone_timeout", "cloning the data timed out after {seconds:g} s", seconds=timeout)
            )
        trouble = (
            msg("agent.drill_timeout", "timed out after {seconds:g} s", seconds=timeout)
            if timed_out
            else _describe_failure(drill.report)
        )
        set_reported_prose(drill.report, trouble=trouble)
        return drill.report

    async def _restore_backups(self, drill: Drill, timeout: float, stack: AsyncExitStack) -> dict[str, str] | None:
        """Return the restored directory that replaces each directory of a replica, or None if a restore has failed."""
        await self._ready.wait()
        restored: dict[str, str] = {}
        if drill.restored or drill.restored_groups:  # A restore that stalls fails the drill.
            drill.report.began.CopyFrom(event_time())
        if drill.restored_groups:
            async with self._extending(drill, timeout, DiskProbe(self._cgroup)):
                if not await self._restore_snapshots(drill):
                    return None
        time = "" if drill.options.time is None else datetime.fromtimestamp(drill.options.time, UTC).isoformat()
        target = RecoveryTarget(time, backup=drill.options.backup)
        for database in drill.restored:
            records = self._cache.groups[database.metadata.group].status.copies
            record = records.get(database.metadata.name, pb.Copies())
            replica = await self._open_replica(database)
            async with self._extending(drill, timeout, replica.drill_restorer.create_probe()):
                directories = await restore_backup(database, replica, record, target, drill.report, stack)
            if directories is None:
                return None
            restored |= {str(path): str(source) for path, source in directories.items()}
        return restored

    def _extending(self, drill: Drill, timeout: float, probe: ProgressProbe) -> Deadline:
        """Return a context in which the drill's timeout begins again at each progress that ``probe`` finds."""

        def extend(_: str) -> None:
            drill.limit.deadline = anyio.current_time() + timeout
            self.progress += 1

        return Deadline(timeout, probe if timeout == DEFAULT_LIMIT_SECONDS else None, extend)

    async def _restore_snapshots(self, drill: Drill) -> bool:
        """Restore directories into the places of their clones, and return whether that succeeded.

        An ID names a snapshot of the last group, which needs the others. Its time then applies to all other data.
        """
        assert self._load_backups is not None
        find_snapshot = await self._load_backups()
        for group in reversed(drill.restored_groups):
            time, backup = drill.options.time, drill.options.backup
            backup_id = backup if SNAPSHOT_ID.fullmatch(backup) else ""
            restore = await find_snapshot(group, backup_id, time, drill.report, self._cgroup.path)
            if restore is None:
                return False
            if backup_id:
                drill.options = replace(drill.options, backup="", time=time or restore.snapshot.time)
            paths = [path for path, owner in drill.directories.items() if owner == group.metadata.name]
            sizes = {path: restore.snapshot.directory_bytes.get(path, 0) for path in paths}
            await self._list_clones(drill, paths)
            async with self._spawn("stage", paths, "--sizes", json.dumps(sizes)) as process:
                messages = _read_messages(process)
                if await anext(messages, None) is None:
                    raise Refused(self._interrupted_message)
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(self._abort_at_exit, messages)
                    await restore.run(paths, time)
                    tasks.cancel_scope.cancel()
            if restore.step.outcome != agent_messages.Outcome.OK:
                return False
        return True

    async def _abort_at_exit(self, messages: AsyncIterator[agent_messages.DrillMessage]) -> None:
        try:
            await anext(messages, None)
        except HasysError as e:
            self._abort(str(e))
        self._abort(self._interrupted_message)

    async def _list_clones(self, drill: Drill, paths: Iterable[str]) -> None:
        drill.clones += paths
        await to_thread.run_sync(ensure_private_directory, self._clone_list.parent)
        await to_thread.run_sync(records.write, self._clone_list, json.dumps(drill.clones).encode())

    async def _execute(self, drill: Drill, restored: Mapping[str, str]) -> None:
        """Clone the other data, run the resources in the sandbox, and fill in the drill's report."""
        databases = [
            (await self._open_replica(item.postgresql)).base_backup
            for item in drill.objects
            if item.HasField("postgresql") and item.postgresql not in drill.restored
        ]
        database_paths = [await database.directories() for database in databases]
        directories = {path: group for path, group in drill.directories.items() if path not in drill.clones}
        if directories or databases:
            await self._list_clones(drill, [*directories, *(path for paths in database_paths for path in paths)])
            ages = [await self._clone_directories(directories)] if directories else []
            ages += [await self._clone_database(*item) for item in zip(databases, database_paths, strict=True)]
            drill.report.data_age.CopyFrom(duration(round(max(*ages, seconds(drill.report.data_age)), 1)))
        if not drill.report.HasField("began"):
            drill.report.began.CopyFrom(event_time())
        objects = api_pb2.ListResponse(objects=drill.objects).SerializeToString()
        systemd_flag = ["--systemd"] if any(item.HasField("systemd_unit") for item in drill.objects) else []
        arguments = ("--node", self._node, "--groups", ",".join(drill.groups), *systemd_flag)
        arguments += ("--restored", json.dumps(restored)) if restored else ()
        resources = filter(None, map(unwrap_resource, drill.objects))
        arguments += ("--kvm",) if any(drill_settings(resource).kvm for resource in resources) else ()
        arguments += ("--keep",) if drill.options.keep_seconds else ()
        async with self._spawn("play", drill.clones, *arguments) as process:
            assert process.stdin is not None
            await process.stdin.send(b"%d\n%s" % (len(objects), objects))
            async for message in _read_messages(process):
                if isinstance(message, agent_messages.Step):
                    drill.report.steps.append(_to_proto_step(message))
                elif isinstance(message, agent_messages.Finished):
                    drill.report.took.CopyFrom(duration(round(message.took, 3)))
                    if drill.options.keep_seconds:
                        self._keep(drill, process.pid)
        if not drill.report.HasField("took") or drill.options.keep_seconds:
            raise Refused(self._interrupted_message)

    def _keep(self, drill: Drill, supervisor: int) -> None:
        """Let the sandbox run on, even after a failure: the database may be up although a later step is not."""
        assert drill.on_kept is not None
        drill.limit.deadline = anyio.current_time() + drill.options.keep_seconds
        report = pb.DrillReport()
        report.CopyFrom(drill.report)
        set_reported_prose(report, trouble=_describe_failure(report))
        for pid in procfs.process_tree(supervisor)[1:2]:
            record = SandboxRecord(tuple(drill.groups), pid, procfs.started_at(pid) or 0, str(self._cgroup.path))
            drill.on_kept(report, record)

    async def _clone_directories(self, directories: Mapping[str, str]) -> float:
        """Clone replicated directories and return the age of the data in seconds.

        Most files are cloned while they may still change. Only the final pass runs with the replicas frozen.
        """
        if self._clone is not None and (age := await self._clone(directories)) is not None:
            return age
        async with self._spawn("clone", directories) as process:
            run_pass = _make_clone_pass_runner(process)
            await run_pass(ClonePass.ALL)
            error: ReplicaChangedDuringFreeze | None = None
            for frozen_pass in FROZEN_PASSES:
                await run_pass(ClonePass.ALL)
                self._restore_priority(process)  # From now on the primary waits for it.
                try:
                    async with AsyncExitStack() as freezes:
                        ages = [
                            await freezes.enter_async_context(self._freeze(group))
                            for group in sorted(set(directories.values()))
                        ]
                        await run_pass(frozen_pass)
                except ReplicaChangedDuringFreeze as e:
                    error = e
                else:
                    if not await run_pass(ClonePass.VERIFY):
                        return max(ages)
        raise Refused(
            msg(
                "agent.drill_files_changing",
                t"the files change faster than they can be cloned ({error}); retry when the load is lower",
            )
        )

    def _restore_priority(self, process: Process) -> None:
        """Give a drill process an ordinary share of the CPU until it exits. The next one lowers the weight again."""
        os.setpriority(os.PRIO_PROCESS, process.pid, 0)
        with suppress(OSError):  # The controller is not enabled.
            (self._cgroup.path / "cpu.weight").write_text("100")

    async def _clone_database(self, database: BaseBackup, paths: Sequence[str]) -> float:
        """Clone a PostgreSQL replica and return the age of the data in seconds.

        No freeze is needed, because WAL replay repairs whatever changes during the copy.
        """
        async with self._spawn("clone", paths, "--last", ",".join(database.COPY_LAST)) as process:
            run_pass = _make_clone_pass_runner(process)
            await run_pass(ClonePass.ALL)
            async with database.backup_mode(f"{paths[0]}/{DRILL_CLONE}") as age:
                await run_pass(ClonePass.ALL)
            return age

    @asynccontextmanager
    async def _spawn(self, action: str, directories: Iterable[str], *arguments: str) -> AsyncIterator[Process]:
        """Start a drill process, and kill it when the block exits."""
        locations = ("--cgroup", str(self._cgroup.path), "--folder", str(self._directory))
        command = (
            *_LOW_IO_PRIORITY,
            sys.executable,
            "-P",
            "-m",
            "hasys.features.drills.sandbox",
            action,
            *directories,
            *locations,
            *arguments,
        )
        await to_thread.run_sync(ensure_private_directory, self._directory)
        with anyio.CancelScope(shield=True):
            # The process must have exited before its clones are removed, so it is never abandoned.
            process = await anyio.open_process(command, stdin=subprocess.PIPE, stderr=None)  # noqa: TID251
        try:
            yield process
        finally:
            with anyio.CancelScope(shield=True):
                if process.returncode is None:
                    process.kill()
                await process.wait()
                await process.aclose()


def _select_backups(drill: Drill, groups: Mapping[str, pb.Group]) -> None:
    """Decide which data starts from a backup, and report the rest. Raises ``Refused`` if there are no backups."""
    databases = [item.postgresql for item in drill.objects if item.HasField("postgresql")]
    drill.restored = [database for database in databases if database.spec.HasField("backup")]
    # A snapshot without directories matters only as the name of a time.
    names = {*drill.directories.values(), *(drill.groups[-1:] if SNAPSHOT_ID.fullmatch(drill.options.backup) else ())}
    names = {name for name in names if groups[name].spec.HasField("backup")}
    drill.restored_groups = [groups[name] for name in drill.groups if name in names]
    if not (drill.restored or drill.restored_groups):
        raise Refused(
            msg(
                "agent.drill_no_backups",
                "{names} has no backups; set them up with 'hasys data backup GROUP --repository REPOSITORY'",
                names=", ".join(drill.groups),
            )
        )
    if drill.options.backup and not (drill.restored or SNAPSHOT_ID.fullmatch(drill.options.backup)):
        raise unknown_snapshot(drill.options.backup)
    current = [(name, name) for name in sorted({*drill.directories.values()} - names)]
    current += [(item.metadata.group, item.metadata.name) for item in databases if item not in drill.restored]
    for group, name in current:
        step = drill.report.steps.add(group=group, kind=STEP_KIND, name=name, outcome=agent_messages.Outcome.LEFT_OUT)
        set_reported_prose(step, message=msg("agent.drill_current_data", "no backups; the drill uses the current data"))


def _make_clone_pass_runner(process: Process) -> Callable[[ClonePass], Awaitable[int]]:
    """Return a function that makes a drill's clone process run one pass of copying the replicated directories.

    The function returns the number of changes, or raises ``Refused`` if the pass fails.
    """
    messages = _read_messages(process)

    async def run_pass(kind: ClonePass) -> int:
        assert process.stdin is not None
        await process.stdin.send(f"{kind}\n".encode())
        if not isinstance(reply := await anext(messages, None), agent_messages.Cloned):
            raise Refused(msg("agent.drill_clone_failed", "cannot clone the directories"))
        return reply.files

    return run_pass


async def _read_messages(process: Process) -> AsyncIterator[agent_messages.DrillMessage]:
    """Yield a drill process's messages until it exits. Raises ``Refused`` if the process reports an error."""
    assert process.stdout is not None
    rest = b""
    async for data in process.stdout:
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            message: agent_messages.DrillMessage = dataclass_json.decode(agent_messages.DrillMessage, line)
            if isinstance(message, agent_messages.Failure):
                raise Refused(message.text)
            yield message


def _to_proto_step(step: agent_messages.Step) -> pb.DrillStep:
    result = pb.DrillStep(
        group=step.group, kind=step.kind, name=step.name, outcome=step.outcome, took=duration(step.seconds)
    )
    set_reported_prose(result, message=step.message)
    return result


def _describe_failure(result: pb.DrillReport) -> str:
    """Describe the first step of the drill that failed, or return "" if none did."""
    failed = next((step for step in result.steps if step.outcome == agent_messages.Outcome.FAILED), None)
    if failed is not None:
        return concat(
            f"{failed.group}/{failed.name}",
            ": ",
            get_prose(failed, "message") or msg("agent.drill_step_not_started", "failed to start"),
        )
    return ""
