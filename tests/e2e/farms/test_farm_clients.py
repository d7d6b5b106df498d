"""Test a farm of three nodes from the clients' point of view, through every kind of node fault (E1, E2)."""

import json
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_of
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab import farm_clients
from tests.support.lab.environment import pause
from tests.support.lab.farm_clients import ADDRESS_COUNT, FIRST_HOST, RequestResult
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(300), pytest.mark.usefixtures("two_may_run")]

VIP, PORT = "10.77.0.100", 8080
NODES = ("n1", "n2", "n3")
DRAIN_SECONDS = 6.0
MAX_WAIT_SECONDS = 7.5
"""The longest time that a client may wait. Packets lost in a failover are retransmitted after 1, 3 and 7 s."""
SERVER_SCRIPT = f"""
import socket, socketserver
class Client(socketserver.BaseRequestHandler):
    def handle(self):
        me = socket.gethostname().encode() + b"\\n"
        self.request.sendall(me)
        while self.request.recv(64):
            self.request.sendall(me)
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128
Server(("0.0.0.0", {PORT}), Client).serve_forever()
"""


def farm_manifest(**weights: int) -> str:
    """Return the manifest of the farm. A node that is not named has weight 1."""
    nodes = [{"name": name, "weight": weights.get(name, 1)} for name in NODES]
    spec = {"mode": "Farm", "nodes": nodes, "farm": {"drain": f"{DRAIN_SECONDS:g}s"}}
    return json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": "web"}, "spec": spec}) + "\n"


class ClientLoad:
    """A background process that simulates many clients and records their results."""

    def __init__(self, lab: Lab, log_file: Path) -> None:
        # Not a pipe: a full pipe would block the clients, and the delay would be blamed on the farm.
        self._log_file = log_file
        with log_file.open("wb") as out:
            self._process = lab.client.spawn(
                "python3", str(Path(farm_clients.__file__)), VIP, str(PORT), "240", output=out.fileno()
            )

    def answers_since(self, start_time: float) -> list[RequestResult]:
        """Return the completed requests that began at or after ``start_time``."""
        *lines, _ = self._log_file.read_text().split("\n")
        return [answer for answer in map(RequestResult.parse, lines) if answer.began >= start_time]

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


@pytest.fixture
def farm(lab: Lab, tmp_path: Path) -> Iterator[tuple[Cluster, ClientLoad]]:
    cluster = Cluster(lab, nodes=NODES, witness=None)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(
        farm_manifest()
        + address_manifest(f"{VIP}/24")
        + application_manifest(["python3", "-c", SERVER_SCRIPT, "farm-server"])
    )
    for node in NODES:
        _add_client_route(lab, node)
    lab.client.run(
        "sh",
        "-c",
        f"for n in $(seq {FIRST_HOST} {FIRST_HOST + ADDRESS_COUNT - 1}); do ip addr add 10.77.1.$n/32 dev eth0; done",
    )
    cluster.wait(lambda s: serving_nodes(s) == {*NODES}, 30, "all nodes to serve")
    clients = ClientLoad(lab, tmp_path / "said")
    until(lambda: clients.answers_since(0.0), 60, "the first clients")
    yield cluster, clients
    clients.close()


def _add_client_route(lab: Lab, node: str) -> None:
    lab.machines[node].run("ip", "route", "replace", "10.77.1.0/24", "dev", "eth0")


def client_percentages(status: Status) -> dict[str, int]:
    """Return each node's share of the clients, in percent."""
    return {instance["node"]: instance["percent"] for instance in group_of(status, "web").get("seats", [])}


def serving_nodes(status: Status) -> set[str]:
    """Return the nodes that have a share of the clients."""
    return {node for node, percent in client_percentages(status).items() if percent}


def check_answers(clients: ClientLoad, began: float, *, lost: int = 0, power_lost_at: float = 0) -> Counter[str]:
    """Check the requests since ``began``, and count the new connections that each node answered.

    At most ``lost`` new connections may have failed, and at most ``lost`` established connections may have broken.
    A request that a node received just before it lost power is not retransmitted, so its client times out.
    """
    answers = clients.answers_since(began)
    slowest = max((a for a in answers if a.node or a.began >= power_lost_at), key=lambda a: a.ended - a.began)
    assert slowest.ended - slowest.began < MAX_WAIT_SECONDS, slowest
    unserved = [a for a in answers if not a.node]
    print(f"\n{len(answers)} answers, the slowest after {slowest.ended - slowest.began:.2f} s, {len(unserved)} without")
    assert len([a for a in unserved if a.persistent]) <= lost, unserved
    assert len([a for a in unserved if not a.persistent]) <= lost, unserved
    return Counter(a.node for a in answers if not a.persistent)


@proves("E1", "E2")
def test_clients_are_served_through_any_single_node_fault(lab: Lab, farm: tuple[Cluster, ClientLoad]) -> None:
    cluster, clients = farm
    began = time.monotonic()
    pause(4)
    shares = check_answers(clients, began)
    assert set(shares) == {*NODES}
    assert min(shares.values()) > sum(shares.values()) / 6, shares

    # Changing the weights breaks no connection and leaves no client without a server.
    began = time.monotonic()
    cluster.apply(farm_manifest(n3=3))
    cluster.wait(lambda s: client_percentages(s)["n3"] == 60, 10, "n3 to have more clients")
    pause(2)
    check_answers(clients, began)

    # During a drain, new clients go to the other nodes and established connections get time to finish.
    began = time.monotonic()
    cluster.hasys("maintenance", "on", "--evacuate", "n3")
    drained_at = time.monotonic()
    assert drained_at - began >= DRAIN_SECONDS
    cluster.apply(farm_manifest())  # This must not send clients back to n3.
    pause(1)
    established = [a for a in clients.answers_since(began) if a.persistent and a.ended < began + DRAIN_SECONDS - 0.5]
    assert established
    assert all(a.node for a in established), "a connection did not get its time"
    assert set(check_answers(clients, drained_at, lost=farm_clients.PERSISTENT_CLIENTS)) == {"n1", "n2"}
    cluster.hasys("maintenance", "off", "--evacuate", "n3")
    cluster.wait(lambda s: serving_nodes(s) == {*NODES}, 30, "n3 to serve again")

    # When the server is killed, the kernel closes its connections and the agent restarts it.
    began = time.monotonic()
    lab.machines["n2"].kill("farm-server")
    pause(5)
    check_answers(clients, began, lost=2 * ADDRESS_COUNT)
    cluster.wait(lambda s: serving_nodes(s) == {*NODES}, 30, "n2 to serve again")

    # A frozen node's lease expires in the kernel, so it stops answering before other nodes take over its clients.
    relay = next(instance["node"] for instance in group_of(cluster.status(), "web")["seats"] if instance["relay"])
    other = next(node for node in NODES if node != relay)
    began = time.monotonic()
    frozen = lab.machines[other].freeze()
    pause(6)
    assert other not in check_answers(clients, began + 3, lost=farm_clients.PERSISTENT_CLIENTS)
    lab.machines[other].thaw(frozen)
    cluster.wait(lambda s: serving_nodes(s) == {*NODES}, 40, f"{other} to serve again")

    # The farm survives the loss of any node, even of the relay.
    relay = next(instance["node"] for instance in group_of(cluster.status(), "web")["seats"] if instance["relay"])
    began = time.monotonic()
    lab.power_off(relay)
    power_lost_at = time.monotonic()
    pause(8)
    check_answers(clients, began, lost=2 * ADDRESS_COUNT, power_lost_at=power_lost_at)
    assert relay not in check_answers(clients, began + MAX_WAIT_SECONDS, lost=farm_clients.PERSISTENT_CLIENTS)
    lab.power_on(relay)
    _add_client_route(lab, relay)
    cluster.wait(lambda s: serving_nodes(s) == {*NODES}, 60, f"{relay} to serve again")
    began = time.monotonic()
    pause(2)
    until(lambda: relay in check_answers(clients, began), 10, f"clients to reach {relay}")
