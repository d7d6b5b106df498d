"""The example machines of the manual, as Debian servers in the lab."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_network

from hasys.lab.cluster import group_of, has_standby, is_ready, runs
from hasys.lab.feed import Status
from hasys.lab.shell import LabError, until
from tests.e2e.install.bare_machine import BareMachine, CommandResult
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.terminal import run_on_terminal
from tests.support.lab.instrumented import Lab

ADDRESSES = {
    "n1": "192.0.2.11", "n2": "192.0.2.12", "w": "192.0.2.13", "n3": "192.0.2.14", "n4": "192.0.2.15",
    "ns": "192.0.2.53", "dr1": "198.51.100.7",
}  # fmt: skip
_NETWORKS = ("192.0.2.0/24", "198.51.100.0/24")
"""Both networks share one switch, and every machine has a direct route to each."""
WAIT_SECONDS = 90.0
"""Far more than the cluster normally needs to reach a state."""


class Servers:
    """Boots machines by name, and runs commands on them. The lab's client has the address 192.0.2.200."""

    def __init__(self, lab: Lab, images: Images) -> None:
        self.lab, self.images = lab, images
        self.machines: dict[str, BareMachine] = {}
        self._directories: dict[str, str] = {}
        lab.client.run("ip", "addr", "add", "192.0.2.200/24", "dev", "eth0")
        lab.client.run("ip", "route", "add", _NETWORKS[1], "dev", "eth0", "src", "192.0.2.200")

    def __getitem__(self, name: str) -> BareMachine:
        return self.machines[name]

    def boot(
        self,
        *names: str,
        software: Sequence[str] = (),
        installed: bool = True,
        addresses: Mapping[str, str] = ADDRESSES,
        shared_devices: Mapping[str, str] | None = None,
        native_directories: Sequence[str] = (),
    ) -> None:
        """Boot new machines that have the Debian packages ``software``.

        Unless ``installed``, hasys is not installed and its .deb is in root's home directory. ``shared_devices`` gives
        the loop device that becomes a machine's /dev/sdb. ``native_directories`` are not on the overlay, so that they
        can contain a replicated directory.
        """
        layers = self.images.with_hasys(software) if installed else self.images.without_hasys(software)
        for name in names:
            # The kernel's route to the machine's own network must stay, because modules detect that network by it.
            others = [network for network in _NETWORKS if ip_address(addresses[name]) not in ip_network(network)]
            routes = "".join(f"\n  up ip route replace {network} dev eth0" for network in others)
            device = (shared_devices or {}).get(name, "")
            address = f"{addresses[name]}/24{routes}"
            self.machines[name] = BareMachine(
                self.lab, name, len(self.machines) + 1, layers, address, device, native_directories
            )
        for name in names:
            self[name].wait_booted()
            if not installed:
                shutil.copy(self.images.package_to_install, self[name].machine.root / "root")
            if "postgresql" in software:  # Real servers do not share a system identifier.
                self[name].run("pg_dropcluster --stop 15 main && pg_createcluster --start 15 main")

    def add_to_mirror(self, name: str, *software: str) -> None:
        """Let a machine install packages that its mirror lacks."""
        (mirror := self[name].machine.root / "srv/extra").mkdir()
        archives = self.images.download(software)
        for archive in archives:
            shutil.copy(archive, mirror)
        index = subprocess.run(["dpkg-scanpackages", "."], cwd=archives[0].parent, check=True, capture_output=True)
        (mirror / "Packages").write_bytes(index.stdout)
        self[name].run("echo 'deb [trusted=yes] file:/srv/extra ./' >>/etc/apt/sources.list && apt-get -qq update")

    def create_cluster(self, software: Sequence[str] = (), *, profile: str = "") -> None:
        """Boot n1, n2 and w, and create the cluster ``shop`` with the manual's commands.

        The two servers have the Debian packages ``software``. A machine that the test has already booted is used as it
        is. ``profile`` replaces the default timing profile.
        """
        self.boot(*(name for name in ("n1", "n2") if name not in self.machines), software=software)
        if "w" not in self.machines:
            self.boot("w")
        guide = Reader(self, "guides/install.md", ["Create a cluster with a witness"])
        if profile:
            guide.values["hasys init"] = f"hasys init --profile {profile}"
        guide.run_rest()
        guide.assert_finished()

    def create_web(self) -> None:
        """Create the manual's group ``web``, and wait until it is redundant."""
        self.follow("guides/install.md", "Start a web server")
        self.wait_redundant("web")

    def create_database(self) -> None:
        """Create the manual's group ``db`` on servers that have PostgreSQL, and wait until it is redundant."""
        Reader(self, "advanced/postgresql-layouts.md").run_only("hasys new postgresql --address")
        self.wait_redundant("db")

    def follow(self, page: str, *headings: str) -> None:
        """Take the steps below some headings of a page that is a prerequisite of the page under test."""
        reader = Reader(self, page, headings)
        assert reader.remaining, f"{page} has no steps below {headings}"
        reader.run_rest()
        reader.assert_finished()

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        """Run a command in a root shell on a terminal. The shell keeps its working directory between commands."""
        directory = self._directories.get(machine, "/root")
        if command in ("reboot", "poweroff"):
            return self._shut_down(machine, command)
        if re.fullmatch(r"cd( \S+)?", command):
            result = self[machine].run(f"cd {directory} && {command} && pwd", check=False)
            self._directories[machine] = result.output.strip() if result.status == 0 else directory
            return result
        return run_on_terminal(self[machine].machine, f"cd {directory}; {command}", answers or "")

    def _shut_down(self, name: str, command: str) -> CommandResult:
        self[name].machine.spawn(command)
        until(lambda: not self[name].machine.on, WAIT_SECONDS, f"{name} to shut down", every=0.2)
        self[name].power_off()
        if command == "reboot":
            self[name].power_on()
        return CommandResult(0, "")

    def write(self, machine: str, path: str, content: str) -> None:
        """Create a file, and its directory if necessary. A relative path starts at the shell's working directory."""
        directory, file = self._directories.get(machine, "/root"), shlex.quote(path)
        self[machine].run(f'cd {directory} && mkdir -p "$(dirname {file})" && printf %s {shlex.quote(content)} >{file}')

    def get(self, url: str) -> str:
        """Return the page at ``url`` as the client receives it, or an empty string if there is no response."""
        try:
            return self.lab.client.run("curl", "--silent", "--noproxy", "*", "--max-time", "3", url).strip()
        except LabError:
            return ""

    def wait_page(self, url: str, text: str) -> None:
        """Wait until the client receives a page that contains ``text``."""
        until(lambda: text in self.get(url), WAIT_SECONDS, f"{text!r} at {url}", every=0.3)

    def wait_success(self, machine: str, command: str) -> str:
        """Wait until a command that checks a state succeeds, and return its output."""

        def attempt() -> CommandResult | None:
            result = self[machine].run(command, check=False)
            return result if result.status == 0 else None

        return until(attempt, WAIT_SECONDS, f"{command} on {machine}", every=1).output

    def status(self, machine: str = "n1") -> Status:
        """Return the output of ``hasys status -o json``."""
        # The output includes standard error, where a warning follows the status while there is no majority.
        parsed: Status = json.JSONDecoder().raw_decode(self[machine].run("hasys status -o json").output)[0]
        return parsed

    def wait_redundant(self, group: str, machine: str = "n1") -> Status:
        """Wait until every member is ready and the group is redundant, and return the group's status."""

        def poll() -> Status | None:
            try:
                status = self.status(machine)
                found = group_of(status, group)
            except AssertionError, KeyError:  # The machine is still booting.
                return None
            return found if is_ready(status) and runs(status, group) and has_standby(found) else None

        return until(poll, WAIT_SECONDS, f"{group} to be redundant", every=1)

    def diagnostics(self) -> str:
        """Return the status, the latest events and the end of each running machine's journal and other logs."""
        running = [machine for machine in self.machines.values() if machine.machine.on]
        commands = [(machine, "journalctl -n 25 --no-pager -o cat") for machine in running]
        commands += [(machine, "tail -n 40 /var/log/postgresql/*.log 2>/dev/null") for machine in running]
        worker_logs = "find /run/hasys -name directories.log -exec tail -n 40 {} +"
        commands += [(machine, worker_logs) for machine in running]
        commands += [
            (machine, "timeout 15 hasys status -o wide; timeout 15 hasys events --limit 25") for machine in running[:1]
        ]
        return "\n".join(f"--- {m.name}# {command}\n{m.run(command, check=False).output}" for m, command in commands)
