"""The three scripts that HA_SYS knows by name, and that its users fill in."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import msg


class Role(Enum):
    """The purpose of a script. The value is its file name, which may also end in ``.sh``."""

    COMMON_START = "HA_APP_COMSRT"
    COMMON_STOP = "HA_APP_COMSHT"
    CONDITION = "HA_APP_FCONDITION"


@dataclass(frozen=True, slots=True)
class FixedScript:
    """One of these scripts in an installation."""

    role: Role
    path: str
    """The path within the installation."""
    command: Sequence[str]
    """The command that runs the script on a node."""
    has_work: bool
    """Whether the user has added anything to it."""
    product_lines: Sequence[int]
    """The lines that run a program of HA_SYS."""

    def report_product_calls(self, result: ImportResult) -> None:
        """Tell the user which lines must change before hasys runs the script."""
        locations = [f"{self.path}:{line}" for line in self.product_lines]
        if self.role is Role.CONDITION:
            locations = locations or [self.path]  # The program that sends the signal was not recognized.
            advice = msg(
                "import_v5.replace_signal",
                "replace the call that signals the other server with 'exit 0', and end the script with 'exit 1'",
            )
        else:
            advice = msg("import_v5.remove_product_call", "runs a program of HA_SYS; remove the line from the script")
        for location in locations:
            result.record_untranslated(location, advice)
