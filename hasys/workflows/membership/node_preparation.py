"""Prepare a server to become a Standby of an existing group, as the group's installation prepared the other servers.

The software is checked before the server joins the group. Afterwards its replicated directories are read-only, and a
package could no longer initialize them.
"""

import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import resource_kind
from hasys.api.schema.kinds.scheduled_jobs import is_job_resource
from hasys.model.coded_messages import msg, transform_keeping_codes
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.modules import templates
from hasys.modules.definition import is_condition_met
from hasys.util.install_hints import placeholder
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import feature_table
from hasys.workflows.installation.modules import PREPARE_TIMEOUT_SECONDS, READY_TIMEOUT_SECONDS, render_requirements
from hasys.workflows.membership.group_nodes import GroupObjects
from hasys.workflows.node_selection import check_server_requirements
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

_PACKAGES_COMPLETE = shlex.join(["sh", "-c", '! command -v dpkg >/dev/null || test -z "$(dpkg --audit)"'])


@dataclass(slots=True)
class NodePreparation:
    """The commands that prepare a server for one group. Each maps to the message for its failure."""

    group: str
    checks: dict[str, str] = field(default_factory=dict)
    """The commands that change nothing."""
    steps: dict[str, str] = field(default_factory=dict)
    has_own_units: bool = False
    """Whether the group has systemd units that no module installed, as after ``hasys protect``."""
    runs_programs: bool = False
    has_jobs: bool = False
    skipped_module: str = ""
    """The group's module, if it is not built in, so that its commands are not known."""

    def add_step(self, command: str) -> None:
        self.steps[command] = msg("module_install.step_failed", t"command failed: {command}")


def plan_preparation(objects: GroupObjects) -> NodePreparation:
    """Return the commands that the group's module and resources need on a new server."""
    plan = NodePreparation(objects.name)
    _add_module_commands(plan, objects.group.spec.module)
    for resource in objects.resources:
        kind = resource_kind(resource)  # Its requirements come with its driver, which Windows cannot import.
        plan.has_jobs |= is_job_resource(resource)
        plan.runs_programs |= kind.needs_software
        if isinstance(resource, pb.SystemdUnit):
            unit = resource.spec.unit
            if unit != MANAGER_UNIT:  # hasys installs that unit itself.
                plan.checks[shlex.join(["systemctl", "cat", "--", unit])] = msg(
                    "node_preparation.unit_missing", t"{unit} is not installed"
                )
            plan.add_step(shlex.join(["systemctl", "disable", "--now", unit]))
            plan.has_own_units = not objects.group.spec.module.name
        elif isinstance(resource, pb.PostgreSQL) and not resource.spec.cluster.startswith("/"):
            name = resource.spec.cluster
            plan.checks[shlex.join(["test", "-e", f"/etc/postgresql/{name}/postgresql.conf"])] = msg(
                "node_preparation.postgresql_missing",
                "PostgreSQL cluster {name} does not exist; run '{command}'",
                name=name,
                command=placeholder(f"postgresql-{name.partition('/')[0]}"),
            )
        elif isinstance(resource, pb.PostgreSQL):
            plan.checks[shlex.join(["test", "-e", f"{resource.spec.cluster}/postgresql.conf"])] = msg(
                "node_preparation.postgresql_directory_missing",
                "{path} is not a PostgreSQL data directory; install the version that the other servers have, and "
                "create an empty cluster there",
                path=resource.spec.cluster,
            )
    if plan.checks:
        plan.checks[_PACKAGES_COMPLETE] = msg(
            "node_preparation.packages_incomplete",
            "the installation of a package did not finish; run 'dpkg --audit' there to see which",
        )
    return plan


def _add_module_commands(plan: NodePreparation, module: pb.Module) -> None:
    from hasys.modules.builtin import builtin_modules  # It needs cryptography, which the standalone client lacks.

    definition = builtin_modules().get(module.name)
    if definition is None:
        plan.skipped_module = module.name
        return
    values = {**module.answers, "group": plan.group}
    # An older version of the module had fewer parameters, and its installation ran no command that needs the others.
    unanswered = {parameter.name for parameter in definition.parameters} - values.keys()
    for command, message in render_requirements(definition, values, plan.group, unanswered).items():
        plan.checks[command] = transform_keeping_codes(
            message, lambda text: templates.substitute_placeholders(text, values)
        )
    for step in definition.prepare:
        if is_condition_met(step.when, values) and unanswered.isdisjoint(
            templates.parameters_used(definition, step.run)
        ):
            plan.add_step(templates.render_command(definition, step.run, values))


async def install_software(
    client: Client,
    node: str,
    group: str,
    confirm: Callable[[], bool],
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
) -> None:
    """Show what the node lacks, and provide it if ``confirm`` agrees. Otherwise the later checks decide."""
    if install := feature_table.INSTALL_SOFTWARE.find():
        await install(client, node, group, confirm, on_progress, on_warning)


async def install_jobs(client: Client, node: str, group: str) -> None:
    """Copy the group's scheduled jobs to the node, behind their gate."""
    if install := feature_table.INSTALL_JOBS.find():
        await install(client, node, group)


async def check_software(client: Client, node: str, plan: NodePreparation) -> None:
    """Raise ``Refused`` if the node lacks software that the group needs."""
    await check_server_requirements(client, [node], plan.checks, READY_TIMEOUT_SECONDS)


async def run_steps(client: Client, node: str, plan: NodePreparation) -> None:
    """Stop and disable the group's services on the node. Raises ``Refused`` if a command fails."""
    if plan.has_own_units and (take_over_on := feature_table.TAKE_OVER.find()):
        await take_over_on(client, node, plan.group)
    else:
        await check_server_requirements(client, [node], plan.steps, PREPARE_TIMEOUT_SECONDS)
