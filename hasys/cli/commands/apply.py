"""The ``hasys apply`` and ``hasys config delete`` commands."""

import difflib
import os
import shlex
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.group_backups import with_stored_settings
from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.api.schema.manifest import Manifests, load, to_json, to_yaml
from hasys.api.schema.offline_validation import check_offline
from hasys.api.schema.render import dump_yaml, manifest_of
from hasys.cli.cluster_connection import ClusterClient, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import NoClusterConfigured, context_option
from hasys.cli.interrupts import multi_step
from hasys.cli.lazy_group import KubectlFlagsCommand
from hasys.cli.manifest_sources import file_option, read_manifest_files, recursive_option
from hasys.cli.name_completion import group_option
from hasys.cli.object_selection import Selection, complete_selection, parse_targets, raise_if_not_found
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import warn
from hasys.cli.unread_manifests import check_unread_files
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import NotFound, Refused, Unreached
from hasys.util import waiting
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import apply_if_unchanged, apply_manifests, delete_objects, fetch_stored_objects
from hasys.workflows.manifests.deletion_warnings import find_deletion_warnings
from hasys.workflows.manifests.directory_check import check_new_directories
from hasys.workflows.manifests.dropped_settings import DroppedSettings, find_dropped_settings
from hasys.workflows.manifests.ocf_check import check_ocf_resources
from hasys.workflows.manifests.program_check import find_missing_programs
from hasys.workflows.manifests.reservations import find_reserved_disks, release_disks
from hasys.workflows.manifests.warnings import check_node_fencing, find_warnings
from hasys.workflows.tracking import find_interrupted, track_command
from hasys.workflows.wait import wait_until_running

_DROP_DELAY_SECONDS = 5


@click.command(cls=KubectlFlagsCommand)
@click.argument("files", metavar="[FILE|DIR|-]...", nargs=-1, type=click.Path())
@file_option(required=False)
@recursive_option
@click.option(
    "--dry-run", is_flag=True, help="Validate the input and show what would change, without changing anything."
)
@click.option(
    "--offline", is_flag=True,
    help="Only validate the input, without contacting a cluster. --dry-run does this if no cluster is configured.",
)  # fmt: skip
@click.option(
    "--prune",
    is_flag=True,
    help="Delete resources that belong to a group in the input but are not in the input themselves. Refuses if an "
    "unread file below an input directory defines one of them.",
)
@click.option(
    "--base", type=click.Path(exists=True, dir_okay=False), metavar="FILE",
    help="The manifest that you edited, or an empty file for new objects. Change nothing if the stored objects now "
    "differ from it. With --prune, also delete its cluster settings that the input omits.",
)  # fmt: skip
@click.option(
    "--check-programs",
    is_flag=True,
    help="Change nothing if a node lacks a program or OCF agent that a group in the input runs.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not wait before dropping settings that 'hasys protect' recorded.")
@click.option("--wait", is_flag=True, help="Wait until everything in the input is running.")
@timeout_option("60s", "with --wait, and for another group to release an address or disk")
@output_option("text", "json")
@context_option
@multi_step(on_hangup="finish")
def apply(
    files: Sequence[str], names: Sequence[str], dry_run: bool, offline: bool, prune: bool, base: str | None,
    recursive: bool, check_programs: bool, yes: bool, wait: bool, timeout: float, output: str,
) -> None:  # fmt: skip
    """Create or update objects from manifests.

    Either the whole input is accepted or none of it. Prints "KIND/NAME created|configured|unchanged|pruned" for each
    object. If an address or a disk moves from one group to another, the new owner is stored after the previous node has
    released it.

    Each object is replaced as a whole. If that drops settings that 'hasys protect' recorded, the command warns first,
    saves the earlier manifest, and on a terminal waits 5 seconds for Ctrl-C. To change a single setting, use
    'hasys config set'.

    The recommended way to protect a service is 'hasys protect'. Write and apply a manifest for a program without a
    systemd unit, or to keep the configuration in version control.
    """
    if not (files or names):
        raise click.UsageError(msg("cli_apply.no_input", "no manifest given; use -f FILE, or -f - for standard input"))
    if offline and (base or check_programs):
        raise click.UsageError(
            msg("cli_apply.offline_conflict", "--base and --check-programs need a cluster; omit them or --offline")
        )
    inputs = [*names, *files]
    manifests = load(sources := read_manifest_files(inputs, recursive=recursive))
    if offline:
        _validate_offline(manifests, output)
        return
    original = None if base is None else load(read_manifest_files([base])).objects if os.path.getsize(base) else []
    request = ApplyRequest(
        manifests,
        dry_run=dry_run,
        prune=prune,
        wait=wait,
        timeout=timeout,
        base=original,
        requires_agents=check_programs,
        files=[name if name == "-" else os.path.abspath(name) for name in inputs],
        recursive=recursive,
    )
    if check_programs and (
        missing := run_with_client(lambda cluster: find_missing_programs(cluster, manifests.objects, original or ()))
    ):
        raise Refused(join_texts("\n", missing))
    try:
        if prune and any(map(os.path.isdir, inputs)) and (pruned := run_with_client(request.list_pruned)):
            check_unread_files(inputs, [name for name, _ in sources], pruned)
        dropped = run_with_client(request.find_dropped_settings)
        if dry_run:
            dropped = replace(dropped, originals=[])
        if output == "json":
            request = replace(request, warnings=[*dropped.warnings, *_save_originals(dropped)])
        else:
            announce_dropped_settings(dropped, may_wait=not yes)
        run_with_client(request.run_with_json_output if output == "json" else request.run_with_text_output)
    except NoClusterConfigured:
        if not dry_run or base:
            raise
        _validate_offline(manifests, output)
    except Unreached as error:
        if not dry_run:
            raise
        hint = msg("cli_apply.offline_hint", "to validate the input without the cluster, use --offline")
        raise Unreached(concat(error, "; ", hint)) from None


def announce_dropped_settings(dropped: DroppedSettings, *, may_wait: bool = True) -> None:
    """Print the warnings, save the earlier manifest, and leave a person time to cancel.

    A question would block the scripts that run on a terminal, as under ``ssh -t`` or Ansible.
    """
    for line in (*dropped.warnings, *_save_originals(dropped)):
        warn(line)
    if dropped.originals and may_wait and sys.stderr.isatty():
        warn(
            msg(
                "cli_apply.drop_delay",
                "Continuing in {seconds} seconds. Press Ctrl-C to cancel.",
                seconds=_DROP_DELAY_SECONDS,
            )
        )
        waiting.clock.sleep(_DROP_DELAY_SECONDS)


def _save_originals(dropped: DroppedSettings) -> list[str]:
    """Write the earlier manifest to a private file, and return what to tell the user.

    The event of the change is not enough, because it omits a large manifest and is discarded in time.
    """
    if not dropped.originals:
        return []
    try:
        directory = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "hasys"
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor, path = tempfile.mkstemp(".yaml", time.strftime("before-%Y%m%d-%H%M%S-"), directory)
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            file.write("---\n".join(dump_yaml(manifest_of(obj)) for obj in dropped.originals))
    except (OSError, RuntimeError) as error:  # The second means that the user has no home directory.
        return [msg("cli_apply.not_saved", t"warning: cannot save the earlier manifest: {error}")]
    return [
        msg(
            "cli_apply.saved",
            "The earlier manifest is saved. To restore it, run: hasys apply {path}",
            path=shell_word(path),
        )
    ]


def _validate_offline(manifests: Manifests, output: str) -> None:
    """Run the checks that need no cluster, and print the others. Raise ``Refused`` with all faults."""
    report = check_offline(manifests.objects)
    if report.faults:
        raise Refused(join_texts("\n", map(manifests.format_fault, report.faults)))
    warnings = find_warnings(manifests.objects)
    if output == "json":
        objects = [_change_json(ref_of(obj), "valid", None, obj) for obj in manifests.objects]
        print_json({"objects": objects, "warnings": warnings, "offline": True, "unchecked": report.unchecked})
        return
    for obj in manifests.objects:
        click.echo(f"{ref_of(obj)} valid (offline)")
    for line in warnings:
        warn(line)
    for line in report.unchecked:
        warn(msg("cli_apply.unchecked", "not checked without a cluster: {check}", check=line))


@click.command(cls=KubectlFlagsCommand)
@click.argument("what", metavar="[KIND NAME...]", nargs=-1, shell_complete=complete_selection)
@group_option("The object's group, if several groups have an object of that name.")
@file_option(required=False)
@recursive_option
@click.option(
    "--wait/--no-wait",
    default=True,
    show_default=True,
    help="Wait until the objects can no longer be active on any node.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be deleted, without changing anything.")
@click.option("--ignore-not-found", "gone_is_fine", is_flag=True, help="Do not treat a missing object as an error.")
@timeout_option("3m", "for the deletion to finish")
@output_option("text", "json")
@context_option
def delete(
    what: Sequence[str], group: str, names: Sequence[str], wait: bool, dry_run: bool, gone_is_fine: bool,
    recursive: bool, timeout: float, output: str,
) -> None:  # fmt: skip
    """Delete objects by name or from manifests.

    Name the objects as KIND NAME... or KIND/NAME..., or pass manifests with -f. Deleting a group also deletes its
    resources, which are stopped gracefully first.
    """
    if bool(what) == bool(names):
        raise click.UsageError(msg("cli_delete.names_or_file", "specify either KIND NAME... or -f FILE"))
    request = DeleteRequest(gone_is_fine, dry_run, timeout=timeout if wait else 0.0, output=output)
    if names:
        refs = [ref_of(obj) for obj in load(read_manifest_files(names, recursive=recursive), names_only=True).objects]
        run_with_client(lambda cluster: request.delete_objects_by_ref(cluster, refs))
        return
    selection = Selection(parse_targets(what), group)
    if not selection.has_names:
        raise click.UsageError(msg("cli_delete.name_required", "specify the NAME of the object to delete"))
    run_with_client(lambda cluster: request.delete_selection(cluster, selection))


@dataclass(frozen=True, slots=True)
class ApplyRequest:
    """The manifests and options of one ``hasys apply`` invocation."""

    manifests: Manifests
    dry_run: bool
    prune: bool
    wait: bool
    timeout: float
    base: Sequence[pb.Object] | None = None
    """The objects that must still be stored unchanged, or None to apply unconditionally."""
    requires_agents: bool = False
    """Whether an OCF agent that is missing on only some nodes is an error."""
    files: Sequence[str] = ()
    recursive: bool = False
    warnings: Sequence[str] = ()
    """Further warnings for the JSON output."""
    _unreleased: list[str] = field(default_factory=list, init=False)
    """The warnings about reservations of pruned disks."""

    async def find_dropped_settings(self, cluster: ClusterClient) -> DroppedSettings:
        """Return the warnings about recorded settings that the manifests omit."""
        kinds = {Ref(ref.kind, "", "") for ref in self._desired_objects() if ref.group or ref.kind == "Group"}
        return find_dropped_settings(self.manifests.objects, await fetch_stored_objects(cluster, kinds))

    async def list_pruned(self, cluster: ClusterClient) -> set[Ref]:
        """Return the objects that would be pruned, without changing anything."""
        return {ref async for ref, action in self._apply(cluster, dry_run=True) if action == "pruned"}

    async def run_with_text_output(self, cluster: ClusterClient) -> None:
        """Apply the manifests and print the result for each object as soon as it is known.

        With ``wait``, return only when all objects are running.
        """
        desired = self._desired_objects()
        agent_warnings = await check_ocf_resources(cluster, self.manifests, requires_agents=self.requires_agents)
        agent_warnings += await check_node_fencing(cluster, self.manifests.objects)
        agent_warnings += await check_new_directories(cluster, self.manifests.objects)
        before = await fetch_stored_objects(cluster, desired) if self.dry_run else {}
        async with self._tracked(cluster):
            async for ref, action in self._apply(cluster, dry_run=self.dry_run):
                click.echo(f"{ref} {action}{' (dry run)' if self.dry_run else ''}")
                if self.dry_run:
                    _print_diff(action, before.get(ref), desired.get(ref))
        for line in (*find_warnings(self.manifests.objects), *agent_warnings, *self._unreleased):
            warn(line)
        if self.wait and not self.dry_run:
            for line in await wait_until_running(cluster, desired, self.timeout):
                warn(line)

    async def run_with_json_output(self, cluster: ClusterClient) -> None:
        """Apply the manifests, then print one JSON object with the old and new version of every object."""
        actions = {ref: action async for ref, action in self._apply(cluster, dry_run=True)}
        before, desired = await fetch_stored_objects(cluster, actions), self._desired_objects()
        agent_warnings = await check_ocf_resources(cluster, self.manifests, requires_agents=self.requires_agents)
        agent_warnings += await check_node_fencing(cluster, self.manifests.objects)
        agent_warnings += await check_new_directories(cluster, self.manifests.objects)
        if not self.dry_run:
            async with self._tracked(cluster):
                actions = {ref: action async for ref, action in self._apply(cluster, dry_run=False)}
        changes = [_change_json(ref, action, before.get(ref), desired.get(ref)) for ref, action in actions.items()]
        warnings = [*self.warnings, *find_warnings(self.manifests.objects), *agent_warnings, *self._unreleased]
        if self.wait and not self.dry_run:  # Scripts reapply even while an operator has stopped a group.
            groups = (await cluster.list("Group")).objects
            stopped = {obj.group.metadata.name for obj in groups if obj.group.status.assignment.stopped}
            warnings += [
                msg(
                    "cli_apply.group_stays_stopped",
                    "group {group} remains stopped; start it with 'hasys start {group}'",
                    group=name,
                )
                for name in sorted(stopped & _group_names(desired))
            ]
            awaited = [ref for ref in desired if not _group_names([ref]) <= stopped]
            warnings += await wait_until_running(cluster, awaited, self.timeout)
        print_json({"objects": changes, "warnings": warnings})

    async def preview(self, cluster: ClusterClient) -> list[dict[str, object]]:
        """Return the old and new version of every object, without changing anything."""
        actions = {ref: action async for ref, action in self._apply(cluster, dry_run=True)}
        before, desired = await fetch_stored_objects(cluster, actions), self._desired_objects()
        return [_change_json(ref, action, before.get(ref), desired.get(ref)) for ref, action in actions.items()]

    @asynccontextmanager
    async def _tracked(self, cluster: ClusterClient) -> AsyncIterator[None]:
        """Track the command if it may move an address or a disk, which no group has between its two requests."""
        groups = sorted(_group_names(self._desired_objects()) - {""})
        if self.dry_run or not self.prune or len(groups) < 2:
            yield
            return
        options = ["--prune", "--recursive"] if self.recursive else ["--prune"]
        subject, remedy = f"apply.{groups[0]}", shlex.join(["hasys", "apply", *options, *self.files])
        changes = [change async for change in self._apply(cluster, dry_run=True) if change[1] != "unchanged"]
        pruned = {ref for ref, action in changes if action == "pruned"}
        may_move = any(ref.group not in ("", old.group) for ref, _ in changes if ref not in pruned for old in pruned)
        is_tracked = may_move or await find_interrupted(cluster, subject) is not None
        async with track_command(cluster, subject, "hasys apply", remedy) if is_tracked else nullcontext():
            yield

    def _desired_objects(self) -> dict[Ref, pb.Object]:
        return {ref_of(obj): obj for obj in self.manifests.objects}

    async def _apply(self, cluster: ClusterClient, *, dry_run: bool) -> AsyncIterator[tuple[Ref, str]]:
        groups = [Ref("Group", "", name) for name in _group_names(self._desired_objects())]
        disks = await find_reserved_disks(cluster, groups) if self.prune and not dry_run else []
        pruned = set()
        async for ref, action in self._store(cluster, dry_run=dry_run):
            if action == "pruned":
                pruned.add((ref.group, ref.name))
            yield ref, action
        deleted = [disk for disk in disks if (disk.metadata.group, disk.metadata.name) in pruned]
        self._unreleased.extend(await release_disks(cluster, deleted))

    def _store(self, cluster: ClusterClient, *, dry_run: bool) -> AsyncIterator[tuple[Ref, str]]:
        if self.base is not None:
            return apply_if_unchanged(
                cluster, self.manifests, self.base, self.timeout, dry_run=dry_run, prune=self.prune
            )
        return apply_manifests(cluster, self.manifests, self.timeout, dry_run=dry_run, prune=self.prune)


def _group_names(refs: Iterable[Ref]) -> set[str]:
    """Return the names of the groups that the objects are or belong to."""
    return {ref.name if ref.kind == "Group" else ref.group for ref in refs}


def _change_json(ref: Ref, action: str, before: pb.Object | None, after: pb.Object | None) -> dict[str, object]:
    """Return the JSON description of a change, with the object before and after it (null if absent)."""
    return {
        "kind": ref.kind,
        "group": ref.group,
        "name": ref.name,
        "action": action,
        "before": to_json(before, status=False) if before is not None else None,
        "after": to_json(_with_store_defaults(after, before), status=False) if after is not None else None,
    }


def _print_diff(action: str, before: pb.Object | None, after: pb.Object | None) -> None:
    """Print the pending change of an object as a unified diff of its manifest."""
    if action not in ("created", "configured") or after is None:
        return
    old = to_yaml(before, status=False, standard=True).splitlines() if before is not None else []
    new = to_yaml(_with_store_defaults(after, before), status=False, standard=True).splitlines()
    for line in list(difflib.unified_diff(old, new, lineterm="", n=2))[2:]:
        click.secho(f"  {line}", fg={"+": "green", "-": "red"}.get(line[:1]))


def _with_store_defaults(after: pb.Object, before: pb.Object | None) -> pb.Object:
    """Return ``after`` with the defaults and metadata that the store adds, so that a diff shows only real changes."""
    stored = with_stored_settings(after, before)
    fill_defaults(stored)
    if before is not None:
        metadata(stored).CopyFrom(metadata(before))
        metadata(stored).labels.clear()
        metadata(stored).labels.update(metadata(after).labels)
    return stored


@dataclass(frozen=True, slots=True)
class DeleteRequest:
    """The options of one ``hasys config delete`` invocation."""

    ignore_not_found: bool
    dry_run: bool
    timeout: float
    """Seconds to wait until no node can have the objects any longer; 0 disables waiting."""
    output: str

    async def delete_selection(self, cluster: ClusterClient, selection: Selection) -> None:
        """Delete the objects that are named on the command line."""
        objects, not_found = await selection.fetch_named(cluster)
        if objects or self.output == "json":
            await self.delete_objects_by_ref(cluster, [ref_of(obj) for obj in objects])
        if not self.ignore_not_found:
            raise_if_not_found(not_found)

    async def delete_objects_by_ref(self, cluster: ClusterClient, refs: Sequence[Ref]) -> None:
        """Delete the objects. An object that is already gone is reported and does not stop the others."""
        before = (
            await fetch_stored_objects(cluster, refs)
            if self.output == "json" or self.dry_run or self.ignore_not_found
            else {}
        )
        targets = [ref for ref in refs if ref in before] if self.ignore_not_found else refs
        changes, warnings = [], await find_deletion_warnings(cluster, targets)
        self._print_warnings(warnings)
        disks = [] if self.dry_run else await find_reserved_disks(cluster, targets)
        async for ref in (
            _delete_dry_run(targets, before) if self.dry_run else delete_objects(cluster, targets, self.timeout)
        ):
            if self.output == "json":
                changes.append(_change_json(ref, "deleted", before.get(ref), None))
            else:
                click.echo(f"{ref} deleted{' (dry run)' if self.dry_run else ''}")
        unreleased = await release_disks(cluster, disks)
        self._print_warnings(unreleased)
        if self.output == "json":
            print_json({"objects": changes, "warnings": [*warnings, *unreleased]})

    def _print_warnings(self, warnings: Sequence[str]) -> None:
        for warning in warnings if self.output != "json" else ():
            warn(msg("cli_member.warning", "warning: {message}", message=warning))


async def _delete_dry_run(refs: Sequence[Ref], existing: Collection[Ref]) -> AsyncIterator[Ref]:
    """Yield the objects that would be deleted, then raise ``NotFound`` for those that do not exist."""
    for ref in refs:
        if ref in existing:
            yield ref
    if not_found := [msg("cli_delete.not_found", t"{ref}: no such object") for ref in refs if ref not in existing]:
        raise NotFound(join_texts("\n", not_found))
