"""Test the adoption and the reversal with the kinds of configuration whose reload has surprised keepalived's users."""

import time
from collections.abc import Iterator

import pytest

from tests.support.lab.adoption import adopt
from tests.support.lab.environment import VIP, VIP6
from tests.support.lab.keepalived import KeepalivedLab, keepalived_lab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(600)]

SCRIPTS = """
global_defs {{
    script_user root
}}
vrrp_script first {{
    script "/bin/true"
    interval 2
    weight 20
}}
vrrp_script second {{
    script "/bin/true"
    interval 2
    rise 2
}}
"""


def instance(name: str, number: int, address: str, *lines: str) -> str:
    body = (f"virtual_router_id {number}", "interface eth0", "virtual_ipaddress {{", address, "}}", *lines)
    return f"vrrp_instance {name} {{{{\n" + "".join(f"    {line}\n" for line in body) + "}}\n"


def track(*scripts: str) -> tuple[str, ...]:
    return "track_script {{", *scripts, "}}"


def unicast() -> tuple[str, ...]:
    return "unicast_src_ip {own}", "unicast_peer {{", "{peer}", "}}"


CONFIGURATIONS = {
    "weights-and-preemption": SCRIPTS
    + instance("web", 51, "{vip}/24", "state MASTER", "priority {priority}", *track("first", "second"))
    + instance("api", 52, "{vip6}/64", "priority {opposite}", *track("first")),
    "unicast-version-3": instance("web", 51, "{vip}", "version 3", "advert_int 0.5", "priority {priority}", *unicast())
    + instance("api", 52, "{vip6}", "priority {priority}"),
    "sync-group-with-a-daemon": SCRIPTS
    + "vrrp_sync_group web {{\n group {{\n four\n six\n }}\n"
    + ' notify_master "/usr/bin/setsid -f /usr/bin/sleep 9999"\n notify_backup "/usr/bin/pkill -f sleep.9999"\n}}\n'
    + instance("four", 51, "{vip}/24", "priority {priority}", *track("second"))
    + instance("six", 52, "{vip6}/64", "priority {priority}"),
    "excluded-address-and-route": instance(
        "web", 51, "{vip}/24", "priority {priority}", "virtual_ipaddress_excluded {{", "{vip6}/64", "}}",
        "virtual_routes {{", "198.51.100.0/24 dev eth0", "}}",
    ),
}  # fmt: skip


@pytest.fixture(scope="module")
def lab() -> Iterator[KeepalivedLab]:
    with keepalived_lab() as started:
        yield started


@pytest.mark.parametrize("name", CONFIGURATIONS)
def test_no_packet_is_lost_and_no_program_is_restarted(lab: KeepalivedLab, name: str) -> None:
    lab.reconfigure(CONFIGURATIONS[name])
    holders = lab.wait_holders({VIP: "n1", VIP6: "n2" if "{opposite}" in CONFIGURATIONS[name] else "n1"})
    n1, since = lab.cluster.machine("n1"), time.monotonic()

    def describe_service() -> str:
        return n1.run("sh", "-c", "pgrep -xf '/usr/bin/sleep 9999'; ip route show 198.51.100.0/24")

    before = describe_service()
    assert bool(before) == (name in ("sync-group-with-a-daemon", "excluded-address-and-route"))
    for options in ((), ("--undo",), (), ("--undo",)):
        adopt(lab.cluster, "n2", "keepalived", *options)
        assert (lab.wait_holders(), describe_service(), lab.lost_packets(since)) == (holders, before, 0)
    n1.run("systemctl", "stop", "keepalived")
    lab.wait_holders({VIP: "n2", VIP6: "n2"})
    assert describe_service() == ""
    lab.watch.assert_never_two(since)
