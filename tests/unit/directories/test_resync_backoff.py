"""Tests that the backoff between failed resync passes stays bounded."""

from unittest.mock import MagicMock

from hasys.directories.protocol.resync_sender import ResyncSender


def test_backoff_stays_at_its_maximum_after_many_failed_passes() -> None:
    sender = MagicMock(_pass_failed=True, _failed_passes=5000, _deferred_links=())
    ResyncSender._advance_pass(sender)
    assert sender.backoff == 2.0
