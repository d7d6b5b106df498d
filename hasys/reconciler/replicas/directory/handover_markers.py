"""The files that say whether a node of a pair may return its in-sync set to the store, and whether it has."""

import math
from contextlib import suppress
from pathlib import Path

from hasys.config.state import records
from hasys.directories.storage.local_replica import marker_file
from hasys.util.files import ensure_private_directory, path_exists, read_or_empty, replace_file


class HandoverMarkers:
    """The markers of one group. Only the process that has the agent's role lock uses them."""

    def __init__(self, data_dir: Path, run_dir: Path, group: str) -> None:
        self.given = marker_file(data_dir, group).with_suffix(".given")
        """Exists from just before the set is given back until the store accepts this node as primary."""
        self._reported = run_dir / "directories" / f"{group}.reported"

    def mark_given(self, term: int) -> None:
        """Keep this node from starting alone. ``term`` is the set's ``begun`` value. Raises ``OSError``."""
        ensure_private_directory(self.given.parent)
        records.write(self.given, b"%d" % term)

    def given_term(self) -> float | None:
        """Return the term of the set that was given back, or None. The empty marker of release 0.5.0 counts as 0."""
        try:
            return records.read(self.given, lambda content: int(content or b"0"))
        except records.Damaged, OSError:
            return math.inf

    def clear_given(self) -> None:
        """Call this when the store has accepted this node as primary. Raises ``OSError``."""
        records.remove(self.given)

    def mark_reported(self, cluster_generation: int) -> None:
        """Record that the store knows every change of the set. A reboot removes this marker."""
        with suppress(OSError):  # Then only an agent can return the set.
            ensure_private_directory(self._reported.parent)
            replace_file(self._reported, b"%d" % cluster_generation, durable=False)

    def clear_reported(self) -> None:
        """Call this before the worker may change the set alone. Raises ``OSError``."""
        try:
            ensure_private_directory(self._reported.parent)
            self._reported.write_bytes(b"")
        except OSError:
            self.untrack()

    def untrack(self) -> None:
        self._reported.unlink(missing_ok=True)

    def is_untracked(self) -> bool:
        """Return whether the marker was neither set nor cleared, as for a primary that began before an upgrade."""
        return not path_exists(self._reported)

    def is_reported(self, cluster_generation: int) -> bool:
        return read_or_empty(self._reported) == b"%d" % cluster_generation
