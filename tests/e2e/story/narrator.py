"""Take the steps of a story, and collect every disagreement between a channel and the truth."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from hasys.lab.shell import until
from hasys.util.waiting import Attempts
from tests.e2e.story import channels
from tests.e2e.story.channels import Reader
from tests.e2e.story.comparison import TOLERANCE_SECONDS, Effect, Truth, compare, find_needless_advice
from tests.e2e.story.stage import Stage
from tests.e2e.story.steps import Step
from tests.support.lab.environment import pause
from tests.support.lab.gateway_services import WAIT_SECONDS

CHANNEL_SECONDS = 30.0
"""The time within which all channels must agree with a step."""
LAST_MAIL_SECONDS = 80.0
"""The all-clear of a problem that keeps returning takes a minute."""
QUIET_SECONDS = TOLERANCE_SECONDS + 1
"""The pause after a step. A surplus mail arrives in it, and no time within the tolerance belongs to two steps."""


class Narrator:
    """Goes on after a disagreement, so that one run shows all of them."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.disagreements: list[str] = []
        self._unconfirmed: dict[str, Truth] = {}
        """The steps since all members were last up. Their events may be committed only when that is so again."""
        self._down_since: float | None = None

    def take(self, title: str, step: Step) -> None:
        stage, began, began_monotonic = self._stage, time.time(), time.monotonic()
        effect = step(stage)
        outage_began, self._down_since = self._down_since or began_monotonic, None
        if stage.active:
            self._wait_for_service(title, effect)
        else:
            self._down_since = outage_began
        settled, longest = time.time(), stage.client.outage(outage_began).longest if stage.active else None
        truth = Truth(effect, stage.observe_state(), began, settled, longest)

        self._check(title, {**channels.PRESENT, **channels.PAST}, truth, CHANNEL_SECONDS)
        self._wait_for_agreement(channels.read_mail, truth, LAST_MAIL_SECONDS)
        pause(QUIET_SECONDS)
        self._check(title, {"mail": channels.read_mail}, truth, 0.0)
        self._unconfirmed[title] = replace(truth, ended=time.time() - TOLERANCE_SECONDS)
        if not stage.down:
            self._confirm_past()
        print(f"{title}: the client's longest wait was {longest} s; checked after {time.time() - began:.0f} s")

    def _wait_for_service(self, title: str, effect: Effect) -> None:
        """Wait for an answer to the client. During a takeover, read the status as a worried administrator does."""
        stage, since, advice = self._stage, time.monotonic(), list[str]()

        def is_served() -> bool:
            if any(request.received for request in stage.client.questions(since)):
                return True
            if effect.route is not None:
                advice.extend(find_needless_advice(stage.run("status").out))
            return False

        until(is_served, WAIT_SECONDS, "an answer to the client", every=0.5)
        self._note(f"{title}: hasys status, during the takeover", advice[:1])

    def _confirm_past(self) -> None:
        """Check that each event of the earlier steps is still told once, and with its true time."""
        for title, truth in self._unconfirmed.items():
            self._check(f"{title}, once all members are up", channels.PAST, truth, TOLERANCE_SECONDS)
        self._unconfirmed.clear()

    def _check(self, title: str, readers: Mapping[str, Reader], truth: Truth, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        for name, read in readers.items():
            if self._stage.manager.machine.on or read not in channels.NEED_MANAGER:
                found = self._wait_for_agreement(read, truth, deadline - time.monotonic())
                self._note(f"{title}: {name}", found)

    def _note(self, source: str, found: Sequence[str]) -> None:
        """Print disagreements at once, because a story is long, and they also explain a step that cannot be taken."""
        for text in found:
            self.disagreements.append(f"{source}: {text}")
            print(self.disagreements[-1])

    def _wait_for_agreement(self, read: Reader, truth: Truth, timeout: float) -> list[str]:
        """Return the disagreements that remain at the timeout."""
        found: list[str] = []
        for _ in Attempts(timeout, 1.0):
            try:
                account = read(self._stage)
            except Exception as error:  # A channel that is refused or malformed must not hide the others.
                found = [f"cannot be read: {error!r}"]
            else:
                found = compare(truth, account)
            if not found:
                break
        return found


def assert_true_story(stage: Stage, steps: Sequence[Step]) -> None:
    """Take the steps, and assert that every channel has told the truth about each."""
    narrator, began = Narrator(stage), time.monotonic()
    pause(QUIET_SECONDS)  # The setup belongs to no step.
    try:
        for number, step in enumerate(steps, start=1):
            narrator.take(f"step {number}, {step.__name__.replace('_', ' ')}", step)
    finally:
        print(*(f"{time.ctime(mail.received)} {mail.subject}" for mail in stage.inbox.received), sep="\n")
        records = sorted(stage.syslog.read(), key=lambda record: record.time)
        print(*(f"{time.ctime(record.time)} {record.reason}: {record.text}" for record in records), sep="\n")
    stage.watch.assert_never_two(began)
    assert not narrator.disagreements, "\n".join([*narrator.disagreements, stage.cluster.diagnostics()])
