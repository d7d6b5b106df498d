"""Guests that run DRBD."""

import json
from pathlib import Path
from typing import Any

from hasys.lab.shell import until
from hasys.model.drbd_status import major_version
from tests.e2e.vm.guests import NET, NODES, SLOW_TIMEOUT, VmEnv

PORT = 7788
IS_DRBD_8 = "grep -q '^version: 8' /proc/drbd"
RESOURCE_FILE = f"""global {{ usage-count no; }}
resource r0 {{ protocol C; device /dev/drbd0; disk /dev/vdb; meta-disk internal;
 disk {{ c-plan-ahead 0; resync-rate 200M; }}
 net {{ ping-int 2; ping-timeout 10; timeout 40; connect-int 2; }}
 on n1 {{ address {NET}.1:{PORT}; }} on n2 {{ address {NET}.2:{PORT}; }} }}
"""


class DrbdEnv(VmEnv):
    """Two guests that each have a second disk as the DRBD backing device. No hasys node runs in them."""

    PRELOADED_MODULES = ("hasys.cli.commands.processes", "hasys.node.volumes.step_command", "tests.e2e.vm.volume")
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

    def drbd_version(self, name: str) -> int:
        """Load DRBD, and return its major version."""
        return major_version(self.sh(name, "modprobe drbd; cat /proc/drbd"))

    def drbd_states(self, name: str) -> set[str]:
        """Return words such as ``connection:StandAlone``, which DRBD 8.4 and 9 have in common, unlike /proc/drbd."""
        status = self.sh(name, "drbdsetup status --verbose")
        is_standalone = "disk:" in status and "connection:" not in status  # DRBD 8.4 lists no connection then.
        return set(status.split()) | ({"connection:StandAlone"} if is_standalone else set())

    def wait_disks(self, name: str, states: str) -> None:
        """Wait for the states ``LOCAL/PEER``. ``drbdadm dstate`` would fail during the handshake of the nodes."""
        local, peer = states.split("/")
        until(lambda: {f"disk:{local}", f"peer-disk:{peer}"} <= self.drbd_states(name), SLOW_TIMEOUT, states, every=0.5)

    def set_resync_options(self, name: str, options: str) -> None:
        """Change options of the resync, which belong to the disk in DRBD 8.4 and to the peer in DRBD 9."""
        for_8, for_9 = f"drbdsetup disk-options 0 {options}", f"drbdadm peer-device-options {options} all"
        self.sh(name, f"if {IS_DRBD_8}; then {for_8}; else {for_9}; fi")

    def speed_up_resync(self, name: str) -> None:
        """Make DRBD resync at full speed. By default it starts slowly, but nothing else competes for this disk."""
        self.set_resync_options(name, "--c-plan-ahead=0 --resync-rate=200M")
