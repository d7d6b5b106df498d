"""Turn the backups of a group on and off. Every step can be repeated, and the group's spec is written last."""

import math
import secrets
import shlex
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.group_backups import NO_REPOSITORY
from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.api.schema.node_steps import backup_steps
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.features.backups.workflow.data.access import Dialog, connect_repository, copy_secrets, install_programs
from hasys.features.backups.workflow.data.database_setup import select_databases, set_up_databases
from hasys.features.backups.workflow.data.group_data import GroupData
from hasys.features.backups.workflow.data.listing import Source, list_snapshots
from hasys.features.backups.workflow.data.setup_plan import DAY_SECONDS, SetupPlan, format_retention, with_backup
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.util.backup_secrets import PASSPHRASE
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.postgresql.backup import turn_off_backups

if TYPE_CHECKING:
    from hasys.api.client import Client


async def execute_setup(cluster: Client, plan: SetupPlan, files: Mapping[str, str], dialog: Dialog) -> None:
    """Carry out a plan. ``files`` are the secrets that the user has given. Raises ``HasysError``."""
    if plan.keeps_less and not dialog.confirm(msg("cli_module.confirm_apply", "Apply this?")):
        raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
    spec, nodes = pb.GroupBackup(), plan.data.list_reachable_nodes()
    spec.CopyFrom(plan.spec)
    if plan.facts:
        if spec.repository.startswith("/"):
            await _check_shared(cluster, plan)
        await install_programs(cluster, plan.facts, dialog)
        spec.secrets, nodes = await _open_on_all_nodes(cluster, plan, files, dialog)
    await set_up_databases(cluster, plan.data, spec, plan.databases, nodes, dialog)
    await _apply(cluster, plan.data.name, spec)


async def turn_off(cluster: Client, data: GroupData) -> None:
    """End all backups of a group. The repository and the nodes' secrets stay."""
    for name, database in data.databases.items():
        if database.spec.HasField("backup"):
            await turn_off_backups(cluster, name)
    if data.spec.repository:
        await _apply(cluster, data.name, pb.GroupBackup(repository=NO_REPOSITORY))


def list_setup_commands(data: GroupData) -> Iterator[str]:
    """Yield the commands that return to the group's present repositories."""
    spec, following = data.spec, select_databases(data, data.spec.repository)
    for name, database in data.databases.items():
        if database.spec.HasField("backup") and name not in following:
            values = {
                key: getattr(database.spec.backup, key) for key in ("repository", "config", "stanza", "keep_full")
            }
            options = [f"--{key.replace('_', '-')}={value}" for key, value in values.items() if value]
            yield shlex.join(["hasys", "postgresql", "backup", "setup", name, *options])
    if spec.repository:
        retention = ["--append-only"] if spec.append_only else ["--keep", format_retention(spec)]
        options = ["--repository", spec.repository, "--every", format_duration(spec.every), *retention]
        yield shlex.join(["hasys", "data", "backup", data.name, *options])


async def _apply(cluster: Client, group: str, spec: pb.GroupBackup) -> None:
    await cluster.apply([with_backup((await cluster.get("Group", group)).group, spec)])


def _list_required_nodes(plan: SetupPlan) -> list[str]:
    """A node at another site takes no backups before a takeover, and often cannot reach this site's storage."""
    sites = {node: plan.data.nodes[node].spec.site for node in plan.facts}
    return [node for node, site in sites.items() if site == next(iter(sites.values()))]


async def _check_shared(cluster: Client, plan: SetupPlan) -> None:
    (first, *others), directory, token = _list_required_nodes(plan), plan.spec.repository, secrets.token_hex(8)
    is_unused = await call_step(cluster, first, steps.set_mark(directory, token))
    try:
        for node in others:
            if not await call_step(cluster, node, steps.has_mark(directory, token)):
                raise _not_shared(directory, node, first)
        is_unused = False
    finally:
        with suppress(HasysError):  # The next setup removes the mark too.
            await call_step(cluster, first, steps.remove_mark(directory, is_unused))


def _not_shared(repository: str, node: str, other: str) -> Refused:
    return Refused(
        msg(
            "data_backup.not_shared",
            t"{node} does not see the same {repository} as {other}; all nodes need one repository, such as a share "
            t"that each has mounted, an SFTP server or a bucket",
        )
    )


async def _open_on_all_nodes(
    cluster: Client, plan: SetupPlan, files: Mapping[str, str], dialog: Dialog
) -> tuple[str, list[str]]:
    """Return the name of the secret set, and the nodes that can use the repository."""
    (first, *others), repository = plan.facts, plan.spec.repository
    base = await _provide_base(cluster, plan, first)
    access = await connect_repository(cluster, first, repository, base, files, dialog, create=True)
    if access.is_created:
        dialog.report(msg("data_backup.created", t"created the repository {repository}"))
    elif repository != plan.data.spec.repository:
        await _check_retention(cluster, plan, Source((first,), repository, access.secrets))
    if PASSPHRASE not in files:
        dialog.report(
            msg(
                "data_backup.passphrase_location",
                "The passphrase is in {path} on {node}. Keep a copy outside the cluster: if the servers are lost, "
                "nobody can read the backups without it.",
                path=access.passphrase_file,
                node=first,
            )
        )
    lacking = [node for node in others if access.secrets not in plan.facts[node].secret_sets]
    await copy_secrets(cluster, access.secrets, first, lacking)
    usable = [first]
    for node in others:
        try:
            found = await call_step(cluster, node, backup_steps.open_repository(repository, access.secrets, False))
            if found.id != access.repository_id:
                raise _not_shared(repository, node, first)
            usable.append(node)
        except (CallError, Refused) as error:
            if node in _list_required_nodes(plan):
                raise
            dialog.warn(msg("data_backup.remote_node", t"after a site takeover, backups would fail: {error}"))
    return access.secrets, usable


async def _provide_base(cluster: Client, plan: SetupPlan, node: str) -> str:
    """Return the group's own set for the repository, or else the newest one, once ``node`` has it."""
    holders = {name: holder for holder, found in reversed(list(plan.facts.items())) for name in found.secret_sets}
    base = plan.data.spec.secrets if plan.data.spec.secrets in holders else max(holders, default="")
    if base:
        await copy_secrets(cluster, base, holders[base], [node])
    return base


async def _check_retention(cluster: Client, plan: SetupPlan, source: Source) -> None:
    """Turning backups on again must not let a default delete what an earlier setting has kept."""
    if plan.settings.keep is not None or plan.spec.append_only:
        return
    age = max((time.time() - item.time for item in await list_snapshots(cluster, source, plan.data.name)), default=0)
    if age > plan.spec.keep.seconds:
        raise Refused(
            msg(
                "data_backup.older_backups",
                "the repository has backups of {group} that are up to {count} days old; say how long to keep them, "
                "such as --keep {count}d",
                group=plan.data.name,
                count=math.ceil(age / DAY_SECONDS),
            )
        )
