"""Fuzz targets for external data: from a peer on a shared disk, an earlier boot, other products, users or any
client.
"""

import asyncio
import json
import struct
import zlib
from collections.abc import Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from hasys.api.client.caller_certificate_identity import Authenticator
from hasys.api.schema import manifest
from hasys.api.schema.errors import Denied, decode_faults
from hasys.features.migration.importing import hasys_v5, keepalived
from hasys.guard import arbiter_disk, crash_log
from hasys.guard.client import parse_fence_reports
from hasys.guard.injected_dependencies import CrashLogFile
from hasys.guard.undelivered_reports import FenceReport
from hasys.lease.disk_lock import ClaimBlock, ClaimTable, DiskRound, LockClaim
from hasys.lease.wire import parse_secret
from hasys.model import drbd_status as model_drbd_status
from hasys.model import mount_table
from hasys.model.errors import ConfigRefused, Refused
from hasys.node import file_triggered_operation_runner
from hasys.node.creation.init_validation import parse_member
from hasys.node.telemetry.main import MetricsEndpoint
from hasys.reconciler.guard.report_forwarder import note_to_event
from hasys.resources import fence_agent
from hasys.util.http_server import MAX_REQUEST_BYTES
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.fuzz import samples, scratch
from tests.support.guard.fakes import FakeFileWriter, GuardHarness

ARBITER_SLOT = arbiter_disk.ArbiterSlot(Path("/dev/sdx"), "c1", "n1", "n2")


# ---------------------------------------------------------------- arbiter disk
def arbiter_area(data: bytes) -> None:
    """Decode a raw arbiter area, or its payload wrapped with a valid checksum.

    Anything that is accepted as the peer's block must be storable, and must lead to a local block that can be encoded.
    """
    area = data[1:]
    if data[:1] != b"\0":
        area = struct.pack(">8sII", b"hasysarb", len(area), zlib.crc32(area)) + area
    with suppress(arbiter_disk.TornWrite, Refused):
        block = arbiter_disk.decode(ARBITER_SLOT, area[: arbiter_disk.AREA_BYTES].ljust(arbiter_disk.AREA_BYTES, b"\0"))
        if block is None:
            return
        with suppress(Refused):  # Encoding may add whitespace, so the block may no longer fit.
            assert (
                arbiter_disk.decode(
                    ARBITER_SLOT, arbiter_disk.encode("c1", block).ljust(arbiter_disk.AREA_BYTES, b"\0")
                )
                == block
            )
        claim_table = ClaimTable("n1", 1.0)
        claim_table.on_round(DiskRound(None, 0.0, None, block), 0.0)
        for started in (1.0, 3.0):
            claim_table.claim("web")
            written = claim_table.next_claims_to_write()
            assert written is not None
            arbiter_disk.encode("c1", written)
            claim_table.on_round(DiskRound(written, started, written, block), started)


def arbiter_seeds() -> list[bytes]:
    block = ClaimBlock("n2", 7, 3, 2.5, {"web": LockClaim(3, owned=True), "db": LockClaim(2)})
    area = arbiter_disk.encode("c1", block)
    return [b"\1" + area[16:], b"\0" + area, b"\0"]


# ---------------------------------------------------------------- crash log from an earlier boot
def guard_crash_log(data: bytes) -> None:
    """Check that the guard starts whatever its crash log contains, and that its reports can be sent and stored."""
    path = scratch.path("notes.json")
    path.write_bytes(data)
    disk = FakeFileWriter()
    bench = GuardHarness(crash_log_file=CrashLogFile(disk, "second", crash_log.read(path)))
    bench.guard.start()
    reports = json.loads(json.dumps(bench.reports(FenceReport), allow_nan=False))
    assert len(json.dumps(reports)) < MAX_REPORTS_CHARS
    for report in parse_fence_reports({"notes": reports}):
        note_to_event(report, "n1").SerializeToString()
    json.dumps(disk.content, allow_nan=False)
    bench.guard.acknowledge_reports(FenceReport, 2**63 - 1)
    assert not bench.reports(FenceReport)


MAX_REPORTS_CHARS = 2 * 1024 * 1024
"""Half the size of the guard's largest response, which contains more than these reports."""


# ---------------------------------------------------------------- other products
def imported_config(data: bytes) -> None:
    """Check that unusual settings are reported and never refused, and that the output is a manifest or is refused as
    one.
    """
    text = data[1:].decode("utf-8", "replace")
    if data[:1] == b"k":
        translation = keepalived.translate(text, ["n1=100", "n2"])
    else:
        translation = hasys_v5.translate(text, hasys_v5.ImportOptions("web", ["n1", "n2"], "demo", "/dev/sdb1", "/srv"))
    rendered = translation.render_manifest("f.conf")
    if not translation.objects:
        assert all(line.startswith("#") for line in rendered.splitlines()), rendered
    with suppress(Refused):
        assert len(manifest.load([("made", rendered)]).objects) == len(translation.objects)


# ---------------------------------------------------------------- DRBD
def drbd_status(data: bytes) -> None:
    """Parse both DRBD status formats, and check that an accepted status can be evaluated and printed."""
    text = data.decode("utf-8", "replace")
    with suppress(model_drbd_status.StatusParseError):
        model_drbd_status.major_version(text)
    with suppress(model_drbd_status.StatusParseError):
        _check_volume(model_drbd_status.parse_proc_drbd(text, 0, 65536))
    with suppress(model_drbd_status.StatusParseError):
        _check_volume(model_drbd_status.from_json(text, "r0", 0))


def _check_volume(volume: model_drbd_status.Volume | None) -> None:
    if volume is not None:
        assert 0.0 <= volume.percent_in_sync <= 100.0
        messages = f"{volume.start_blocker()}{volume.replication_problems()}"
        assert messages.isprintable()
        assert len(messages) < 500 * (1 + len(volume.peers))


# ---------------------------------------------------------------- small decoders
def small_decoders(data: bytes) -> None:
    """Run one of the decoders that are only a few lines long. The first byte selects it."""
    _SMALL_DECODERS[data[0] % len(_SMALL_DECODERS)](data[1:]) if data else None


def _metrics_request(data: bytes) -> None:
    """Handle a request that any client can send to the metrics port."""
    reader = asyncio.StreamReader(MAX_REQUEST_BYTES, loop=cast(Any, _NoLoop()))
    reader.feed_data(data)
    reader.feed_eof()
    response = _run_without_waiting(MetricsEndpoint(_metrics_page, "", 0)._handle_request(reader))
    assert response.startswith(b"HTTP/1.1 ")


def _caller(data: bytes) -> None:
    """Authenticate a certificate subject together with the caller that a store claims to forward."""
    subject, _, forwarded = data.partition(b"\n")
    with suppress(Denied):
        Authenticator("c1", {"n1": True, "o": False}).authenticate(
            subject, forwarded.decode("utf-8", "replace") or None
        )


def _faults(data: bytes) -> None:
    """Decode the fault details that a server attaches to a refusal."""
    for fault in decode_faults(data):
        str(fault.ref)


def _command_file(data: bytes) -> None:
    path = scratch.path("HA_MANUAL_FAILOVER.DAT")
    path.write_bytes(data)
    status = api_pb2.StatusResponse()
    status.groups.add(name="web", mode="Mirror", active="n1", nodes={"n1": "Active", "n2": "Standby"})
    for name, groups in file_triggered_operation_runner.consume_command_files(path.parent):
        for spec in file_triggered_operation_runner.build_operations(name, groups, "n1", status):
            spec.SerializeToString()
    assert not path.exists()


def _secrets(data: bytes) -> None:
    """Parse the secrets that a fence agent receives in addition to its options, and the lease key."""
    path = scratch.path("a.secret")
    path.write_bytes(data)
    with suppress(fence_agent.FenceFailed):
        fence_agent.read_secrets(path)
    with suppress(Refused):
        parse_secret(data)


def _member(data: bytes) -> None:
    """Parse a member as given on the command line."""
    with suppress(ConfigRefused):
        parse_member(data.decode("utf-8", "replace"), "Voter")


def _mounts(data: bytes) -> None:
    """Parse the mount table, in which any user who can mount chooses the names of mount points."""
    table = mount_table.parse_mountinfo(data.decode("utf-8", "surrogateescape"))
    mount_table.mounts_under(table, "/srv")


_SMALL_DECODERS = (_metrics_request, _caller, _faults, _command_file, _secrets, _member, _mounts)


def small_seeds() -> list[bytes]:
    faults = api_pb2.Faults()
    faults.faults.add(key=pb.Key(kind="Delay", group="web", name="x"), field="spec", message="no")
    texts = (
        b"GET /metrics?a HTTP/1.1\r\nHost: n1\r\n\r\n",
        b"CN=n1,OU=node,O=hasys:c1\nadmin/bob",
        faults.SerializeToString(),
        b"web db\n",
        b"# of the switch\nlogin=hasys\npassword=x=y\n",
        b"n1=10.0.0.1:7411,[fd00::1]:7411",
        b"26 1 8:1 / /srv\\040x rw - ext4 /dev/sda1 rw\n",
    )
    return [bytes((number,)) + text for number, text in enumerate(texts)] + [b"\4" + b"ab" * 32]


class _NoLoop:
    """A stub event loop for a stream that already holds all of its data."""

    def get_debug(self) -> bool:
        return False


async def _metrics_page() -> bytes:
    return b"hasys_up 1\n"


def _run_without_waiting[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that must not suspend, because all of its input is available."""
    try:
        coroutine.send(None)
    except StopIteration as e:
        return cast(T, e.value)
    coroutine.close()
    raise AssertionError("waits though nothing more can come")


def imported_seeds() -> list[bytes]:
    return [b"k" + samples.KEEPALIVED, b"h" + samples.HA_SYS]
