"""Test the text of the nftables rules that distribute a farm's clients.

tests/integration/guard/kernel/test_farm_filter.py tests their effect on traffic.
"""

import re
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from hasys.guard.farm.ruleset import bucket_set_names, distribution_commands, relay_commands
from hasys.guard.fence_plan_entries import RelayEntry, SharedAddressEntry
from hasys.model.farm_names import multicast_mac
from hasys.model.icmp import checksum

SHARED_ENTRY = SharedAddressEntry("eth0", "fd77::100", "vip", 7)
macs = st.binary(min_size=6, max_size=6)


def test_bucket_sets_differ_by_hash_settings_and_instance() -> None:
    """A changed hash uses new sets, so its buckets start closed."""
    entries = [SHARED_ENTRY, replace(SHARED_ENTRY, seed=8), replace(SHARED_ENTRY, sticky=True)]
    assert len({bucket_set_names("web@n1", entry).mine for entry in entries}) == 3
    assert bucket_set_names("web@n1", SHARED_ENTRY) != bucket_set_names("web@n2", SHARED_ENTRY)


def test_balanced_farm_has_no_distribution_or_relay_rules() -> None:
    shared = {"web@n1": [replace(SHARED_ENTRY, balanced=True)]}
    for commands in (distribution_commands("x", shared, ""), relay_commands("x", shared, {"eth0": bytes(6)})):
        assert [line.split()[0] for line in commands] == ["add", "delete"]


def test_missing_interface_has_no_relay_rules() -> None:
    assert not any("chain" in line for line in relay_commands("x", {"web@n1": [SHARED_ENTRY]}, {"eth1": bytes(6)}))


@given(macs, st.ip_addresses(v=6))
def test_neighbor_advertisement_keeps_checksum_when_mac_is_rewritten(own: bytes, address: object) -> None:
    """Compare the message that the kernel wrote with the message after the rule has inserted the farm's MAC address."""
    entry = RelayEntry("eth0", str(address), "vip", multicast=True)
    (rule,) = (
        line for line in relay_commands("x", {"web": [entry]}, {"eth0": own}) if "nd-neighbor-advert @th" in line
    )
    match = re.search(r"@th,48,16 set 0x(\w{4}) @th,208,48 set 0x(\w{12})", rule)
    assert match is not None
    assert bytes.fromhex(match[2]) == multicast_mac(entry.address)
    head, option = b"\x88\0\0\0\x60\0", b"\x02\x01"
    written = head + b"\0\0" + bytes(16) + option + own
    changed = head + bytes.fromhex(match[1]) + bytes(16) + option + bytes.fromhex(match[2])
    assert checksum(written) == checksum(changed)
