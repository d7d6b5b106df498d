"""Test the address filter against a model of the kernel, with a process that may pause between any two steps."""

from collections import defaultdict
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.guard import address_filter_ruleset
from hasys.guard.address_filter import (
    FUSE_SECONDS,
    MARGIN_SECONDS,
    AddressFilter,
    FilterError,
    FilterModified,
    LeaseExpired,
)
from hasys.guard.nft import NftError
from hasys.guard.nft_elements import ElementOperation
from tests.proofs import proves
from tests.support.messages import pattern

TABLE = "hasys_demo_n1"
WEB, DB = "10.0.0.1", "fd77::2"


class PausingClock:
    """The real time of the model. The process may be paused before every clock read and every kernel call."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.pauses: list[float] = []
        """The seconds for which the process is paused before each of its next steps. Later steps have no pause."""

    def step(self) -> None:
        self.now += self.pauses.pop(0) if self.pauses else STEP_SECONDS

    def read(self) -> float:
        self.step()
        return self.now


class FakeElements:
    """A model of nftables sets with timeouts. A transaction is atomic and does not see expired elements."""

    def __init__(self, clock: PausingClock) -> None:
        self.clock = clock
        self.expiries: dict[tuple[str, bytes], float] = {}
        self.expiry_history: defaultdict[bytes, list[float]] = defaultdict(list)
        """Every expiry time that was ever set for an address, by the key of the address."""
        self.unblocked_at: list[tuple[float, bytes]] = []

    def run(self, operations: Sequence[ElementOperation]) -> None:
        self.clock.step()
        now, previous = self.clock.now, dict(self.expiries)
        self.expiries = {k: t for k, t in self.expiries.items() if t > now}
        updated = dict(self.expiries)
        for o in operations:
            k = (o.set_name, o.key)
            if o.add:
                updated.setdefault(k, float("inf") if o.timeout_ms is None else now + o.timeout_ms / 1000)
            elif updated.pop(k, None) is None:
                self.expiries = previous
                raise NftError("No such file or directory", missing=True)
        self.unblocked_at += [(now, k[1]) for k in updated if k not in self.expiries and k[0].startswith("live")]
        for (name, key), end in updated.items():
            if name.startswith("live"):
                self.expiry_history[key].append(end)
        self.expiries = updated

    def is_live(self, address: str) -> bool:
        return self.expiry(address) > self.clock.now

    def expiry(self, address: str) -> float:
        set_name = address_filter_ruleset.permitted_set_name(address_filter_ruleset.Permission.ALL, address)
        return self.expiries.get((set_name, address_filter_ruleset.address_key(address)), 0.0)


class FakeNft:
    """A stand-in for libnftables that accepts every command. These tests do not check the structure of the table."""

    def run(self, commands: str, *, flags: int = 0) -> str:
        return ""


@pytest.fixture
def clock() -> PausingClock:
    return PausingClock()


def make_filter(clock: PausingClock) -> tuple[AddressFilter, FakeElements]:
    kernel = FakeElements(clock)
    address_filter = AddressFilter(FakeNft(), kernel, TABLE, clock.read)
    address_filter.install((), (), {WEB, DB})
    return address_filter, kernel


STEP_SECONDS = 0.00005
"""The seconds that a step takes when the process is not paused."""
pause_schedules = st.dictionaries(
    st.integers(0, 24), st.sampled_from([0.0001, 0.004, 0.006, 0.1, 0.5, 1.0, 30.0]), min_size=1, max_size=4
).map(lambda at: [at.get(step, STEP_SECONDS) for step in range(max(at) + 1)])
"""Lists with the seconds that each step takes, in which up to four steps are pauses."""


@proves("S1a")
@settings(max_examples=400)
@given(pause_schedules, st.floats(0.02, 1.2), st.lists(st.floats(0.0, 0.4), min_size=1, max_size=4))
def test_address_is_never_unblocked_after_lease_wherever_process_pauses(
    stops: list[float], ttl: float, pauses: list[float]
) -> None:
    clock = PausingClock()
    address_filter, kernel = make_filter(clock)
    until = clock.now + ttl
    clock.pauses = list(stops)
    lease_ends = [until]
    try:
        address_filter.hold("web", {WEB}, until)
    except FilterError:
        assert not kernel.is_live(WEB)
    for pause in pauses:
        clock.now += pause
        lease_ends.append(clock.now + ttl)
        address_filter.extend({"web": lease_ends[-1]})
        if kernel.is_live(WEB):
            assert clock.now <= max(lease_ends)
    for end in kernel.expiry_history[address_filter_ruleset.address_key(WEB)]:
        assert end <= max(lease_ends) + 1e-6
    for at, key in kernel.unblocked_at:
        assert key == address_filter_ruleset.address_key(WEB)
        assert at <= lease_ends[0] + 1e-6


@settings(max_examples=300)
@given(pause_schedules)
def test_extension_never_unblocks_expired_address(stops: list[float]) -> None:
    clock = PausingClock()
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 0.2)
    first = list(kernel.unblocked_at)
    clock.pauses = list(stops)
    address_filter.extend({"web": clock.now + 1.0})
    address_filter.extend({"web": clock.now + 1.0})
    assert kernel.unblocked_at == first


def test_expired_lease_is_distinguished_from_removed_table(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 0.2)
    kernel.expiries.clear()
    assert isinstance(address_filter.extend({"web": clock.now + 1.0})["web"], FilterModified)
    clock.now += 0.2
    assert isinstance(address_filter.extend({"web": clock.now + 1.0})["web"], LeaseExpired)


def test_expired_group_does_not_prevent_extension_of_others(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 0.2)
    address_filter.hold("db", {DB}, clock.now + 1.0)
    clock.now += 0.3
    failed = address_filter.extend({"web": clock.now + 1.0, "db": clock.now + 1.0})
    assert set(failed) == {"web"}
    assert not kernel.is_live(WEB)
    assert kernel.expiry(DB) > clock.now + 0.9


def test_late_transaction_is_rejected_by_kernel_and_recomputed(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 0.5)
    until = clock.now + 0.6
    clock.pauses = [*[STEP_SECONDS] * 4, 0.1]  # gain check, clock, fuse, start, then late into the kernel
    assert address_filter.extend({"web": until}) == {}
    assert address_filter.stats.expired_fuses == 1
    assert until - MARGIN_SECONDS - 0.002 <= kernel.expiry(WEB) <= until - MARGIN_SECONDS + FUSE_SECONDS


@pytest.mark.parametrize("step", range(6))
def test_one_short_pause_at_any_step_costs_no_lease(clock: PausingClock, step: int) -> None:
    address_filter, kernel = make_filter(clock)
    clock.pauses = [*[STEP_SECONDS] * step, 0.05]
    address_filter.hold("web", {WEB}, clock.now + 0.5)
    clock.pauses = [*[STEP_SECONDS] * step, 0.05]
    assert address_filter.extend({"web": clock.now + 1.0}) == {}
    assert kernel.is_live(WEB)


def test_extension_gives_up_and_blocks_when_process_is_always_late(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 0.9)
    clock.pauses = [0.021] * 40
    assert isinstance(address_filter.extend({"web": clock.now + 1.0})["web"], LeaseExpired)
    assert not kernel.is_live(WEB)


def test_long_lease_outlasts_a_period_in_which_process_is_always_late(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 30)
    expiry = kernel.expiry(WEB)
    clock.pauses = [0.021] * 40
    assert address_filter.extend({"web": clock.now + 31}) == {}
    assert kernel.expiry(WEB) == expiry
    clock.pauses = []
    assert address_filter.extend({"web": clock.now + 31}) == {}
    assert kernel.expiry(WEB) > expiry + 1
    clock.now += 30
    clock.pauses = [0.021] * 40
    assert isinstance(address_filter.extend({"web": clock.now + 31})["web"], LeaseExpired)
    assert not kernel.is_live(WEB)


def test_long_lease_does_not_expire_with_a_short_one(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 30)
    address_filter.hold("db", {DB}, clock.now + 1.5)
    clock.pauses = [0.021] * 200
    assert list(address_filter.extend({"web": clock.now + 31, "db": clock.now + 31})) == ["db"]
    assert kernel.is_live(WEB)
    assert not kernel.is_live(DB)


def test_long_lease_that_cannot_be_started_is_an_error(clock: PausingClock) -> None:
    address_filter, _ = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 30)
    clock.pauses = [0.021] * 40
    with pytest.raises(LeaseExpired):
        address_filter.hold("web", {WEB, DB}, clock.now + 30)


def test_unfiltered_address_is_never_made_live(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    with pytest.raises(FilterError, match=pattern("address_filter.not_filtered", names="10.0.0.9")):
        address_filter.hold("web", {WEB, "10.0.0.9"}, clock.now + 1.0)
    assert not kernel.is_live(WEB)


def test_hold_with_fewer_addresses_blocks_the_others(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB, DB}, clock.now + 1.0)
    address_filter.hold("web", {WEB}, clock.now + 1.0)
    assert kernel.is_live(WEB)
    assert not kernel.is_live(DB)


def test_dropped_group_is_blocked_and_cannot_be_extended(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 1.0)
    address_filter.drop(["web"])
    assert address_filter.extend({"web": clock.now + 2.0}) == {}
    assert not kernel.is_live(WEB)


class RecordingNft:
    """A stand-in for libnftables that appends its commands to a shared list."""

    def __init__(self, calls: list[object]) -> None:
        self.calls = calls

    def run(self, commands: str, *, flags: int = 0) -> str:
        self.calls.append(commands)
        return ""


class RecordingElements:
    """A stand-in for the netlink element client that appends its transactions to a shared list."""

    def __init__(self, calls: list[object]) -> None:
        self.calls = calls

    def run(self, operations: Sequence[ElementOperation]) -> None:
        self.calls.append(operations)


def test_repair_of_removed_filter_first_blocks_in_one_transaction(clock: PausingClock) -> None:
    calls: list[object] = []
    address_filter = AddressFilter(RecordingNft(calls), RecordingElements(calls), TABLE, clock.read)
    address_filter.install({"eth0"}, {"eth1"}, {WEB, DB})
    install_commands = str(calls[0])
    assert WEB in install_commands
    assert address_filter_ruleset.format_element(DB) in install_commands
    calls.clear()
    address_filter.repair({"eth0"}, {"eth1"}, clock.read())
    assert calls[0] == f"add table netdev {TABLE}\ndelete table netdev {TABLE}\n{install_commands}"
    assert address_filter.stats.reinstalled == 1


class VanishingChainNft(FakeNft):
    """Lists a chain that no longer exists when it is deleted, because its interface was removed in the meantime."""

    def __init__(self) -> None:
        self.deleted: list[str] = []

    def run(self, commands: str, *, flags: int = 0) -> str:
        if commands.startswith("delete chain"):
            self.deleted.append(commands)
            raise NftError("No such file or directory", missing=True)
        return "chain in_ieth9 {\n" if commands.startswith("list table") else ""


def test_install_tolerates_chain_that_vanishes_before_deletion(clock: PausingClock) -> None:
    nft = VanishingChainNft()
    AddressFilter(nft, FakeElements(clock), TABLE, clock.read).install((), (), {WEB})
    assert [command.split()[-1] for command in nft.deleted] == ["in_ieth9", "out_ieth9"]


INSTANCE = "web@n1"


def allowing_sets(kernel: FakeElements, address: str) -> set[str]:
    """Return the names of the sets that currently allow traffic for the address."""
    names = {
        name
        for (name, key), end in kernel.expiries.items()
        if key == address_filter_ruleset.address_key(address) and end > kernel.clock.now
    }
    return names - {address_filter_ruleset.filtered_set_name(address)}


def test_farm_instance_and_relay_permissions_are_independent(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold(INSTANCE, {WEB}, clock.now + 1.0)
    assert allowing_sets(kernel, WEB) == {"served4"}
    address_filter.hold("web", {WEB}, clock.now + 1.0, relays=True)
    assert allowing_sets(kernel, WEB) == {"served4", "announced4"}
    address_filter.drop([INSTANCE])
    assert allowing_sets(kernel, WEB) == {"announced4"}
    assert address_filter.extend({"web": clock.now + 2.0}) == {}
    address_filter.hold(INSTANCE, {WEB}, clock.now + 1.0)
    address_filter.block("web", {WEB})
    assert allowing_sets(kernel, WEB) == {"served4"}
    assert address_filter.extend({INSTANCE: clock.now + 2.0, "web": clock.now + 2.0}) == {}


def test_repair_restores_instance_and_relay_permissions_of_farm_address(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold(INSTANCE, {DB}, clock.now + 5.0)
    address_filter.hold("web", {DB}, clock.now + 5.0, relays=True)
    kernel.expiries.clear()
    address_filter.repair((), (), clock.read())
    assert allowing_sets(kernel, DB) == {"served6", "announced6"}


def test_group_that_stops_being_a_farm_gets_full_permission(clock: PausingClock) -> None:
    address_filter, kernel = make_filter(clock)
    address_filter.hold("web", {WEB}, clock.now + 1.0, relays=True)
    address_filter.hold("web", {WEB}, clock.now + 1.0)
    assert allowing_sets(kernel, WEB) == {"live4"}
