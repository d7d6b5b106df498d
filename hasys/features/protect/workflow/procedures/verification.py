"""Prove a running group, and report whether it is redundant."""

from dataclasses import dataclass

from hasys.api.schema.proofs import ProofOutcome, advise_request, is_proven
from hasys.api.schema.prose_fields import get_prose
from hasys.features.protect.workflow import proof
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.protect import REDUNDANCY_TIMEOUT_SECONDS, wait_for_redundancy
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.guests import AGENT_UNIT
from hasys.model.message_codes import ReasonKind
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.per_site_virtual_ips import VirtualAddress

DRILL, SWITCHOVER, NONE = "drill", "switchover", "none"


@dataclass(frozen=True, slots=True)
class ProofOptions:
    """The options ``--url``, ``--proof`` and ``--client``, which are empty unless the user has given them."""

    url: str = ""
    method: str = ""
    client: str = ""

    @property
    def names_request(self) -> bool:
        return bool(self.url or self.client)

    @property
    def is_requested(self) -> bool:
        return self.names_request or bool(self.method)


@dataclass(frozen=True, slots=True)
class ProofPlan:
    """How a group will be proven."""

    monitor: pb.Monitor
    options: ProofOptions
    coverage: str
    """The sentences that say what a pass shows."""
    drill_obstacle: str = ""


def verify(session: Session, group: str, plan: ProofPlan | None, new_address: VirtualAddress | None = None) -> None:
    """End a procedure. The group stays protected even if a proof that the user has asked for raises ``Refused``."""
    error = _run_proof(session, plan)
    report_redundancy(session, group)
    if new_address is not None:
        session.on_progress(msg("protect.client_address", "Point the clients at {address}.", address=new_address.ip))
    if error:
        raise Refused(error)


def report_redundancy(session: Session, group: str) -> None:
    """Wait briefly for a new group to become redundant, and report the result."""
    reason, typed = session.run(lambda cluster: wait_for_redundancy(cluster, group))
    if typed.kind == ReasonKind.NEEDED_FOR_MAJORITY:
        session.on_progress(
            msg(
                "protect.manual_failover",
                t"Group {group} is running, but will not fail over automatically. If its server fails, run "
                t"'hasys recover' on the Standby. To make the failover automatic, see 'hasys help two-servers'.",
            )
        )
    elif reason:
        session.on_progress(
            msg(
                "protect.not_redundant_yet",
                t"Group {group} is running, but is not redundant yet ({reason}). See 'hasys status {group}'.",
            )
        )
    else:
        session.on_progress(msg("protect.redundant", t"Group {group} is running and redundant."))


def _run_proof(session: Session, plan: ProofPlan | None) -> str:
    """Prove the running group, and report the result.

    Return the error with which the command must end, or "". Only a proof that the user has asked for can be an error.
    """
    if plan is None:
        return ""
    try:
        session.run(lambda cluster: cluster.apply([pb.Object(monitor=plan.monitor)]))
        problem = "" if plan.options.method == NONE else _prove(session, plan)
    except HasysError as error:
        problem = msg("proof.inconclusive", "the proof is inconclusive: {cause}", cause=error)
    except KeyboardInterrupt:
        session.on_warning(msg("proof.interrupted", "the group is protected; only its proof was interrupted"))
        raise
    if problem and not plan.options.method:
        session.on_warning(problem)
        return ""
    return problem


def _prove(session: Session, plan: ProofPlan) -> str:
    """Return why the group is not proven, or ""."""
    monitor, method, group = plan.monitor, plan.options.method, plan.monitor.metadata.group
    timeout = session.timeout
    if cause := session.run(lambda cluster: proof.wait_for_answer(cluster, monitor, timeout)):
        if AGENT_UNIT in monitor.spec.proof.reaches:
            return msg(
                "proof.guest_silent",
                t"the guest's agent does not answer ({cause}); look at the guest's console, and then run "
                t"'hasys protect --group {group} --proof drill'",
            )
        if monitor.spec.HasField("script") and monitor.spec.proof.reaches:
            return msg(
                "proof.client_fails_on_active",
                t"the client of the proof fails on the Active ({cause}); test the application at its virtual IP, or "
                t"run 'hasys protect --group {group} --client COMMAND' with another command",
            )
        return msg(
            "proof.answer_changed",
            "the check of the proof fails on the Active ({cause}); test the application at its virtual IP, and if only "
            "the page has changed, run 'hasys protect --group {group} --url URL'",
            cause=cause, group=group,
        )  # fmt: skip
    sync_timeout = timeout if method else REDUNDANCY_TIMEOUT_SECONDS
    if not (node := session.run(lambda cluster: proof.wait_for_standby(cluster, group, sync_timeout))):
        if monitor.spec.proof.automatic:
            return msg(
                "proof.deferred",
                t"the proof runs by itself once a Standby is in sync; 'hasys status {group}' shows the result",
            )
        return _advise_switchover(group)
    if method != SWITCHOVER and not plan.drill_obstacle:
        session.on_progress(msg("proof.drilling", t"proving {group} on {node} with a drill"))
        result = session.run(lambda cluster: proof.prove_by_drill(cluster, monitor, node, timeout))
    elif method == SWITCHOVER or _agrees_to_switchover(session, node):
        session.on_progress(msg("proof.moving", t"proving {group} with a switchover to {node}"))
        result = session.run(
            lambda cluster: proof.prove_by_switchover(cluster, monitor, node, timeout, session.on_progress)
        )
    else:
        return _advise_switchover(group)
    cause = get_prose(result, "trouble")
    if is_proven(result):
        session.on_progress(concat(msg("proof.passed", t"The proof passed on {node}."), " ", plan.coverage))
        return ""
    if result.outcome == ProofOutcome.PASSED:
        shown = msg(
            "proof.only_started",
            "Group {group} started on {node} and passed its monitors. That is no proof without a request; {advice}.",
            group=group, node=node, advice=advise_request(group),
        )  # fmt: skip
        session.on_progress(shown)
        return ""
    if result.outcome == ProofOutcome.FAILED:
        return msg("proof.failed_on", t"the proof on {node} failed: {cause}")
    summary = msg("proof.inconclusive_on", t"the proof on {node} is inconclusive: {cause}")
    return concat(summary, "\n", _advise_switchover(group))


def _agrees_to_switchover(session: Session, node: str) -> bool:
    question = msg(
        "proof.confirm_switchover", t"Prove it now with a switchover to {node}? Clients are disconnected briefly."
    )
    return not session.yes and session.ask(question)


def _advise_switchover(group: str) -> str:
    return msg("proof.advise_switchover", t"{group} is not proven; at a quiet time, run 'hasys switchover {group}'")
