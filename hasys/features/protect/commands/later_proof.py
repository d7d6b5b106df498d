"""Prove an existing group, after it has gained units or when the user asks for it."""

from __future__ import annotations

from hasys.api.schema.proofs import proof_monitors
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.confirmation import confirm
from hasys.features.protect.commands import flow, proof
from hasys.features.protect.commands.addition import Addition, change_group
from hasys.features.protect.steps.services.processes import find_listeners, inspect_processes, list_unit_processes
from hasys.features.protect.workflow.proof import list_group_objects
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener
from hasys.node.programs import show_unit


def change_and_prove(request: Addition, options: proof.ProofOptions) -> None:
    """Change the group if the request names any part, and then prove it if that is wanted."""
    has_parts = any((request.units, request.paths, request.skipped, request.merged))
    is_requested = bool(options.url or options.method)
    if has_parts or not is_requested:
        change_group(request)
        if request.dry_run or not (is_requested or request.units or request.merged):
            return
    plan = _plan(request, options, is_requested=is_requested)
    if plan is None or request.dry_run:
        return
    if not (has_parts or request.yes):
        confirm(default=True)
    error = proof.run_proof(plan, request.timeout)
    flow.report_redundancy(request.group)
    if error:
        raise Refused(error)


def _plan(request: Addition, options: proof.ProofOptions, *, is_requested: bool) -> proof.ProofPlan | None:
    name = request.group
    objects = run_with_client(lambda cluster: list_group_objects(cluster, name))
    monitors = proof_monitors(objects)
    if not (is_requested or any(monitor.spec.proof.automatic for monitor in monitors)):
        return None
    if monitors and not options.url:
        return proof.plan_repetition(monitors[0], objects, options, request.report)
    if run_with_client(lambda cluster: cluster.get("Group", name)).group.status.assignment.node != local_node_name():
        raise Refused(
            msg(
                "proof.not_on_active",
                "run this command on the Active of {group}, where hasys can try the request",
                group=name,
            )
        )
    units = [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]
    listeners = [Listener(protocol, port, host) for protocol, host, port, _ in read_listening_sockets()]
    if not options.url:  # Only a port that the user names may belong to a container or to an Application.
        pids = (pid for unit in units for pid in list_unit_processes(show_unit(unit)))
        listeners = list(find_listeners(inspect_processes(pids).sockets))
    return proof.plan_proof(name, objects, units, listeners, options, request.report)
