"""Plan the changes of the settings with which a service would lose acknowledged data at a failover."""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial

from hasys.api.schema.node_steps import service_steps
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.features.protect.commands.proof import warn_of_errors
from hasys.features.protect.steps.proof.risky_settings import find_risks
from hasys.features.protect.steps.proof.setting_changes import Risk, SettingChange, changing, describe_remaining
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings
from hasys.node.config_discovery import load_local_config
from hasys.node.programs import show_unit
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import added_units, layout_of
from hasys.workflows.installation.modules import InstallPlan
from hasys.workflows.node_calls import CallError, call_step

ChangeSettings = Callable[[], AbstractContextManager[None]]
"""Makes the changes, and undoes them if its block fails."""


def plan_settings(
    units: Iterable[str], objects: Sequence[pb.Object], report: ProposalReport, *, keeps_settings: bool,
    is_streaming: bool = False,
) -> ChangeSettings:  # fmt: skip
    """Print the changes, and warn of the risks that remain. The units must be running on this machine.

    Raises :class:`Refused` if hasys cannot make a change, unless the settings are to be kept.
    """
    return _announce(_find_risks(units, objects, is_streaming=is_streaming), report, keeps_settings=keeps_settings)


def plan_module_settings(
    plan: InstallPlan, objects: Sequence[pb.Object], report: ProposalReport, keeps_settings: bool
) -> ChangeSettings:
    """Do the same for a module. Only root on the node that has the service can make the changes."""
    is_local = False
    with suppress(Refused):
        is_local = os.geteuid() == 0 and load_local_config().name == plan.nodes[0]
    units = tuple(dict.fromkeys(filter(None, (plan.values.get("unit"), *added_units({}, layout_of(objects))))))
    is_streaming = plan.values.get("data") == "copies"
    if not is_local:
        if units:
            _check_remotely(plan.nodes[0], units, report, is_streaming=is_streaming, keeps_settings=keeps_settings)
        return nullcontext
    risks = _find_risks(units, objects, is_streaming=is_streaming)
    return _announce((risk for risk in risks if risk.loses_data), report, keeps_settings=keeps_settings)


def _check_remotely(
    node: str, units: tuple[str, ...], report: ProposalReport, *, is_streaming: bool, keeps_settings: bool
) -> None:
    call = service_steps.check_settings(units, is_streaming)
    try:
        findings = run_with_client(lambda cluster: call_step(cluster, node, call))
    except CallError as error:  # As in a local inspection, a failure is no evidence of a risk.
        findings = Findings(warnings=(msg("risk.not_checked", t"cannot check for settings that lose data: {error}"),))
    refusal = msg(
        "risk.needs_local_root",
        t"hasys can change these settings only if root runs the command on {node}; run it there, change them "
        t"yourself, or add --keep-settings to accept the risk",
    )
    _warn_or_refuse(findings, refusal, report, keeps_settings=keeps_settings)


def _warn_or_refuse(findings: Findings, refusal: str, report: ProposalReport, *, keeps_settings: bool) -> None:
    if findings.obstacles and not keeps_settings:
        raise Refused(join_texts("\n", [*findings.obstacles, refusal]))
    for line in (*findings.obstacles, *findings.warnings):
        report.warn(line)


def _find_risks(units: Iterable[str], objects: Sequence[pb.Object], *, is_streaming: bool) -> Iterator[Risk]:
    if running := {unit: show_unit(unit) for unit in units}:
        yield from find_risks(running, objects, is_streaming=is_streaming)


def _announce(risks: Iterable[Risk], report: ProposalReport, *, keeps_settings: bool) -> ChangeSettings:
    changes: list[SettingChange] = []
    remaining: list[Risk] = []
    with warn_of_errors(report):
        for risk in risks:
            if risk.change is None or keeps_settings:
                remaining.append(risk)
            elif risk.change not in changes:
                changes.append(risk.change)
    refusal = msg(
        "risk.cannot_change",
        "hasys cannot change these settings on every node; change them yourself, also on the server's command line, "
        "and run the command again, or add --keep-settings to accept the risk",
    )
    _warn_or_refuse(describe_remaining(remaining), refusal, report, keeps_settings=keeps_settings)
    report.settings = [change.describe() for change in changes]
    if changes:
        print_message(
            msg(
                "risk.plan",
                "These settings will change, because a failover would lose acknowledged data. Writes can become "
                "slower. To keep the settings and the risk, as for a cache, add --keep-settings.",
            )
        )
    for line in report.settings:
        print_message(concat("  ", line))
    return partial(changing, changes, print_message, warn)
