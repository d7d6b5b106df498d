"""Load balancing in a full cluster: two nodes in guests, a witness and the address filter.

Run with ``make vm-test``.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.director import CONNECTIONS, PORT, Client, RealServer, count_by_server
from tests.e2e.vm.guests import NET, NODES, VIP, VmEnv, missing_prerequisite
from tests.proofs import proves

pytestmark = [
    proves("E3"),
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

TIMEOUT_SECONDS = 1200.0
"""The timeout for operations that take two minutes without KVM on an idle host."""
MANIFEST = f"""apiVersion: hasys/v1
kind: Group
metadata: {{name: web}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: LoadBalancer
metadata: {{name: balancer, group: web}}
spec: {{address: {VIP}, port: {PORT}, servers: [{{address: {NET}.11}}, {{address: {NET}.12}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: web-ip, group: web}}
spec: {{address: {VIP}/24, interface: eth0, after: [balancer]}}
"""


TIMING = """timing: {ttl: 60s, heartbeat: 2s, keepalive: 3s, leaderFallback: 14s, electionMin: 15s, electionMax: 30s,
  rtt: 3s, fsync: 1s, fenceBudget: 3s, agentGrace: 5m}
"""


class SlowTimingEnv(VmEnv):
    """A cluster with very long timeouts, so that a node which emulation stalls for seconds is not considered lost."""

    LONG_TIMEOUTS = True

    def _configure_members(self, directory: Path) -> None:
        super()._configure_members(directory)
        for file in directory.glob("*/node.yaml"):
            text = re.sub(r"^timing: [^}]*}\n", TIMING, file.read_text(), flags=re.M)
            file.write_text(re.sub(r"^watchdog: .*\n", "", text, flags=re.M))


def status_json(env: VmEnv) -> str:
    try:
        return env.hasys("status", "-o", "json")
    except Exception:
        return ""


@pytest.fixture
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VmEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env, servers = SlowTimingEnv(tmp_path_factory.mktemp("balancer")), list[RealServer]()
    env.watchdog_conformance = "elsewhere"
    try:
        for number in (1, 2):
            servers.append(RealServer(f"s{number}", f"{NET}.1{number}"))
            servers[-1].start()
        env.start_witness()
        env.power_on(*NODES)
        until(lambda: status_json(env).count('"Ready"') == 3, TIMEOUT_SECONDS, "three ready members", every=2.0)
        yield env
    finally:
        for server in servers:
            server.close()
        env.close()


def count_ipvs_servers(env: VmEnv, name: str) -> int:
    """Return the number of real servers in the IPVS table of a guest."""
    return str(env.guests[name].sh("ipvsadm -Ln 2>/dev/null", check=False)[1]).count("Route")


def test_open_connections_survive_switchover_and_failover(env: VmEnv, request: pytest.FixtureRequest) -> None:
    (env.directory / "web.yaml").write_text(MANIFEST)
    env.hasys("apply", "-f", str(env.directory / "web.yaml"))
    env.wait_active("n1", TIMEOUT_SECONDS)
    assert set(count_by_server(CONNECTIONS)) == {"s1", "s2"}
    assert (count_ipvs_servers(env, "n1"), count_ipvs_servers(env, "n2")) == (2, 0), "the Active alone balances"
    clients = [Client() for _ in range(CONNECTIONS)]
    for client in clients:
        request.addfinalizer(client.close)
    before = [client.server for client in clients]

    env.hasys("switchover", "web", "--to", "n2", f"--timeout={TIMEOUT_SECONDS:g}s", timeout=TIMEOUT_SECONDS)
    assert [client.request() for client in clients] == before
    assert (count_ipvs_servers(env, "n1"), count_ipvs_servers(env, "n2")) == (0, 2)

    env.guests["n2"].power_cut()
    env.wait_active("n1", TIMEOUT_SECONDS)
    assert [client.request() for client in clients] == before
