"""A cluster whose nodes are guests on a SAN, with a manifest that does not mention reservations."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import run, until
from tests.e2e.vm.drbd_cluster import ready_nodes
from tests.e2e.vm.guests import (
    NET,
    NODES,
    READY_TIMEOUT,
    REBOOT_CONFIG,
    SLOW_TIMEOUT,
    missing_prerequisite,
)
from tests.e2e.vm.san_guests import SanEnv

GROUP = """apiVersion: hasys/v1
kind: Group
metadata: {name: store}
spec: {nodes: [{name: n1}, {name: n2}]}
"""
DISK = """---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {{name: {fs}, group: store}}
spec: {{device: /dev/san/{fs}, mountPoint: /srv/{fs}, fsType: {fs}, mountTimeout: 40s}}
"""


class SanClusterEnv(SanEnv):
    """Two nodes and a witness."""

    PRELOADED_MODULES = ()
    PORTAL_GROUPS = 1
    GUEST_MEMORY_MIB = 1024

    def read_console(self, name: str) -> str:
        """Return what the kernel has printed since the node was powered on. Unlike dmesg, this outlasts a reset."""
        return str(self.guests[name].console.read_text(errors="replace"))

    def wait_for_unmount(self, name: str) -> None:
        """Wait until a node has unmounted the disks or its watchdog has reset it, as it may on a busy host."""

        def is_unmounted() -> bool:
            with suppress(TimeoutError):  # A reset loses the command.
                return "/dev/mapper/san-" not in self.guests[name].sh("cat /proc/mounts", timeout=20, check=False)[1]
            return False

        until(is_unmounted, SLOW_TIMEOUT, "the unmount", every=1.0)

    def start_if_reset(self, name: str) -> None:
        if self.read_console(name).count("VML-INIT") > self.boot_counts[name]:
            self.connect_after_boot(name)
            self.run_node(name)


class SanPairEnv(SanClusterEnv):
    """Two nodes whose arbiter is another LUN of the same storage, so a node loses both LUNs together."""

    LUNS = ("data", "arbiter")
    FILE_SYSTEMS = ("xfs",)

    def _configure_members(self, directory: Path) -> None:
        run(
            *hasys_command(), "init", "--cluster", "vm", "--profile", "wan", "--save-to", str(directory),
            *(f"--node={name}={NET}.{name[-1]}" for name in NODES), "--policy=arbiter", "--arbiter=/dev/mapper/arbiter",
            timeout=READY_TIMEOUT,
        )  # fmt: skip
        for name in NODES:
            # An emulated agent on a busy host can stall for longer than the default, and the guard would kill it.
            path = directory / name / "node.yaml"
            path.write_text(path.read_text().replace("agentGrace: 10s", "agentGrace: 120s") + REBOOT_CONFIG)

    def start_witness(self) -> None:
        return


@contextmanager
def cluster_with_disks(directory: Path, env_class: type[SanClusterEnv]) -> Iterator[SanClusterEnv]:
    """Boot a cluster whose group "store" has a shared disk for each file system."""
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = env_class(directory)
    try:
        env.boot()
        env.start_witness()
        env.watchdog_conformance = "elsewhere"
        for name in NODES:
            env.run_node(name)
        for fs in env.FILE_SYSTEMS:
            env.create_file_system("n1", fs)
        until(lambda: ready_nodes(env) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
        (manifest := env.directory / "store.yaml").write_text(
            GROUP + "".join(DISK.format(fs=fs) for fs in env.FILE_SYSTEMS)
        )
        env.hasys("apply", "-f", str(manifest), timeout=SLOW_TIMEOUT)
        yield env
    finally:
        env.close()


def group_status(env: SanEnv) -> dict[str, Any]:
    return next(iter(env.status().get("groups", ())), {})


def wait_for_redundancy(env: SanEnv) -> tuple[str, str]:
    def find_active() -> str:
        group = group_status(env)
        return group["active"] if group.get("phase") == "Running" and group["redundant"] else ""

    active = until(find_active, READY_TIMEOUT, "a redundant group", every=5.0)
    return active, env.other(active)


def wait_for_mounts(env: SanEnv, name: str) -> None:
    """Wait for the disks on a node. Polling the status instead would slow an emulated node down severalfold."""

    def is_mounted() -> bool:
        return env.sh(name, "cat /proc/mounts").count("/dev/mapper/san-") == len(env.FILE_SYSTEMS)

    until(is_mounted, 2 * READY_TIMEOUT, f"the disks on {name}", every=2.0)
    env.wait_active(name, READY_TIMEOUT, "store")


def write(env: SanEnv, name: str, prefix: str, *, sync: bool) -> None:
    for fs in env.FILE_SYSTEMS:
        env.sh(name, f"cd /srv/{fs}; for i in $(seq 50); do echo $i >{prefix}$i; done; {'sync -f .' * sync}")


def assert_intact(env: SanEnv, name: str, prefix: str) -> None:
    for fs in env.FILE_SYSTEMS:
        assert env.sh(name, f"cat /srv/{fs}/{prefix}* | sort -n") == "\n".join(map(str, range(1, 51)))


def for_each_disk(env: SanEnv, name: str, command: str) -> None:
    env.sh(name, " && ".join(f"{command} /srv/{fs}" for fs in env.FILE_SYSTEMS))
