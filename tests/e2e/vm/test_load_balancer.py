"""E3: load balancing to real servers with IPVS in real kernels. Run with ``make vm-test``.

The directors are guests in which the driver runs without a cluster, so the test moves the address itself. The clients
and the two real servers run on the host. Each server has its own network namespace on the guests' bridge, with the
address on ``lo``, as the manual describes.
"""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import run
from tests.conformance.ipvs import CHECKS
from tests.e2e.vm.director import CONNECTIONS, PORT, Client, DirectorEnv, RealServer, count_by_server
from tests.e2e.vm.guests import NET, NODES, missing_prerequisite
from tests.proofs import proves
from tests.support.messages import english

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("E3"),
]

SERVERS = (f"{NET}.11", f"{NET}.12")
FIRST_SERVER_EXCLUDED = f"ServerLeftOut {SERVERS[0]}:{PORT}: " + english(
    "check.connection_failed", target=english("check.tcp_target", host=SERVERS[0], port=PORT)
)


@pytest.fixture(scope="module")
def servers() -> list[RealServer]:
    return []


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory, servers: list[RealServer]) -> Iterator[DirectorEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = DirectorEnv(tmp_path_factory.mktemp("balancer"))
    try:
        for number in (1, 2):
            servers.append(RealServer(f"s{number}", f"{NET}.1{number}"))
            servers[-1].start()
        for name in NODES:
            env.guests[name].start()
        for name in NODES:
            env.wait_boot(name)
            env.start_step_server(name)
        yield env
    finally:
        for server in servers:
            server.close()
        env.close()


def test_real_ipvs_passes_same_conformance_checks_as_fake(env: DirectorEnv) -> None:
    assert env.run_step("n1", "balancer", "conform") == ("\n".join(claim.__name__ for claim in CHECKS), 0)


def test_clients_are_distributed_among_servers(env: DirectorEnv) -> None:
    env.start_director("n1", *SERVERS)
    assert set(count_by_server(CONNECTIONS)) == {"s1", "s2"}


def test_stopped_server_gets_no_clients_until_it_returns(env: DirectorEnv, servers: list[RealServer]) -> None:
    clients = {port: Client(port) for port in range(20_000, 20_020)}
    s1_ports = [port for port, client in clients.items() if client.server == "s1"]
    assert s1_ports
    servers[0].stop()
    env.wait_for_log("n1", FIRST_SERVER_EXCLUDED)
    assert set(count_by_server()) == {"s2"}
    for port in s1_ports:
        clients[port].lose_power()
    assert {Client(port).server for port in s1_ports} == {"s2"}, "who always comes by the same port is a new client too"
    servers[0].start()
    env.wait_for_log("n1", f"ServerTakenIn {NET}.11:{PORT}")
    assert set(count_by_server(CONNECTIONS)) == {"s1", "s2"}


def test_open_connections_survive_power_loss_of_director(env: DirectorEnv) -> None:
    clients = [Client() for _ in range(CONNECTIONS)]
    before = [client.server for client in clients]
    assert set(before) == {"s1", "s2"}
    env.guests["n1"].power_cut()
    env.start_director("n2", *SERVERS)
    assert [client.request() for client in clients] == before


def test_connections_survive_failover_while_one_server_is_down(env: DirectorEnv, servers: list[RealServer]) -> None:
    """The new director excludes the dead server at once, without waiting for its own checks."""
    dead = servers[0]
    dead.stop()
    env.wait_for_log("n2", FIRST_SERVER_EXCLUDED)
    clients = [Client() for _ in range(CONNECTIONS)]
    rules = "add table ip off; add chain ip off in { type filter hook input priority 0; policy drop; }"
    run("ip", "netns", "exec", dead.netns, "nft", rules)
    env.sh("n2", "kill $(cat /run/pid)")
    env.stop_director("n2", *SERVERS)
    env.sh("n2", "modprobe -r ip_vs_mh ip_vs")  # Its kernel now has no IPVS state, like that of another node.
    env.start_director("n2", *SERVERS, f"out={NET}.11")
    assert {client.request() for client in clients} == {"s2"}


def test_stop_removes_rules_and_restores_sysctl(env: DirectorEnv) -> None:
    env.sh("n2", "kill $(cat /run/pid)")
    assert env.rules("n2").count("Route") == 2, "an agent that ends leaves what runs"
    env.stop_director("n2", SERVERS[0])
    assert (env.rules("n2"), env.sh("n2", "cat /proc/sys/net/ipv4/vs/sloppy_tcp")) == ("", "0")
