"""Plan the proof of an existing group, after it has gained units or when the user asks for it."""

from collections.abc import Sequence

from hasys.api.schema.proofs import proof_monitors
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.features.protect.commands import proof
from hasys.features.protect.steps.services.processes import find_listeners, inspect_processes, list_unit_processes
from hasys.features.protect.workflow.procedures.verification import ProofOptions, ProofPlan
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener
from hasys.node.programs import show_unit
from hasys.v1 import objects_pb2 as pb


def plan_proof(
    name: str, options: ProofOptions, report: ProposalReport, objects: Sequence[pb.Object]
) -> ProofPlan | None:
    """Print and return the plan for the group with these objects."""
    if (monitors := proof_monitors(objects)) and not options.names_request:
        return proof.plan_repetition(monitors[0], objects, options, report)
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
    if options.client:
        report.warn(
            msg(
                "proof.client_on_standby",
                "the other nodes need the client too; if the proof misses it, run 'hasys doctor diff {group} --fix'",
                group=name,
            )
        )
    return proof.plan_proof(name, objects, units, listeners, options, report)
