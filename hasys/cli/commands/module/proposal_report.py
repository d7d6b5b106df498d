"""The proposal of a command such as ``hasys protect`` as JSON, from which the web manager builds its preview."""

import hashlib
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass, field

import click

from hasys.api.schema.render import manifest_of
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import translate, warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Fix
from hasys.v1 import objects_pb2 as pb


@dataclass(slots=True)
class ProposalReport:
    """Collects what a command has found and what it would do."""

    expected_fingerprint: str = ""
    """The fingerprint of the proposal that the user has confirmed, if there is one."""
    fingerprint: str = ""
    unit: str = ""
    ports: list[str] = field(default_factory=list)
    parameters: dict[str, str] = field(default_factory=dict)
    objects: list[dict[str, object]] = field(default_factory=list)
    changes: list[dict[str, object]] = field(default_factory=list)
    preparation: list[str] = field(default_factory=list)
    restart_on: str = ""
    units: dict[str, str] = field(default_factory=dict)
    """Why each unit belongs to the application, in start order."""
    jobs: dict[str, str] = field(default_factory=dict)
    """A description of each scheduled job, by the name that ``--skip`` takes."""
    standby_steps: dict[str, list[str]] = field(default_factory=dict)
    """The sentences that say what is done to each Standby."""
    proof: str = ""
    """The sentence that says how the group will be proven."""
    effects: list[str] = field(default_factory=list)
    """The sentences that describe the change of an existing group, or of a guest."""
    settings: list[str] = field(default_factory=list)
    """The sentences that say which settings of the services change."""
    warnings: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)
    fixes: list[Fix] = field(default_factory=list)

    def warn(self, text: str) -> None:
        """Print a warning, and add it to the report."""
        warn(text)
        self.warnings.append(text)

    def propose(self, manifest: str, objects: Iterable[pb.Object], parameters: Mapping[str, str] | None = None) -> None:
        """Record the proposed group. Call :meth:`seal` before anything is changed."""
        self.fingerprint = hashlib.sha256(manifest.encode()).hexdigest()[:12]
        self.objects, self.parameters = list(map(manifest_of, objects)), dict(parameters or {})

    def seal(self, replacements: Iterable[str] = ()) -> None:
        """Complete the fingerprint. Raises :class:`Refused` if the user has confirmed another proposal.

        ``replacements`` are the fingerprints of what the preparation replaces on the Standbys.
        """
        if details := [*sorted(self.jobs), *replacements, *self.settings]:
            self.fingerprint = hashlib.sha256(repr((self.fingerprint, details)).encode()).hexdigest()[:12]
        if self.expected_fingerprint not in ("", self.fingerprint):
            raise Refused(
                msg(
                    "cli_module.proposal_changed",
                    "nothing was changed, because the proposal now differs from the one that was confirmed; "
                    "preview it again",
                )
            )

    def to_json(self) -> dict[str, object]:
        commands: dict[str, list[str]] = {}
        for fix in self.fixes:
            commands.setdefault(fix.node, []).append(fix.command)
        return {
            "fingerprint": self.fingerprint,
            "unit": self.unit,
            "ports": self.ports,
            "parameters": self.parameters,
            "objects": self.objects,
            "changes": self.changes,
            "preparation": self.preparation,
            "restartOn": self.restart_on,
            "units": [{"name": name, "reason": translate(reason)} for name, reason in self.units.items()],
            "jobs": [{"name": name, "description": translate(text)} for name, text in self.jobs.items()],
            "standbySteps": {node: list(map(translate, steps)) for node, steps in self.standby_steps.items()},
            "proof": translate(self.proof),
            "effects": list(map(translate, self.effects)),
            "settings": list(map(translate, self.settings)),
            "warnings": list(map(translate, self.warnings)),
            "obstacles": list(map(translate, self.obstacles)),
            "fixes": commands,
        }


def expect_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    return click.option(
        "--expect", default="", metavar="FINGERPRINT",
        help="Change nothing unless the proposal still has this fingerprint, which --dry-run -o json prints.",
    )(command)  # fmt: skip


def keep_settings_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    return click.option(
        "--keep-settings", is_flag=True,
        help="Do not change settings that can lose data, such as those of a cache. The status then shows the risk.",
    )(command)  # fmt: skip


def proposal_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    """Add the options ``--output`` and ``--expect``."""
    return output_option("text", "json")(expect_option(command))


@contextmanager
def report_proposal(output: str, expect: str, *, dry_run: bool) -> Iterator[ProposalReport]:
    """Yield a new report. With JSON output, print it afterward, and report a refusal as an obstacle."""
    report = ProposalReport(expect)
    if output != "json":
        yield report
        return
    if not dry_run:
        raise click.UsageError(msg("cli_module.json_needs_dry_run", "-o json applies only with --dry-run"))
    try:
        with redirect_stdout(sys.stderr):
            yield report
    except Refused as error:
        report.obstacles = report.obstacles or [str(error)]
    print_json(report.to_json())
