"""Two guests with real NFS and SMB clients, on which a test follows docs/advanced/arbiter.md."""

import json
import re
import time
from collections.abc import Callable
from typing import Any

from hasys.lab.cluster import group_of, hasys_command
from hasys.lab.shell import LabError, until
from tests.e2e.arbiter.storage_servers import ADDRESS, PASSWORD, S3_ENDPOINT, StorageServer
from tests.e2e.manual.steps import missing_output, read_steps
from tests.e2e.vm.guests import NODES
from tests.e2e.vm.servers import GuestLab
from tests.support.arbiter.bucket_mock import ACCESS_KEY, SECRET_KEY
from tests.support.lab.replicated_directory import CLIENT_SCRIPT, PATH, VIP, manifest
from tests.support.messages import english

TIMEOUT = 300.0
"""A timeout in seconds for any one step. A takeover takes a minute with the profile ``wan``, which guests need."""
_REPLACEMENTS = {
    "192.0.2.11": "10.77.0.1",
    "192.0.2.12": "10.77.0.2",
    "192.0.2.20": ADDRESS,
    "https://s3.example.com": S3_ENDPOINT,
    "hasys init": "hasys init --profile wan",
    "PASSWORD": PASSWORD,
    "ACCESS_KEY": ACCESS_KEY,
    "SECRET_KEY": SECRET_KEY,
}
_SETUP_SCRIPT = f"""
mkdir -p /state/srv/local /etc/modules-load.d
echo fuse > /etc/modules-load.d/fuse.conf; modprobe fuse
echo '/state/srv {PATH} none bind 0 0' >> /etc/fstab; mount {PATH}
"""


class GuestPair:
    """The two nodes, their storage server, and a client that writes to a replicated directory."""

    def __init__(self, lab: GuestLab, server_class: type[StorageServer]) -> None:
        (lab.record.data / "cluster").mkdir()
        self.lab, self.server = lab, server_class(lab)
        for node in NODES:
            lab.machine(node, int(node[-1]))
            self.sh(node, _SETUP_SCRIPT)
        self._ack_log = lab.record.data / "acknowledged"

    def sh(self, node: str, script: str, feed: str = "") -> str:
        """Run a script on a node, with ``hasys`` as a command, and return its output. Raise ``LabError``."""
        function = f'hasys() {{ {" ".join(hasys_command())} "$@"; }}\n'
        return self.lab.machines[node].run("sh", "-ec", function + script, feed=feed, timeout=TIMEOUT)

    def follow(self, heading: str, before_step: Callable[[str, str], None] = lambda _node, _command: None) -> None:
        """Take the steps below a heading of the guide. Both nodes get each file, except a bucket's credentials."""
        token = ""
        for step in (step for step in read_steps("advanced/arbiter.md") if step.heading == heading):
            text = step.text if step.content is None else step.content
            for placeholder, value in {**_REPLACEMENTS, "TOKEN": token}.items():
                text = text.replace(placeholder, value)
            if step.content is not None:
                for node in NODES[: 1 if SECRET_KEY in text else 2]:
                    self.sh(node, f"cat > {step.text}", text)
                continue
            before_step(step.machine, text)
            # The doctor also reports what a guest lacks, such as a synchronized clock.
            output = self.sh(step.machine, text + " || true" * text.endswith("doctor"))
            print(f"{step.label}\n{output}", flush=True)
            assert not missing_output(step, output)
            assert SECRET_KEY not in output
            token = next(iter(re.findall(r"hasys join (\S{20,})", output)), token)
        for node in NODES:
            self.sh(node, "sync")

    def start_workload(self) -> None:
        self.sh("n1", "hasys apply -f - --wait --timeout 200s", manifest(exclude=["local"]))
        assert self.wait_redundant() == "n1"
        self._ack_log.touch()
        self.lab.client.spawn("sh", "-c", f"exec python3 -c '{CLIENT_SCRIPT}' 0 {VIP} > {self._ack_log}")
        self.wait_for_writes()

    def wait_status(self, node: str, condition: Callable[[Any], object], description: str) -> Any:
        """Wait until the status on a node satisfies the condition, and return that status."""

        def satisfying_status() -> Any:
            try:
                status = json.loads(self.sh(node, "hasys status -o json 2>/dev/null || true"))
            except LabError, ValueError:
                return None
            return status if status.get("groups") and condition(status) else None

        return until(satisfying_status, TIMEOUT, description, every=2.0)

    def wait_redundant(self) -> str:
        """Wait until both nodes can use the arbiter and both replicas are in sync, and return the Active."""

        def is_redundant(status: Any) -> bool:
            return not any(node["message"] for node in status["nodes"]) and group_of(status, "shop")["redundant"]

        return str(group_of(self.wait_status("n1", is_redundant, "a redundant group"), "shop")["active"])

    def wait_sharing(self) -> None:
        """Wait until ``hasys doctor`` finds that each node reads the other's writes, and the group is redundant."""
        shared = english("doctor_arbiter.shared")
        until(lambda: shared in self.sh("n2", "hasys doctor || true"), TIMEOUT, "both nodes to use the arbiter")
        self.wait_redundant()

    def shut_down(self, node: str) -> str:
        """Shut a node down gracefully, and return what it printed on its console meanwhile."""
        console = self.lab.record.data / "run" / f"{node}.console"
        start = console.stat().st_size
        self.sh(node, "systemd-run -q --on-active=1 --timer-property=AccuracySec=1ms systemctl poweroff")
        until(lambda: not self.lab.machines[node].on, TIMEOUT, f"{node} to shut down", every=0.5)
        return console.read_bytes()[start:].decode(errors="replace")

    def wait_arbiter_error(self, *nodes: str) -> str:
        """Wait until the status reports an unusable arbiter for exactly these nodes, and return the first message."""

        def messages(status: Any) -> dict[str, str]:
            return {node["name"]: node["message"] for node in status["nodes"] if "arbiter: " in node["message"]}

        status = self.wait_status("n1", lambda s: set(messages(s)) == set(nodes), f"an arbiter error on {nodes}")
        return messages(status)[nodes[0]]

    def acknowledged(self) -> set[int]:
        return {int(line) for line in self._ack_log.read_text().split("\n")[:-1]}

    def wait_for_writes(self) -> float:
        """Wait until the client has written again, and return the seconds that this took."""
        started, before = time.monotonic(), len(self.acknowledged())
        until(lambda: len(self.acknowledged()) > before + 20, TIMEOUT, "the client to continue", every=0.2)
        return time.monotonic() - started

    def server_pids(self) -> dict[str, str]:
        """Return the process ID of the service on each node that is on and runs it."""
        nodes = [node for node in NODES if self.lab.machines[node].on]
        pids = {node: self.sh(node, "pgrep -f 'create_serve[r]' || true").strip() for node in nodes}
        return {node: pid for node, pid in pids.items() if pid}

    def lost_writes(self, node: str) -> set[int]:
        acknowledged = self.acknowledged()
        return acknowledged - {int(line) for line in self.sh(node, f"cat {PATH}/journal").split()}

    def diagnostics(self) -> str:
        script = "hasys status || true; journalctl -q --no-pager | grep -v 'cannot reach' | tail -n 40; dmesg | tail"
        return "\n".join(self.sh(node, script) for node in NODES if self.lab.machines[node].on)
