"""A cluster whose nodes are guests with a DRBD volume."""

from __future__ import annotations

import json
from pathlib import Path

from hasys.lab.shell import until
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES, READY_TIMEOUT, SLOW_TIMEOUT, VmEnv
from tests.e2e.vm.volume_harness import bring_up_volume

PERSIST_DRBD_CONFIG = (
    "mkdir -p /state/drbd.d; cp -n /etc/drbd.d/* /state/drbd.d/; mount --bind /state/drbd.d /etc/drbd.d"
)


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
    replicas = json.loads(env.hasys("get", "group", "shop", "-o", "json"))["status"].get("copies", {})
    return str(replicas.get("data", {}).get("partner", ""))


def wait_in_sync(env: DrbdClusterEnv) -> None:
    """Wait until both replicas are in sync and both nodes are ready, so that either node may be lost."""
    for name in NODES:
        env.sh(name, "drbdsetup disk-options 0 --c-plan-ahead=0 --resync-rate=200M")
    until(lambda: sync_standby(env) in NODES, SLOW_TIMEOUT, "two copies", every=1.0)
    until(lambda: ready_nodes(env) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
