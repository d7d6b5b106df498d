"""Install, upgrade and remove the packages with apt and dnf, on machines that each run a group.

Debian 11 stands in for the distributions with an old Python and an old C library. The machines form one cluster,
because the only voter of a cluster is not restarted by an upgrade.
"""

import hashlib
import json
import platform
import shutil
import subprocess
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import run, until
from tests.e2e.install import root_filesystems
from tests.e2e.install.bare_machine import BareMachine
from tests.e2e.packages import stand_in_rpms
from tests.support.lab.environment import lab_or_skip
from tools.packages import Release, deb, python, rpm

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

SYSTEMS = ("apt-get-bullseye", "dnf-bullseye", "dnf-bookworm")
TIMEOUT_SECONDS = 300.0
PYTHON = "/usr/lib/hasys/bin/python"
LATER = Release("999.0.0", platform.machine(), 2_000_000_000)
MANIFEST = """apiVersion: hasys/v1
kind: Group
metadata: {name: NODE}
spec: {nodes: [{name: NODE}]}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: NODE-sleeper, group: NODE}
spec: {run: {command: [sleep, "987654"]}}
"""
CHECK_RUNTIME_SCRIPT = """
import ctypes, socket, sqlite3, ssl, sys, threading, zoneinfo
import grpc, hasys.manager.ca_bundle
from hasys.directories import native
assert not native.DISABLED_REASON
ctypes.CDLL("libnftables.so.1")
zoneinfo.ZoneInfo("Asia/Seoul")
assert isinstance(hasys.manager.ca_bundle.system_ca_bundle(), str)
server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
server.load_cert_chain("/usr/local/share/ca-certificates/company.crt", "company.key")
ends = socket.socketpair()
threading.Thread(target=server.wrap_socket, args=(ends[0], True)).start()
connection = ssl.create_default_context().wrap_socket(ends[1], server_hostname="company.example")
print(sys.prefix, sys.base_prefix)
"""
TRUST_COMPANY_CA = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=company.example"
    " -keyout company.key -out /usr/local/share/ca-certificates/company.crt && update-ca-certificates"
)
USE_RED_HAT_CA_LAYOUT = (
    "install -D /etc/ssl/certs/ca-certificates.crt /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"
    " && rm /etc/ssl/certs/*"
)
"""Red Hat has one file with all CAs. SUSE, like Debian, has a directory with a link for each CA."""
LIST_VERSIONS = "ls -d /usr/lib/hasys/versions/*"
FIND_REMAINS = "find /etc /usr /var/lib /run -name '*hasys*' -prune -not -path '/var/lib/dpkg/*'"


@dataclass(frozen=True, slots=True)
class System:
    """A booted machine whose home directory has the packages in ``current`` and their next versions in ``later``."""

    machine: BareMachine
    manager: str

    def sh(self, command: str, *, status: int = 0) -> str:
        result = self.machine.run(command, check=False)
        print(f"{self.machine.name}# {command}\n{result.output}", flush=True)
        assert result.status == status
        return result.output

    def install_command(self, directory: str) -> str:
        return f"{self.manager} install -y ./{directory}/*"

    def hasys_processes(self) -> set[str]:
        return set(self.machine.run("pgrep -f '[-]m hasys (store|guard|agent)'").output.split())

    def wait_for_application(self) -> str:
        """Wait until the group is running, and return the pid of its program."""

        def is_running() -> bool:
            result = self.machine.run("hasys status -o json", check=False)
            groups = json.loads(result.output)["groups"] if result.status == 0 else []
            return any((group["name"], group["phase"]) == (self.machine.name, "Running") for group in groups)

        until(is_running, TIMEOUT_SECONDS, "the group to run", every=2)
        return self.machine.run("pgrep -fx 'sleep 987654'").output


def _ensure_later_version(package: Path, manager: str) -> Path:
    """Return the package with a higher version."""
    digest, cache = (
        hashlib.sha256(package.read_bytes()).hexdigest()[:12],
        root_filesystems.CACHE_DIR / f"later-{manager}",
    )
    directory, tree = cache / digest, cache / "tree"
    if not any(directory.glob("*")):
        shutil.rmtree(cache, ignore_errors=True)
        directory.mkdir(parents=True)
        run("dpkg-deb", "--extract", str(package), str(tree), timeout=TIMEOUT_SECONDS)
        shutil.rmtree(tree / "etc/needrestart")
        builder, package_format = (deb, "deb") if manager == "apt-get" else (rpm, "rpm")
        python.link_certificates(tree, package_format, LATER.epoch)
        builder.build(tree, cache, LATER, directory, compress=False)
    return next(directory.iterdir())


@pytest.fixture(scope="module")
def life_cycles(packages: Sequence[Path]) -> Iterator[Mapping[str, Future[None]]]:
    """Start the life cycle of each system, on the machines of one lab."""
    with lab_or_skip() as lab, ThreadPoolExecutor(len(SYSTEMS)) as pool:
        settings, barrier, started = lab.record.data / "shop", threading.Barrier(len(SYSTEMS)), {}
        nodes = [f"--node=m{host}=192.0.2.{10 + host}" for host in range(1, len(SYSTEMS) + 1)]
        run(*hasys_command(), "init", "--cluster=shop", "--profile=wan", f"--save-to={settings}", *nodes)
        for host, name in enumerate(SYSTEMS, 1):
            manager, _, suite = name.rpartition("-")
            rootfs = root_filesystems.ensure_rootfs(suite, packages)
            later = [_ensure_later_version(packages[0], manager)]
            current = (
                packages if manager == "apt-get" else [*packages[0].parent.glob(f"hasys*.{platform.machine()}.rpm")]
            )
            machine = BareMachine(lab, f"m{host}", host, rootfs, f"192.0.2.{10 + host}/24")
            system = System(machine, manager)
            started[name] = pool.submit(_run_life_cycle, system, current, later, settings, barrier)
            started[name].add_done_callback(lambda future: future.exception() and barrier.abort())
        yield started


@pytest.mark.parametrize("name", SYSTEMS)
def test_life_cycle(life_cycles: Mapping[str, Future[None]], name: str) -> None:
    life_cycles[name].result()


def _prepare(system: System, current: Sequence[Path], later: Sequence[Path]) -> None:
    system.machine.wait_booted()
    home = system.machine.machine.root / "root"
    for directory, files in {"current": current, "later": later}.items():
        (home / directory).mkdir()
        for file in files:
            shutil.copy(file, home / directory)
    (home / "group.yaml").write_text(MANIFEST.replace("NODE", system.machine.name))
    (home / "check.py").write_text(CHECK_RUNTIME_SCRIPT)
    if system.manager == "dnf":
        _set_up_dnf(system, home)


def _set_up_dnf(system: System, home: Path) -> None:
    """Install dnf and the base system."""
    repository = home / "repository"
    repository.mkdir()
    for name in stand_in_rpms.CAPABILITIES:
        stand_in_rpms.write(name, repository)
    subprocess.run(["createrepo_c", "--quiet", "--no-database", repository], check=True)
    system.machine.run("apt-get install -y -qq --no-install-recommends dnf")
    system.machine.run(
        "mkdir -p /etc/yum.repos.d /etc/dnf/vars; echo 9 >/etc/dnf/vars/releasever;"
        r" printf '[local]\nname=local\nbaseurl=file:///root/repository\ngpgcheck=0\n' >/etc/yum.repos.d/local.repo"
    )
    system.machine.run("dnf install -y base")


def _run_life_cycle(
    system: System, current: Sequence[Path], later: Sequence[Path], settings: Path, barrier: threading.Barrier
) -> None:
    """The machines are upgraded at the same time. ``barrier`` keeps them in the cluster until all have finished."""
    _prepare(system, current, later)
    _install(system)
    node = system.machine.name
    shutil.copytree(settings, system.machine.machine.root / "root/shop")
    barrier.wait()
    system.sh(f"mkdir /etc/hasys/shop && cp -a shop/{node} shop/client /etc/hasys/shop")
    system.sh(f"hasys install --config /etc/hasys/shop/{node}/node.yaml --start")
    until(lambda: not system.machine.run("hasys apply -f group.yaml", check=False).status, TIMEOUT_SECONDS, "a leader")
    application = system.wait_for_application()
    barrier.wait()

    before, directory = system.hasys_processes(), system.sh(LIST_VERSIONS).strip()
    assert system.sh(system.install_command("later")).count("store restarted") == 1
    assert not system.hasys_processes() & before
    assert system.wait_for_application() == application, system.sh("journalctl -q -o short-precise -u 'hasys*'")
    is_used = not system.machine.run(f"pgrep -f '^{directory}/'", check=False).status
    assert is_used or directory not in system.sh(f"systemctl start hasys-prune && {LIST_VERSIONS}").split()

    _refuse_removal(system, application)
    barrier.wait()
    _remove(system)


def _install(system: System) -> None:
    system.sh(system.install_command("current"))
    system.machine.run(TRUST_COMPANY_CA)
    assert system.sh(f"{PYTHON} -I check.py").split() == system.sh(LIST_VERSIONS).split() * 2
    if system.manager == "dnf":
        system.machine.run(USE_RED_HAT_CA_LAYOUT)
        system.sh(f"{PYTHON} -I check.py")
    else:
        assert not system.sh("dpkg --verify hasys")


def _refuse_removal(system: System, application: str) -> None:
    """Check that a member keeps its program if the package cannot stop it."""
    module = system.sh(f"{PYTHON} -I -c 'import hasys.cli.commands.renew as m; print(m.__file__)'").strip()
    system.sh(f"mv {module} .")
    before = system.hasys_processes()
    if system.manager == "apt-get":
        output = system.sh("apt-get remove -y 'hasys*'", status=100)
    else:
        output = system.sh("dnf remove --noautoremove -y 'hasys*'", status=1)
    assert "cannot stop the node" in output
    system.sh(f"mv renew.py {module}")
    assert system.hasys_processes() == before
    assert system.wait_for_application() == application
    if system.manager == "dnf":
        system.sh("dnf check")


def _remove(system: System) -> None:
    system.sh(f"{system.manager} remove -y 'hasys*'")
    system.sh("journalctl --no-pager -q -u 'hasys-shop-m?.service'")
    system.sh("pgrep -af '[-]m hasys|^sleep 987654'", status=1)
    system.sh(f"test -e /etc/hasys/shop/{system.machine.name}/node.yaml")
    if system.manager == "apt-get":
        system.sh("apt-get purge -y 'hasys*'")
    assert system.sh(FIND_REMAINS).split() == ([] if system.manager == "apt-get" else ["/etc/hasys"])
