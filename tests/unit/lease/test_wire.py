"""Test the wire format of lease datagrams: what is refused, for which reason, and that no other outcome exists."""

import hmac
import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.lease import wire
from hasys.lease.wire import DatagramRefused, Grant, GuardHealth, KeepAlive, LeaderHint, decode, derive_key, encode
from hasys.model.coded_messages import encode_codes
from hasys.model.errors import Refused
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.farm_names import MAX_INSTANCES_PER_NODE
from hasys.model.network_faults import FaultLevel, InterfaceFault, LinkProblem
from tests.proofs import proves
from tests.support.messages import pattern

SECRET = bytes(range(32))
KEY = derive_key(SECRET, "n1")
KEEPALIVE = KeepAlive(
    "c1", "n1", "boot", 7, 99, (3, 6), 0.25, (("web", 4),), (("db", 2),), GuardHealth(agent_connected=True)
)

names = st.text("abcdefghij0123456789-", min_size=1, max_size=63)
numbers = st.integers(0, 2**64 - 1)
seconds = st.floats(0, 1e6)
group_epochs = st.lists(st.tuples(names, numbers), max_size=20).map(tuple)
texts = st.text(max_size=60).map(lambda t: "".join(c if c.isprintable() else " " for c in t))
buckets = st.integers(0, ALL_BUCKETS)
faults = st.builds(
    InterfaceFault, names, st.sampled_from(FaultLevel), texts, st.lists(names, max_size=5).map(tuple), st.booleans()
)
healths = st.builds(
    GuardHealth,
    st.booleans(),
    texts,
    seconds,
    st.booleans(),
    texts,
    texts,
    st.lists(faults, max_size=4).map(tuple),
    st.booleans(),
    st.none() | st.lists(names, max_size=20).map(tuple),
)
keepalives = st.one_of(
    st.builds(
        KeepAlive,
        st.just("c1"),
        st.just("n1"),
        names,
        numbers,
        numbers,
        st.tuples(numbers, numbers),
        seconds,
        group_epochs,
        group_epochs,
        healths,
    ),
    st.builds(
        KeepAlive,
        st.just("c1"),
        st.just("n1"),
        names,
        numbers,
        numbers,
        st.none(),
        st.none(),
        group_epochs,
        group_epochs,
        healths,
        retained=st.none() | group_epochs,
        lingering=st.lists(st.tuples(names, numbers, st.booleans()), max_size=20).map(tuple),
        cannot_self_fence=st.booleans(),
        instances=st.lists(st.tuples(names, buckets, buckets, st.booleans()), max_size=20).map(tuple),
        share_seq=numbers,
    ),
)
grants = st.builds(
    Grant, st.just("c1"), names, numbers, st.just("n1"), numbers, numbers, numbers, seconds, seconds,
    st.lists(st.tuples(names, numbers, numbers), max_size=20).map(tuple), group_epochs, st.booleans(), seconds, seconds,
    group_epochs, st.integers(1, 2**64 - 1), st.lists(st.tuples(names, buckets, buckets), max_size=20).map(tuple),
)  # fmt: skip
hints = st.builds(LeaderHint, st.just("c1"), st.just("n1"), numbers, numbers, names)


def key_for(node: str) -> bytes | None:
    return KEY if node == "n1" else None


def refusal_reason(datagram: bytes, cluster: str = "c1") -> str:
    with pytest.raises(DatagramRefused) as refused:
        decode(datagram, cluster, key_for)
    return refused.value.reason


def sign_body(kind: int, body: bytes) -> bytes:
    """Return a correctly signed datagram with an arbitrary body, as a malicious holder of the key could send."""
    template = encode(LeaderHint("c1", "n1", 1, 2, ""), KEY)
    header = bytearray(template[: wire._HEADER.size + 2])
    header[4] = kind
    unsigned = bytes(header) + body
    return unsigned + hmac.digest(KEY, unsigned, "sha256")[: wire.MAC_LENGTH]


@given(keepalives)
def test_keepalive_round_trips_with_ages_rounded_up(message: KeepAlive) -> None:
    decoded = decode(encode(message, KEY), "c1", key_for)
    assert isinstance(decoded, KeepAlive)
    assert (decoded.boot, decoded.seq, decoded.nonce, decoded.confirmed) == (
        message.boot,
        message.seq,
        message.nonce,
        message.confirmed,
    )
    assert (decoded.held, decoded.released, decoded.retained) == (message.held, message.released, message.retained)
    assert (decoded.instances, decoded.share_seq) == (message.instances, message.share_seq)
    assert decoded.health.message == message.health.message
    assert decoded.health.networks == message.health.networks
    assert decoded.health.disk_failed == message.health.disk_failed
    assert decoded.health.takeover_groups == message.health.takeover_groups
    if message.confirmed_age is not None:
        assert decoded.confirmed_age is not None
        assert 0 <= decoded.confirmed_age - message.confirmed_age + 1e-9 < 2e-6


@given(grants)
def test_encoding_never_lengthens_grant(message: Grant) -> None:
    decoded = decode(encode(message, KEY), "c1", key_for)
    assert isinstance(decoded, Grant)
    assert (decoded.groups, decoded.withheld, decoded.probe) == (message.groups, message.withheld, message.probe)
    assert (decoded.share_seq, decoded.shares) == (message.share_seq, message.shares)
    assert decoded.ttl - decoded.age <= message.ttl - message.age + 1e-9
    assert decoded.ttl - decoded.age > message.ttl - message.age - 3e-6
    assert (decoded.epoch, decoded.version, decoded.leader) == (message.term, message.version, message.leader)


@given(hints)
def test_hint_round_trips(message: LeaderHint) -> None:
    assert decode(encode(message, KEY), "c1", key_for) == message


@given(hints, st.binary(min_size=16, max_size=64))
def test_signature_is_hmac_sha256_of_preceding_bytes(message: LeaderHint, key: bytes) -> None:
    datagram = encode(message, key)
    signed, mac = datagram[: -wire.MAC_LENGTH], datagram[-wire.MAC_LENGTH :]
    assert mac == hmac.new(key, signed, "sha256").digest()[: wire.MAC_LENGTH]
    assert encode(message, key) == datagram


@proves("S4")
@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_refused_with_known_reason(datagram: bytes) -> None:
    assert refusal_reason(datagram) in {"not-ours", "foreign-cluster", "malformed", "unknown-node", "wrong-key"}


@proves("T27")
@given(st.integers(0, 500), st.integers(1, 255))
def test_any_modified_byte_is_refused(position: int, flip: int) -> None:
    datagram = bytearray(encode(KEEPALIVE, KEY))
    datagram[position % len(datagram)] ^= flip
    assert refusal_reason(bytes(datagram))


@given(st.integers(0, 6), st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=8), max_leaves=30,
))  # fmt: skip
def test_any_signed_body_decodes_or_is_malformed(kind: int, body: object) -> None:
    datagram = sign_body(kind, json.dumps(body).encode())
    try:
        message = decode(datagram, "c1", key_for)
    except DatagramRefused:
        assert refusal_reason(datagram) == "malformed"
    else:
        assert isinstance(message, (KeepAlive, Grant, LeaderHint))


@proves("T33")
@pytest.mark.parametrize(
    "body", [b"", b"[" * 50_000, b"9" * 50_000, b"NaN", b"\xff\xfe", b'{"a":1}', b"[1e999]", b'["\\ud800"]']
)
def test_hostile_json_with_valid_signature_is_malformed(body: bytes) -> None:
    assert refusal_reason(sign_body(3, body)) == "malformed"


@proves("T33")
def test_oversized_datagram_is_refused_before_parsing() -> None:
    assert refusal_reason(encode(KEEPALIVE, KEY) + bytes(wire.MAX_DATAGRAM_BYTES)) == "too-long"


def test_sender_refuses_to_encode_oversized_message() -> None:
    held = tuple((f"{'g' * 50}{i}", i) for i in range(1500))
    with pytest.raises(DatagramRefused, match="too-long"):
        encode(KeepAlive("c1", "n1", "b", 1, 1, None, None, held), KEY)


@proves("T27")
def test_foreign_cluster_unknown_node_and_wrong_key_have_distinct_reasons() -> None:
    assert refusal_reason(encode(KEEPALIVE, KEY), cluster="c2") == "foreign-cluster"
    foreign = KeepAlive("c1", "n9", "boot", 1, 1, None, None)
    assert refusal_reason(encode(foreign, derive_key(SECRET, "n9"))) == "unknown-node"
    assert refusal_reason(encode(KEEPALIVE, derive_key(SECRET, "n2"))) == "wrong-key"


def test_keys_differ_by_node_and_by_cluster() -> None:
    assert len({derive_key(SECRET, "n1"), derive_key(SECRET, "n2"), derive_key(bytes(32), "n1")}) == 3


def test_secret_must_be_64_hex_digits() -> None:
    assert wire.parse_secret(b"ab" * 32 + b"\n") == bytes([0xAB]) * 32
    for content in (b"", b"xyz", b"ab" * 31, b"ab" * 33, b"\xff" * 64, "\u0661".encode() * 64):
        with pytest.raises(Refused, match=pattern("lease.invalid_secret")):
            wire.parse_secret(content)


def test_keepalive_without_network_faults_is_readable_by_older_stores() -> None:
    body = json.loads(encode(KEEPALIVE, KEY)[wire._HEADER.size + 2 : -wire.MAC_LENGTH])
    assert len(body[4]) == 6


@pytest.mark.parametrize(
    "invalid_faults", [[["eth0", 9, "", [], False]], [["eth0", True, "", [], False]], [["eth0", 4]], 7]
)
def test_invalid_network_fault_is_refused(invalid_faults: object) -> None:
    body = json.loads(encode(KEEPALIVE, KEY)[wire._HEADER.size + 2 : -wire.MAC_LENGTH])
    body[4] = [*body[4], invalid_faults]
    assert refusal_reason(sign_body(1, json.dumps(body).encode())) == "malformed"


def body_of(message: KeepAlive | Grant) -> list[object]:
    body = json.loads(encode(message, KEY)[wire._HEADER.size + 2 : -wire.MAC_LENGTH])
    assert isinstance(body, list)
    return body


def test_messages_without_farms_have_no_fields_unknown_to_older_versions() -> None:
    assert len(body_of(KEEPALIVE)) == 6
    assert len(body_of(Grant("c1", "n2", 3, "n1", 7, 99, 12, 0.1, 1.0, (("web", 4, 9),)))) == 8


@pytest.mark.parametrize("invalid_buckets", ["", "f" * 63, "F" * 64, "g" * 64, "\u0661" * 64, 5, None])
def test_buckets_must_be_64_hex_digits(invalid_buckets: object) -> None:
    body = body_of(replace(KEEPALIVE, instances=(("web@n1", ALL_BUCKETS, 0, True),)))
    farms = body[-1]
    assert isinstance(farms, list)
    farms[1][0][1] = invalid_buckets
    assert refusal_reason(sign_body(1, json.dumps(body).encode())) == "malformed"


@proves("E1")
def test_hole_6_one_farm_fits_one_packet_and_max_farms_fit_one_datagram() -> None:
    """The largest keep-alive has the maximum number of farms, each with the longest possible name."""
    grant = Grant(
        "c1",
        "n2",
        3,
        "n1",
        7,
        99,
        12,
        0.1,
        1.0,
        (("web@n1", 4, 9),),
        share_seq=5,
        shares=(("web@n1", ALL_BUCKETS, ALL_BUCKETS),),
    )
    assert len(encode(grant, KEY)) < 1472
    instance_names = [f"{i:02}{'g' * 61}@{'n' * 63}" for i in range(MAX_INSTANCES_PER_NODE)]
    held = tuple((name, 2**40) for name in instance_names)
    keepalive = KeepAlive(
        "c1",
        "n1",
        "boot",
        7,
        99,
        (3, 6),
        0.25,
        held,
        tuple((f"{'r' * 50}{i:02}", 2**40) for i in range(320)),
        instances=tuple((name, ALL_BUCKETS, ALL_BUCKETS, True) for name in instance_names),
        share_seq=2**40,
        lingering=tuple((*row, True) for row in held),
    )
    assert len(encode(keepalive, KEY)) < wire.MAX_DATAGRAM_BYTES


@pytest.mark.parametrize("problem", LinkProblem)
def test_link_fault_arrives_with_its_message_code(problem):
    fault = InterfaceFault("eth0", FaultLevel.LINK, problem.describe("eth0"))
    sent = replace(KEEPALIVE, health=GuardHealth(networks=(fault,)))
    (received,) = decode(encode(sent, KEY), "c1", lambda node: KEY).health.networks
    assert encode_codes(received.text) == encode_codes(fault.text) != ""
