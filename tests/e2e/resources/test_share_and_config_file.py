"""Test that a Samba share and a configuration file follow their group, and that clients reach the share (D8, D9)."""

import shutil
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(120),
    pytest.mark.skipif(shutil.which("smbd") is None, reason="needs samba"),
]

ADDRESS = "10.77.0.100"
GROUP = "files"
RESOURCES_MANIFEST = f"""
apiVersion: hasys/v1
kind: ConfigFile
metadata: {{name: settings, group: {GROUP}}}
spec: {{path: /srv/etc/app.conf, content: "port = 1\\n"}}
---
apiVersion: hasys/v1
kind: Share
metadata: {{name: plans, group: {GROUP}}}
spec: {{path: /srv/plans, protocol: SMB, clients: [10.77.0.0/24], options: [guest ok = yes]}}
"""


def start_samba(machine: Machine, directory: Path) -> None:
    """Start Samba as a distribution runs it, plus the one ``include`` line that hasys requires."""
    state_dir = directory / machine.name
    state_dir.mkdir()
    settings = state_dir / "smb.conf"
    path_settings = "".join(f"{kind} = {state_dir}\n" for kind in (
        "private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir",
    ))  # fmt: skip
    settings.write_text(
        f"[global]\n{path_settings}log file = {state_dir}/log\nmap to guest = bad user\ninclude = /run/hasys/smb.conf\n"
    )
    machine.run("mount", "--bind", str(settings), "/etc/samba/smb.conf")
    machine.run("mount", "-t", "tmpfs", "tmpfs", "/srv")
    machine.run(
        "sh", "-c", f"mkdir -p /srv/plans /srv/etc; echo {machine.name} > /srv/plans/who; chmod -R a+rX /srv/plans"
    )
    machine.run("smbd", "-D")


@pytest.mark.deep
@proves("D8", "D9")
def test_samba_share_and_config_file_follow_group(tmp_path: Path) -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        for node in cluster.nodes:
            start_samba(lab.machines[node], tmp_path)
        cluster.apply(
            group_manifest(GROUP) + address_manifest(f"{ADDRESS}/24", group=GROUP) + "---" + RESOURCES_MANIFEST
        )
        first = cluster.wait_running(GROUP)
        second = next(node for node in cluster.nodes if node != first)

        def read_share(address: str) -> str:
            return lab.client.run("smbclient", f"//{address}/plans", "-N", "-c", "get who -", timeout=10)

        assert first in read_share(ADDRESS)
        with pytest.raises(LabError, match="BAD_NETWORK_NAME"):
            read_share(lab.machines[second].address())

        lab.machines[first].run("sh", "-c", "echo 'port = 2' > /srv/etc/app.conf")
        until(
            lambda: "port = 2" in cluster.hasys("config", "get", "configfile", "-o", "yaml"),
            10,
            "the edit to be shared",
        )
        lab.power_off(first)
        cluster.wait_running(GROUP, second)
        assert second in read_share(ADDRESS)
        assert lab.machines[second].run("cat", "/srv/etc/app.conf") == "port = 2\n"
