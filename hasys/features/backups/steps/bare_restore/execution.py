"""Carry out a confirmed plan. After an interruption, the same command continues (:mod:`.stages`)."""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from hasys.api.client import Client
from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.post_apply_state_checks import RESTORE_STAGE_LABEL
from hasys.features.backups.steps.bare_restore import access, databases, stages
from hasys.features.backups.steps.bare_restore.plan import Plan
from hasys.features.backups.steps.bare_restore.sources import GroupSource
from hasys.features.backups.steps.kit import layout
from hasys.features.backups.steps.kit.relations import select_group
from hasys.features.backups.workflow.restores.execution import restore_group
from hasys.features.protect.steps.preparation.blueprint import FILE, list_names
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES
from hasys.features.protect.steps.preparation.steps import list_objects
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from hasys.workflows.installation.modules import PREPARE_TIMEOUT_SECONDS
from hasys.workflows.manifests.apply import apply_manifests
from hasys.workflows.membership.group_nodes import GroupObjects
from hasys.workflows.membership.node_preparation import plan_preparation
from hasys.workflows.node_selection import check_server_requirements
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.tracking import track_command
from hasys.workflows.wait import wait_until_running

START_TIMEOUT_SECONDS = 900.0
"""A database first recovers from the snapshot, as after a power loss."""
_SEARCH_TIMEOUT_SECONDS = 60.0
_SUBJECT, _COMMAND = "cluster.restore", "hasys data restore"


@dataclass(frozen=True, slots=True)
class BareRestore:
    """One attempt to carry out a plan."""

    cluster: Client
    plan: Plan
    on_progress: ProgressCallback
    warn: ProgressCallback

    async def run(self, remedy: str) -> None:
        """``remedy`` is the command line that continues. Raises ``HasysError``."""
        async with track_command(self.cluster, _SUBJECT, _COMMAND, remedy, expiry=pb.UnfinishedCommand.Never):
            pending = self.plan.without_data
            for source in pending:  # All software comes first, because a package may write to any group's directory.
                await self._prepare_nodes(source, is_first=source is pending[0])
            await access.share_repository(self.cluster, self.plan, self.warn)
            for source in pending:
                await access.renew_credentials(self.cluster, self.plan, source)
                await self._restore_data(source)
                self.on_progress(msg("bare_restore.starting", "starting group {group}", group=source.name))
                await self._apply(await self._build_stage(source, stages.SERVICE))
                for line in self._find_old_addresses(source):
                    self.warn(line)
            for source in self.plan.sources:
                await self._finish(source)

    async def _check_not_in_service(self, source: GroupSource) -> None:
        """The prompt, and the installation of the packages, may have taken long."""
        if stages.read_stages(await list_objects(self.plan.config)).get(source.name, stages.DATA) != stages.DATA:
            raise Refused(
                msg(
                    "group_change.changed_meanwhile",
                    "{ref} was changed after the plan was made; run this command again",
                    ref=group_ref(source.name),
                )
            )

    async def _prepare_nodes(self, source: GroupSource, *, is_first: bool) -> None:
        await self._check_not_in_service(source)
        kit, provisioning = source.kit, self.plan.provisioning(source)
        # The earlier groups have done a part of a later group's plan.
        plans = self.plan.node_plans[source.name] if is_first else await provisioning.plan(self.cluster)
        if obstacle := next((line for plan in plans for line in plan.findings.obstacles), ""):
            raise Refused(obstacle)
        if any(plan.has_work for plan in plans) and not (kit.directory / layout.FILES).exists():
            self.on_progress(msg("bare_restore.fetching", "fetching the software of {group}", group=source.name))
            await kit.fetch((layout.FILES, layout.PACKAGES, layout.IMAGES), kit.index.size_bytes)
        await provisioning.run(self.cluster, plans, self.on_progress)
        own = select_group(self.plan.objects, source.name)
        if (group := own[group_ref(source.name)].group).spec.module.name and source.name not in self.plan.stages:
            steps = plan_preparation(GroupObjects(group, [*filter(None, map(unwrap_resource, own.values()))])).steps
            await check_server_requirements(self.cluster, self.plan.nodes, steps, PREPARE_TIMEOUT_SECONDS)

    async def _restore_data(self, source: GroupSource) -> None:
        await self._check_not_in_service(source)
        objects = await self._build_stage(source, stages.DATA)
        if len(objects) == 1:
            return
        await self._apply(objects)
        await self._start(source.name, objects)
        if layouts.directories(objects):
            await restore_group(
                self.cluster,
                source.name,
                source.snapshot.id,
                self.on_progress,
                self.plan.request.time or 0.0,
            )
        for ref in layouts.databases(objects):
            name, time = f"{ref.group}/{ref.name}", self.plan.database_time(source)
            await databases.restore_database(self.cluster, name, time, self.on_progress)

    async def _finish(self, source: GroupSource) -> None:
        """Wait for the service, and resume its backups. What was corrected since an interruption stays."""
        await self._start(source.name, await self._read_stored(source.name))
        settings = source.kit.index.groups[source.name].named_files.values()
        for ref, spec in layouts.databases(source.objects).items():
            if not spec.backup.read_only:
                name = f"{ref.group}/{ref.name}"
                await databases.resume_backups(self.cluster, name, settings, self.on_progress, self.warn)
        stored, final = await self._read_stored(source.name), await self._build_stage(source, stages.DONE)
        group, wanted = stored[key := group_ref(source.name)].group, final[key].group.spec
        group.metadata.labels.pop(RESTORE_STAGE_LABEL, "")
        if wanted.HasField("backup") and group.spec.HasField("backup") and not group.spec.backup.every.seconds:
            group.spec.backup.every.CopyFrom(wanted.backup.every)
        # The references to groups that were restored later were left out until now.
        group.spec.needs[:] = wanted.needs
        if wanted.HasField("placement"):
            group.spec.placement.CopyFrom(wanted.placement)
        monitors = {ref: obj for ref, obj in final.items() if obj.monitor.spec.group.name and ref not in stored}
        await self._apply({key: stored[key], **monitors})

    async def _read_stored(self, group: str) -> Layout:
        return select_group(layouts.layout_of(await list_objects(self.plan.config)), group)

    async def _build_stage(self, source: GroupSource, stage: str) -> Layout:
        existing = [obj.group.metadata.name for obj in (await self.cluster.list("Group")).objects]
        return stages.build_stage(self.plan.objects, source.name, stage, existing)

    async def _apply(self, objects: Layout) -> None:
        async for _ in apply_manifests(self.cluster, Manifests(list(objects.values())), START_TIMEOUT_SECONDS):
            pass

    async def _start(self, group: str, objects: Layout) -> None:
        """An interrupted run can have left the group stopped or failed."""
        status = (await self.cluster.get("Group", group)).group.status
        if status.assignment.stopped or status.phase == "Failed":
            kind = pb.OperationSpec.Start if status.assignment.stopped else pb.OperationSpec.Retry
            await run_operation_or_raise(self.cluster, pb.OperationSpec(type=kind, group=group), START_TIMEOUT_SECONDS)
        await wait_until_running(self.cluster, objects, START_TIMEOUT_SECONDS)

    def _find_old_addresses(self, source: GroupSource) -> Iterator[str]:
        """hasys edits no settings of an application, so it names those that the administrator must edit."""
        own = source.objects
        paths = [entry.path for entry in source.kit.read_blueprint(source.name).entries if entry.type == FILE]
        paths += (spec.path for spec in layouts.directories(own).values())
        searched = b"".join(os.fsencode(path) + b"\0" for path in paths if path.startswith(CONFIG_TREES))
        for old, new in self.plan.moved_addresses.items():
            names = [spec.path for spec in layouts.files(own).values() if old in spec.content]
            grep = ("xargs", "--null", "--no-run-if-empty", "grep", "-rlswFI", "--exclude-dir=.hasys", "--", old)
            with suppress(OSError):
                names += commands.run(
                    grep, stdin=searched, timeout=_SEARCH_TIMEOUT_SECONDS, check=False
                ).stdout.splitlines()
            if names:
                yield msg(
                    "bare_restore.old_address",
                    "replace the old address {address} with {other} in {names}",
                    address=old,
                    other=new,
                    names=list_names(names),
                )
