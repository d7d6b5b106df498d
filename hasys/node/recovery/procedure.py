"""The loop of ``hasys recover``: diagnose, obtain a confirmation, act, and diagnose again until the groups serve."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.node.recovery.diagnosis import diagnose
from hasys.node.recovery.plan import Action, Plan, Request, Risk, RiskKind, Situation, Step, describe_step
from hasys.util.waiting import Attempts, timed_out
from hasys.workflows.progress import ProgressCallback

POLL_SECONDS = 0.5
SETTLE_SECONDS = 15.0
"""After a step, the time in which elections end and replicas report. Until then, things look worse than they are."""


@dataclass(slots=True)
class Recovery:
    """One run of the command. No step runs twice, and none runs with a risk that was not confirmed."""

    observe: Callable[[], Situation]
    confirm: Callable[[Plan], None]
    """Shows a plan, and raises an exception unless the operator agrees."""
    execute: Callable[[Step], None]
    on_progress: ProgressCallback
    timeout: float
    confirmed: set[Risk] | None = None
    """The risks that the operator has accepted, or None before the first question."""
    tried: list[Step] = field(default_factory=list)

    def run(self, request: Request) -> Plan:
        """Return the final diagnosis once the groups serve. Raises ``Refused`` or ``TimedOut``."""
        request = replace(request, tried=self.tried)
        while (plan := self._await_decision(request)).steps:
            if not self._is_confirmed(plan):
                self.confirm(plan)
                self.confirmed = {*(self.confirmed or ()), *plan.risks}
                continue  # The question may have been open for long.
            self._execute(plan.steps[0])  # It can take minutes, so the next step needs a new diagnosis.
        if plan.obstacles:
            for line in plan.findings:
                if line not in plan.obstacles:
                    self.on_progress(line)
            raise Refused(join_texts("; ", plan.obstacles))
        return plan

    def _is_confirmed(self, plan: Plan) -> bool:
        if (confirmed := self.confirmed) is None:
            return False
        implied = {replace(risk, kind=RiskKind.UNKNOWN_LOSS) for risk in confirmed if risk.kind is RiskKind.DATA_LOSS}
        return {risk for step in plan.steps for risk in step.risks} <= confirmed | implied

    def _await_decision(self, request: Request) -> Plan:
        """Diagnose until there is a step to take, or nothing to wait for."""
        reported = set[str]()
        for elapsed in Attempts(self.timeout, POLL_SECONDS):
            plan = diagnose(self.observe(), request)
            is_settled = self.confirmed is None or elapsed >= SETTLE_SECONDS
            if plan.steps:
                if is_settled or self._is_confirmed(plan):
                    break
            elif not plan.waits and (is_settled or not plan.obstacles):
                break
            for line in set(plan.waits) - reported:
                reported.add(line)
                self.on_progress(line)
        if plan.waits and not plan.steps:
            raise timed_out(self.timeout, join_texts("; ", plan.waits))
        return plan

    def _execute(self, step: Step) -> None:
        self.tried.append(step)
        self.on_progress(msg("recover.executing", "now: {message}", message=describe_step(step)))
        try:
            self.execute(step)
        except TimedOut:  # The step continues, and another one would disturb it.
            raise
        except HasysError as error:
            if step.action is Action.YIELD_SITE:  # There is no alternative, and nothing to wait for.
                raise
            self.on_progress(str(error))
