"""Tests for replayed and reordered lease datagrams. The individual rules are tested in tests/unit/lease."""

import itertools
import random
import secrets

from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Extend, GrantIgnored, Permit
from hasys.lease.wire import Grant, decode, derive_key, encode
from hasys.model.timing import PROFILES
from tests.proofs import proves

TIMING = PROFILES["default"]
KEY = derive_key(b"s" * 32, "n1")


def make_holder(boot: str) -> LeaseHolder:
    return LeaseHolder("c", "n1", ("n1", "n2", "w"), TIMING, boot, lambda: secrets.randbits(64))


def encoded_grant(holder: LeaseHolder, now: float, version: int = 1) -> bytes:
    """Return the encoded grant with which an honest leader answers the keepalive that the guard sends at ``now``."""
    keepalive = holder.make_keepalive(now)[0]
    grant = Grant("c", "n2", 1, "n1", keepalive.seq, keepalive.nonce, version, 0.01, TIMING.ttl, (("web", 1, 7),))
    return encode(grant, KEY)


def decode_grant(datagram: bytes) -> Grant:
    message = decode(datagram, "c", lambda _: KEY)
    assert isinstance(message, Grant)
    return message


@proves("T30")
def test_grant_recorded_before_reboot_permits_nothing_after_it() -> None:
    earlier = make_holder("boot-1")
    recorded = decode_grant(encoded_grant(earlier, 10.0))
    later = make_holder("boot-2")
    later.register_plan("web", 1, 7, 10.0)
    later.make_keepalive(10.0)  # This has the same sequence number as the recorded keepalive.
    assert later.on_grant(recorded, 10.1) == [GrantIgnored("unknown nonce")]
    assert later.held_groups() == make_holder("boot-3").held_groups()


@proves("T29")
def test_replayed_and_reordered_grants_never_extend_lease() -> None:
    """In any order and with any duplicates, the lease ends no later than the newest genuine grant allows."""
    for seed in range(50):
        rng = random.Random(seed)
        holder = make_holder("boot")
        holder.register_plan("web", 1, 7, 10.0)
        sent = [(10.0 + 0.1 * i, encoded_grant(holder, 10.0 + 0.1 * i)) for i in range(5)]
        latest = 10.4 - 0.01 + TIMING.ttl
        replayed = [decode_grant(d) for _, d in sent] * 3
        rng.shuffle(replayed)
        expiries = []
        for i, grant in zip(itertools.count(), replayed, strict=False):
            for effect in holder.on_grant(grant, 10.41 + 0.001 * i):
                if isinstance(effect, Permit):
                    expiries.append(effect.until)
                elif isinstance(effect, Extend):
                    expiries += effect.until.values()
        assert expiries
        assert max(expiries) <= latest
