"""Restore a backup into a running cluster with one command, as ``hasys cluster restore FILE --all-members`` does.

A stopped member accepts no requests, so every other member gets a job while the cluster still runs. The job waits until
the members before it have stopped, stops its own member, and rejoins when the restored cluster responds. No job acts
before the restoring member has stopped.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace

from hasys.api.client import Client
from hasys.api.schema.node_steps import job_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.node_jobs import JobReport
from hasys.node.certificates.ca_distribution import local_context
from hasys.node.installation import systemd_unit_installer
from hasys.node.recovery import cluster_restore
from hasys.node.recovery.unfinished_restore import record_restore
from hasys.store import backup_restore, log_replacement
from hasys.store.backup_restore import Backup
from hasys.util import grpc_event_loop, systemd
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import poll
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback

WAIT_SECONDS = 900.0
"""The time limit for the members to stop, and for the restored cluster to respond."""
_POLL_SECONDS = 0.5
_VOTING_STATES = ("Leader", "Follower")
_REASON = "hasys cluster restore"


def restore_all_members(
    backup: Backup,
    config: NodeConfig,
    remedy: str,
    confirm: Callable[[Sequence[str]], None],
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
) -> None:
    """Stop all members, restore the backup on this one, and wait until the others vote again.

    ``confirm`` receives the groups that the backup lacks, before anything is changed. The web managers that are
    enrolled now stay enrolled. ``hasys status`` shows ``remedy`` while the members are stopped. Raises
    ``HasysError`` or ``OSError``.
    """
    state = backup_restore.prepare_restored_state(backup, config)
    others, groups, managers = grpc_event_loop.run(_inspect_cluster(config, backup_restore.store_members(state)))
    restored_groups = {obj.group.metadata.name for obj in state.objects if obj.HasField("group")}
    confirm([name for name in groups if name not in restored_groups])
    with _rejoin_jobs(config, others):
        on_progress(msg("restore.stopping_members", "stopping hasys on all members ..."))
        with record_restore(config, remedy):
            systemd_unit_installer.stop_service(config)
    _wait_until_stopped(others)
    with cluster_restore.plan_restore(backup, config.path.parent.parent, config.name) as plan:
        cluster_restore.execute_restore(replace(plan, managers=managers), on_progress, on_warning)
    _wait(lambda: grpc_event_loop.run(_explain_missing_votes(config)))
    on_progress(msg("restore.all_rejoined", "all members are running in the restored cluster"))


def rejoin_after(
    config: NodeConfig, earlier: Sequence[str], on_progress: ProgressCallback, on_warning: ProgressCallback
) -> None:
    """Stop this member after the members ``earlier``, and rejoin the restored cluster. Raises ``HasysError``.

    If no restored cluster responds, the member stays stopped, because the old members could form a second cluster.
    """
    members = [member for member in log_replacement.read_local_log(config).members if member.name in earlier]
    if len(members) != len(earlier) or not members:
        raise Refused(msg("restore.members_differ", "the members have changed since the backup"))
    _wait_until_stopped(members)
    with record_restore(config, "hasys cluster restore --rejoin"):
        systemd_unit_installer.stop_service(config)

    def try_rejoin() -> str:
        try:
            cluster_restore.rejoin(config, on_progress, on_warning)
        except Refused as error:
            return str(error)
        is_running = RoleLock(config.run_dir, "store").is_held()  # The old leader may still have listed it as a voter.
        return "" if is_running else msg("restore.nothing_restored", "no member has restored the backup")

    _wait(try_rejoin)


async def _inspect_cluster(
    config: NodeConfig, restored: Sequence[Member]
) -> tuple[list[Member], list[str], tuple[pb.Manager, ...]]:
    """Return the other members in the order of their stop, the groups, and the web managers. Raises ``Refused``."""
    async with Client(local_context(config)) as client:
        views = (await client.members()).members
        members = [member_from_proto(view.name, view) for view in views]
        if reason := find_obstacle(config, views, restored):
            raise Refused(
                msg(
                    "restore.not_automatic",
                    t"{reason}, so nothing was changed; restore each member by hand (see 'hasys help --manual backup')",
                )
            )
        others = sorted((m for m in members if m.name != config.name), key=lambda m: not m.runs_groups)
        groups = [obj.group.metadata.name for obj in (await client.list("Group")).objects]
        managers = tuple(obj.manager for obj in (await client.list("Manager")).objects)
    return others, groups, managers


def find_obstacle(config: NodeConfig, views: Sequence[api.MemberView], restored: Sequence[Member]) -> str:
    """Return the reason why the members ``views`` cannot be restored with one command, or an empty string."""
    if config.etcd is not None:
        return msg("restore.uses_etcd", "the cluster keeps its state in etcd")
    if not (systemd.is_running() and systemd_unit_installer.is_service_installed(config)):
        return msg("restore.no_service", "{node} does not run as a systemd service", node=config.name)
    for view in views:
        if view.state not in _VOTING_STATES:
            return msg("restore.member_not_voting", "{node} does not vote", node=view.name)
    if {view.name: tuple(view.addresses) for view in views} != {member.name: member.addresses for member in restored}:
        return msg("restore.members_differ", "the members have changed since the backup")
    return ""


@contextmanager
def _rejoin_jobs(config: NodeConfig, others: Sequence[Member]) -> Iterator[None]:
    """Start the job on each other member. If that or the block fails, cancel the jobs."""
    job, names = job_steps.new_job_id(), [member.name for member in others]

    async def request(node: str, call: StepCall[JobReport]) -> None:
        async with Client(local_context(config)) as client:
            await call_step(client, node, call, _REASON)

    try:
        for position, name in enumerate(names):
            grpc_event_loop.run(request(name, job_steps.rejoin(job, [config.name, *names[:position]])))
        yield
    except BaseException:
        for name in names:
            with suppress(HasysError):
                grpc_event_loop.run(request(name, job_steps.cancel(job)))
        raise


def _wait_until_stopped(members: Sequence[Member]) -> None:
    def explain() -> str:
        running = backup_restore.find_running_member(members, "")
        return running and msg("restore.still_running", "{node} is still running", node=running)

    _wait(explain)


async def _explain_missing_votes(config: NodeConfig) -> str:
    try:
        async with Client(local_context(config)) as client:
            views = (await client.members()).members
    except HasysError as error:
        return str(error)
    missing = next((view.name for view in views if view.state not in _VOTING_STATES), "")
    return missing and msg("restore.member_not_voting", "{node} does not vote", node=missing)


def _wait(explain: Callable[[], str]) -> None:
    """Wait until ``explain`` returns an empty string. Raises ``TimedOut``."""
    poll(explain, WAIT_SECONDS, _POLL_SECONDS, error=_incomplete_error)


def _incomplete_error(reason: str) -> TimedOut:
    return TimedOut(
        msg(
            "restore.timed_out",
            t"the restore is incomplete, because {reason}; finish it by hand (see 'hasys help --manual backup')",
        )
    )
