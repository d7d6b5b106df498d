"""Follow a page of the manual as its reader would: run each command verbatim and create each file."""

import os
import re
import time
from collections.abc import Sequence
from typing import Protocol

from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.steps import Step, missing_output, read_steps

KEEP_GOING = os.environ.get("HASYS_KEEP_GOING") == "1"
"""Whether to continue after a failed step, so that one run reports all problems of a page. The test still fails."""


class Shells(Protocol):
    """Root shells on a set of machines."""

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        """Run a command as if it were typed. ``answers`` is the input for its prompts, by default Enter for each."""

    def write(self, machine: str, path: str, content: str) -> None:
        """Create a file."""


class Reader:
    """Takes the steps of a page in order. A test injects faults and checks results between the steps.

    Methods refer to a step by a part of its :attr:`~tests.e2e.manual.steps.Step.label`, and select the first
    remaining step that matches.
    """

    def __init__(self, shells: Shells, page: str, headings: Sequence[str] = ()) -> None:
        """Open ``page``. If ``headings`` are given, only the steps directly below these headings are taken."""
        self._shells = shells
        self.remaining = [step for step in read_steps(page) if not headings or step.heading in headings]
        self.values: dict[str, str] = {}
        """The values of placeholders, such as ``ID``. A join ``TOKEN`` is taken from earlier output."""
        self.outputs: list[str] = []
        self.failures: list[str] = []

    def run_until(self, label: str) -> str:
        """Take the steps before the given one, and return the output of the last of them."""
        return self._take(self._index(label))

    def run_through(self, label: str, *, status: int = 0, answers: str | None = None) -> str:
        """Take the steps up to and including the given one, which must exit with ``status``, and return its output."""
        self.run_until(label)
        return self._run(self.remaining.pop(0), status, answers)

    def run_only(self, label: str, *, status: int = 0, answers: str | None = None) -> str:
        """Take one step out of order, such as one of two alternatives, and return its output."""
        return self._run(self.remaining.pop(self._index(label)), status, answers)

    def run_rest(self) -> str:
        """Take all remaining steps, and return the output of the last one."""
        return self._take(len(self.remaining))

    def skip(self, label: str, reason: str) -> None:
        """Omit a step that the lab cannot take. The test's output lists it."""
        print(f"NOT RUN {self.remaining.pop(self._index(label))} ({reason})")

    def assert_finished(self) -> None:
        """Fail unless every step has been taken successfully or skipped."""
        assert not self.failures, "\n\n".join(self.failures)
        assert not self.remaining, "steps that the test did not take:\n" + "\n".join(map(str, self.remaining))

    def _index(self, label: str) -> int:
        matches = [index for index, step in enumerate(self.remaining) if label in step.label]
        assert matches, f"no remaining step matches {label!r}:\n" + "\n".join(map(str, self.remaining))
        return matches[0]

    def _take(self, count: int) -> str:
        output = ""
        for _ in range(count):
            output = self._run(self.remaining.pop(0), 0, None)
        return output

    def _run(self, step: Step, status: int, answers: str | None) -> str:
        if step.content is not None:
            print(step)
            self._shells.write(step.machine, step.text, self._substitute(step, step.content))
            return ""
        print(step, flush=True)
        start = time.monotonic()
        result = self._shells.type(step.machine, self._substitute(step, step.text), answers)
        print(f"{result.output}\n(exit status {result.status}, {time.monotonic() - start:.1f} s)", flush=True)
        self.outputs.append(result.output)
        if result.status != status:
            self._fail(f"{step}\n{result.output}\nexit status {result.status}, expected {status}")
        elif missing := missing_output(step, result.output):
            self._fail(f"{step}\n{result.output}\nthe page shows other output: {missing}")
        return result.output

    def _fail(self, message: str) -> None:
        self.failures.append(message)
        assert KEEP_GOING, message

    def _substitute(self, step: Step, text: str) -> str:
        for name, value in self.values.items():
            text = value.join(re.split(rf"\b{name}\b", text))
        if "hasys join TOKEN" in text:
            tokens = re.findall(rf"\b{step.machine}\b.*hasys join (\S+)", "\n".join(self.outputs))
            assert tokens, f"{step}: no earlier command printed a token for {step.machine}"
            text = text.replace("TOKEN", tokens[-1])
        return text
