"""Store the ownership tokens of a two-node cluster without a third voter.

The tokens are in the persistent state while the machine runs, and in a file on disk that survives a power failure. The
disk may hang, so a separate thread writes the file while the guard continues. A token is added to the persistent state
before anything that it permits, and is removed from the disk before the guard reports it as gone. The file therefore
never has a token that the persistent state lacks.

The rules are in :mod:`hasys.lease.group_hold_rules`, and the safety argument is in
docs/development/architecture/holding.md.
"""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from hasys.config.state import records
from hasys.guard.event_loop import EventLoop
from hasys.guard.json_fields import is_bounded_integer
from hasys.guard.state import GuardState
from hasys.guard.worker_thread import FileWriter
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import TokenAcquired, TokenDropped
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

RETRY_SECONDS = 1.0
"""The delay before a failed write is retried."""


def load(path: Path) -> dict[str, int]:
    """Return the epoch of each saved token, by group.

    Raise :class:`Refused` if the file is unreadable, because it is then unknown what this node may start without its
    peer. A removed file is not restored, because removing it is how an administrator takes the tokens away.
    """
    try:
        return records.read(path, _parse, records.IfRemoved.ACCEPT, is_writer=True) or {}
    except (OSError, records.Damaged) as e:
        raise Refused(
            msg(
                "guard_tokens.unreadable",
                "cannot read {path}, which records the groups that this node may start without its peer: "
                "{error}; remove the file while the peer is running, because the state can be recovered from "
                "the peer",
                path=path,
                error=e,
            )
        ) from None


def _parse(content: bytes) -> dict[str, int]:
    tokens = dict(json.loads(content).items())
    if not all(is_bounded_integer(epoch) for epoch in tokens.values()):
        raise ValueError(msg("guard_tokens.invalid_epoch", "invalid epoch"))
    return tokens


class TokenStore:
    """Persists the ownership tokens of one guard, in its thread.

    ``on_removed`` is called after a token has been removed, so that every store can be notified immediately.
    """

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
        """Write the ownership tokens both to the guard's state file and to the file that survives a reboot.

        The previous guard may have saved a token in only one of them.
        """
        persistent = self._state.persistent
        if dict(persistent.tokens) != self._desired:
            self._state.save_or_raise(replace(persistent, tokens=dict(self._desired)))
        self._persist_tokens(lambda: None)

    def add(self, effect: TokenAcquired) -> bool:
        """Add the token to the persistent state and start to write it to disk.

        Return False if the state cannot be saved.
        """
        persistent = self._state.persistent
        self._desired[effect.group] = effect.epoch
        if not self._state.save(replace(persistent, tokens={**persistent.tokens, effect.group: effect.epoch})):
            return False
        self._persist_tokens(lambda: None)
        return True

    def remove(self, effect: TokenDropped) -> None:
        """Remove the token from the disk, then from the persistent state, and then report it as gone."""
        if self._desired.get(effect.group) == effect.epoch:
            del self._desired[effect.group]
        self._persist_tokens(lambda: self._finish_removal(effect))

    def _finish_removal(self, effect: TokenDropped) -> None:
        persistent = self._state.persistent
        if persistent.tokens.get(effect.group) == effect.epoch:
            remaining = {group: epoch for group, epoch in persistent.tokens.items() if group != effect.group}
            if not self._state.save(replace(persistent, tokens=remaining)):
                self._loop.call_at(self._loop.now() + RETRY_SECONDS, lambda: self._finish_removal(effect))
                return
        self._holder.on_token_removed(effect.group, effect.epoch, self._loop.now())
        self._on_removed()

    def _persist_tokens(self, on_written: Callable[[], None]) -> None:
        def on_result(error: OSError | None) -> None:
            self._state.problems["tokens"] = (
                ""
                if error is None
                else msg("guard_tokens.save_failed", "cannot save tokens: {output}", output=error.strerror)
            )
            if error is None:
                on_written()
            else:
                self._loop.call_at(self._loop.now() + RETRY_SECONDS, lambda: self._persist_tokens(on_written))

        self._writer.submit(dict(self._desired), on_result)
