"""Save the filtered virtual addresses, so that they are known again right after a reboot.

A group's address may be in a node's network configuration, either by mistake or from the time before hasys. At boot,
the node would answer for that address alongside the Active until the agent has read the store. The guard starts before
the network does, so it immediately filters the addresses that it filtered last.
"""

from collections.abc import Iterable
from pathlib import Path

from hasys.config.state import records
from hasys.guard import json_fields
from hasys.guard.fence_plan_entries import Address, parse_address
from hasys.guard.state_file import MAX_FILE_BYTES
from hasys.guard.worker_thread import FileWriter


def load(path: Path) -> frozenset[Address]:
    """Return the saved addresses, or none if the file is missing or unreadable. The agent sends them again later."""
    try:
        return records.read(path, _parse, is_writer=True) or frozenset()
    except OSError, records.Damaged:
        return frozenset()


def _parse(content: bytes) -> frozenset[Address]:
    saved = json_fields.parse_object(content, limit=MAX_FILE_BYTES)
    return frozenset(parse_address(interface, text) for text, interface in saved.items())


class AddressSaver:
    """Saves the filtered virtual addresses for the next boot when they change, without blocking the guard."""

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
            self._saved = frozenset()  # retried with the agent's next update
