"""The commands that request an operation. Each one creates an ``Operation`` object and waits for it to finish."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from datetime import datetime

import click
from click.core import ParameterSource

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import RESOURCE_KINDS
from hasys.api.schema.operation_validation import LOCAL_TYPES
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration, format_elapsed, nanoseconds
from hasys.api.schema.unfinished_commands import NAME_PREFIX
from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_even_alone, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.difference_warnings import confirm_planned_move, differences_yes_option
from hasys.cli.name_completion import GROUP, NODE, ObjectNameParam, fetch_object_names, name_from_argument_or_option
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.cli.terminal_encoding import decode_argument
from hasys.cli.time_arguments import TimeParam, to_timestamp
from hasys.model import compat
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, NoMajority, Refused, TimedOut, Unavailable, Unreached
from hasys.model.scheduled_jobs import DEFAULT_WAIT_SECONDS, is_job_name
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import tracking
from hasys.workflows.operations import (
    describe_operation,
    list_interrupted_work,
    run_operation,
    with_job_wait,
)

_OperationType = pb.OperationSpec.Type

_DEFAULT_TIMEOUT = "3m"
"""The default of ``--timeout``: how long to wait for an operation to finish."""
_RESTART_TIMEOUT_SECONDS = 90.0
"""Time to wait for the restart of a process to finish."""
_YES_HELP = "Do not ask for confirmation before overriding the quorum."
_DRY_RUN_KEY = "hasys.dry_run"
_STOPPING_TYPES = (
    _OperationType.Switchover,
    _OperationType.Drain,
    _OperationType.Stop,
    _OperationType.Failover,
    _OperationType.Restart,
)

job_wait_option = click.option(
    "--job-wait",
    type=DurationParam(),
    metavar="DURATION",
    help="How long to wait for running scheduled jobs before the move; 0s interrupts them. Default: 10m, but no "
    "more than half of a --timeout that you set.",
)


def operation_options[CommandFunction: Callable[..., object]](
    command: CommandFunction, default_timeout: str = _DEFAULT_TIMEOUT
) -> CommandFunction:
    """Add the options that all operations share: ``--reason``, ``--dry-run``, ``--timeout`` and ``--context``."""
    reason = click.option(
        "--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history."
    )
    dry_run = click.option(
        "--dry-run",
        is_flag=True,
        expose_value=False,
        callback=_remember_dry_run,
        help="Show what would happen, without changing anything.",
    )
    return reason(dry_run(timeout_option(default_timeout, "for the operation to finish")(context_option(command))))  # type: ignore[return-value]


def _remember_dry_run(ctx: click.Context, parameter: click.Parameter, requested: bool) -> None:
    ctx.meta[_DRY_RUN_KEY] = requested


def is_dry_run() -> bool:
    """Return whether the current command was given ``--dry-run``."""
    return bool(click.get_current_context().meta.get(_DRY_RUN_KEY))


def _with_job_wait(spec: pb.OperationSpec, job_wait: float | None, timeout: float) -> pb.OperationSpec:
    if is_dry_run():
        return spec
    if job_wait is None:  # A script that limits the time does not expect the command to take many minutes.
        is_limited = click.get_current_context().get_parameter_source("timeout") is ParameterSource.COMMANDLINE
        job_wait = min(timeout / 2, DEFAULT_WAIT_SECONDS) if is_limited else DEFAULT_WAIT_SECONDS
    return with_job_wait(spec, job_wait)


@click.command()
@click.argument("group", type=GROUP)
@click.argument("target", metavar="[NODE]", type=NODE, required=False, default="")
@click.option(
    "--to",
    "node",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to move the group to. Default: the best other node.",
)
@click.option(
    "--at",
    type=TimeParam(future=True),
    metavar="TIME",
    help="Schedule the switchover for this time, such as 02:00, 30m (from now) or '2026-12-24 02:00'.",
)
@click.option("--cancel", "withdraw", is_flag=True, help="Withdraw the switchover that is scheduled or waits for jobs.")
@job_wait_option
@differences_yes_option
@operation_options
def switchover(
    group: str,
    target: str,
    node: str,
    at: datetime | None,
    withdraw: bool,
    job_wait: float | None,
    yes: bool,
    reason: str,
    timeout: float,
) -> None:
    """Move GROUP gracefully to another node.

    The group stops on its current node and then starts on the other. The command waits for the result. If the
    other node differs in a way that would break the service (see 'hasys doctor diff'), the command asks first on a
    terminal.

    With --at, the switchover starts automatically at that time, at most ten minutes late. Until then, you can withdraw
    it with --cancel.
    """
    node = name_from_argument_or_option(target, node)
    if withdraw:
        if node or at is not None or job_wait is not None:
            raise click.UsageError(
                msg("cli_switchover.cancel_alone", "--cancel cannot be combined with a node, --at or --job-wait")
            )
        cancel_pending(_OperationType.Switchover, group, reason, timeout)
        return
    spec = pb.OperationSpec(type=_OperationType.Switchover, group=group, node=node, reason=reason)
    _confirm_differences(spec, yes=yes)
    spec = _with_job_wait(spec, job_wait, timeout)
    if at is None or is_dry_run():
        execute(spec, timeout)
        return
    spec.at.CopyFrom(to_timestamp(at))
    with reword_operation_errors(spec):
        scheduled = run_with_client(lambda cluster: cluster.create_operation(spec))
    name = scheduled.metadata.name
    print_message(
        msg(
            "cli_switchover.scheduled",
            "{operation} is scheduled for {time:%Y-%m-%d %H:%M:%S}; to withdraw it, run 'hasys cancel {name}'",
            operation=describe_operation(spec),
            time=at,
            name=name,
        )
    )


def cancel_pending(kind: _OperationType.ValueType, group: str, reason: str, timeout: float) -> None:
    """Cancel the unfinished operation of this type on a group. Refuse if there is none, or more than one."""
    names = sorted(
        each.operation.metadata.name
        for each in run_with_client(lambda cluster: cluster.list("Operation")).objects
        if (each.operation.spec.type, each.operation.spec.group) == (kind, group)
        and each.operation.status.state not in ("Succeeded", "Failed")
    )
    operation = describe_operation(pb.OperationSpec(type=kind, group=group))
    if not names:
        raise Refused(msg("cli_cancel.none", t"no {operation} is pending, so there is nothing to cancel"))
    if len(names) > 1:
        raise Refused(
            msg(
                "cli_cancel.several",
                "more than one {operation} is pending ({names}); choose one with 'hasys cancel OPERATION'",
                operation=operation,
                names=", ".join(names),
            )
        )
    execute(pb.OperationSpec(type=_OperationType.Cancel, group=group, cancels=names[0], reason=reason), timeout)


@click.command()
@click.argument("operation", type=ObjectNameParam("Operation"))
@operation_options
def cancel(operation: str, reason: str, timeout: float) -> None:
    """Cancel a scheduled OPERATION, or the rest of a rolling restart.

    'hasys status' and 'hasys restart' print the name of the operation. With the name of an interrupted command, this
    discards its record without undoing anything. Use that after you have repaired the service yourself.
    """
    subject = operation.removeprefix(NAME_PREFIX)
    if subject != operation and run_with_client(lambda cluster: tracking.find_interrupted(cluster, subject)):
        if not is_dry_run():
            run_with_client(lambda cluster: tracking.dismiss(cluster, subject))
            print_message(msg("unfinished_command.dismissed", "removed the notice {name}", name=operation))
        return

    async def fetch_group_name(cluster: ClusterClient) -> str:
        return (await cluster.get("Operation", operation)).operation.spec.group

    spec = pb.OperationSpec(
        type=_OperationType.Cancel, group=run_with_client(fetch_group_name), cancels=operation, reason=reason
    )
    execute(spec, timeout)


def pause(group: str, until: datetime | None, lasts: float | None, reason: str, timeout: float) -> None:
    """Disable the automatic failover of a group. Its resources keep running."""
    if until is not None and lasts is not None:
        raise click.UsageError(msg("cli_pause.until_or_for", "--until and --for cannot be combined"))
    spec = pb.OperationSpec(type=_OperationType.Pause, group=group, reason=reason)
    if until is not None:
        spec.until.CopyFrom(to_timestamp(until))
    if lasts is not None:
        spec.lasts.CopyFrom(duration(lasts))
    execute(spec, timeout)


@click.command()
@click.argument("group", type=GROUP)
@click.option(
    "--to", "node", type=NODE, default="", metavar="NODE", help="Node to start the group on. Default: the best node."
)
@operation_options
def start(group: str, node: str, reason: str, timeout: float) -> None:
    """Start GROUP after it was stopped, or try its failed resources again.

    The command waits for the result, and does not touch the resources that are running. If the group is down because
    a server has failed, use 'hasys recover'.
    """
    spec = pb.OperationSpec(type=_OperationType.Start, group=group, node=node, reason=reason)
    with reword_operation_errors(spec):
        status = run_even_alone(lambda cluster: cluster.status())
    # Without a majority, the node itself retries on a start.
    failed = [view for view in status.groups if view.name == group and _has_failed_on(view, node)]
    if status.cluster.quorum and failed:
        try:
            execute(pb.OperationSpec(type=_OperationType.Retry, group=group, reason=reason), timeout)
            return
        except (Refused, TimedOut) as error:
            if failed[0].phase == "Failed":
                raise
            warn(str(error))  # Scripts rely on success if the group serves, even without an optional resource.
    execute(spec, timeout)


def _has_failed_on(group: api.GroupView, node: str) -> bool:
    """Return whether a group has failed where it is assigned, which must be ``node`` if that is given.

    A retry also forgets the failures on the other nodes, so a start of a healthy group must not become one.
    """
    failed_on = {resource.node for resource in group.resources if resource.state == "Failed"}
    if group.stopped or (node and node not in failed_on):
        return False
    if group.seats:
        return any(instance.phase == "Failed" for instance in group.seats)
    return group.phase == "Failed" or (group.phase == "Degraded" and group.active in failed_on)


@click.command()
@click.argument("group", type=GROUP)
@click.option(
    "--force", is_flag=True, help="Required, to confirm that this is a forced move and not a planned switchover."
)
@click.option("--to", "node", type=NODE, required=True, metavar="NODE", help="Node to move the group to.")
@click.option(
    "--accept-loss", is_flag=True, help="Accept the loss of commits or writes that are missing from NODE's replica."
)
@click.option(
    "--accept-inconsistent",
    "accept_mixture",
    is_flag=True,
    help="Start from an inconsistent replica, in which an interrupted resync left a mix of old and new files.",
)
@click.option("-y", "--yes", is_flag=True, help=_YES_HELP)
@operation_options
def failover(
    group: str, node: str, force: bool, accept_loss: bool, accept_mixture: bool, yes: bool, reason: str, timeout: float
) -> None:
    """Force GROUP to move to another node.

    Preconditions are skipped, and the old node is fenced instead of being asked to stop.

    With a majority, the command waits until the old node's lease has expired, so two nodes never serve at once. Without
    a majority, you must run it as root on NODE itself. It then overrides the quorum, and you are responsible for
    ensuring that no other node serves.
    """
    if not force:
        raise click.UsageError(
            msg(
                "cli_failover.force_required",
                t"failover forces the move and requires --force; for a graceful move, use 'hasys switchover "
                t"{group} --to {node}'",
            )
        )
    spec = pb.OperationSpec(type=_OperationType.Failover, group=group, node=node, force=True, reason=reason)
    spec.accept_loss, spec.accept_mixture = accept_loss, accept_mixture
    if accept_loss and not accept_mixture and not is_dry_run() and _is_interactive():
        spec.accept_mixture = _confirm_inconsistent_replica(spec)
    _execute_or_override_quorum(spec, timeout, yes=yes)


def _is_interactive() -> bool:
    """Return whether standard input is a terminal, so that a user can answer prompts."""
    return sys.stdin.isatty()


def _confirm_inconsistent_replica(spec: pb.OperationSpec) -> bool:
    """Ask for a further confirmation if the failover would have to start from an inconsistent replica.

    Returns True if the confirmation was needed and given.
    """
    with contextlib.suppress(HasysError):  # The failover itself reports the error.
        if run_with_client(lambda cluster: cluster.what_if(api.WhatIfRequest(operation=spec))).needs == "acceptMixture":
            _confirm(
                msg(
                    "cli_failover.confirm_inconsistent",
                    "The replica on {node} is inconsistent: it has a mix of old and new files. Start {group} from it",
                    node=spec.node,
                    group=spec.group,
                )
            )
            return True
    return False


@click.command()
@click.argument("group", type=GROUP)
@click.option("--node", type=NODE, required=True, metavar="NODE", help="Node to assign the role to.")
@click.option(
    "--role",
    type=click.Choice(["active", "standby"]),
    required=True,
    help="Role for NODE. With standby, another node serves the group.",
)
@click.option("-y", "--yes", is_flag=True, help=_YES_HELP)
@operation_options
def resolve(group: str, node: str, role: str, yes: bool, reason: str, timeout: float) -> None:
    """Make NODE Active or Standby for GROUP after a partition.

    Without a majority, you must run the command as root on NODE itself. It then overrides the quorum, and you are
    responsible for ensuring that no other node serves.
    """
    spec = pb.OperationSpec(type=_OperationType.Resolve, group=group, node=node, role=role, reason=reason)
    _execute_or_override_quorum(spec, timeout, yes=yes)


@click.command("fence-confirm")
@click.argument("node", type=NODE)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@operation_options
def fence_confirm(node: str, yes: bool, reason: str, timeout: float) -> None:
    """Confirm that NODE is powered off.

    Its leases are treated as expired immediately. If the node is not off, two nodes may serve the same address and
    write the same data. Check the machine first. Keep it off until it can reach the other members, because it may
    start its groups again if it boots in isolation.
    """
    if not (yes or is_dry_run()):
        _confirm(
            msg(
                "cli_fence_confirm.confirm",
                t"Is {node} powered off, and will it stay off? A wrong answer can destroy data",
            )
        )
    execute(pb.OperationSpec(type=_OperationType.FenceConfirm, node=node, reason=reason), timeout)


@click.command()
@click.argument("group", type=GROUP)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation, even if other groups depend on GROUP.")
@operation_options
def stop(group: str, yes: bool, reason: str, timeout: float) -> None:
    """Stop GROUP gracefully.

    The group does not run on any node until you run 'hasys start'. PostgreSQL replicas keep running as standbys. Groups
    that depend on GROUP keep running, but cannot start without it.
    """
    spec = pb.OperationSpec(type=_OperationType.Stop, group=group, reason=reason)
    if not yes and not is_dry_run() and _is_interactive() and (warning := _dependents_warning(spec)):
        print_message(warning)
        _confirm(msg("cli_stop.confirm", t"Stop {group} anyway"))
    execute(spec, timeout)


def _dependents_warning(spec: pb.OperationSpec) -> str:
    """Return the leader's warning about groups that depend on the group to be stopped, or "" if there is none."""
    with contextlib.suppress(HasysError):  # The stop itself reports the error.
        response = run_with_client(lambda cluster: cluster.what_if(api.WhatIfRequest(operation=spec)))
        return "" if response.refused else get_prose(response, "message")
    return ""


def drain_node(node: str, job_wait: float | None, yes: bool, reason: str, timeout: float) -> None:
    """Drain a node within the current click context, which knows whether the user has set ``--timeout``."""
    spec = pb.OperationSpec(type=_OperationType.Drain, node=node, reason=reason)
    _confirm_differences(spec, yes=yes)
    execute(_with_job_wait(spec, job_wait, timeout), timeout)


def _confirm_differences(spec: pb.OperationSpec, *, yes: bool) -> None:
    if not is_dry_run():
        with reword_operation_errors(spec):
            confirm_planned_move(spec, ask=_confirm if not yes and _is_interactive() else None)


def complete_step_name(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete STEP with the names of the group's resources."""
    return [
        name for name in fetch_object_names(ctx, RESOURCE_KINDS, ctx.params["group"]) if name.startswith(incomplete)
    ]


@click.command()
@click.argument("group", type=GROUP)
@click.argument("step", required=False, default="", shell_complete=complete_step_name)
@operation_options
def retry(group: str, step: str, reason: str, timeout: float) -> None:
    """Retry the failed resources of GROUP.

    With STEP, only that resource is retried. Running resources are not affected.

    If STEP is a scheduled job, such as backup.timer, the job runs once on the Active (administrators only).
    """
    if is_job_name(step):
        from hasys.cli.feature_table import REPEAT_JOB

        repeat_job, dry_run = REPEAT_JOB.require(), is_dry_run()
        print_message(run_with_client(lambda cluster: repeat_job(cluster, group, step, dry_run)))
        return
    execute(pb.OperationSpec(type=_OperationType.Retry, group=group, step=step, reason=reason), timeout)


def restart_process(node: str, role: str, reason: str) -> None:
    """Implement ``hasys node restart-process``, whose command is defined in a module that must not import the API."""
    execute(
        pb.OperationSpec(type=_OperationType.RestartProcess, node=node, role=role, reason=reason),
        _RESTART_TIMEOUT_SECONDS,
    )


def _confirm(question: str) -> None:
    """Ask a question on stderr, and raise ``Abort`` on "no" or at the end of input.

    At the end of input, a newline is printed to finish the prompt's line.
    """
    try:
        confirmed = click.confirm(translate(question, err=True), err=True)
    except click.Abort:
        click.echo(err=True)
        raise
    if not confirmed:
        raise click.Abort


def _execute_or_override_quorum(spec: pb.OperationSpec, timeout: float, *, yes: bool) -> None:
    """Run an operation normally or, if there is no majority, as a quorum override through the local guard.

    :func:`run_operation` raises ``NoMajority`` and ``Unreached`` only if the operation was not stored, so it is never
    performed twice.
    """
    try:
        execute(spec, timeout)
    except (NoMajority, Unreached) as error:
        if is_dry_run():
            raise
        from hasys.cli.commands.quorum_override import override_quorum
        from hasys.node.recovery.quorum_override import OverrideRequest

        active = spec.role != "standby"
        request = OverrideRequest(spec.group, spec.node, active, spec.reason, yes, timeout, spec.accept_loss)
        # The reworded error says that the operation requires a majority, which is not true of an override.
        override_quorum(request, error.__cause__ if isinstance(error.__cause__, NoMajority) else error)


def execute(spec: pb.OperationSpec, timeout: float) -> None:
    """Run an operation and print its result, or print its forecast if ``--dry-run`` was given."""
    with reword_operation_errors(spec):
        if is_dry_run():
            from hasys.cli.commands.what_if import print_dry_run

            print_dry_run(spec, describe_operation(spec))
            return
        run = run_even_alone if spec.type in LOCAL_TYPES else run_with_client
        print_message(format_outcome(spec, run(lambda cluster: _follow(cluster, spec, timeout))))


async def _follow(cluster: ClusterClient, spec: pb.OperationSpec, timeout: float) -> pb.Operation:
    operation = await run_operation(cluster, spec, timeout, print_operation_progress, warn)
    if spec.type in _STOPPING_TYPES and operation.status.HasField("started"):
        for message in await list_interrupted_work(cluster, operation):
            warn(message)
    return operation


def _describe_job_wait(operation: pb.Operation) -> str:
    group, node = operation.spec.group, operation.spec.node
    return msg(
        "jobs.move_choices",
        "{message}\nThe service keeps running, and Ctrl-C does not withdraw the move. To interrupt the jobs, run "
        "'{command} --job-wait 0s'. To withdraw the move, run '{withdrawal}'.",
        message=get_prose(operation.status, "message"),
        command=f"hasys switchover {group} {node}".strip() if group else f"hasys maintenance on {node} --evacuate",
        withdrawal=f"hasys cancel {operation.metadata.name}" if group else f"hasys maintenance off {node} --evacuate",
    )


def print_operation_progress(operation: pb.Operation) -> None:
    """Print the progress of a rolling restart, or of a move that waits for scheduled jobs."""
    if operation.status.job_wait_until:
        warn(_describe_job_wait(operation))
        return
    print_message(
        msg(
            "cli_restart.progress",
            "{message}; to skip the remaining nodes, run 'hasys cancel {name}'",
            message=get_prose(operation.status, "message"),
            name=operation.metadata.name,
        )
    )


@contextlib.contextmanager
def reword_operation_errors(spec: pb.OperationSpec) -> Iterator[None]:
    """Re-raise validation and availability errors with a message that names the operation."""
    description = describe_operation(spec)
    try:
        yield
    except Invalid as invalid:
        reason = join_texts("; ", (fault.message for fault in invalid.faults)) or str(invalid)
        raise Refused(
            msg("cli_operation.refused", "{operation} was refused: {reason}", operation=description, reason=reason)
        ) from None
    except Unreached:
        raise
    except NoMajority as error:
        raise NoMajority(
            msg(
                "cli_operation.no_majority",
                "{en_phrase}{operation} requires a majority: {error}",
                en_phrase=compat.NO_MAJORITY,
                operation=description,
                error=compat.strip_quorum_loss_prefix(str(error)),
            )
        ) from error
    except Unavailable as error:
        raise Unavailable(
            msg(
                "cli_operation.no_majority",
                "{en_phrase}{operation} requires a majority: {error}",
                en_phrase=compat.NO_MAJORITY,
                operation=description,
                error=error,
            )
        ) from None


def format_outcome(spec: pb.OperationSpec, operation: pb.Operation) -> str:
    """Return a line such as ``switchover of web done in 140ms``. Raise ``Refused`` if the operation failed."""
    description = describe_operation(spec)
    message = get_prose(operation.status, "message")
    elapsed = format_elapsed(operation.status.duration) if nanoseconds(operation.status.duration) else ""
    if operation.status.state == "Failed":
        raise Refused(
            msg(
                "cli_operation.failed_after",
                "{operation} failed after {duration}: {message}",
                operation=description,
                duration=elapsed,
                message=message,
            )
            if elapsed
            else msg("cli_operation.failed", "{operation} failed: {message}", operation=description, message=message)
        )
    done = (
        msg("cli_operation.done_in", "{operation} done in {duration}", operation=description, duration=elapsed)
        if elapsed
        else msg("cli_operation.done", "{operation} done", operation=description)
    )
    return concat(done, ": ", message) if message else done
