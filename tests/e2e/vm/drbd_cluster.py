"""A cluster whose nodes are guests with a DRBD volume."""

import json
import sys
from contextlib import ExitStack
from pathlib import Path

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import LabError, run, until
from tests import ROOT
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import HOST, NET, NODES, READY_TIMEOUT, REBOOT_CONFIG, SLOW_TIMEOUT, VmEnv
from tests.e2e.vm.volume_harness import bring_up_volume
from tests.support.arbiter.bucket_mock import BUCKET, BucketMock, serving, write_credentials
from tests.support.messages import has_message

PERSIST_DRBD_CONFIG = (
    "mkdir -p /state/drbd.d; cp -n /etc/drbd.d/* /state/drbd.d/; mount --bind /state/drbd.d /etc/drbd.d"
)
CLIENT = "/cluster/client/client.yaml"
SECOND_NET = "10.98.0"
PRINT_STANDALONE_GROUPS = """
import anyio, pathlib, sys
from hasys.guard import client
async def main():
    async with client.connect(pathlib.Path(sys.argv[1])) as guard:
        print((await guard.status())["arbiter"]["peer_standalone"])
anyio.run(main)
"""


class DrbdClusterEnv(DrbdEnv):
    """Two guests that each run a hasys node and have a DRBD backing disk."""

    _configure_members = VmEnv._configure_members

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.watchdog_conformance = "elsewhere"

    def wait_boot(self, name: str) -> float:
        booted_at = super().wait_boot(name)
        self.sh(name, PERSIST_DRBD_CONFIG)
        if self.sh(name, "ls /etc/drbd.d/data.res 2>/dev/null || true"):
            bring_up_volume(self, name, "data")
        return booted_at

    def refuses_failover(self, active: str) -> bool:
        """Return whether it is decided that the group waits for the lost Active."""
        return has_message(status_json(self), "placement.only_replica_in_sync", node=active)


class PairEnv(DrbdClusterEnv):
    """Two guests without a witness, under the policy safe."""

    def _configure_members(self, directory: Path) -> None:
        run(
            *hasys_command(), "init", "--cluster", "vm", "--profile", "wan", "--save-to", str(directory),
            *(f"--node={name}={NET}.{name[-1]},{SECOND_NET}.{name[-1]}" for name in NODES), *self._prepare_policy(),
            timeout=READY_TIMEOUT,
        )  # fmt: skip
        for name in NODES:
            with (directory / name / "node.yaml").open("a") as file:
                file.write(REBOOT_CONFIG)

    def _prepare_policy(self) -> list[str]:
        """Start what the policy needs, and return its options for ``hasys init``."""
        return ["--policy=safe"]

    def wait_boot(self, name: str) -> float:
        booted_at = super().wait_boot(name)
        self.sh(name, f"ip addr add {SECOND_NET}.{name[-1]}/24 dev eth0")  # The policy arbiter requires it for DRBD.
        return booted_at

    def start_witness(self) -> None:
        return


class AloneAllowedPairEnv(PairEnv):
    """Two guests that both serve while they cannot reach each other."""

    def _prepare_policy(self) -> list[str]:
        return ["--policy=alone-allowed"]


class ArbiterPairEnv(PairEnv):
    """Two guests whose arbiter is a bucket on the host."""

    def _prepare_policy(self) -> list[str]:
        self._stack = ExitStack()
        bucket = self._stack.enter_context(serving(BucketMock(HOST)))
        self._bucket_port = bucket.server_port
        return [
            "--policy=arbiter", f"--arbiter=s3://{BUCKET}", f"--arbiter-endpoint={bucket.endpoint}",
            f"--arbiter-credentials={write_credentials(self.directory / 'keys')}",
        ]  # fmt: skip

    def cut_arbiter(self, name: str) -> None:
        """Drop a guest's packets to the arbiter, so that its requests hang."""
        rule = f"type filter hook output priority 0; tcp dport {self._bucket_port} drop;"
        self.sh(name, "nft -f -", stdin=f"table inet cut_arbiter {{ chain output {{ {rule} }}; }}\n")

    def restore_arbiter(self, name: str) -> None:
        """Undo :meth:`cut_arbiter`. This fails if the guest has been reset since."""
        self.sh(name, "nft delete table inet cut_arbiter")

    def refuses_failover(self, active: str) -> bool:
        command = f"cd {ROOT}; {sys.executable} - /run/hasys/vm-{self.other(active)}/guard.sock"
        return "shop" in self.sh(self.other(active), command, stdin=PRINT_STANDALONE_GROUPS)

    def close(self) -> None:
        super().close()
        self._stack.close()


def hasys_in_guest(name: str) -> str:
    """Return the shell command that runs hasys in a guest."""
    return f"cd {ROOT}; HASYS_NODE_CONFIG=/state/{name}/node.yaml {sys.executable} -m hasys"


def status_json(env: DrbdClusterEnv) -> str:
    """Return the status as JSON, or an empty string while no server answers."""
    try:
        return env.hasys("status", "-o", "json")
    except Exception:
        return ""


def ready_nodes(env: DrbdClusterEnv) -> set[str]:
    return {
        node["name"] for node in json.loads(status_json(env) or '{"nodes": []}')["nodes"] if node["state"] == "Ready"
    } - {"w"}


def sync_standby(env: DrbdClusterEnv) -> str:
    """Return the node other than the Active whose replica is in sync, or an empty string."""
    replicas = json.loads(env.hasys("config", "get", "group", "shop", "-o", "json"))["status"].get("copies", {})
    return str(replicas.get("data", {}).get("partner", ""))


def wait_for_record(env: DrbdClusterEnv, *standbys: str) -> None:
    """Wait until the record names one of these nodes as in sync."""

    def is_recorded() -> bool:
        try:
            return sync_standby(env) in standbys
        except LabError:  # A pair has no leader until both nodes have started.
            return False

    until(is_recorded, SLOW_TIMEOUT, "the record", every=1.0)


def wait_in_sync(env: DrbdClusterEnv) -> None:
    """Wait until both replicas are in sync and both nodes are ready, so that either node may be lost."""
    for name in NODES:
        env.speed_up_resync(name)
    wait_for_record(env, *NODES)
    until(lambda: ready_nodes(env) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
