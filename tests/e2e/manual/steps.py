"""Parse a page of the manual into the steps that it asks its reader to take.

In a ``console`` block, each command starts with the machine's name and the root prompt, as in ``n1# hasys status``. A
backslash continues the command on the next line. The lines up to the next prompt are the documented output.

A block with a ``title`` is a file that the reader creates.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from textwrap import dedent

from tests import ROOT

DOCS = ROOT / "docs"
_ELEMENT = re.compile(
    r"^#+ (?P<heading>[^\n]+)$|^(?P<indent> *)```(?P<info>[^\n]*)\n(?P<body>.*?)^(?P=indent)```$",
    re.MULTILINE | re.DOTALL,
)
_PROMPT = re.compile(r"^(\w+)# +((?:.*\\\n)*.*)\n", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Step:
    """A command to run, or a file to create."""

    page: str
    line: int
    heading: str
    """The nearest heading above the step, of any level."""
    machine: str
    """The machine in the prompt. A file belongs to the machine of the next command, or else of the previous one."""
    text: str
    """The command, or the path of the file."""
    content: str | None = None
    """The content of the file, or None for a command."""
    output: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        """The step as tests refer to it: ``n1# hasys status`` or ``n1: file web.yaml``."""
        return f"{self.machine}# {self.text}" if self.content is None else f"{self.machine}: file {self.text}"

    def __str__(self) -> str:
        return f"docs/{self.page}:{self.line}: {self.label}"


def read_steps(page: str) -> list[Step]:
    """Return the steps of a page, such as ``guides/backup.md``, from top to bottom."""
    return parse_steps(page, (DOCS / page).read_text("utf-8"))


def parse_steps(page: str, text: str) -> list[Step]:
    """Return the steps in the Markdown ``text`` of a page."""
    steps = list(_find_steps(page, text))
    for index, step in enumerate(steps):
        if not step.machine:
            neighbors = (*steps[index:], *reversed(steps[:index]))
            machine = next((other.machine for other in neighbors if other.machine), "n1")
            steps[index] = Step(page, step.line, step.heading, machine, step.text, step.content)
    return steps


def _find_steps(page: str, text: str) -> Iterator[Step]:
    heading = ""
    for element in _ELEMENT.finditer(text):
        if element["heading"]:
            heading = element["heading"]
            continue
        line, body = text.count("\n", 0, element.start()) + 1, dedent(element["body"])
        if title := re.search(r'title="(.+?)"', element["info"]):
            yield Step(page, line, heading, "", title[1], body)
        elif element["info"] == "console":
            prompts = list(_PROMPT.finditer(body))
            ends = [*(prompt.start() for prompt in prompts[1:]), len(body)]
            assert prompts, f"docs/{page}:{line}: a console block needs a prompt"
            for prompt, end in zip(prompts, ends, strict=True):
                command = re.sub(r" *\\\n *", " ", prompt[2])
                output = tuple(body[prompt.end() : end].splitlines())
                yield Step(
                    page, line + 1 + body.count("\n", 0, prompt.start()), heading, prompt[1], command, None, output
                )


def missing_output(step: Step, output: str) -> list[str]:
    """Return the documented output lines that ``output`` lacks. Spacing is ignored, and ``...`` matches any text."""
    actual = [" ".join(line.split()) for line in output.splitlines()]
    patterns = {line: ".*".join(map(re.escape, " ".join(line.split()).split("..."))) for line in step.output if line}
    return [line for line, pattern in patterns.items() if not any(re.fullmatch(pattern, other) for other in actual)]
