"""B2 on DRBD 8.4 in a real kernel: two guests with a replicated volume, and the driver on either side.

Run with ``make vm-test``. There is no cluster: grants decide which node may use the volume, and other tests cover them.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.conformance.drbd import CHECKS
from tests.proofs import proves
from tests.vm.guests import NET, NODES, SLOW_TIMEOUT, VmEnv, missing_prerequisite

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

PORT = 7788
RESOURCE_FILE = f"""global {{ usage-count no; }}
resource r0 {{ protocol C; device /dev/drbd0; disk /dev/vdb; meta-disk internal;
 disk {{ c-plan-ahead 0; resync-rate 200M; }}
 net {{ ping-int 2; ping-timeout 10; timeout 40; connect-int 2; }}
 on n1 {{ address {NET}.1:{PORT}; }} on n2 {{ address {NET}.2:{PORT}; }} }}
"""


class DrbdEnv(VmEnv):
    """Two guests that each have a second disk as the DRBD backing device. No hasys node runs in them."""

    PRELOADED_MODULES = ("hasys.cli.commands.processes", "hasys.node.volumes.steps", "tests.vm.volume")
    PREFER_UML = True

    def _configure_members(self, directory: Path) -> None:
        directory.mkdir()

    def _create_disks(self, name: str) -> list[str]:
        disk = self.directory / f"{name}-data.img"
        with disk.open("wb") as file:
            file.truncate(64 << 20)
        return [*super()._create_disks(name), str(disk)]

    def create_resource(self, name: str) -> None:
        """Create the resource as an administrator does, and bring it up as the drbd-utils service does at boot."""
        self.sh(name, "cat >/etc/drbd.d/r0.res; : >/etc/drbd.d/global_common.conf; modprobe drbd", stdin=RESOURCE_FILE)
        self.sh(name, "drbdadm create-md --force r0 2>&1 && drbdadm up r0 2>&1")

    def cut_replication(self, name: str) -> None:
        """Make the replication peer unreachable from a guest."""
        self.sh(name, f"ip route add unreachable {self._peer_address(name)}")

    def restore_replication(self, name: str) -> None:
        self.sh(name, f"ip route del unreachable {self._peer_address(name)}")

    def _peer_address(self, name: str) -> str:
        return f"{NET}.{NODES.index(self.other(name)) + 1}"

    def run_driver(self, name: str, verb: str) -> dict[str, Any]:
        """Start or stop the volume driver in a guest, and return its resulting state and message."""
        output, status = self.run_step(name, "volume", verb)
        assert status == 0, output
        condition: dict[str, Any] = json.loads(output.splitlines()[-1])
        return condition

    def role(self, name: str) -> str:
        mounted = "/dev/drbd0 /srv/data " in self.sh(name, "cat /proc/mounts")
        return self.sh(name, "drbdadm role all").partition("/")[0] + (" and mounted" if mounted else "")

    def wait_disks(self, name: str, states: str) -> None:
        """Wait for these disk states in /proc/drbd. ``drbdadm dstate`` would fail during the handshake of the nodes."""
        until(lambda: f"ds:{states}" in self.sh(name, "cat /proc/drbd"), SLOW_TIMEOUT, states, every=0.5)


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    unmet = missing_prerequisite()
    if unmet:
        pytest.skip(unmet)
    env = DrbdEnv(tmp_path_factory.mktemp("drbd"))
    try:
        for name in NODES:
            env.guests[name].start()
        for name in NODES:
            env.wait_boot(name)
            env.start_step_server(name)
        env.create_resource("n1")
        yield env
    finally:
        env.close()


@proves("B2", "C6")
def test_real_drbd_passes_same_conformance_checks_as_fake(env: DrbdEnv) -> None:
    command = f"cd {ROOT} && {sys.executable} -m tests.conformance.drbd r0 /dev/drbd0 2>&1"
    assert env.guests["n1"].sh(command, timeout=900).split() == [claim.__name__ for claim in CHECKS]


@proves("B2")
def test_b2_volume_moves_with_its_data_and_starts_only_when_up_to_date(env: DrbdEnv) -> None:
    env.sh("n1", "drbdadm primary --force r0 && mkfs.ext4 -q /dev/drbd0 && drbdadm secondary r0")
    env.cut_replication("n2")
    env.create_resource("n2")

    refused = env.run_driver("n2", "start")  # Its disk is empty, and it cannot reach its peer.
    assert (refused["state"], env.role("n2")) == ("Failed", "Secondary")
    assert refused["message"].startswith("r0 is not promoted: the local disk is Inconsistent, not UpToDate")

    disconnected = env.run_driver("n1", "start")
    assert (disconnected["state"], env.role("n1")) == ("Running", "Primary and mounted")
    assert disconnected["message"].startswith("not connected to the other node")
    env.sh("n1", "echo first >/srv/data/said && sync /srv/data/said")
    env.restore_replication("n2")
    env.wait_disks("n1", "UpToDate/UpToDate")

    blocked = env.run_driver("n2", "start")  # It is in sync, but its peer is Primary.
    assert blocked["message"].startswith("r0 is not promoted: the other node is Primary")

    env.run_driver("n1", "stop")
    assert env.role("n1") == "Secondary"
    moved = env.run_driver("n2", "start")
    assert (moved["state"], moved["message"]) == ("Running", "")
    assert (env.role("n2"), env.sh("n2", "cat /srv/data/said")) == ("Primary and mounted", "first")

    env.sh("n2", "for i in 1 2 3; do echo $i >>/srv/data/said && sync /srv/data/said; done")
    env.guests["n2"].power_cut()
    until(
        lambda: env.run_driver("n1", "start")["state"] == "Running", SLOW_TIMEOUT, "the power cut to be seen", every=1.0
    )
    assert env.sh("n1", "cat /srv/data/said").split() == ["first", "1", "2", "3"]
