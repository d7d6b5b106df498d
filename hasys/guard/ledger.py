"""The book, its file, and what is wrong with this guard: what all its parts share."""

from __future__ import annotations

from collections.abc import Callable

from hasys.guard.plan import PersistentState, StateFile
from hasys.model.errors import Refused


class GuardState:
    """One per guard, in its thread. ``on_saved`` is called with each book that is durable."""

    def __init__(
        self, persistent: PersistentState, file: StateFile, on_saved: Callable[[PersistentState], None]
    ) -> None:
        self.persistent = persistent
        self.problems: dict[str, str] = {}
        """What keeps the guard from being armed, by topic; empty texts do not."""
        self._file, self._on_saved = file, on_saved

    def save(self, persistent: PersistentState) -> bool:
        """Make the book durable, then true; False when the disk refuses."""
        try:
            self._file.save(persistent)
        except OSError as e:
            self.problems["plan"] = f"the plan cannot be stored: {e.strerror}"
            return False
        self.problems["plan"] = ""
        self.persistent = persistent
        self._on_saved(persistent)
        return True

    def save_or_raise(self, persistent: PersistentState) -> None:
        """Make a changed book durable. Raises ``Refused``."""
        if not self.save(persistent):
            raise Refused(self.problems["plan"])

    def save_best_effort(self, persistent: PersistentState) -> None:
        """What is true whether it can be stored or not: if it cannot, it is with the next book that can."""
        if not self.save(persistent):
            self.persistent = persistent
