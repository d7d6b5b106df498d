"""Load balancing with NAT, tunneling and UDP, set up as the manual describes. Run with ``make vm-test``."""

import socket
import threading
from collections import Counter
from collections.abc import Iterator
from functools import partial

import pytest

from hasys.lab.shell import in_netns, until
from tests.e2e.vm.director import PORT, DirectorEnv, RealServer, count_by_server
from tests.e2e.vm.guests import NET, NODES, SLOW_TIMEOUT, VIP, missing_prerequisite
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("E3"),
]

NAT_NET = "10.97.0"
"""The network of the servers behind NAT, which have no direct route to the clients."""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DirectorEnv]:
    """Yield two guests: n1 is the director, and n2 is the server behind a tunnel, because its kernel supports
    tunnels.
    """
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = DirectorEnv(tmp_path_factory.mktemp("ways"))
    try:
        for name in NODES:
            env.guests[name].start()
        for name in NODES:
            env.wait_boot(name)
        env.start_step_server("n1")
        yield env
    finally:
        env.close()


@pytest.fixture
def servers() -> Iterator[list[RealServer]]:
    started: list[RealServer] = []
    yield started
    for server in started:
        server.close()


def tear_down_director(env: DirectorEnv, *servers: str) -> None:
    env.sh("n1", "kill $(cat /run/pid)")
    env.sh("n1", f"ip address del {VIP}/24 dev eth0")
    env.stop_director("n1", *servers)


def test_nat_servers_need_only_their_own_address(env: DirectorEnv, servers: list[RealServer]) -> None:
    env.sh("n1", f"ip address add {NAT_NET}.1/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward")
    env.sh("n1", "for i in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$i/send_redirects; done")
    for number in (1, 2):
        servers.append(RealServer(f"s{number}", f"{NAT_NET}.1{number}", gateway=f"{NAT_NET}.1"))
        servers[-1].start()
    args = (f"{NAT_NET}.11", f"{NAT_NET}.12", "forwarding=NAT")
    env.start_director("n1", *args)
    assert set(count_by_server(60)) == {"s1", "s2"}
    tear_down_director(env, *args)


def test_tunneled_server_answers_client_directly(env: DirectorEnv) -> None:
    suppress_arp = "echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce"
    env.sh("n2", f"{suppress_arp}; modprobe ipip; echo 0 >/proc/sys/net/ipv4/conf/tunl0/rp_filter")
    env.sh("n2", f"ip address add {VIP}/32 dev tunl0; ip link set tunl0 up")
    responder = "while read line; do echo n2; done"
    env.sh("n2", f"setsid socat TCP-LISTEN:{PORT},fork,reuseaddr SYSTEM:'{responder}' >/dev/null 2>&1 </dev/null &")
    until(lambda: env.sh("n2", f"ss -Hltn sport = :{PORT}"), SLOW_TIMEOUT, "the server", every=0.5)
    args = (f"{NET}.2", "forwarding=Tunnel")
    env.start_director("n1", *args)
    assert count_by_server(10) == {"n2": 10}
    tear_down_director(env, *args)


def test_datagram_gets_one_reply_from_virtual_address(env: DirectorEnv, servers: list[RealServer]) -> None:
    def serve_udp(server: RealServer) -> None:
        sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sock.bind((VIP, PORT))  # Bound to 0.0.0.0, it would reply from the server's own address.

        def reply_loop() -> None:
            while True:
                sock.sendto(server.name.encode(), sock.recvfrom(100)[1])

        threading.Thread(target=reply_loop, daemon=True).start()

    for number in (1, 2):
        servers.append(RealServer(f"s{number}", f"{NET}.1{number}"))
        in_netns(servers[-1].netns, partial(serve_udp, servers[-1]))
    args = (f"{NET}.11", f"{NET}.12", "protocol=UDP")
    env.start_director("n1", *args)
    counts = Counter[str]()
    for _ in range(60):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(SLOW_TIMEOUT)
            client.connect((VIP, PORT))  # The socket now receives only from this address.
            client.send(b"who")
            counts[client.recv(100).decode()] += 1
            client.setblocking(False)
            with pytest.raises(BlockingIOError):
                client.recv(100)
    assert set(counts) == {"s1", "s2"}
    tear_down_director(env, *args)
