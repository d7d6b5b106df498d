"""Test when the leader may send the next append request to a follower."""

from hasys.store.raft.progress import BATCH_BYTES, PIPELINE_DEPTH, FollowerProgress


def streaming_follower() -> FollowerProgress:
    """Return the progress of a follower that is known to have the log up to entry 9."""
    progress = FollowerProgress(next_index=10, connected=True, probing=False)
    progress.on_ack(9)
    return progress


def test_small_requests_beyond_pipeline_depth_wait_for_ack_and_are_merged() -> None:
    progress = streaming_follower()
    for last in range(10, 10 + PIPELINE_DEPTH):
        assert progress.is_append_due(last)
        progress.on_sent(last, 100, now=0.0)
    newest = 10 + PIPELINE_DEPTH + 5
    assert not progress.is_append_due(newest)
    progress.on_ack(10)
    assert progress.is_append_due(newest)
    assert progress.next_index == 10 + PIPELINE_DEPTH, "the next request begins where the last one ended"


def test_full_batches_are_sent_without_waiting_for_ack() -> None:
    progress = streaming_follower()
    for last in range(10, 10 + 2 * PIPELINE_DEPTH):
        assert progress.is_append_due(last)
        progress.on_sent(last, BATCH_BYTES, now=0.0)
    assert progress.is_append_due(10 + 2 * PIPELINE_DEPTH)
