"""A cluster of two Debian 11 guests under systemd and a witness on the host, with a client that keeps writing."""

import contextlib
import itertools
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.oldkernel.guests import HASYS, PYTHON, TIMEOUT, create_guest, prepare_image
from tests.e2e.vm.guests import HOST, NET, NODES, VIP, VmEnv

PORT = 7000
GROUP_PROCESSES = "^(/usr/bin/python3 .*journal_server|sleep 100000[0-9]|/bin/sh /etc/forker)"
"""Matches the command line of every lasting process of the group."""
FORKER = """sleep $1 & kill -STOP $!
setsid sleep $1 &
while :; do setsid sleep 5; done
"""
"""A script with a stopped child, a child in another session, and new children all the time."""
MANIFEST = f"""apiVersion: hasys/v1
kind: Group
metadata: {{name: web}}
spec: {{nodes: [{{name: n1}}, {{name: n2}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: ip, group: web}}
spec: {{address: {VIP}/24, interface: eth0}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: web}}
spec: {{path: /state/data}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: journal, group: web}}
spec:
  after: [ip, data]
  run:
    command: [/usr/bin/python3, -SEB, {Path(__file__).with_name("journal_server.py")}, {VIP}, "{PORT}", /state/data/log]
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: forker, group: web}}
spec: {{run: {{command: [/bin/sh, /etc/forker, "1000001"], stopTimeout: 3s}}}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: unit, group: web}}
spec: {{unit: forker.service, checkInterval: 10s}}
"""
_SETUP = f"""set -e
mkdir -p /etc/hasys/vm /state/data
cp -r /cluster/$NODE /etc/hasys/vm/
cd /etc/systemd/system
printf '[Service]\\nExecStart=/bin/sh /etc/forker 1000002\\n' >forker.service
for role in store guard agent; do
  mkdir hasys-vm-$NODE-$role.service.d
  printf '[Service]\\nWatchdogSec=0\\n' >hasys-vm-$NODE-$role.service.d/test.conf
done
cat >>hasys-vm-$NODE-store.service.d/test.conf <<END
WorkingDirectory={ROOT}
ExecStart=
ExecStart={PYTHON} -m tests.e2e.vm.patient store run --config /etc/hasys/vm/$NODE/node.yaml
END
echo fuse >/etc/modules-load.d/fuse.conf
modprobe fuse
{HASYS} install --config /etc/hasys/vm/$NODE/node.yaml --apply
systemctl daemon-reload
systemctl enable --now --no-block hasys-vm-$NODE.service
sync
"""
"""Installs a node. systemd's watchdog is off, so that a frozen process stays frozen and only the lease protects."""


class OldCluster(VmEnv):
    """The guests n1 and n2 in one cgroup mode. The lease lasts about 20 s, because emulated guests are slow."""

    LONG_TIMEOUTS = True

    def __init__(self, directory: Path, mode: str) -> None:
        self.mode = mode
        self.acknowledged: list[bytes] = []
        self._closed = threading.Event()
        super().__init__(directory)

    def _build_image(self) -> None:
        prepare_image()

    def _configure_members(self, directory: Path) -> None:
        run(
            *hasys_command(), "init", "--cluster", "vm", "--profile", "wan", "--heartbeat-interval", "5s",
            "--heartbeat-misses", "4", "--save-to", str(directory), "--node", f"n1={NET}.1", "--node", f"n2={NET}.2",
            "--witness", f"w={HOST}", timeout=TIMEOUT,
        )  # fmt: skip
        for path in directory.glob("*/node.yaml"):
            path.write_text(path.read_text().replace("agentGrace: 10s", "agentGrace: 30s"))
        with (directory / "w/node.yaml").open("a") as file:
            file.write(f"runDir: {directory.parent}/w\n")

    def _create_guest(self, name: str, number: int) -> Any:
        disk = self.directory / f"{name}.img"
        run("mkfs.ext4", "-q", "-F", str(disk), "2G")
        return create_guest(name, self.mode, self.directory, {f"tap-{name}": f"{NET}.{number}/24"}, [str(disk)])

    def run_node(self, name: str) -> None:
        """Do nothing, because systemd starts an installed node."""

    def install(self) -> None:
        """Install and start all members."""

        def install_node(name: str) -> None:
            self.sh(name, "cat >/etc/forker", stdin=FORKER)
            self.sh(name, f"NODE={name}\n{_SETUP}")

        with ThreadPoolExecutor() as pool:
            list(pool.map(install_node, NODES))
        self.start_witness()

    def wait_ready(self) -> None:
        for name in NODES:
            self.sh(name, f"systemctl start hasys-vm-{name}.service")

    def create_group(self) -> None:
        """Apply the manifest, and start the observer and the client."""
        (self.directory / "web.yaml").write_text(MANIFEST)
        self.observer.holders()
        self.hasys("apply", "-f", str(self.directory / "web.yaml"), timeout=TIMEOUT)
        threading.Thread(target=self._write_continuously, daemon=True).start()

    def close(self) -> None:
        self._closed.set()
        super().close()

    def _write_continuously(self) -> None:
        for number in itertools.count():
            if self._closed.wait(0.3):
                return
            if _request(line := b"%d\n" % number) == line:
                self.acknowledged.append(line.strip())

    def settle(self) -> str:
        """Wait until the group runs and has a Standby that can take over, and return the Active."""

        def find_active() -> str:
            groups = self.status().get("groups", ())
            return next((g["active"] for g in groups if g["phase"] == "Running" and g["redundant"]), "")

        active = until(find_active, 2 * TIMEOUT, "a running, redundant group", every=3.0)
        self.wait_serving(active)
        return active

    def wait_serving(self, name: str) -> None:
        """Wait until only this guest answers for the address, and a new write is acknowledged."""
        until(lambda: self.observer.holders(3.0) == {name}, TIMEOUT, f"the address on {name}", every=0.5)
        count = len(self.acknowledged)
        until(lambda: len(self.acknowledged) > count + 1, TIMEOUT, f"a write on {name}", every=0.5)

    def group_processes(self, name: str) -> list[str]:
        return self.sh(name, f"pgrep -af '{GROUP_PROCESSES}' || true").splitlines()

    def wait_fenced(self, name: str) -> None:
        """Wait until the guest has neither a process nor the address of the group."""

        def is_fenced() -> bool:
            return not self.group_processes(name) and f"{VIP}/" not in self.sh(name, "ip -o address")

        until(is_fenced, TIMEOUT, f"the fence of {name}", every=2.0)

    def check_invariants(self) -> None:
        """Assert that the address never had two holders, and that the Active has every acknowledged write."""
        assert not self.observer.overlaps(0.0)
        expected = set(self.acknowledged)
        stored = until(lambda: _request(b"?\n"), TIMEOUT, "the journal", every=1.0)
        assert not expected - set(stored.split())

    def log(self, name: str) -> str:
        return self.sh(name, "journalctl -q --no-pager -n 60")


def _request(line: bytes) -> bytes:
    """Send a line to the journal server and return its complete reply, which is empty after an error."""
    with contextlib.suppress(OSError), socket.create_connection((VIP, PORT), 5.0) as connection:
        connection.sendall(line)
        return b"".join(iter(lambda: connection.recv(65536), b""))
    return b""
