"""Test the lease that the two guards of the policy ``gateway`` give each other."""

from itertools import count

import pytest

from hasys.lease.gateway_lease import PairLease


@pytest.mark.parametrize("delay", [0.001, 0.5, 0.99])
def test_lease_counts_from_the_sending_of_the_answered_heartbeat(delay):
    """The peer starts to count its silence before its answer arrives, so a late answer must not prolong the lease."""
    nonce = count(1).__next__
    own, peer = PairLease(1.0, nonce), PairLease(1.0, nonce)
    own.on_heartbeat(peer.next_heartbeat(10.0, {}, is_truncated=False), 10.0)
    assert peer.on_heartbeat(own.next_heartbeat(10.0, {}, is_truncated=False), 10.0)
    assert own.on_heartbeat(peer.next_heartbeat(10.0, {}, is_truncated=False), 10.0 + delay)
    assert own.until == 11.0
