"""Tokens of two nodes without a third voter: kept in the book while the machine runs, on the disk beyond its power.

The rules are in :mod:`hasys.lease.rights`, the argument in docs/decisions/0007. A disk may hang: it is written by a
thread, and the guard goes on. A token is in the book before what it permits, and off the disk before the guard says
that it is gone; so what lies on the disk is never more than what the book knows.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from hasys.guard.fields import is_number
from hasys.guard.ledger import GuardState
from hasys.guard.loop import EventLoop
from hasys.guard.worker import FileWriter
from hasys.lease.effects import TokenAcquired, TokenDropped
from hasys.lease.keeping import LeaseHolder
from hasys.model.errors import Refused

RETRY_SECONDS = 1.0
"""Seconds between attempts to write what could not be written."""


def load(path: Path) -> dict[str, int]:
    """What was kept, by group its epoch. Raises :class:`Refused` when it cannot be read: then nobody can say whether
    this node may start alone."""
    try:
        tokens = dict(json.loads(path.read_bytes()).items())
        if not all(is_number(epoch) for epoch in tokens.values()):
            raise ValueError("an epoch that nobody counts to")
        return tokens
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, AttributeError, RecursionError) as e:
        raise Refused(
            f"{path}: {e}: it says what this node may start alone; remove it when the peer is up, it knows the rest"
        ) from None


class TokenStore:
    """One per guard, in its thread. ``on_removed`` is called when a token is: every store should hear it at once."""

    def __init__(
        self,
        state: GuardState,
        holder: LeaseHolder,
        writer: FileWriter,
        loop: EventLoop,
        on_removed: Callable[[], None],
    ) -> None:
        self._state, self._holder, self._writer, self._loop, self._on_removed = state, holder, writer, loop, on_removed
        self._desired = dict(holder.tokens())

    def start(self) -> None:
        """What an earlier guard kept in one place, it may not have kept in the other."""
        persistent = self._state.persistent
        if dict(persistent.tokens) != self._desired:
            self._state.save_or_raise(replace(persistent, tokens=dict(self._desired)))
        self._write(lambda: None)

    def add(self, effect: TokenAcquired) -> bool:
        """In the book; False when that cannot be stored."""
        persistent = self._state.persistent
        self._desired[effect.group] = effect.epoch
        if not self._state.save(replace(persistent, tokens={**persistent.tokens, effect.group: effect.epoch})):
            return False
        self._write(lambda: None)
        return True

    def remove(self, effect: TokenDropped) -> None:
        """Off the disk, then out of the book, then said."""
        if self._desired.get(effect.group) == effect.epoch:
            del self._desired[effect.group]
        self._write(lambda: self._finish_removal(effect))

    def _finish_removal(self, effect: TokenDropped) -> None:
        persistent = self._state.persistent
        if persistent.tokens.get(effect.group) == effect.epoch:
            remaining = {group: epoch for group, epoch in persistent.tokens.items() if group != effect.group}
            if not self._state.save(replace(persistent, tokens=remaining)):
                self._loop.call_at(self._loop.now() + RETRY_SECONDS, lambda: self._finish_removal(effect))
                return
        self._holder.on_token_removed(effect.group, effect.epoch, self._loop.now())
        self._on_removed()

    def _write(self, on_written: Callable[[], None]) -> None:
        def on_result(error: OSError | None) -> None:
            self._state.problems["tokens"] = "" if error is None else f"tokens cannot be stored: {error.strerror}"
            if error is None:
                on_written()
            else:
                self._loop.call_at(self._loop.now() + RETRY_SECONDS, lambda: self._write(on_written))

        self._writer.submit(dict(self._desired), on_result)
