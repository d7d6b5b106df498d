"""The ``hasys recover`` command, which finds out why a service is down and brings it back."""

import shlex
import sys
import termios
import unicodedata
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from pathlib import Path

import click

from hasys.api.schema.node_steps import group_steps, volume_steps
from hasys.cli.cluster_connection import ClusterClient, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option, context_path, require_context_path
from hasys.cli.commands import operations
from hasys.cli.commands.recover import observation
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import GROUP, NODE
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import echo, translate, warn
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.config.state import records
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import ConfigRefused, Refused, TimedOut
from hasys.node.config_discovery import find_own_member
from hasys.node.installation.systemd_unit_installer import node_unit_name
from hasys.node.recovery import addresses, survivor
from hasys.node.recovery.diagnosis import diagnose
from hasys.node.recovery.isolation import list_members, require_connection
from hasys.node.recovery.plan import (
    Action,
    Plan,
    Request,
    Risk,
    RiskKind,
    Step,
    describe_risks,
    describe_step,
    nodes_off,
    with_data_times,
)
from hasys.node.recovery.procedure import Recovery
from hasys.node.standalone import mode
from hasys.node.standalone.notice import describe_standalone
from hasys.reconciler.cluster import persistent_object_cache
from hasys.store.backup_restore import find_running_member
from hasys.util import systemd
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.volumes import repair
from hasys.workflows.volumes.lookup import get_volume

_REASON = "hasys recover"
_CONNECT_SECONDS = 15.0


@dataclass(slots=True)
class _Consent:
    """The ways in which the operator can agree."""

    yes: bool
    accept_loss: bool
    fingerprint: str = ""
    """The plan that a user of the web manager has confirmed."""

    def confirm_plan(self, plan: Plan) -> None:
        _print_plan(plan)
        if not self.fingerprint:
            self.confirm(plan.risks)
        elif self.fingerprint != plan.fingerprint:
            raise Refused(
                msg("recover.plan_changed", "these steps differ from the confirmed ones; start the recovery again")
            )

    def confirm(self, risks: Sequence[Risk]) -> None:
        loses_data = not self.accept_loss and any(risk.needs_accept_loss for risk in risks)
        if self.yes and not loses_data:
            return
        if self.yes or not _is_interactive():
            flags = "--yes --accept-loss" if loses_data else "--yes"
            raise Refused(msg("recover.not_confirmed", t"not confirmed; answer on a terminal, or use {flags}"))
        if loses_data:
            question = msg("recover.ask_loss", "To continue and LOSE DATA, type yes")
        elif risks:
            question = msg("recover.ask_risk", "If you have checked the warnings, type yes to continue")
        else:
            question = concat(msg("recover.ask", "Continue"), " [y/N]")
        if _ask(question) not in ("yes", "예", "네", *(() if risks else ("y",))):
            raise Refused(msg("recover.declined", "not confirmed; these steps were not taken"))


def _ask(question: str) -> str:
    """Return the answer. A key that was pressed during the diagnosis must not confirm a plan that nobody has seen."""
    with suppress(termios.error, OSError):
        termios.tcflush(sys.stdin, termios.TCIFLUSH)
    answer = click.prompt(translate(question, err=True), default="", show_default=False, err=True)
    return unicodedata.normalize("NFKC", answer).strip().lower()


def _is_interactive() -> bool:
    return sys.stdin.isatty()


@click.command()
@click.argument("group", type=GROUP, required=False, default="")
@click.option(
    "--to", "node", type=NODE, default="", metavar="NODE", help="Node whose data to use. Default: the safest one."
)
@click.option("--dry-run", is_flag=True, help="Show what would happen, without changing anything.")
@click.option(
    "-y", "--yes", is_flag=True, help="Do not ask. This confirms that the members without a response are off."
)
@click.option("--accept-loss", is_flag=True, help="With --yes, also start from an outdated or inconsistent replica.")
@click.option("--standalone", is_flag=True, help="Last resort: stop hasys here, and let systemd run the groups.")
@click.option("--undo", is_flag=True, help="With --standalone, return the groups to hasys.")
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The node.yaml of this machine's member, if it is not under /etc/hasys.")  # fmt: skip
@click.option("--confirmed", default="", hidden=True)
@output_option("table", "json")
@timeout_option("5m", "for each step")
@context_option
@multi_step(on_hangup="finish")
def recover(
    group: str, node: str, dry_run: bool, yes: bool, accept_loss: bool, standalone: bool, undo: bool,
    path: Path | None, confirmed: str, output: str, timeout: float,
) -> None:  # fmt: skip
    """Bring back GROUP, or every group that is down.

    The command finds the cause, shows the safest step and what it may lose, and asks before it acts. It never moves a
    running group. A group that was stopped or is in maintenance mode is recovered only if you name it.

    Without a majority, run the command as root on the server that should serve. See 'hasys help service-down'.
    """
    if (undo and (group or not standalone)) or (standalone and node):
        raise click.UsageError(
            msg("recover.standalone_usage", "use '--standalone [GROUP]' or '--standalone --undo', without --to")
        )
    if output == "json" and (standalone or not dry_run):
        raise click.UsageError(msg("recover.json_usage", "-o json requires --dry-run, and excludes --standalone"))
    config, consent = _find_member(path, is_required=standalone), _Consent(yes, accept_loss, confirmed)
    if standalone:
        if config is None:
            raise Refused(msg("recover.needs_member", "run this command as root on a server of the cluster"))
        if undo:
            _leave_standalone(config, consent, timeout, dry_run=dry_run)
        else:
            _enter_standalone(config, group, consent, dry_run=dry_run)
    elif config is not None and records.exists(config.standalone_marker):
        raise Refused(describe_standalone(config))
    elif dry_run:
        plan = diagnose(observation.observe(require_context_path(), config), Request(group, node))
        (_print_plan_as_json if output == "json" else _print_plan)(plan)
    else:
        _run(config, Request(group, node), consent, timeout)


def _find_member(path: Path | None, *, is_required: bool) -> NodeConfig | None:
    """Return this machine's member. Without a valid node.yaml, the steps that a majority takes remain possible."""
    try:
        return find_own_member(context_path(), path)
    except ConfigRefused as error:
        if is_required or path:
            raise
        warn(
            msg(
                "recover.invalid_config",
                t"{error}; until this file is corrected, a recovery from this machine needs a majority of the members",
            )
        )
        return None


def _run(
    config: NodeConfig | None, request: Request, consent: _Consent, timeout: float, confirmed: set[Risk] | None = None
) -> None:
    settings = require_context_path()
    recovery = Recovery(
        lambda: observation.observe(settings, config and load(config.path)),  # A step can change the node's mode.
        consent.confirm_plan, partial(_execute, config, timeout), echo, timeout, confirmed,
    )  # fmt: skip
    for line in (plan := recovery.run(request)).findings:
        echo(line)
    if recovery.confirmed is None:
        echo(msg("recover.nothing_to_do", "there is nothing to recover"))
        return
    taken = {*(confirmed or ()), *(risk for step in recovery.tried for risk in step.risks)}
    if names := ", ".join(plan.left_alone):
        text = msg("recover.incomplete", t"The recovery is not complete. These groups are still down: {names}.")
        if not all(plan.left_alone.values()):
            raise Refused(text)
        echo(text)
    elif names := ", ".join(sorted(risk.node for risk in taken if risk.kind is RiskKind.NODE_OFF)):
        echo(
            msg(
                "recover.next_steps",
                t"The recovery is complete. Next, repair these machines and their network, and then power them on: "
                t"{names}. 'hasys status' shows when the services are protected again.",
            )
        )


def _describe_findings(plan: Plan) -> list[str]:
    lines = list(dict.fromkeys((*plan.findings, *plan.waits, *plan.obstacles)))
    if not (plan.steps or plan.waits or plan.obstacles):
        lines.append(msg("recover.nothing_to_do", "there is nothing to recover"))
    return lines


def _print_plan(plan: Plan) -> None:
    for line in _describe_findings(plan):
        echo(line)
    if plan.steps:
        heading = (
            msg("recover.optional_heading", "To make the cluster accept changes again:")
            if plan.is_optional
            else msg("recover.steps_heading", "The safest way to recover:")
        )
        echo(concat("\n", heading))
        for number, step in enumerate((*plan.steps, *plan.expected), 1):
            echo(concat(f"  {number}. ", describe_step(step)))
        _print_risks(plan.risks)


def _print_risks(risks: Sequence[Risk]) -> None:
    click.echo()
    for line in describe_risks(risks):
        echo(msg("recover.warning", "WARNING: {message}", message=line))
    if not risks:
        echo(msg("recover.no_loss", "No data will be lost."))


def _print_plan_as_json(plan: Plan) -> None:
    """Print the plan. Its texts follow ``HASYS_LANG``, because the web manager shows them."""
    steps = [
        {
            "action": step.action.value,
            "group": step.group,
            "node": step.node,
            "text": translate(describe_step(step)),
            "risks": [{"kind": risk.kind.value, "group": risk.group, "node": risk.node} for risk in step.risks],
        }
        for step in (*plan.steps, *plan.expected)
    ]
    findings, warnings = ([*map(translate, lines)] for lines in (_describe_findings(plan), describe_risks(plan.risks)))
    print_json({"findings": findings, "steps": steps, "warnings": warnings, "fingerprint": plan.fingerprint})


# ---------------------------------------------------------------- steps
def _execute(config: NodeConfig | None, timeout: float, step: Step) -> None:
    if step.action is Action.START_HASYS:
        assert config is not None
        systemd.start(node_unit_name(config))
        return
    if step.action is Action.CONTINUE_ALONE:
        assert config is not None
        _continue_alone(load(config.path), step, timeout)
        return
    if step.action is Action.START and step.has_risk(RiskKind.DATA_LOSS):  # 'hasys start' has no flag for that.
        spec = pb.OperationSpec(
            type=pb.OperationSpec.Start, group=step.group, node=step.node, accept_loss=True, reason=_REASON
        )
        operations.execute(spec, timeout)
        return
    if step.action is Action.CONNECT_VOLUME:
        run_with_client(partial(_connect_volume, step))
        return
    if step.action is Action.SKIP_QUARANTINE:
        run_with_client(lambda cluster: call_step(cluster, step.node, group_steps.skip_quarantine(step.group), _REASON))
        return
    options = {"--yes": "", "--reason": _REASON, **({"--config": str(config.path)} if config else {})}
    if step.action is not Action.FINISH_COMMAND:  # A restore has its own, much longer timeout.
        options["--timeout"] = f"{round(timeout * 1000)}ms"
    for arguments in command_lines(step):
        _invoke(arguments, options)


async def _connect_volume(step: Step, cluster: ClusterClient) -> None:
    volume = await get_volume(cluster, step.volume, step.group)
    if step.node:  # Its peer is lost, so there is no connection to wait for.
        await call_step(cluster, step.node, volume_steps.connect(*volume.drbd, tries=1, every=0), _REASON)
        return
    try:
        await repair.connect(cluster, volume, tries=1, every=_CONNECT_SECONDS, on_progress=echo)
    except TimedOut as error:  # The link is down, and one replica can serve meanwhile.
        echo(str(error))


def _continue_alone(config: NodeConfig, step: Step, timeout: float) -> None:
    """Make this node the only voter, unless that has gained a risk since the diagnosis."""
    plan = survivor.plan_continuation(config)
    risks = observation.describe_continuation(plan, {}).risks
    if any(risk not in step.risks and not risk.needs_accept_loss for risk in risks):  # An outdated group stays blocked.
        raise Refused(
            msg("recover.plan_changed", "these steps differ from the confirmed ones; start the recovery again")
        )
    survivor.continue_alone(plan, timeout)


def command_lines(step: Step) -> list[list[str]]:
    """Return the arguments of the hasys commands that carry out a step."""
    group, node = step.group, step.node
    if step.action is Action.FINISH_COMMAND:
        words = shlex.shlex(step.command, posix=True, punctuation_chars=";")
        words.whitespace_split, words.commenters = True, ""
        return [[*command][1:] for is_end, command in groupby(words, lambda word: word == ";") if not is_end]
    forced = ["failover", group, "--force", "--to", node]
    forced += ["--accept-loss"] * step.has_risk(RiskKind.DATA_LOSS)
    forced += ["--accept-inconsistent"] * step.has_risk(RiskKind.INCONSISTENT)
    arguments = {
        Action.END_MAINTENANCE: ["maintenance", "off", f"group/{group}" if group else f"node/{node}"],
        Action.UNDRAIN: ["maintenance", "off", "--evacuate", node],
        Action.START: ["start", group, "--to", node],
        Action.RETRY: ["retry", group],
        Action.SWITCHOVER: ["switchover", group, "--to", node],
        Action.CONFIRM_SITE: ["cluster", "site", "confirm"],
        Action.CONFIRM_OFF: ["fence-confirm", node],
        Action.FAILOVER: forced,
        Action.OVERRIDE_QUORUM: forced,
        Action.TAKE_OVER_SITE: ["cluster", "site", "recover", "--others-are-off"],
        Action.YIELD_SITE: ["cluster", "site", "yield", node],
        Action.RESOLVE_VOLUME: ["data", "volume", "resolve", step.volume, "-g", group, "--victim", node],
    }
    return [arguments[step.action]]


def _invoke(arguments: Sequence[str], options: dict[str, str]) -> None:
    """Run another hasys command in this process, and add those of the options that it has."""
    root = click.get_current_context().find_root()
    command, words = root.command, list(arguments)
    while isinstance(command, click.Group):
        _, found, words = command.resolve_command(root, words)
        assert found is not None
        command = found
    known = {name for parameter in command.params for name in parameter.opts}
    added = [f"{name}={value}" if value else name for name, value in options.items() if name in known]
    with command.make_context(command.name, [*added, *words], parent=root) as context:
        command.invoke(context)


# ---------------------------------------------------------------- standalone mode
def _find_responding_servers(config: NodeConfig) -> list[str]:
    """Return the other servers whose store accepts connections, which needs no valid certificate."""
    servers = (m for m in list_members(config) if m.runs_groups and m.has_store and m.name != config.name)
    return [member.name for member in servers if find_running_member([member], config.name)]


def _keep_others_off(config: NodeConfig) -> list[Risk]:
    names = [m.name for m in list_members(config) if m.runs_groups and m.name != config.name]
    text = msg(
        "standalone.keep_others_off",
        "Check that these servers are powered off: {names}. A failed ping is no proof. They MUST STAY OFF until "
        "'hasys recover --standalone --undo' has finished, or they can serve their older data.",
        names=", ".join(names),
    )
    return [replace(risk, text=text) for risk in nodes_off(names)]


def _check_others_are_silent(config: NodeConfig, plan: mode.StandalonePlan) -> None:
    require_connection(config)
    if names := ", ".join(_find_responding_servers(config)):
        raise Refused(
            msg(
                "standalone.servers_respond",
                t"hasys is running on {names}, and could start the same groups there; use 'hasys "
                t"recover', or shut those machines down first",
            )
        )
    if holders := addresses.find_other_holders(plan.resources, config.me):
        raise Refused(join_texts("; ", holders.values()))


def _enter_standalone(config: NodeConfig, group: str, consent: _Consent, *, dry_run: bool) -> None:
    record = mode.read_record(config) or mode.Record()
    plan = mode.plan_standalone(config, [*record.groups, *([group] if group else [])])
    _check_others_are_silent(config, plan)
    added = [name for name in plan.unit_set.units if name not in record.groups]
    objects = persistent_object_cache.read_objects(config)
    losses = observation.assess_replicas(config, objects, added)
    risks = [*_keep_others_off(config), *with_data_times(losses, config.name, observation.read_data_times(config))]
    echo(
        msg(
            "standalone.plan",
            "hasys will stop on {node}, and stay off after a reboot. systemd will start these groups, which "
            "interrupts any that are running: {names}. They will have no replication, monitors, backups or failover.",
            node=config.name,
            names=", ".join(plan.unit_set.units),
        )
    )
    for line in (*plan.unit_set.omissions, *plan.unit_set.changes):
        echo(line)
    _print_risks(risks)
    if dry_run:
        return
    consent.confirm(risks)
    _check_others_are_silent(config, plan)  # The question may have been open for long.
    if added or not record.is_prepared:
        echo(msg("standalone.stopping", "stopping hasys"))
        record = mode.enter(config, plan)
    mode.start(config, record)
    echo(describe_standalone(config))


def _leave_standalone(config: NodeConfig, consent: _Consent, timeout: float, *, dry_run: bool) -> None:
    if (record := mode.read_record(config)) is None:
        raise Refused(
            msg(
                "standalone.not_active",
                "{node} is not in standalone mode; if a group is down, run 'hasys recover'",
                node=config.name,
            )
        )
    echo(
        msg(
            "standalone.undo_plan",
            "These groups will stop, and hasys will start them again: {names}.",
            names=", ".join(record.groups),
        )
    )
    if names := ", ".join(_find_responding_servers(config)):
        text = msg(
            "standalone.others_win",
            "hasys is running on {names}, whose data can replace everything that {node} has written "
            "in standalone mode. "
            "To keep the data of {node} and give up theirs, shut those machines down first.",
            names=names,
            node=config.name,
        )
        risks, request, implied = [Risk(RiskKind.DATA_LOSS, text=text)], Request(), []
        prevailing = []
    else:
        require_connection(config)
        # hasys takes the newest data for a modified replica. What it lacks was given up when the mode began.
        prevailing = mode.list_complete_groups(config, record)
        kinds = (RiskKind.DATA_LOSS, RiskKind.INCONSISTENT)
        implied = [Risk(kind, group, config.name) for group in prevailing for kind in kinds]
        implied += nodes_off(member.name for member in list_members(config) if not member.runs_groups)
        text = msg(
            "standalone.this_node_wins",
            "The data and the hasys configuration on {node} replace those of the other servers. If one of them has "
            "served since standalone mode began, its writes will be missing from the service.",
            node=config.name,
        )
        risks = [*_keep_others_off(config), Risk(RiskKind.UNKNOWN_LOSS, text=text)]
        if partial_groups := ", ".join(name for name in record.groups if name not in prevailing):
            text = msg(
                "standalone.partial_groups",
                "These groups ran only in part: {names}. If hasys does not start them on {node}, "
                "the data of another server can replace theirs, so keep the other servers off until they run.",
                names=partial_groups,
                node=config.name,
            )
            risks.append(Risk(RiskKind.UNKNOWN_LOSS, node=config.name, text=text))
        request = Request(node=config.name)
    _print_risks(risks)
    if not dry_run:
        consent.confirm(risks)
        if not names and _find_responding_servers(config):
            raise Refused(
                msg("recover.plan_changed", "these steps differ from the confirmed ones; start the recovery again")
            )
        if not mode.leave(config, record, prevailing) and not names:
            echo(
                msg(
                    "standalone.undecided",
                    "Keep the other servers off until the groups run. If this command is interrupted, run "
                    "'hasys recover --to {node}' first.",
                    node=config.name,
                )
            )
        _run(config, request, consent, timeout, {*risks, *implied})
        for group in (obj.group for obj in persistent_object_cache.read_objects(config)):
            if group.metadata.name in record.groups and group.status.assignment.stopped:
                _run(config, replace(request, group=group.metadata.name), consent, timeout, {*risks, *implied})
