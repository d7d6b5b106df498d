"""The saved progress of ``hasys cluster patch``. The command writes it, and the API of the same machine reports it."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.portable import files as portable_files
from hasys.util import dataclass_json
from hasys.util.files import is_directory


@dataclass(frozen=True, slots=True)
class RollingPlan:
    """Everything that is needed to continue a run. It is saved before each step."""

    command: tuple[str, ...]
    reboot: bool | None
    """Whether to reboot each member. None reboots those on which a package asks for it."""
    pending: tuple[str, ...]
    """The members that have not been begun."""
    done: tuple[str, ...] = ()
    node: str = ""
    """The member in progress, if any."""
    step: str = ""
    job: str = ""
    """The ID of the step's job, once it may have started."""
    error: str = ""
    """Why the run stopped."""
    is_finished: bool = False
    waiting: str = ""
    """The reason for the current wait, once it has lasted some seconds."""
    output: str = ""
    """The end of the output of the command that stopped the run."""
    resumes_at_boot: bool = False
    """Whether the run has begun to reboot its own machine, and a systemd unit is to continue it."""

    @property
    def members(self) -> set[str]:
        return {*self.done, *self.pending, self.node} - {""}


class RunInProgress(Refused):
    """Another process is carrying out the plan."""


class PlanFile:
    """The saved plan of this machine's last run, which is next to the client settings of the cluster."""

    def __init__(self, context: Path) -> None:
        self.context = context.expanduser()
        self.path = (self.context if is_directory(self.context) else self.context.parent) / "rolling.json"

    def load(self) -> RollingPlan | None:
        try:
            return records.read(self.path, dataclass_json.parser(RollingPlan), records.IfRemoved.ACCEPT)
        except records.Damaged as error:
            raise Refused(msg("cli_rolling.damaged", t"{self.path} is damaged ({error}); delete it")) from None

    def load_unfinished(self) -> RollingPlan:
        if (plan := self.load()) is None or plan.is_finished:
            raise NotFound(msg("cli_rolling.nothing_unfinished", "this machine has no unfinished run"))
        return plan

    def save(self, plan: RollingPlan) -> None:
        records.write(self.path, dataclass_json.encode(plan))

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Exclude other runs on this machine. Raises :class:`RunInProgress` if one is in progress."""
        with self.path.with_suffix(".lock").open("w") as file:
            try:
                portable_files.lock(file.fileno())
            except BlockingIOError:
                raise RunInProgress(
                    msg(
                        "cli_rolling.in_progress",
                        "a run is in progress on this machine; see 'hasys cluster patch --status'",
                    )
                ) from None
            # An flock can be tested only by taking it, which would refuse a run that starts at the same moment.
            os.lockf(file.fileno(), os.F_LOCK, 0)
            yield

    def is_locked(self) -> bool:
        """Return whether another process is carrying out the plan."""
        try:
            with self.path.with_suffix(".lock").open("r+") as file:
                os.lockf(file.fileno(), os.F_TEST, 0)
        except FileNotFoundError:
            return False
        except BlockingIOError, PermissionError:
            return True
        return False
