"""Test the protocol between agent and guard: valid requests round-trip, and everything else is refused."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.guard import protocol
from hasys.guard.fence_plan_entries import Address, AddressEntry, CgroupEntry, MountEntry, parse_address
from hasys.guard.json_fields import MAX_LINE_BYTES, MAX_NUMBER, BadMessage, encode
from hasys.guard.protocol import (
    FilterAddresses,
    Hello,
    Permit,
    PingReply,
    Plan,
    Release,
    ReportNetworkFaults,
    ReportServing,
    Status,
    StoreEndpoint,
    Stores,
    parse_request,
    request_to_json,
)
from hasys.model.farm_names import instance_name
from hasys.model.network_faults import FaultLevel, InterfaceFault
from tests.proofs import proves

names = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?", fullmatch=True)
numbers = st.integers(0, MAX_NUMBER)
interfaces = st.from_regex(r"[a-z][a-z0-9.-]{0,14}", fullmatch=True)
ips = st.ip_addresses().map(str)
paths = st.lists(names, min_size=1, max_size=5).map(lambda parts: "/" + "/".join(parts))
entries = (
    st.builds(AddressEntry, interfaces, ips, names)
    | st.builds(CgroupEntry, paths, names)
    | st.builds(MountEntry, paths, paths, names)
)
plans = st.builds(Plan, names, numbers, numbers, st.lists(entries, max_size=5, unique=True).map(tuple))
filter_requests = st.lists(st.builds(Address, interfaces, ips), max_size=5, unique=True).map(
    lambda a: FilterAddresses(tuple(sorted(a)))
)
stores = st.builds(StoreEndpoint, names, st.lists(ips, min_size=1, max_size=3).map(tuple), st.integers(1, 65535))
store_lists = st.lists(stores, min_size=1, max_size=5, unique_by=lambda s: s.name).map(lambda s: Stores(tuple(s)))
faults = st.lists(
    st.builds(
        InterfaceFault,
        interfaces,
        st.sampled_from(FaultLevel),
        names,
        st.lists(names, max_size=3).map(tuple),
        st.booleans(),
    ),
    max_size=3,
).map(tuple)
requests = st.one_of(
    st.builds(ReportNetworkFaults, faults),
    plans,
    filter_requests,
    store_lists,
    st.builds(Hello, numbers, paths | st.just(""), st.none() | faults),
    st.builds(Permit, names, numbers),
    st.builds(Release, names, numbers),
    st.builds(ReportServing, names | st.builds(instance_name, names, names), numbers, st.booleans()),
    st.just(Status()),
    st.just(PingReply()),
)
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda v: st.lists(v) | st.dictionaries(st.text(), v),
    max_leaves=10,
)
fields = st.sampled_from(
    [
        "networks",
        "id",
        "op",
        "group",
        "epoch",
        "version",
        "entries",
        "addresses",
        "pid",
        "cgroup",
        "kind",
        "stores",
        "ready",
    ]
)
ops = st.sampled_from(
    ["networks", "hello", "gate", "stores", "plan", "permit", "release", "status", "alive", "serving"]
)


@given(numbers, requests)
def test_every_request_round_trips(id: int, request: protocol.Request) -> None:
    line = encode({"id": id, **request_to_json(request)})
    assert parse_request(line) == (id, request)


@proves("S4")
@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_refused_with_printable_error(line: bytes) -> None:
    with pytest.raises(BadMessage) as caught:
        parse_request(line)
    assert str(caught.value).isprintable()


@settings(max_examples=60)
@given(st.dictionaries(fields, json_values), ops)
def test_json_with_known_fields_round_trips_or_is_refused_cleanly(raw: dict[str, object], op: str) -> None:
    try:
        id, request = parse_request(json.dumps({**raw, "op": op}).encode())
    except BadMessage as e:
        refusal = str(e)
    else:
        refusal = ""
        assert parse_request(encode({"id": id, **request_to_json(request)})) == (id, request)
    assert refusal.isprintable()


@proves("T51")
@pytest.mark.parametrize(
    ("stores", "reason"),
    [
        ([], "expected 1 to 100"),
        ([{"name": "n1", "addresses": ["10.0.0.1"], "port": 7413}] * 2, "with distinct names"),
        ([{"name": "N1", "addresses": ["10.0.0.1"], "port": 7413}], "not a valid DNS label"),
        ([{"name": "n1", "addresses": [], "port": 7413}], "1 to 8 IP addresses"),
        ([{"name": "n1", "addresses": ["example.org"], "port": 7413}], "not a valid IP address"),
        ([{"name": "n1", "addresses": ["10.0.0.1"], "port": 0}], "not a valid port"),
        ([{"name": "n1", "addresses": ["10.0.0.1"], "port": True}], "not a valid port"),
    ],
)
def test_store_list_that_could_isolate_guard_is_refused(stores: list[object], reason: str) -> None:
    with pytest.raises(BadMessage, match=reason):
        parse_request(json.dumps({"id": 1, "op": "stores", "stores": stores}).encode())


@proves("T50")
@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        (
            {"kind": "address", "interface": "eth0;drop", "address": "10.0.0.1", "resource": "x"},
            "not a valid interface name",
        ),
        ({"kind": "address", "interface": 'e"0', "address": "10.0.0.1", "resource": "x"}, "not a valid interface name"),
        ({"kind": "address", "interface": "eth0", "address": "10.0.0.1 }", "resource": "x"}, "not a valid IP address"),
        (
            {"kind": "address", "interface": "eth0", "address": "fe80::1%eth0", "resource": "x"},
            "not a valid IP address",
        ),
        ({"kind": "cgroup", "path": "/a/../../etc", "resource": "x"}, "not a normalized absolute path"),
        ({"kind": "cgroup", "path": "a/b", "resource": "x"}, "not a normalized absolute path"),
        ({"kind": "volume", "path": "/a", "resource": "x"}, "use address, cgroup, mount, fuse, stop, shared or relay"),
        (
            {"kind": "mount", "device": "sdb1", "path": "/a", "resource": "x"},
            "device: 'sdb1' is not a normalized absolute path",
        ),
        (
            {"kind": "mount", "device": "/dev/sdb1", "path": "/", "resource": "x"},
            "path: '/' is not a normalized absolute path",
        ),
        ({"kind": "cgroup", "path": "/a", "resource": "X!"}, "not a valid DNS label"),
        ("x", "expected a JSON object"),
    ],
)
def test_unsafe_or_malformed_plan_entry_is_refused(entry: object, reason: str) -> None:
    raw = {"id": 1, "op": "plan", "group": "web", "epoch": 1, "version": 1, "entries": [entry]}
    with pytest.raises(BadMessage, match=reason):
        parse_request(json.dumps(raw).encode())


def test_parse_address_drops_prefix_length_and_normalizes() -> None:
    assert parse_address("eth0", "10.0.0.1/24") == Address("eth0", "10.0.0.1")
    assert parse_address("eth0", "FD77:0::0100/64") == Address("eth0", "fd77::100")


def test_refusal_carries_request_id() -> None:
    with pytest.raises(BadMessage) as caught:
        parse_request(b'{"id":7,"op":"permit","group":"web","epoch":-1}')
    assert caught.value.id == 7


def test_oversized_line_is_refused_before_parsing() -> None:
    with pytest.raises(BadMessage, match="longer than 65536 bytes"):
        parse_request(b"[" * (MAX_LINE_BYTES + 1))


def test_deeply_nested_json_is_refused_without_crash() -> None:
    with pytest.raises(BadMessage, match="line is not valid JSON"):
        parse_request(b"[" * 60_000)
