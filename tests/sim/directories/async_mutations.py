"""Mutations that each disable one rule of asynchronous replication. A simulated history must detect each of them."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from unittest.mock import patch

from hasys.directories.protocol.async_receiver import AsyncReceiver
from hasys.directories.protocol.async_sender import AsyncSender
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.messages import ToReceiver
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.replica_set import ReplicaSet
from hasys.directories.protocol.storage_interfaces import ApplyError

_original_spool_message, _original_final_pass = ReceiverSession._spool_message, AsyncSender._run_final_pass


def _apply_immediately(self: ReceiverSession, message: ToReceiver) -> None:
    if isinstance(message, Written):
        with suppress(ApplyError):
            self._objects.apply(message)
    _original_spool_message(self, message)


def _skip_final_changes(self: AsyncSender) -> None:
    """Defer the changes that were made while the batch was being built to the next batch."""
    remaining, self._dirty = self._dirty, None
    assert remaining is not None
    self._dirty = type(remaining)(self._objects)
    _original_final_pass(self)
    assert self._dirty is not None
    self._dirty.add(remaining)


def _discard_spool(self: AsyncReceiver) -> None:
    self._spool.clear()


MUTATIONS: dict[str, Callable[[], Any]] = {
    "a round is whole before a byte changes": partial(
        patch.object, ReceiverSession, "_spool_message", _apply_immediately
    ),
    "a round is as it was at one moment": partial(patch.object, AsyncSender, "_run_final_pass", _skip_final_changes),
    "a round is good at home first": partial(patch.object, ReplicaSet, "is_durable", lambda *_: True),
    "a round is done again after a crash": partial(patch.object, AsyncReceiver, "resume", _discard_spool),
}
