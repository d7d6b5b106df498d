"""Test an arbiter's storage for ``hasys init``, ``hasys join`` and ``hasys doctor``.

The tests write only to scratch space, so they are safe while the cluster runs.
"""

import ipaddress
import queue
import secrets
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from hasys.config import Member, NodeConfig
from hasys.config.arbiter import S3
from hasys.guard import arbiter_disk
from hasys.guard.arbiter_bucket import Bucket
from hasys.guard.arbiter_share import Share
from hasys.guard.arbiter_storage import Storage, StorageSlot, stale_read_message
from hasys.lease.arbiter_locks import ROUNDS_PER_LIFETIME
from hasys.lease.arbiter_records import Record
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.timing import format_seconds
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding, check_arbiter_disk
from hasys.util.waiting import Attempts

TIMEOUT_SECONDS = 20.0
"""The time after which the storage counts as hung."""
LATENCY_SAMPLES = 5
VERSIONS_TO_OBSERVE = 3
"""The number of versions that each node must write to prove that it has read what the other had written before."""
STORAGE_CHECK, SHARING_CHECK = "arbiter's storage", "arbiter's consistency"
_SEE_GUIDE = msg("doctor_arbiter.see_guide", "see 'hasys help arbiter'")


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The outcome of a successful test."""

    latency: float
    """The median number of seconds for a durable write and a read."""
    warnings: tuple[str, ...]


def lock_lifetime_of(config: NodeConfig) -> float:
    return LOCK_LIFETIME_TTLS * config.policy_ttl


def call_with_timeout[ResultT](name: str, function: Callable[[], ResultT], timeout: float = TIMEOUT_SECONDS) -> ResultT:
    """Call a function that may hang on the storage ``name``. Raise ``Refused`` for a timeout or an ``OSError``."""
    outcome: queue.SimpleQueue[tuple[ResultT] | Exception] = queue.SimpleQueue()

    def run() -> None:
        try:
            outcome.put((function(),))
        except Exception as e:  # The calling thread raises it.
            outcome.put(Refused(concat(e.filename or name, ": ", e.strerror)) if isinstance(e, OSError) else e)

    threading.Thread(target=run, name="arbiter-probe", daemon=True).start()
    try:
        result = outcome.get(timeout=timeout)
    except queue.Empty:
        raise Refused(
            msg(
                "doctor_arbiter.hung",
                "{path} did not respond within {duration}; check the server and the network",
                path=name,
                duration=format_seconds(timeout),
            )
        ) from None
    if isinstance(result, Exception):
        raise result
    return result[0]


def probe_storage(slot: StorageSlot, members: Sequence[Member], lock_lifetime: float) -> ProbeResult:
    """Test the mount or the conditional writes, the content, and the latency. Raise ``Refused`` if one is unfit."""
    return call_with_timeout(slot.location.name, lambda: _probe(slot, members, lock_lifetime))


def _open(slot: StorageSlot) -> Share | Bucket:
    return Bucket(slot, TIMEOUT_SECONDS / 4, "doctor") if slot.location.kind == S3 else Share(slot)


def _probe(slot: StorageSlot, members: Sequence[Member], lock_lifetime: float) -> ProbeResult:
    with closing(_open(slot)) as storage:
        _read_records(storage, slot)
        if isinstance(storage, Bucket):
            storage.check_conditional_writes()
        latency = statistics.median(_time_write_and_read(storage) for _ in range(LATENCY_SAMPLES))
    warnings = [*_describe_risks(storage, slot, members)]
    too_slow = msg(
        "doctor_arbiter.slow",
        "{path} needs {latency} for a write and a read, and a lock lasts only {lifetime}; use faster storage or a "
        "slower timing profile",
        path=slot.location.name,
        latency=format_seconds(round(latency, 3)),
        lifetime=format_seconds(lock_lifetime),
    )
    if latency > lock_lifetime / 4:  # A round takes up to twice as long, and a lock must outlast two rounds.
        raise Refused(too_slow)
    return ProbeResult(latency, (*warnings, too_slow) if latency > lock_lifetime / 10 else tuple(warnings))


def _time_write_and_read(storage: Storage) -> float:
    started = time.monotonic()
    storage.write_scratch(secrets.token_bytes(16))
    return time.monotonic() - started


def _describe_risks(storage: Share | Bucket, slot: StorageSlot, members: Sequence[Member]) -> Iterator[str]:
    if isinstance(storage, Bucket):
        server = urlsplit(slot.location.endpoint).hostname or ""
        if storage.is_versioned:
            yield msg(
                "doctor_arbiter.versioned",
                "{path} retains every version of an object, so it grows with each write; disable versioning",
                path=slot.location.name,
            )
    else:
        options = storage.mount.options if storage.mount else ()
        server = next((option.removeprefix("addr=") for option in options if option.startswith("addr=")), "")
    with suppress(ValueError):  # The server has a name.
        address = ipaddress.ip_address(server)
        owners = [m.name for m in members if str(address) in m.addresses] or [slot.node] * address.is_loopback
        if owners:
            yield msg(
                "doctor_arbiter.served_by_node",
                "{node} itself serves {path}, so no takeover is possible when {node} fails; use another machine",
                node=owners[0],
                path=slot.location.name,
            )


def _read_records(storage: Storage, slot: StorageSlot) -> dict[str, Record | None]:
    return {node: storage.read(node)[0] for node in (slot.node, slot.peer)}


def check_sharing(slot: StorageSlot, lock_lifetime: float) -> Finding:
    """Watch both guards for up to one lock lifetime, and check that each reads what the other has written."""
    try:
        before, after = call_with_timeout(
            slot.location.name, lambda: _observe(slot, lock_lifetime), TIMEOUT_SECONDS + lock_lifetime
        )
    except Refused as e:
        return Finding(BAD, SHARING_CHECK, str(e), _SEE_GUIDE)
    active = _active_writers(before, after)
    other = {slot.node: slot.peer, slot.peer: slot.node}
    if any(record.is_refusing or record.seen < before[other[node]] for node, record in active.items()):
        return Finding(BAD, SHARING_CHECK, stale_read_message(slot.location.name), _SEE_GUIDE)
    if len(active) < len(before):
        return Finding(
            WARN,
            SHARING_CHECK,
            msg(
                "doctor_arbiter.not_writing",
                "not tested, because this node sees no writes by {names}",
                names=", ".join(node for node in before if node not in active),
            ),
            msg(
                "doctor_arbiter.not_writing_fix",
                "start hasys on both nodes; if it runs, check that both use the same storage, without a cache",
            ),
        )
    return Finding(GOOD, SHARING_CHECK, msg("doctor_arbiter.shared", "each node reads what the other has written"))


def _observe(slot: StorageSlot, duration: float) -> tuple[dict[str, int], dict[str, Record | None]]:
    """Return each node's version at the start, and its record at the end."""
    with closing(_open(slot)) as storage:
        after = _read_records(storage, slot)
        before = {node: record.version if record else 0 for node, record in after.items()}
        for elapsed in Attempts(duration, duration / ROUNDS_PER_LIFETIME / 2):
            after = _read_records(storage, slot) if elapsed else after
            if not any(before.values()) or len(_active_writers(before, after)) >= 2:
                break
    return before, after


def _active_writers(before: dict[str, int], after: dict[str, Record | None]) -> dict[str, Record]:
    return {
        node: record
        for node, record in after.items()
        if record is not None and record.version >= before[node] + VERSIONS_TO_OBSERVE
    }


def check_not_reserved(device: str) -> None:
    """Raise ``Refused`` if a group has reserved a LUN of this disk. Both nodes could read it, but only one write."""
    from hasys.node.volumes.reservations import is_reserved  # Windows imports this module, and lacks what that needs.

    if call_with_timeout(device, lambda: is_reserved(device)):
        raise Refused(
            msg(
                "doctor_arbiter.reserved",
                "{path} is on a LUN that is reserved for a shared disk, so the Standby cannot write to it; give the "
                "arbiter a LUN of its own",
                path=device,
            )
        )


def check_arbiter(config: NodeConfig) -> Iterator[Finding]:
    """Yield the findings for this node's arbiter, if the cluster has one."""
    if config.arbiter is None:
        return
    if (disk := arbiter_disk.slot_from_config(config)) is not None:
        yield check_arbiter_disk(disk, lock_lifetime_of(config))
        try:
            check_not_reserved(config.arbiter.path)
        except Refused as e:
            yield Finding(BAD, STORAGE_CHECK, str(e), _SEE_GUIDE)
        return
    slot = StorageSlot.from_config(config)
    try:
        result = probe_storage(slot, config.members, lock_lifetime_of(config))
    except Refused as e:
        yield Finding(BAD, STORAGE_CHECK, str(e), _SEE_GUIDE)
        return
    detail = msg(
        "doctor_arbiter.latency",
        "{path} ({kind}) completes a write and a read in {latency}",
        path=slot.location.name,
        kind=slot.location.kind.upper(),
        latency=format_seconds(round(result.latency, 4)),
    )
    yield Finding(WARN if result.warnings else GOOD, STORAGE_CHECK, detail, join_texts("; ", result.warnings))
    yield check_sharing(slot, lock_lifetime_of(config))
