"""Test Samba clients during a failover of the group that holds their files (D9)."""

import shutil
from pathlib import Path

import pytest

from hasys.lab.cluster import group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH, VIP, DirectoryWorkload, mount_node_disks

pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(shutil.which("smbd") is None, reason="needs samba and smbclient"),
]
SHARE_DIR = f"{PATH}/plans"
SHARE_SPEC = f"{{path: {SHARE_DIR}, protocol: SMB, clients: [10.77.0.0/24], options: [guest ok = yes], after: [data]}}"
MANIFEST = f"""{group_manifest("shop")}---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: shop}}
spec: {{path: {PATH}, firstCopy: n1}}
---
apiVersion: hasys/v1
kind: Share
metadata: {{name: plans, group: shop}}
spec: {SHARE_SPEC}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: shop-ip, group: shop}}
spec: {{address: {VIP}/24, interface: eth0, after: [plans]}}
"""
SESSION_SCRIPT = (
    f"(echo put /etc/hostname open; while [ ! -e $0 ]; do sleep 0.1; done; echo ls) | smbclient //{VIP}/plans -N"
)
"""Holds one connection open from before the failover until after it."""


def start_samba(machine: Machine, base_dir: Path) -> None:
    """Start Samba as a distribution does, with the one ``include`` line that hasys requires."""
    state_dir = base_dir / machine.name
    state_dir.mkdir()
    kinds = ("private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir")
    directories = "".join(f"{kind} = {state_dir}\n" for kind in kinds)
    settings = state_dir / "smb.conf"
    settings.write_text(
        f"[global]\n{directories}log file = {state_dir}/log\nmap to guest = bad user\ninclude = /run/hasys/smb.conf\n"
    )
    machine.run("mount", "--bind", str(settings), "/etc/samba/smb.conf")
    machine.run("smbd", "-D")


@proves("D9")
def test_d9_samba_client_reconnects_after_a_failover_and_its_files_survive(tmp_path: Path) -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        mount_node_disks(cluster)
        cluster.wait_ready()
        for node in cluster.nodes:
            start_samba(lab.machines[node], tmp_path)
        plans = cluster.machine("n1").disk / "srv/plans"
        plans.mkdir()
        plans.chmod(0o777)
        cluster.apply(MANIFEST)
        replicated = DirectoryWorkload(cluster, tmp_path / "said")
        assert replicated.wait_in_sync() == "n1"

        def smb(command: str) -> str:
            return lab.client.run("smbclient", f"//{VIP}/plans", "-N", "-c", command, timeout=10)

        moved, session_log = tmp_path / "moved", tmp_path / "told"
        lab.client.spawn("sh", "-c", f"({SESSION_SCRIPT}) >{session_log} 2>&1", str(moved))
        until((plans / "open").exists, 20, "the client to store a file")
        stored = 0
        while stored < 10:
            smb(f"put /etc/passwd {stored}")
            stored += 1
        lab.power_off("n1")

        def try_put() -> bool:
            try:
                smb(f"put /etc/passwd {stored}")
            except LabError:
                return False
            return True

        until(try_put, 40, "the client to store more")
        moved.touch()
        present = {path.name for path in (cluster.machine("n2").disk / "srv/plans").iterdir()}
        assert present == {"open", *map(str, range(stored + 1))}
        until(lambda: "NT_STATUS_" in session_log.read_text(), 60, "the old connection to end")
