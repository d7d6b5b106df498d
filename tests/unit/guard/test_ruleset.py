"""Test the generation of the address filter's nftables table and the parsing of its listings."""

from hypothesis import given
from hypothesis import strategies as st

from hasys.guard import address_filter_ruleset

LISTING = """table netdev x {
	set live4 {
		type ipv4_addr
		flags timeout
		elements = { 10.77.0.100 timeout 1s expires 873ms, 10.77.0.101 timeout 1m expires 59s4ms,
				10.77.0.102 }
	}
}
"""


def test_elements_are_parsed_with_remaining_time() -> None:
    assert address_filter_ruleset.parse_element_expiries(LISTING) == {
        "10.77.0.100": 873,
        "10.77.0.101": 59_004,
        "10.77.0.102": None,
    }


def test_ipv6_addresses_are_parsed_from_integers() -> None:
    text = "elements = { 0xfd770000000000000000000000000100 timeout 992ms expires 992ms }"
    assert address_filter_ruleset.parse_element_expiries(text) == {"fd77::100": 992}


def test_empty_set_has_no_elements() -> None:
    assert (
        address_filter_ruleset.parse_element_expiries("table netdev x {\n\tset live4 {\n\t\ttype ipv4_addr\n\t}\n}\n")
        == {}
    )


@given(st.ip_addresses(v=6))
def test_formatted_element_round_trips(address: object) -> None:
    assert list(
        address_filter_ruleset.parse_element_expiries(
            f"elements = {{ {address_filter_ruleset.format_element(str(address))} }}"
        )
    ) == [str(address)]


@given(
    st.text(st.characters(codec="ascii", categories=["L", "N", "P"]), min_size=1, max_size=15),
    st.text(st.characters(codec="ascii", categories=["L", "N", "P"]), min_size=1, max_size=15),
)
def test_two_interfaces_never_share_a_chain(a: str, b: str) -> None:
    assert (address_filter_ruleset.chain_suffix(a) == address_filter_ruleset.chain_suffix(b)) == (a == b)
    assert address_filter_ruleset.chain_suffix(a).replace("_", "").isalnum()


def test_chain_suffixes_are_parsed_from_listing() -> None:
    listing = "\tchain in_ieth0 {\n\tchain out_ieth0 {\n\tchain lo_in {\n\tchain in_ibr_2d_1 {\n"
    assert address_filter_ruleset.chain_suffixes(listing) == {"ieth0", address_filter_ruleset.chain_suffix("br-1")}


def test_group_mark_never_equals_fuse_mark() -> None:
    assert address_filter_ruleset.group_mark("") != address_filter_ruleset.FUSE_MARK  # the CRC of an empty string is 0
    assert address_filter_ruleset.group_mark("web") != address_filter_ruleset.FUSE_MARK
