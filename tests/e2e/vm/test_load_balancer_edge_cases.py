"""Routine LVS operations that load balancers often get wrong, using an imported keepalived.conf on a real kernel.

Run with ``make vm-test``.
"""

import json
import socket
import socketserver
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest

from hasys.features.migration.importing import keepalived
from hasys.lab.shell import in_netns, run, until
from tests.e2e.vm.director import PORT, DirectorEnv, RealServer, count_by_server
from tests.e2e.vm.guests import NET, SLOW_TIMEOUT, VIP, missing_prerequisite
from tests.proofs import proves
from tests.support.cli.import_results import validation_errors

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("E3"),
]

NAT_NET = "10.97.0"
"""The network of the servers behind NAT."""
HTTP_CHECK = "HTTP_GET { url { path /ping } }"
UNHEALTHY: set[str] = set()
"""The servers whose health page returns 404."""


class HealthHandler(socketserver.StreamRequestHandler):
    """Answers a GET request with the health of its server, and any other line with the server's name."""

    def handle(self) -> None:
        name = self.server.name  # type: ignore[attr-defined]
        with suppress(OSError):
            while line := self.rfile.readline():
                if line.startswith(b"GET"):
                    while self.rfile.readline().strip():
                        pass
                    self.wfile.write(f"HTTP/1.0 {404 if name in UNHEALTHY else 200} so\r\n\r\n".encode())
                    return
                self.wfile.write(f"{name}\n".encode())


def real_server(number: int, body: str = "", net: str = NET) -> str:
    return f"real_server {net}.1{number} {PORT} {{\n{body}\n}}\n"


def virtual_server(*lines: str, forwarding: str = "DR", scheduler: str = "wrr") -> str:
    return (
        f"virtual_server {VIP} {PORT} {{\ndelay_loop 1\nlb_kind {forwarding}\nlb_algo {scheduler}\n{''.join(lines)}}}\n"
    )


class Operator:
    """Manages one director and two real servers, and cleans up after the test."""

    def __init__(self, env: DirectorEnv, cleanup: ExitStack) -> None:
        self.env, self._cleanup = env, cleanup
        self._loaded: dict[str, str] = {}
        cleanup.callback(self._unload)

    def start_servers(self, net: str = NET, gateway: str = "") -> list[RealServer]:
        servers = [RealServer(f"s{number}", f"{net}.1{number}", HealthHandler, gateway) for number in (1, 2)]
        for server in servers:
            self._cleanup.callback(server.close)
            server.start()
        return servers

    def load(self, text: str) -> list[str]:
        """Import and apply a configuration. Return the directives that the importer skipped.

        As with ``hasys apply``, the rules remain and new drivers take them over.
        """
        translation = keepalived.translate(text, ["n1", "n2"])
        assert validation_errors(translation) == []
        self._kill_drivers()
        for obj in (obj for obj in translation.objects if obj["kind"] == "LoadBalancer"):
            spec_arg = self._loaded[obj["metadata"]["name"]] = f"spec={json.dumps(obj['spec'])}"
            assert self.env.run_step("n1", "balancer", "run", VIP, str(PORT), spec_arg) == ("", 0)
            self.env.sh("n1", "cat /run/pid >>/run/pids; echo >>/run/pids")
        return translation.skipped

    def _kill_drivers(self) -> None:
        self.env.sh("n1", "touch /run/pids; for pid in $(cat /run/pids); do kill $pid; done; : >/run/pids")

    def _unload(self) -> None:
        self._kill_drivers()
        for spec_arg in self._loaded.values():
            self.env.stop_director("n1", spec_arg)

    def wait_for_weights(self, **weights: int) -> None:
        """Wait until the kernel has exactly these servers, with these weights."""

        def read_weights() -> dict[str, int]:
            lines = (line.split() for line in self.env.rules("n1").splitlines() if "->" in line)
            return {f"s{fields[1].partition(':')[0][-1]}": int(fields[3]) for fields in lines}

        until(lambda: read_weights() == weights, 60, f"the weights {weights}", every=0.5)

    def serve_udp(self, server: RealServer, address: str = VIP) -> socket.socket:
        """Make a server answer datagrams until the returned socket is closed."""

        def bind_socket() -> socket.socket:
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.bind((address, PORT))
            sock.settimeout(0.1)
            return sock

        def answer() -> None:
            while sock.fileno() >= 0:
                with suppress(OSError):
                    sock.sendto(server.name.encode(), sock.recvfrom(100)[1])

        sock = self._cleanup.enter_context(in_netns(server.netns, bind_socket))
        threading.Thread(target=answer, daemon=True).start()
        return sock

    def create_udp_clients(self) -> list[socket.socket]:
        """Return clients that keep their source port, as syslog and NetFlow senders do."""
        clients = [self._cleanup.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) for _ in range(6)]
        for sock in clients:
            sock.settimeout(2)
            sock.connect((VIP, PORT))
        return clients


def udp_responders(senders: list[socket.socket]) -> set[str]:
    """Return the servers that answer these clients.

    Each client tries twice, because IPVS drops the datagram with which it discovers that a server is gone.
    """

    def query(sock: socket.socket) -> str:
        for _ in range(2):
            with suppress(TimeoutError, ConnectionRefusedError):
                sock.send(b"who")
                return sock.recv(100).decode()
        return ""

    return {query(sock) for sock in senders}


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DirectorEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = DirectorEnv(tmp_path_factory.mktemp("habits"))
    try:
        env.guests["n1"].start()
        env.wait_boot("n1")
        env.start_step_server("n1")
        env.sh("n1", f"ip address add {VIP}/24 dev eth0; mkdir /run/balancer; mount -t cgroup2 none /run/balancer")
        env.sh("n1", f"ip address add {NAT_NET}.1/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward")
        env.sh("n1", "for i in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$i/send_redirects; done")
        yield env
    finally:
        env.close()


@pytest.fixture
def operator(env: DirectorEnv) -> Iterator[Operator]:
    UNHEALTHY.clear()
    env.sh("n1", "ip neigh flush all")  # The servers of the previous test had the same addresses.
    with ExitStack() as cleanup:
        yield Operator(env, cleanup)


def test_server_returns_when_its_http_check_specifies_no_status(operator: Operator) -> None:
    first, _ = operator.start_servers()
    operator.load(virtual_server(real_server(1, HTTP_CHECK), real_server(2, HTTP_CHECK)))
    first.stop()
    operator.wait_for_weights(s1=0, s2=1)
    first.start()
    operator.wait_for_weights(s1=1, s2=1)
    assert count_by_server() == {"s1": 10, "s2": 10}


def test_weight_changed_while_server_is_excluded_applies_on_return(operator: Operator) -> None:
    operator.start_servers()
    operator.load(
        virtual_server(real_server(1, f"weight 11\ninhibit_on_failure\n{HTTP_CHECK}"), real_server(2, HTTP_CHECK))
    )
    UNHEALTHY.add("s1")
    operator.wait_for_weights(s1=0, s2=1)
    operator.load(
        virtual_server(real_server(1, f"weight 9\ninhibit_on_failure\n{HTTP_CHECK}"), real_server(2, HTTP_CHECK))
    )
    assert set(count_by_server()) == {"s2"}
    UNHEALTHY.clear()
    operator.wait_for_weights(s1=9, s2=1)
    assert count_by_server() == {"s1": 18, "s2": 2}


def test_server_returns_when_check_script_is_fixed_and_is_excluded_when_it_fails(operator: Operator) -> None:
    operator.start_servers()
    operator.load(virtual_server(real_server(1, 'MISC_CHECK { misc_path "/bin/false" }'), real_server(2)))
    operator.wait_for_weights(s1=0, s2=1)
    operator.env.sh("n1", "touch /run/well")
    operator.load(
        virtual_server(real_server(1, 'MISC_CHECK { misc_path "/usr/bin/test -e /run/well" }'), real_server(2))
    )
    operator.wait_for_weights(s1=1, s2=1)
    operator.env.sh("n1", "rm /run/well")
    operator.wait_for_weights(s1=0, s2=1)
    assert set(count_by_server()) == {"s2"}


def test_excluded_server_is_removed_from_kernel_when_removed_from_config(operator: Operator) -> None:
    operator.start_servers()
    UNHEALTHY.add("s1")
    operator.load(virtual_server(real_server(1, HTTP_CHECK), real_server(2, HTTP_CHECK)))
    operator.wait_for_weights(s1=0, s2=1)
    operator.load(virtual_server(real_server(2, HTTP_CHECK)))
    operator.wait_for_weights(s2=1)


def test_manually_deleted_service_is_restored_with_server_still_excluded(operator: Operator) -> None:
    operator.start_servers()
    UNHEALTHY.add("s1")
    operator.load(virtual_server(real_server(1, HTTP_CHECK), real_server(2, HTTP_CHECK)))
    operator.wait_for_weights(s1=0, s2=1)
    operator.env.sh("n1", f"ipvsadm -D -t {VIP}:{PORT}")
    operator.wait_for_weights(s1=0, s2=1)
    assert set(count_by_server()) == {"s2"}


def test_zero_weight_server_gets_no_clients_and_its_hash_share_is_served(operator: Operator) -> None:
    operator.start_servers()
    operator.load(virtual_server(real_server(1, "weight 0"), real_server(2), scheduler="mh"))
    assert count_by_server(40) == {"s2": 40}


def test_sorry_server_is_reported_as_skipped_and_does_not_block_same_real_server(operator: Operator) -> None:
    operator.start_servers()
    UNHEALTHY.update(("s1", "s2"))
    skipped = operator.load(
        virtual_server(f"sorry_server {NET}.11 {PORT}\n", real_server(1, HTTP_CHECK), real_server(2, HTTP_CHECK))
    )
    assert any("sorry_server" in line for line in skipped)
    operator.wait_for_weights(s1=0, s2=0)
    UNHEALTHY.remove("s1")
    operator.wait_for_weights(s1=1, s2=0)
    assert set(count_by_server()) == {"s1"}


def test_source_hashing_uses_every_server_when_weights_are_large(operator: Operator) -> None:
    operator.start_servers()
    operator.load(virtual_server(real_server(1, "weight 1000"), real_server(2, "weight 999"), scheduler="sh"))
    counts = Counter[str]()
    for address in (f"{NET}.{number}" for number in range(150, 170)):
        run("ip", "address", "add", f"{address}/32", "dev", "br0")
        with socket.create_connection((VIP, PORT), timeout=SLOW_TIMEOUT, source_address=(address, 0)) as client:
            client.sendall(b"who\n")
            counts[client.recv(100).decode().strip()] += 1
    assert set(counts) == {"s1", "s2"}


def test_continuous_udp_clients_leave_unhealthy_or_removed_server(operator: Operator) -> None:
    for server in operator.start_servers():
        operator.serve_udp(server)
    operator.load(virtual_server("protocol UDP\n", real_server(1, HTTP_CHECK), real_server(2, HTTP_CHECK)))
    senders = operator.create_udp_clients()
    assert udp_responders(senders) == {"s1", "s2"}
    UNHEALTHY.add("s1")
    operator.wait_for_weights(s2=1)
    assert udp_responders(senders) == {"s2"}
    UNHEALTHY.clear()
    operator.load(virtual_server("protocol UDP\n", real_server(1, HTTP_CHECK)))
    operator.wait_for_weights(s1=1)
    assert udp_responders(senders) == {"s1"}


def test_tcp_and_udp_services_share_port(operator: Operator) -> None:
    for server in operator.start_servers():
        operator.serve_udp(server)
    operator.load(virtual_server(real_server(1)) + virtual_server("protocol UDP\n", real_server(2)))
    assert (set(count_by_server()), udp_responders(operator.create_udp_clients())) == ({"s1"}, {"s2"})


def test_nat_server_gets_no_datagrams_when_service_exits_but_host_answers_ping(operator: Operator) -> None:
    first, second = (
        operator.serve_udp(server, "0.0.0.0") for server in operator.start_servers(NAT_NET, f"{NAT_NET}.1")
    )
    check = "UDP_CHECK {\n}"
    operator.load(
        virtual_server(
            "protocol UDP\n", real_server(1, check, NAT_NET), real_server(2, check, NAT_NET), forwarding="NAT"
        )
    )
    senders = operator.create_udp_clients()
    assert udp_responders(senders) == {"s1", "s2"}
    first.close()
    operator.wait_for_weights(s2=1)
    assert udp_responders(senders) == {"s2"}
    second.close()
    operator.wait_for_weights()
