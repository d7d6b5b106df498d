"""Collect the failures of a handback on this machine, so that none keeps a service from starting."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field

from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Findings


@dataclass(slots=True)
class Outcome:
    """Each context manager ends its block at an error, records the error, and lets the handback continue."""

    node: str
    failures: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def required(self) -> AbstractContextManager[None]:
        """Guard a step without which the handback must be repeated, such as the start of a service."""
        return _recording(self.failures, lambda error: error)

    def enabling(self, unit: str) -> AbstractContextManager[None]:
        """Guard a step that makes a unit start at boot."""
        return self.warning(
            lambda error: msg(
                "unprotect.enable_failed",
                "{unit} may not start when {node} boots ({error}); correct that, and run 'systemctl enable {unit}'",
                unit=shell_word(unit), node=self.node, error=error,
            )
        )  # fmt: skip

    def cleaning(self, name: str) -> AbstractContextManager[None]:
        """Guard a step that removes something of hasys from a service."""
        return self.warning(
            lambda error: msg(
                "unprotect.cleanup_failed", t"cannot clean up after {name} on {self.node}: {error}")
        )  # fmt: skip

    def warning(self, describe: Callable[[str], str]) -> AbstractContextManager[None]:
        """Guard a step that the services can run without. ``describe`` turns its error into a warning."""
        return _recording(self.warnings, describe)

    def conclude(self) -> Findings:
        """Return the warnings. Raises :class:`Refused` if a required step has failed."""
        warnings = tuple(dict.fromkeys(self.warnings))
        if self.failures:
            raise Refused(join_texts("\n", (*self.failures, *warnings)))
        return Findings(warnings=warnings)


@contextmanager
def _recording(lines: list[str], describe: Callable[[str], str]) -> Iterator[None]:
    try:
        yield
    except HasysError as error:
        lines.append(describe(str(error)))
    except OSError as error:
        lines.append(describe(f"{error.filename}: {error.strerror}" if error.filename else str(error)))
