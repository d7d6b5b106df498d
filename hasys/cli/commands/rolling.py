"""The ``hasys cluster patch -- COMMAND`` command."""

import os
import shlex
import sys
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient, DurationParam, relax_default_timeout, run_with_client
from hasys.cli.cluster_context_selection import context_option, require_context_path
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import NODE
from hasys.cli.output_translation import echo, translate, warn
from hasys.config.state.rolling_plan import PlanFile, RollingPlan, RunInProgress
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, NotFound, Refused, TimedOut, Unavailable, Unknown
from hasys.node.installation import rolling_resume_unit
from hasys.node.membership.machine_verification import filter_local_addresses
from hasys.v1 import api_pb2 as api
from hasys.workflows.rolling import plan as plans
from hasys.workflows.rolling.runner import RollingCallbacks, RollingRunner
from hasys.workflows.tracking import dismiss, track_command

_SUBJECT = "cluster.rolling"


@click.command(context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option(
    "--reboot/--no-reboot",
    default=None,
    help="Reboot each member, or none. Default: reboot if an updated package requires it.",
)
@click.option("--skip", "skipped", type=NODE, multiple=True, metavar="NODE", help="Leave a member out. Repeatable.")
@click.option("--continue", "action", flag_value="continue", help="Continue the run that stopped on this machine.")
@click.option("--cancel", "action", flag_value="abort", help="Forget the run that stopped on this machine.")
@click.option("--status", "action", flag_value="status", help="Show the progress of this machine's last run.")
@click.option("--dry-run", is_flag=True, help="Check the cluster and show the order, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--timeout",
    type=DurationParam(),
    default="1h",
    callback=relax_default_timeout,
    show_default=True,
    metavar="DURATION",
    help="How long to wait for each drain, command, reboot and resync. A command is never killed.",
)
@context_option
@multi_step(on_hangup="interrupt")
def rolling(
    command: tuple[str, ...],
    reboot: bool | None,
    skipped: tuple[str, ...],
    action: str | None,
    dry_run: bool,
    yes: bool,
    timeout: float,
) -> None:
    """Run COMMAND on every member in turn, for example to patch them (administrators only).

    Standbys and witnesses come first. Each member is drained, runs COMMAND as root without a shell, reboots if needed,
    and is undrained. The next member follows once all groups are redundant again.

    The run stops at the first failure. If it reboots the machine on which you started it, it continues in the
    background after the boot.
    """
    if action and (command or reboot is not None or dry_run or (skipped and action != "continue")):
        raise click.UsageError(
            msg("cli_rolling.option_conflict", t"--{action} applies to an earlier run and takes no command")
        )
    if not (action or command or reboot):
        raise click.UsageError(
            msg(
                "cli_rolling.command_required",
                "specify a command or --reboot: hasys cluster patch -- apt-get -y upgrade",
            )
        )
    file = PlanFile(require_context_path())
    if action == "status":
        _print_status(file)
        return
    with file.lock():
        if action == "abort":
            _abort(file)
        elif action == "continue":
            _execute(file, _without(file.load_unfinished(), skipped), timeout)
        elif plan := _prepare(file, RollingPlan(command, reboot, ()), skipped, dry_run=dry_run, yes=yes):
            _execute(file, plan, timeout)


def _prepare(
    file: PlanFile, plan: RollingPlan, skipped: tuple[str, ...], *, dry_run: bool, yes: bool
) -> RollingPlan | None:
    """Check a new run and ask for confirmation. Return its plan, or None for a dry run."""
    if (earlier := file.load()) is not None and not earlier.is_finished:
        raise Refused(
            msg(
                "cli_rolling.unfinished",
                "an earlier run is unfinished; run 'hasys cluster patch --continue' or 'hasys cluster patch --cancel'",
            )
        )

    async def check(cluster: ClusterClient) -> tuple[RollingPlan, api.StatusResponse]:
        status = await cluster.status()
        order = plans.sort_members([node.name for node in status.nodes], status)
        checked = _without(replace(plan, pending=tuple(order)), skipped)
        runner = RollingRunner(cluster, checked, 0.0, RollingCallbacks(file.save, echo, _print_output))
        await runner.check_cluster()
        if not dry_run:
            await runner.check_members()
        return checked, status

    plan, status = run_with_client(check)
    if plan.reboot is not False and os.geteuid() != 0 and (local := _local_members(status) & plan.members):
        raise Refused(
            msg(
                "cli_rolling.root_required",
                "only root can continue after a reboot of {node}; use sudo, --no-reboot or --skip {node}",
                node=min(local),
            )
        )
    _warn_about_differences(plan, status)
    echo(msg("cli_rolling.order", "order: {names}", names=", ".join(plan.pending)))
    if dry_run:
        return None
    if not yes and sys.stdin.isatty():
        question = msg("cli_rolling.confirm", "Each group will be switched over at least once. Continue")
        click.confirm(translate(question, err=True), abort=True, err=True)
    return plan


def _without(plan: RollingPlan, skipped: tuple[str, ...]) -> RollingPlan:
    """Return the plan without these members. If one of them is in progress, it is only undrained."""
    for name in skipped:
        if name not in plan.members:
            raise NotFound(msg("placement.node_not_found", "node {node} does not exist", node=name))
    plan = replace(plan, pending=tuple(name for name in plan.pending if name not in skipped))
    return replace(plan, step=plans.UNDRAIN, job="") if plan.node in skipped else plan


def _execute(file: PlanFile, plan: RollingPlan, timeout: float) -> None:
    def before_reboot(node: api.NodeView) -> bool:
        if is_local := bool(filter_local_addresses(node.addresses)):
            rolling_resume_unit.install(file.context, timeout)
            echo(
                msg(
                    "cli_rolling.local_reboot",
                    "this machine reboots now, and the run continues after the boot; follow it with 'hasys cluster "
                    "patch --status'",
                )
            )
        return is_local

    async def run(cluster: ClusterClient) -> None:
        runner = RollingRunner(cluster, plan, timeout, RollingCallbacks(file.save, echo, _print_output, before_reboot))
        file.save(plan)  # The remedy needs it.
        async with AsyncExitStack() as stack:
            with suppress(Unavailable, Unknown):  # After a reboot, the runner must first wait for the cluster.
                await stack.enter_async_context(
                    track_command(cluster, _SUBJECT, "hasys cluster patch", "hasys cluster patch --continue")
                )
            await runner.run()
        await dismiss(cluster, _SUBJECT)
        _warn_about_differences(plan, await cluster.status())

    rolling_resume_unit.remove()
    try:
        run_with_client(run)
    except HasysError as error:
        rolling_resume_unit.remove()
        raise (TimedOut if isinstance(error, TimedOut) else Refused)(
            concat(error, "; ", _advice(file.load() or plan))
        ) from None
    except KeyboardInterrupt:
        saved = file.load() or plan
        if not saved.resumes_at_boot:  # The shutdown ends this process, and the run needs no help.
            warn(_advice(saved))
        raise
    echo(msg("cli_rolling.finished", "all members are done"))


def _abort(file: PlanFile) -> None:
    plan = file.load_unfinished()
    rolling_resume_unit.remove()
    file.path.unlink()
    with suppress(HasysError):  # The plan can be given up without the cluster.
        run_with_client(lambda cluster: dismiss(cluster, _SUBJECT))
    echo(msg("cli_rolling.aborted", "the run is forgotten"))
    if plan.node:
        echo(
            msg(
                "cli_rolling.maybe_drained",
                t"if {plan.node} is drained, run 'hasys maintenance off {plan.node} --evacuate'",
            )
        )


def _print_status(file: PlanFile) -> None:
    """Print the progress of the last run. Raise ``Refused`` if it has stopped before its end."""
    if (plan := file.load()) is None:
        echo(msg("cli_rolling.never_run", "no run was started on this machine"))
        return
    if plan.command:
        echo(msg("cli_rolling.status_command", "command: {command}", command=shlex.join(plan.command)))
    for name in plan.done:
        echo(concat(name, ": ", msg("rolling.member_done", "done")))
    if plan.node:
        echo(msg("cli_rolling.status_step", t"{plan.node}: at the step '{plan.step}'"))
    for name in plan.pending:
        echo(msg("cli_rolling.status_pending", "{node}: pending", node=name))
    if plan.is_finished:
        echo(msg("cli_rolling.finished", "all members are done"))
        return
    try:
        with file.lock():
            cause = plan.error or msg("cli_rolling.was_interrupted", "the run was interrupted")
    except RunInProgress:
        echo(msg("cli_rolling.status_running", "the run is in progress"))
    else:
        raise Refused(concat(cause, "; ", _advice(plan)))


def _advice(plan: RollingPlan) -> str:
    if not plan.node:
        return msg("cli_rolling.advice", "to continue, run 'hasys cluster patch --continue'")
    return msg(
        "cli_rolling.advice_node",
        "{node} stays out of service; run 'hasys cluster patch --continue' to resume there, and add --skip {node} if "
        "you have finished it by hand",
        node=plan.node,
    )


def _warn_about_differences(plan: RollingPlan, status: api.StatusResponse) -> None:
    for group in plans.affected_groups(plan.members, status):
        if group.only_differences:
            reason = get_prose(group, "alone")
            warn(msg("rolling.not_redundant", "{group} is not redundant: {reason}", group=group.name, reason=reason))


def _local_members(status: api.StatusResponse) -> set[str]:
    return {node.name for node in status.nodes if filter_local_addresses(node.addresses)}


def _print_output(output: str) -> None:
    click.echo(output.rstrip(), err=True)
