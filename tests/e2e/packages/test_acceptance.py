"""Run examples/acceptance.py as an administrator does: from a third machine, over SSH, on servers with the package.

``HASYS_CHECKOUT=1`` runs the script of this checkout instead of the packaged one, and ``HASYS_CLIENT_PYTHON`` names
another Python for it.
"""

import os
import re
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.install.footprint import capture_state
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.router import Router

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

ARGUMENTS = "root@192.0.2.11 root@192.0.2.12 --address 192.0.2.100"
WRITES = "/var/opt/acceptance-check/writes"
TIMEOUT_SECONDS = 900.0


class Administrator:
    """Runs the script on the lab's client, and powers on a server that has shut down for a reboot."""

    def __init__(self, servers: Servers, directory: Path) -> None:
        self.servers, self.reboots = servers, list[str]()
        self._script, self._config, self._output = (directory / name for name in ("acceptance.py", "ssh", "output"))
        Router(servers.lab).machine.run("ip", "addr", "add", "192.0.2.254/24", "dev", "eth0")
        servers.boot("n1", "n2", native_directories=("/var/opt",))
        for machine in servers.machines.values():
            machine.run("echo '  gateway 192.0.2.254' >>/etc/network/interfaces")
            machine.run("ip route add default via 192.0.2.254 dev eth0 onlink")
            machine.run("ssh 127.0.0.1 true")  # The first login creates files.
        packaged = servers["n1"].run("cat /usr/share/doc/hasys/examples/acceptance.py").output
        checkout = (ROOT / "examples/acceptance.py").read_text("utf-8")
        self._script.write_text(checkout if os.environ.get("HASYS_CHECKOUT") else packaged, "utf-8")
        for name in ("id_ed25519", "known_hosts"):
            (directory / name).write_text(servers["n1"].run(f"cat .ssh/{name}").output + "\n")
            (directory / name).chmod(0o600)
        self._config.write_text(f"IdentityFile {directory}/id_ed25519\nUserKnownHostsFile {directory}/known_hosts\n")

    def start(self, arguments: str, stdin: str = "/dev/null") -> None:
        python = os.environ.get("HASYS_CLIENT_PYTHON", sys.executable)
        command = f"exec {python} -I {self._script} --ssh-config {self._config} {arguments}"
        self._output.write_text("")
        self._process = self.servers.lab.client.spawn("sh", "-c", f"{command} <{stdin} >>{self._output} 2>&1")

    def wait_for(self, text: str) -> str:
        """Wait until the output matches a pattern, and return the pattern's last group."""
        self._wait(lambda: re.search(text, self._output.read_text()) or self._process.poll() is not None)
        match = re.search(text, self._output.read_text())
        assert match, self._output.read_text()
        return match[match.lastindex or 0]

    def send_signal(self, number: int) -> None:
        assert self.servers.lab.client.kill(str(self._script), number)

    def finish(self, status: int | None) -> str:
        self._wait(lambda: self._process.poll() is not None)
        print(output := self._output.read_text(), flush=True)
        assert status in (None, self._process.returncode)
        assert not re.search(r"(-[0-9A-Z]{5}){4}|PRIVATE KEY", output)
        return output

    def run(self, arguments: str, status: int) -> str:
        self.start(arguments)
        return self.finish(status)

    def _wait(self, is_done: Callable[[], object]) -> None:
        def poll() -> object:
            for name, machine in self.servers.machines.items():
                if not machine.machine.on:
                    self.reboots.append(name)
                    machine.power_off()
                    machine.power_on()
            return is_done()

        until(poll, TIMEOUT_SECONDS, "the script", every=0.2)

    @contextmanager
    def leaving_nothing(self) -> Iterator[None]:
        """Check that the servers end with the files, units, addresses, routes and queues with which they began."""

        def capture() -> set[str]:
            return {
                f"{name}: {line}"
                for name, machine in self.servers.machines.items()
                for line in (
                    *capture_state(machine),
                    *machine.run("ip -4 route; tc qdisc; find /var/opt /usr/local").output.splitlines(),
                )
            }

        before = capture()
        yield
        changes = capture() ^ before
        assert not changes, "\n".join(sorted(changes))


@pytest.fixture
def administrator(request: pytest.FixtureRequest, packages: Sequence[Path], tmp_path: Path) -> Iterator[Administrator]:
    suite = getattr(request, "param", "bookworm")
    images = Images(packages[0], suite=suite)
    with lab_or_skip() as lab:
        yield Administrator(Servers(lab, images), tmp_path)


@pytest.fixture
def terminal() -> Iterator[tuple[int, str]]:
    """Yield the descriptor that receives the user's keys, and the device of the terminal."""
    keyboard, device = os.openpty()
    yield keyboard, os.ttyname(device)
    os.close(keyboard)
    os.close(device)


@pytest.mark.parametrize(
    ("administrator", "option"),
    [("bookworm", "--reboot"), ("trixie", ""), ("bullseye", "--reboot")],
    indirect=["administrator"],
    ids=["bookworm", "trixie", "bullseye"],
)
def test_healthy_servers_pass(administrator: Administrator, option: str, terminal: tuple[int, str]) -> None:
    keyboard, device = terminal
    administrator.servers["n2"].run("sed -i '1i echo Welcome' .bashrc")
    with administrator.leaving_nothing():
        administrator.start(f"{ARGUMENTS} {option}", stdin=device)
        for count in () if option else (1, 2):
            administrator.wait_for("(?s)" + "Reboot n.*" * count)
            assert len(administrator.reboots) == count - 1
            os.write(keyboard, b"y\n")
        report = administrator.finish(0)
    assert "Acceptance test of hasys: PASSED" in report
    assert sorted(administrator.reboots) == ["n1", "n2"]
    assert len(re.findall(r" ok +outage [\d.]+ s, n[12] has all \d+ writes", report)) == 5
    assert float(re.findall(r"cut the network .* outage ([\d.]+)", report)[0]) > 5  # The policy's takeover time.
    assert max(map(float, re.findall(r"reboot n. .* outage ([\d.]+)", report))) < 5  # A handover is faster.
    for fact in ("system: Debian", f"kernel: {os.uname().release}", "SELinux: ", "firewall: ", "version: hasys "):
        assert report.count(fact) == 2


def test_lost_writes_are_reported_and_kept(administrator: Administrator) -> None:
    with administrator.leaving_nothing():
        administrator.start(f"{ARGUMENTS} --keep")
        active = administrator.wait_for(r"move the service away from (n\d)")
        other = "n2" if active == "n1" else "n1"
        administrator.servers.wait_success(other, f"test -w {WRITES} && : >{WRITES}")
        report = administrator.finish(1)
        assert re.search(r"FAILED +\d+ of \d+ acknowledged writes are lost", report)
        assert "n1# hasys events" in report
        assert "has left it" in administrator.run(ARGUMENTS, 2)
        assert administrator.servers.status()["groups"]
        administrator.run(f"{ARGUMENTS} --remove", 0)


def test_second_active_is_reported_to_a_user_with_sudo(administrator: Administrator) -> None:
    for name, machine in administrator.servers.machines.items():
        administrator.servers.add_to_mirror(name, "sudo")
        machine.run("apt-get -y -qq install sudo && useradd -m admin && cp -r .ssh ~admin && chown -R admin ~admin")
        machine.run("echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin")
        machine.run("ssh admin@127.0.0.1 sudo true")
    with administrator.leaving_nothing():
        administrator.start(ARGUMENTS.replace("root@", "admin@"))
        active = administrator.wait_for(r"kill the service on (n\d)")
        standby = administrator.servers["n2" if active == "n1" else "n1"]
        standby.run("systemd-run --collect timeout 3 /usr/lib/hasys/bin/python /usr/local/lib/acceptance-check.py /tmp")
        assert "acknowledged writes at the same time" in administrator.finish(1)


def test_isolated_server_that_serves_for_a_part_of_the_cut_is_reported(administrator: Administrator) -> None:
    """Another supervisor keeps the service running there for ten seconds, which no client can see."""
    drop_in = "/run/systemd/system/acceptance-check.service.d/zzzz-fault.conf"  # It sorts after that of hasys.
    freeze = "/sys/fs/cgroup/system.slice/acceptance-check.service/cgroup.freeze"
    with administrator.leaving_nothing():
        administrator.start(ARGUMENTS)
        cut = administrator.wait_for(r"cut the network of (n\d)")
        administrator.servers.wait_success(cut, f"grep 1 {freeze}")
        administrator.servers.write(cut, drop_in, "[Unit]\nAssertPathExists=\nStartLimitIntervalSec=0\n")
        administrator.servers[cut].run(f"""
            systemctl daemon-reload; echo 0 >{freeze}  # The guard notices the thaw, and kills the service.
            for second in $(seq 10); do systemctl start acceptance-check; sleep 1; done
            systemctl stop acceptance-check && rm {drop_in} && systemctl daemon-reload
        """)
        assert "limit 0p" in administrator.servers[cut].run("tc qdisc").output, "the fault has outlasted the cut"
        assert re.search(f"FAILED +{cut} ran the service while it was cut off", administrator.finish(1))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_signal_during_the_cut_strands_no_server(administrator: Administrator, number: int) -> None:
    with administrator.leaving_nothing():
        administrator.start(f"{ARGUMENTS} --reboot")
        cut = administrator.wait_for(r"cut the network of (n\d)")
        administrator.servers.wait_success(cut, "tc qdisc | grep 'limit 0p'")
        administrator.send_signal(number)
        if number == signal.SIGINT:
            assert "STOPPED" in administrator.finish(3)
        else:
            administrator.finish(None)
            administrator.servers.wait_success(cut, "ping -c 1 -W 1 192.0.2.200")
            administrator.run(f"{ARGUMENTS} --remove", 0)
    assert administrator.reboots == []


def test_bad_input_changes_nothing(administrator: Administrator) -> None:
    n2 = administrator.servers["n2"]
    n2.run("useradd -m guest && cp -r .ssh ~guest && chown -R guest ~guest")
    firewall = "add table inet f; add chain inet f c { type filter hook input priority 0; th dport 7413 drop; }"
    cases = [
        (ARGUMENTS.replace(".100", ".254"), "true", "true", "192.0.2.254 is in use"),
        (ARGUMENTS.replace(".100", ".12"), "true", "true", "192.0.2.12 is in use"),
        (ARGUMENTS.replace("192.0.2.100", "198.51.100.9"), "true", "true", "is not a host address in 192.0.2.0/24"),
        (ARGUMENTS.replace(".12", ".13"), "true", "true", "'ssh root@192.0.2.13' must work"),
        (ARGUMENTS.replace(".12", ".200"), "true", "true", "run the script on a third one"),
        (ARGUMENTS.replace("root@192.0.2.12", "guest@192.0.2.12"), "true", "true", "as root or with sudo"),
        (ARGUMENTS.replace(".11", ".14"), "ip a add 192.0.2.14/24 dev eth0", "ip a del 192.0.2.14/24 dev eth0", "same"),
        (ARGUMENTS, "mv /usr/bin/hasys .", "mv hasys /usr/bin", "hasys is not installed"),
        (ARGUMENTS, f"nft '{firewall}'", "nft delete table inet f", "blocks 7413/tcp 7413/udp on n2"),
        (ARGUMENTS, "tc qdisc add dev eth0 root pfifo", "tc qdisc del dev eth0 root", "traffic control"),
    ]
    with administrator.leaving_nothing():
        for arguments, prepare, undo, error in cases:
            n2.run(prepare)
            assert error in administrator.run(arguments, 2)
            n2.run(undo)
    n2.run("hasys init --cluster shop --node n1=192.0.2.11 --node n2=192.0.2.12 --no-start")
    with administrator.leaving_nothing():
        assert "already belongs to a cluster (/etc/hasys/shop/)" in administrator.run(ARGUMENTS, 2)
        administrator.run(f"{ARGUMENTS} --remove", 0)
