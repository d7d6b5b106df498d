"""The ``hasys restart`` command."""

import sys
from functools import partial

import click

from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.api.schema.restart_plan import explain_farm_restart, plan_restart
from hasys.cli.cluster_connection import ClusterClient, run_even_alone
from hasys.cli.commands import operations
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.placement_records import Phase
from hasys.v1 import objects_pb2 as pb


@click.command()
@click.argument("group", type=GROUP)
@click.argument("resource", required=False, shell_complete=operations.complete_step_name)
@click.option("--cancel", is_flag=True, help="Skip the nodes of a farm that have not restarted yet.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@partial(operations.operation_options, default_timeout="1h")
def restart(group: str, resource: str | None, cancel: bool, yes: bool, reason: str, timeout: float) -> None:
    """Restart the programs of GROUP on the node where they run.

    With RESOURCE, only that program restarts, together with the programs that start after it. Name it as 'hasys status
    GROUP' does, or by its systemd unit. Clients lose their connections. The virtual IP and the replication stay, and
    the monitors pause. The node completes the restart even if this command is interrupted. If a program does not start
    again, the group fails over as usual.

    A farm restarts one node at a time, while the other nodes keep serving.
    """
    if cancel:
        operations.cancel_pending(pb.OperationSpec.Restart, group, reason, timeout)
        return
    spec = pb.OperationSpec(type=pb.OperationSpec.Restart, group=group, step=resource or "", reason=reason)
    asks = not yes and not operations.is_dry_run() and sys.stdin.isatty()
    if resource is not None or asks or operations.is_dry_run():
        with operations.reword_operation_errors(spec):
            spec.step, effect = run_even_alone(lambda cluster: _preview(cluster, group, resource))
        if effect and (asks or operations.is_dry_run()):
            print_message(effect)
        if effect and asks:
            click.confirm(translate(msg("restart.confirm", "Restart now?"), err=True), abort=True, err=True)
    operations.execute(spec, timeout)


async def _preview(cluster: ClusterClient, name: str, wanted: str | None) -> tuple[str, str]:
    """Return the name of the wanted resource, and what clients will notice, if anything. Raises ``Refused``."""
    objects = (await cluster.list("", name)).objects
    group = next((obj.group for obj in objects if obj.group.metadata.name == name), None)
    if group is None:
        return wanted or "", ""  # The operation reports this.
    if group.spec.mode == pb.GroupSpec.Farm:
        if wanted is not None:
            raise Refused(explain_farm_restart(name))
        return "", ""
    resources = {item.metadata.name: item for item in filter(None, map(unwrap_resource, objects))}
    units = {getattr(item.spec, "unit", key).removesuffix(".service"): key for key, item in resources.items()}
    only = (wanted or "").rpartition("/")[2]
    if wanted is not None and only not in resources and not (only := units.get(only.removesuffix(".service"), "")):
        missing = msg("placement.resource_not_found", "{group} has no resource {resource}", group=name, resource=wanted)
        raise Refused(missing + did_you_mean_suffix(wanted, resources))
    if group.status.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return only, ""
    names = ", ".join(plan_restart(name, resources.values(), only))
    return only, msg("restart.effect", t"{names} will restart, and clients will lose their connections.")
