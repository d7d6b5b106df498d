"""Install, upgrade and remove the packages with apt and dnf, on machines that each run a group.

Debian 11 stands in for the distributions that need hasys-python, and Debian 12 for those that do not. The machines form
one cluster, because the only voter of a cluster is not restarted by an upgrade.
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
from tests.e2e.install import doc_commands, root_filesystems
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
FIND_REMAINS = "find /etc /usr /var/lib /run -name '*hasys*' -prune -not -path '/var/lib/dpkg/*'"


@dataclass(frozen=True, slots=True)
class System:
    """A booted machine whose home directory has the packages in ``current`` and their next versions in ``later``."""

    machine: BareMachine
    manager: str
    needs_private_python: bool

    def sh(self, command: str, *, status: int = 0) -> str:
        result = self.machine.run(command, check=False)
        print(f"{self.machine.name}# {command}\n{result.output}", flush=True)
        assert result.status == status
        return result.output

    def install_command(self, directory: str, name: str) -> str:
        pattern = f"{name}_*.deb" if self.manager == "apt-get" else f"{name}-[0-9]*.rpm"
        return f"{self.manager} install -y ./{directory}/{pattern}"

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


@pytest.fixture(scope="module")
def debs(packages: Sequence[Path]) -> Sequence[Path]:
    """Return the .deb of hasys and that of hasys-python."""
    private_python = packages[0].with_name(packages[0].name.replace("hasys_", "hasys-python_"))
    if not private_python.exists():
        pytest.skip("hasys-python was not built: install micromamba, then run make package-test")
    return packages[0], private_python


def _ensure_later_version(package: Path, manager: str) -> Path:
    """Return the package with a higher version, and as if hasys-python had another build of Python."""
    name, digest = package.name.partition("_")[0], hashlib.sha256(package.read_bytes()).hexdigest()[:12]
    cache = root_filesystems.CACHE_DIR / f"later-{manager}-{name}"
    directory, tree = cache / digest, cache / "tree"
    if not any(directory.glob("*")):
        shutil.rmtree(cache, ignore_errors=True)
        directory.mkdir(parents=True)
        run("dpkg-deb", "--extract", str(package), str(tree), timeout=TIMEOUT_SECONDS)
        if name == python.NAME:
            (tree / python.INSTALL_DIR / "build-id").write_text("later\n")
            shutil.rmtree(tree / "usr/share/lintian")
        else:
            shutil.rmtree(tree / "etc/needrestart")
        builder = deb if manager == "apt-get" else rpm
        builder.build(name, tree, cache, LATER, directory, compress=False)
    return next(directory.iterdir())


@pytest.fixture(scope="module")
def life_cycles(debs: Sequence[Path]) -> Iterator[Mapping[str, Future[None]]]:
    """Start the life cycle of each system, on the machines of one lab."""
    with lab_or_skip() as lab, ThreadPoolExecutor(len(SYSTEMS)) as pool:
        settings, barrier, started = lab.record.data / "shop", threading.Barrier(len(SYSTEMS)), {}
        nodes = [f"--node=m{host}=192.0.2.{10 + host}" for host in range(1, len(SYSTEMS) + 1)]
        run(*hasys_command(), "init", "--cluster=shop", "--profile=wan", f"--save-to={settings}", *nodes)
        for host, name in enumerate(SYSTEMS, 1):
            manager, _, suite = name.rpartition("-")
            needed = debs if suite == "bullseye" else debs[:1]
            rootfs = root_filesystems.ensure_rootfs(suite, needed)
            later = [_ensure_later_version(package, manager) for package in needed]
            current = debs if manager == "apt-get" else [*debs[0].parent.glob(f"hasys*.{platform.machine()}.rpm")]
            machine = BareMachine(lab, f"m{host}", host, rootfs, f"192.0.2.{10 + host}/24")
            system = System(machine, manager, needs_private_python=suite == "bullseye")
            started[name] = pool.submit(_run_life_cycle, system, current, later, settings, barrier)
            started[name].add_done_callback(lambda future: future.exception() and barrier.abort())
        yield started


@pytest.mark.page("guides/install.md", "Systems without Python 3.11")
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
    """Install dnf and the base system. With Python 3.11, the repository also offers hasys-python."""
    repository = home / "repository"
    repository.mkdir()
    for name in stand_in_rpms.CAPABILITIES:
        if name != "python3.11" or not system.needs_private_python:
            stand_in_rpms.write(name, repository)
    if not system.needs_private_python:
        shutil.copy(next(home.glob("current/hasys-python-*")), repository)
    subprocess.run(["createrepo_c", "--quiet", "--no-database", repository], check=True)
    system.machine.run("apt-get install -y -qq --no-install-recommends dnf")
    system.machine.run(
        "mkdir -p /etc/yum.repos.d /etc/dnf/vars; echo 9 >/etc/dnf/vars/releasever;"
        r" printf '[local]\nname=local\nbaseurl=file:///root/repository\ngpgcheck=0\n' >/etc/yum.repos.d/local.repo"
    )
    system.machine.run("dnf install -y base python3")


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

    for name in ("hasys-python", "hasys") if system.needs_private_python else ("hasys",):
        before = system.hasys_processes()
        assert system.sh(system.install_command("later", name)).count("store restarted") == 1
        assert not system.hasys_processes() & before
        assert system.wait_for_application() == application, system.sh("journalctl -q -o short-precise -u 'hasys*'")

    _refuse_removal(system, application)
    barrier.wait()
    _remove(system)


def _install(system: System) -> None:
    command = system.install_command("current", "hasys")
    if system.needs_private_python:
        assert "hasys-python" in system.sh(command, status=100 if system.manager == "apt-get" else 1)
        command += " ./current/hasys-python-*.rpm"
    if system.manager == "apt-get":
        (documented,) = doc_commands.read_commands("docs/guides/install.md", "Systems without Python 3.11")
        command = f"cd current && {documented.text}"
    system.sh(command)
    system.machine.run(TRUST_COMPANY_CA)
    base = "/usr/lib/hasys-python" if system.needs_private_python else "/usr"
    assert system.sh(f"{PYTHON} -I check.py").split() == ["/usr/lib/hasys", base]
    if system.needs_private_python and system.manager == "dnf":
        system.machine.run(USE_RED_HAT_CA_LAYOUT)
        system.sh(f"{PYTHON} -I check.py")
    system.sh("test -e /usr/lib/hasys-python", status=0 if system.needs_private_python else 1)
    if system.manager == "apt-get":
        assert not system.sh("dpkg --verify hasys hasys-python")


def _refuse_removal(system: System, application: str) -> None:
    """Check that a member keeps its program and its Python if the package cannot stop it."""
    module = "/usr/lib/hasys/lib/all/hasys/cli/renew.py"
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
