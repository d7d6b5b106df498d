"""Check that the requests to the guard are the same bytes as in commit 72836f7e.

During an upgrade, an agent talks to a guard of another version. Never regenerate ``tests/data/guard/requests.jsonl``:
add a line for a new request or field.
"""

from typing import get_args

from hasys.guard import json_fields, protocol
from hasys.guard.fence_plan_entries import (
    Address,
    AddressEntry,
    CgroupEntry,
    FuseEntry,
    MountEntry,
    RelayEntry,
    SharedAddressEntry,
)
from hasys.model.network_faults import FaultLevel, InterfaceFault
from tests import ROOT

GOLDEN = (ROOT / "tests/data" / "guard" / "requests.jsonl").read_bytes().splitlines(keepends=True)
FAULT = InterfaceFault("eth0", FaultLevel.SILENT, "interface eth0 is silent", ("n2",), True)
ENTRIES = (
    AddressEntry("eth0", "192.0.2.10", "ip"),
    CgroupEntry("/sys/fs/cgroup/hasys/web", "app"),
    MountEntry("/dev/sdb", "/srv/web", "disk", "8:16", 2),
    FuseEntry("/srv/files", "files"),
    SharedAddressEntry("eth0", "192.0.2.11", "farm", 6, True, True),
    RelayEntry("eth0", "192.0.2.12", "relay", True),
)
REQUESTS: list[protocol.Request] = [
    protocol.Hello(7, "/hasys/agent"),
    protocol.Hello(7, "/hasys/agent", (FAULT,)),
    protocol.FilterAddresses((Address("eth0", "192.0.2.10"),)),
    protocol.Stores((protocol.StoreEndpoint("n1", ("192.0.2.1", "198.51.100.1"), 7413),), 17),
    protocol.Plan("web", 3, 41, ENTRIES, 2.5),
    protocol.ReportNetworkFaults((FAULT,)),
    protocol.Standby({"web": protocol.StandbyGroup(4, 1.5)}),
    protocol.Permit("web", 3),
    protocol.Release("web", 3),
    protocol.Status(),
    protocol.PingReply(),
    protocol.StartOverride("web", 5, "root: n2 is off"),
    protocol.EndOverride("web", "root: n2 is back"),
    protocol.AckOverrideReports(8),
    protocol.AckFenceReports(9),
    protocol.ReportServing("web", 3, True),
    protocol.SetStandalone("web", True),
    protocol.ApplyPolicy(1, 2, True),
    protocol.Detach("web", 3, (Address("eth0", "192.0.2.10"),)),
    protocol.ThawToStop("web", "/hasys/groups/web/stop.scripts"),
    protocol.EndFrozen("web", "stopped"),
]
"""The request on each line of the golden file. Its ID is the line number."""


def test_every_request_has_a_golden_line() -> None:
    assert {type(request) for request in REQUESTS} == set(get_args(protocol.Request.__value__))


def test_requests_encode_to_golden_lines() -> None:
    encoded = [
        json_fields.encode({"id": id, **protocol.request_to_json(request)}) for id, request in enumerate(REQUESTS, 1)
    ]
    assert encoded == GOLDEN


def test_golden_lines_parse_to_requests() -> None:
    assert [protocol.parse_request(line) for line in GOLDEN] == list(enumerate(REQUESTS, 1))
