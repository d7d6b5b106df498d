"""The virtual addresses that this node knew when it went down.

An address of a group may stand in the network settings of a node, from the time before hasys or by mistake. When the
node starts, it would answer for it beside the Active until the agent has read the store. So the guard, which starts
before the network, gates at once what was gated last.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from hasys.guard import fields
from hasys.guard.entries import Address, parse_address
from hasys.guard.fields import BadMessage
from hasys.guard.plan import MAX_FILE_BYTES
from hasys.guard.worker import FileWriter


def load(path: Path) -> frozenset[Address]:
    """What was kept; nothing when there is no file, or none that can be read: the agent will say it."""
    try:
        saved = fields.parse_object(path.read_bytes(), limit=MAX_FILE_BYTES)
        return frozenset(parse_address(interface, text) for text, interface in saved.items())
    except (OSError, BadMessage):
        return frozenset()


class AddressSaver:
    """Writes the file when something changed, without making the guard wait."""

    def __init__(self, writer: FileWriter, saved: frozenset[Address]) -> None:
        self._writer = writer
        self._saved = saved

    def save(self, addresses: Iterable[Address]) -> None:
        desired = frozenset(addresses)
        if desired != self._saved:
            self._saved = desired
            self._writer.submit({a.address: a.interface for a in sorted(desired)}, self._on_written)

    def _on_written(self, error: OSError | None) -> None:
        if error is not None:
            self._saved = frozenset()  # tried again with the next word of the agent
