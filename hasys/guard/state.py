"""The state that all components of the guard share: the persistent state, its file, and the current problems."""

from collections.abc import Callable

from hasys.guard.state_file import PersistentState, StateFile
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


class GuardState:
    """The state of one guard, for use in its thread. ``on_saved`` is called with each state that has been persisted."""

    def __init__(
        self, persistent: PersistentState, file: StateFile, on_saved: Callable[[PersistentState], None]
    ) -> None:
        self.persistent = persistent
        self.problems: dict[str, str] = {}
        """The problems that keep the guard from being armed, by topic. An empty text means no problem."""
        self._file, self._on_saved = file, on_saved

    def save(self, persistent: PersistentState) -> bool:
        """Persist the state and then make it current. Return False, without any change to it, if the write fails."""
        try:
            self._file.save(persistent)
        except OSError as e:
            self.problems["plan"] = msg("guard.plan_save_failed", "cannot save the plan: {output}", output=e.strerror)
            return False
        self.problems["plan"] = ""
        self.persistent = persistent
        self._on_saved(persistent)
        return True

    def save_or_raise(self, persistent: PersistentState) -> None:
        """Persist the state and make it current. Raise ``Refused`` if the write fails."""
        if not self.save(persistent):
            raise Refused(self.problems["plan"])

    def save_best_effort(self, persistent: PersistentState) -> None:
        """Make the state current even if it cannot be persisted. The next successful write then includes it."""
        if not self.save(persistent):
            self.persistent = persistent
