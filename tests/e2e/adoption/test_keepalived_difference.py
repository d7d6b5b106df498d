"""Run keepalived and then hasys through the same faults, and compare what runs where.

The notify scripts switch a Redis pair and a unit. The check restarts a daemon. The two configurations differ in their
names, priorities and timing, and each node's script names its peer. Each scenario begins and ends with n1 as MASTER.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

import pytest

from hasys.lab import booted
from hasys.lab.shell import until
from tests.support.lab.adoption import adopt, create_cluster, phases, run_adopt
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.keepalived import CONFIG_PATH
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]

TIMEOUT_SECONDS = 120.0
CONFIG = """\
global_defs {{
    script_user root
}}
vrrp_script check_{node} {{
    script /etc/keepalived/check
    interval 2
    timeout {timeout}
}}
vrrp_script load {{
    script "/usr/bin/test ! -e /run/busy"
    interval 2
    timeout 5
    weight -60
}}
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    priority {priority}
    advert_int 2
    virtual_ipaddress {{
        {vip}/24
    }}
    virtual_routes {{
        blackhole 198.51.100.0/24
    }}
    track_script {{
        check_{node}
        load
    }}
    notify_master "/bin/systemctl start batch"
    notify_backup "/bin/systemctl stop batch"
    notify_fault "/bin/systemctl stop batch"
    notify /etc/keepalived/notify
}}
"""
FILES = {
    CONFIG_PATH: CONFIG,
    "/etc/keepalived/check": """#!/bin/sh
pgrep -xf 'sleep 7777' || setsid -f sleep 7777
test ! -e /run/broken
""",
    "/etc/keepalived/notify": """#!/bin/sh
case $3 in
    MASTER) redis-cli replicaof no one ;;
    BACKUP) redis-cli replicaof {peer} 6379 ;;
esac
echo $3 >/run/notified
""",
    "/etc/systemd/system/batch.service": "[Service]\nExecStart=/bin/sleep 8888\n",
    "/etc/systemd/system/cache.service": """[Unit]
Before=keepalived.service
[Service]
Type=notify
ExecStart=/usr/bin/redis-server --supervised systemd --protected-mode no --dir /run --appendonly yes \\
    --repl-diskless-sync-delay 0
[Install]
WantedBy=multi-user.target
""",
}
OBSERVE = f"""
echo "$(cat /run/notified)"
ip -o address show to {VIP} | wc -l
ip route show 198.51.100.0/24 | wc -l
pgrep -cxf '/bin/sleep 8888'
pgrep -cxf 'sleep 7777'
redis-cli info replication | grep -c role:master
true
"""


@dataclass(frozen=True)
class Running:
    """The last notification of a node, and the number of each thing that it runs."""

    state: str
    addresses: int = 0
    routes: int = 0
    units: int = 0
    daemons: int = 1
    primaries: int = 0


MASTER = Running("MASTER", addresses=1, routes=1, units=1, primaries=1)
BACKUP, FAULT = Running("BACKUP"), Running("FAULT")
FAILED_MASTER = replace(FAULT, primaries=1)
FORMER_MASTER = replace(MASTER, addresses=0, routes=0)


class Pair:
    """Two nodes whose service is managed by keepalived or by hasys."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.manager, self.writes = cluster, "keepalived", 0
        for node, peer, priority, timeout in (("n1", "n2", 150, 5), ("n2", "n1", 100, 6)):
            address = cluster.machine(peer).address()
            for path, template in FILES.items():
                text = template.format(node=node, peer=address, priority=priority, timeout=timeout, vip=VIP)
                mode = 755 if text.startswith("#!") else 644
                cluster.machine(node).run("sh", "-ec", f"cat >{path}; chmod {mode} {path}", feed=text)
            self.run(node, "systemctl enable --now cache keepalived")

    def run(self, node: str, script: str) -> str:
        return self.cluster.machine(node).run("sh", "-c", script)

    def observe(self, node: str) -> Running:
        state, *counts = self.run(node, f"exec 2>/dev/null; {OBSERVE}").splitlines()
        return Running(state, *map(int, counts))

    def expect(self, **expected: Running) -> None:
        """Wait for this state. A client's write must then follow all earlier ones, and reach each BACKUP."""
        seen: dict[str, Running] = {}

        def is_reached() -> bool:
            seen.update({node: self.observe(node) for node in expected})
            return seen == expected

        with suppress(TimeoutError):
            until(is_reached, TIMEOUT_SECONDS, "the expected state", 0.5)
        assert seen == expected, f"under {self.manager}"
        if MASTER in expected.values():
            self.writes += 1
            assert int(self.cluster.lab.client.run("redis-cli", "-h", VIP, "incr", "writes")) == self.writes
            backups = [node for node, state in expected.items() if state == BACKUP]
            until(
                lambda: all(self.run(node, "redis-cli get writes").strip() == str(self.writes) for node in backups),
                TIMEOUT_SECONDS,
                f"the replica to follow under {self.manager}",
            )

    def power_on(self, node: str) -> None:
        self.cluster.lab.power_on(node)
        booted.wait_booted(self.cluster.machine(node), TIMEOUT_SECONDS)

    def restart_empty(self, node: str, peer: str) -> None:
        """Restart Redis without its data, and check that the peer keeps every write."""
        self.run(node, "systemctl stop cache; rm -rf /run/dump.rdb /run/appendonly*; systemctl start cache")
        until(lambda: "link_status:down" not in self.run(peer, "redis-cli info"), TIMEOUT_SECONDS, "any replication")
        assert self.run(peer, "redis-cli get writes").strip() == str(self.writes)

    def adopt(self) -> None:
        self.cluster.wait_ready(TIMEOUT_SECONDS)
        adopt(self.cluster, "n2", "keepalived")
        self.manager, key = "hasys", "program:/etc/keepalived/notify"
        self.cluster.wait(lambda status: key in str(status), TIMEOUT_SECONDS, "the comparison of the nodes")
        self.cluster.hasys("doctor", "diff", "web", "--accept", key)
        self.cluster.wait_redundant("web", TIMEOUT_SECONDS)

    def revert(self) -> None:
        self.cluster.wait_ready(TIMEOUT_SECONDS)
        adopt(self.cluster, "n1", "keepalived", "--undo")
        self.manager = "keepalived"


@pytest.fixture(scope="module")
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    """Yield a pair with a witness, or with the two-node policy that the test passes as a parameter."""
    with lab_or_skip() as lab:
        policy = getattr(request, "param", "")
        cluster = create_cluster(lab, policy=policy) if policy else Cluster(lab, profile="wan")
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        cluster.wait_ready(TIMEOUT_SECONDS)
        started = Pair(cluster)
        started.expect(n1=MASTER, n2=BACKUP)
        yield started


def boot(pair: Pair) -> None:
    pair.cluster.lab.power_off("n2")
    pair.expect(n1=MASTER)
    pair.power_on("n2")


def power_loss(pair: Pair) -> None:
    pair.cluster.lab.power_off("n1")
    pair.expect(n2=MASTER)
    pair.power_on("n1")


def link_loss(pair: Pair) -> None:
    pair.cluster.machine("n1").cable(False)
    pair.expect(n1=FAILED_MASTER, n2=MASTER)
    pair.cluster.machine("n1").cable(True)


def failed_check(pair: Pair) -> None:
    for node in ("n1", "n2"):
        pair.run(node, "kill $(pgrep -xf 'sleep 7777')")
    pair.run("n2", "touch /run/broken")
    pair.expect(n1=MASTER, n2=FAULT)
    pair.run("n2", "rm /run/broken")
    pair.expect(n1=MASTER, n2=BACKUP)
    pair.run("n1", "touch /run/broken")
    pair.expect(n1=FAILED_MASTER, n2=MASTER)
    pair.run("n1", "rm /run/broken")


def weighted_check(pair: Pair) -> None:
    pair.run("n1", "touch /run/busy")
    pair.expect(n1=BACKUP, n2=MASTER)
    pair.run("n1", "rm /run/busy")


def switchover(pair: Pair) -> None:
    def move(target: str, priority: int) -> None:
        if pair.manager == "hasys":
            pair.cluster.hasys("switchover", "web", "--to", target)
        else:
            pair.run("n2", f"sed -i 's/priority .*/priority {priority}/' {CONFIG_PATH}; systemctl reload keepalived")

    move("n2", 200)
    pair.expect(n1=BACKUP, n2=MASTER)
    move("n1", 100)


@pytest.mark.parametrize("scenario", [boot, link_loss, failed_check, weighted_check, power_loss, switchover])
def test_same_things_run_on_the_same_nodes(pair: Pair, scenario: Callable[[Pair], None]) -> None:
    for change_manager in (pair.adopt, pair.revert):
        scenario(pair)
        pair.expect(n1=MASTER, n2=BACKUP)
        change_manager()
        pair.expect(n1=MASTER, n2=BACKUP)


def test_redis_without_an_append_only_file_is_refused_on_either_node(pair: Pair) -> None:
    for node, code in (("n1", "keepalived.redis_without_aof"), ("n2", "adopt_keepalived.blocked_line")):
        pair.run(node, "redis-cli config set appendonly no")
        result = run_adopt(pair.cluster, "n1", "keepalived", "--dry-run")
        pair.run(node, "redis-cli config set appendonly yes")
        assert result.returncode
        assert has_message(result.stdout + result.stderr, code)
    assert not run_adopt(pair.cluster, "n1", "keepalived", "--dry-run").returncode


def test_replica_that_restarts_empty_in_a_stopped_group_erases_nothing(pair: Pair) -> None:
    """The empty replica is on the preferred node, so the group must not start there either."""
    pair.adopt()
    pair.cluster.hasys("switchover", "web", "--to", "n2")
    pair.expect(n1=BACKUP, n2=MASTER)
    pair.cluster.hasys("stop", "web")
    pair.restart_empty("n1", peer="n2")
    pair.expect(n1=replace(BACKUP, primaries=1), n2=FORMER_MASTER)
    pair.cluster.hasys("start", "web")
    pair.expect(n1=BACKUP, n2=MASTER)
    pair.cluster.wait_redundant("web", TIMEOUT_SECONDS)
    pair.cluster.hasys("switchover", "web", "--to", "n1")
    pair.expect(n1=MASTER, n2=BACKUP)
    pair.revert()


def test_replica_that_restarts_empty_without_a_quorum_erases_nothing(pair: Pair) -> None:
    pair.adopt()
    for name in ("w", "n2"):
        pair.cluster.lab.power_off(name)
    pair.expect(n1=FORMER_MASTER)
    for name in ("n2", "w"):
        pair.power_on(name)
    pair.expect(n1=MASTER, n2=BACKUP)
    pair.revert()


@pytest.mark.parametrize("is_isolated", [False, True])
def test_node_on_which_hasys_stops_becomes_backup_once_it_knows_the_master(pair: Pair, is_isolated: bool) -> None:
    pair.adopt()
    machine = pair.cluster.machine("n1")
    if is_isolated:
        machine.drop()
    machine.run("systemctl", "stop", "hasys-demo-n1", timeout=TIMEOUT_SECONDS)
    machine.switch.heal()
    pair.expect(n1=FORMER_MASTER if is_isolated else BACKUP, n2=MASTER)
    machine.run("systemctl", "start", "hasys-demo-n1", timeout=TIMEOUT_SECONDS)
    pair.expect(n1=MASTER, n2=BACKUP)
    pair.revert()


def test_standby_that_is_added_later_runs_only_on_the_standby(pair: Pair) -> None:
    def apply(name: str, *fields: str) -> None:
        spec = {field: {"command": ["sh", "-c", f"echo {name}.{field} >>/run/calls"]} for field in fields}
        metadata = {"name": name, "group": "web"}
        pair.cluster.apply(
            json.dumps({"apiVersion": "hasys/v1", "kind": "Command", "metadata": metadata, "spec": spec})
        )

    def wait_for_calls(node: str, last: str) -> list[str]:
        until(lambda: last in pair.run(node, "cat /run/calls; true"), TIMEOUT_SECONDS, last)
        return pair.run(node, "cat /run/calls").split()

    pair.adopt()
    apply("old", "run", "undo")
    wait_for_calls("n1", "old.run")
    apply("old", "run", "standby")
    assert wait_for_calls("n2", "old.standby") == ["old.standby"]
    apply("new", "run", "standby")
    assert wait_for_calls("n1", "new.run") == ["old.run", "new.run"]
    for name in ("old", "new"):
        pair.cluster.hasys("config", "delete", "command", name, "-g", "web")
    pair.revert()


def test_differing_arguments_are_refused_before_any_change(pair: Pair) -> None:
    pair.run("n2", f"cp {CONFIG_PATH} /run/saved; sed -i 's/stop batch/stop other/' {CONFIG_PATH}")
    result = run_adopt(pair.cluster, "n1", "keepalived", "--yes")
    pair.run("n2", f"cp /run/saved {CONFIG_PATH}")
    assert has_message(result.stderr, "adopt_keepalived.commands_differ"), result.stdout + result.stderr
    assert (result.returncode, phases(pair.cluster)) == (1, set())
    pair.expect(n1=MASTER, n2=BACKUP)


@pytest.mark.parametrize("pair", ["alone-allowed"], indirect=True)
def test_two_nodes_have_one_master_after_a_partition_and_a_power_loss(pair: Pair) -> None:
    pair.adopt()
    pair.cluster.machine("n2").drop()
    until(lambda: pair.observe("n2") == MASTER, TIMEOUT_SECONDS, "the takeover", 0.5)
    assert pair.observe("n1") == MASTER
    pair.cluster.machine("n2").switch.heal()
    pair.expect(n1=MASTER, n2=BACKUP)
    pair.cluster.wait_redundant("web", TIMEOUT_SECONDS)
    power_loss(pair)
    pair.expect(n1=MASTER, n2=BACKUP)
