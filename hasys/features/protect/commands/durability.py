"""Plan the changes of the settings with which a service would lose acknowledged data at a failover."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.features.protect.commands.proof import warn_of_errors
from hasys.features.protect.steps.proof.risky_settings import find_risks
from hasys.features.protect.steps.proof.setting_changes import Risk, SettingChange, changing
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config
from hasys.node.programs import show_unit
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import added_units, layout_of
from hasys.workflows.installation.modules import InstallPlan

ChangeSettings = Callable[[], AbstractContextManager[None]]
"""Makes the changes, and undoes them if its block fails."""


def plan_settings(
    units: Iterable[str], objects: Sequence[pb.Object], report: ProposalReport, *, keeps_settings: bool,
    is_streaming: bool = False,
) -> ChangeSettings:  # fmt: skip
    """Print the changes, and warn of the risks that remain. The units must be running on this machine."""
    return _announce(_find_risks(units, objects, is_streaming=is_streaming), report, keeps_settings=keeps_settings)


def plan_module_settings(
    plan: InstallPlan, objects: Sequence[pb.Object], report: ProposalReport, keeps_settings: bool
) -> ChangeSettings:
    """Do the same for a module, if root installs it on the node that has the service."""
    is_local = False
    with suppress(Refused):
        is_local = os.geteuid() == 0 and load_local_config().name == plan.nodes[0]
    if not is_local:
        return nullcontext
    units = filter(None, (plan.values.get("unit"), *added_units({}, layout_of(objects))))
    risks = _find_risks(units, objects, is_streaming=plan.values.get("data") == "copies")
    return _announce((risk for risk in risks if risk.loses_data), report, keeps_settings=keeps_settings)


def _find_risks(units: Iterable[str], objects: Sequence[pb.Object], *, is_streaming: bool) -> Iterator[Risk]:
    if running := {unit: show_unit(unit) for unit in units}:
        yield from find_risks(running, objects, is_streaming=is_streaming)


def _announce(risks: Iterable[Risk], report: ProposalReport, *, keeps_settings: bool) -> ChangeSettings:
    changes: list[SettingChange] = []
    with warn_of_errors(report):
        for risk in risks:
            if risk.change is None or keeps_settings:
                report.warn(concat(risk.problem, "; ", risk.fix))
            elif risk.change not in changes:
                changes.append(risk.change)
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
