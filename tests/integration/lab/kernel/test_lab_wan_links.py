"""Test that a simulated WAN link affects frames as configured, and never affects the observer's frames."""

import time

import pytest

from hasys.lab.instruments import Probe
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.lab.switch import Direction
from tests.support.lab.instrumented import Lab
from tests.support.lab.lines import Way

pytestmark = pytest.mark.lab

VIP = "10.77.0.100"
REQUEST_COUNT = 20


def round_trip_times(probe: Probe, count: int = REQUEST_COUNT, wait_seconds: float = 1.0) -> list[float]:
    """Return the round-trip time of each of the next ``count`` requests that gets a reply."""
    since = time.monotonic()
    until(lambda: len(probe.questions(since)) >= count, 20, "the questions to be asked")
    last = probe.questions(since)[count - 1].sent
    until(lambda: time.monotonic() > last + wait_seconds, 5, "the answers to be there")
    return [request.received - request.sent for request in probe.questions(since)[:count] if request.received]


def ping_probe(machine: Machine, other: Machine, network: int = 0) -> Probe:
    return Probe(machine, "icmp", other.address(network), 0.01)


def test_link_delays_remote_machine_but_not_observer(lab: Lab) -> None:
    lab.line("dr1", Way(delay=0.1))
    local, remote = lab.machine("n1", 1), lab.machine("dr1", 2)
    for network in (0, 1):
        probe = ping_probe(local, remote, network)
        probe.wait_answer(5)
        durations = round_trip_times(probe)
        assert len(durations) == REQUEST_COUNT
        assert min(durations) >= 0.2
    watch = lab.watch([VIP], ["dr1"])
    remote.run("ip", "addr", "add", f"{VIP}/32", "dev", "eth0")
    until(lambda: watch.holders(VIP) == ["dr1"], 5, "the observer to see it")  # It considers only the last 50 ms.


@pytest.mark.deep
def test_link_drops_configured_share_of_packets(lab: Lab) -> None:
    link = lab.line("dr1", Way(loss=0.2))
    probe = ping_probe(lab.machine("n1", 1), lab.machine("dr1", 2))
    probe.wait_answer(5)
    assert 140 < len(round_trip_times(probe, 300)) < 240, "0.8 * 0.8 of 300 are 192"
    link.change(Way())
    assert len(round_trip_times(probe, 50)) == 50


@pytest.mark.deep
def test_link_can_be_cut_one_way_and_combined_with_other_faults(lab: Lab) -> None:
    link = lab.line("dr1", Way(delay=0.01))
    local, remote = lab.machine("n1", 1), lab.machine("dr1", 2)
    probe, client = ping_probe(local, remote), ping_probe(lab.client, remote)
    probe.wait_answer(5)
    for direction, should_receive in ((Direction.OUT, True), (Direction.IN, False)):
        link.cut(direction)
        before = _received_echo_requests(remote)
        assert round_trip_times(probe) == []
        assert (_received_echo_requests(remote) > before + 2) == should_receive  # Some requests were already in flight.
        link.heal()
        probe.wait_answer(5)
    lab.partition(["n1"], ["dr1"])
    assert round_trip_times(probe) == []
    assert len(round_trip_times(client)) == REQUEST_COUNT
    lab.heal()
    remote.cable(plugged=False)
    assert remote.run("cat", "/sys/class/net/eth0/carrier") == "0\n"
    remote.cable(plugged=True)
    lab.power_off("dr1")
    lab.power_on("dr1")
    probe.wait_answer(5)
    assert min(round_trip_times(probe)) >= 0.02, "it is as far away as before"


def _received_echo_requests(machine: Machine) -> int:
    """Return the number of echo requests that the machine has received."""
    names, values = (
        row.split() for row in machine.run("cat", "/proc/net/snmp").splitlines() if row.startswith("Icmp:")
    )
    return int(values[names.index("InEchos")])


def test_link_limits_bandwidth(lab: Lab) -> None:
    lab.line("dr1", Way(rate=50_000))
    local, remote = lab.machine("n1", 1), lab.machine("dr1", 2)
    listen_code = "import socket; c = socket.create_server(('', 7000)).accept()[0]\n"
    remote.spawn("python3", "-c", listen_code + "while c.recv(65536): pass\nc.send(b'x')")
    until(lambda: ":1B58" in remote.run("cat", "/proc/net/tcp"), 10, "it to listen")
    send_code = (
        f"import socket, time; s = socket.create_connection(('{remote.address()}', 7000)); t = time.monotonic()\n"
    )
    send_code += "s.sendall(bytes(100_000)); s.shutdown(1); s.recv(1); print(time.monotonic() - t)"
    assert float(local.run("python3", "-c", send_code)) >= 1.5
