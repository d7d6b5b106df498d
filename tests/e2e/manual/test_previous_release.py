"""Upgrade a pair from the package of 0.6.0, which runs on Debian's Python, while a client writes.

The pair has a replicated directory with a scheduled job and backups, PostgreSQL and the web manager.
"""

import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.lab.shell import until
from tests.e2e.install.bare_machine import COMMAND_TIMEOUT_SECONDS, ROOT_SHELL, BareMachine
from tests.e2e.manual.later_build import previous_package
from tests.e2e.manual.pair import NODES, create_pair
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

GROUPS = ("app", "db")
HOME = "/usr/lib/hasys"
INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -y --allow-downgrades"
PROCESSES = "pgrep -af '[-]m hasys (store|guard|agent) run'"
PSQL = "PGPASSWORD=secret PGCONNECT_TIMEOUT=5 timeout 60 psql -h 192.0.2.120 -U postgres -Atqc"
CURL = "curl --silent --fail --max-time 60"
CREATE_SERVICES = r"""
set -e
cat >/srv/app/ledger.py <<'END'
import http.server, os

class Ledger(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        with open("ledger", "a") as file:
            print("", self.path[1:], file=file, flush=True)
            os.fsync(file.fileno())
        self.send_response(204)
        self.end_headers()

http.server.HTTPServer(("", 8080), Ledger).serve_forever()
END
cat >/etc/systemd/system/ledger.service <<'END'
[Service]
WorkingDirectory=/srv/app
ExecStart=/usr/bin/python3 /srv/app/ledger.py
END
echo '* * * * * root hostname >>/srv/app/ticks' >/etc/cron.d/ledger
systemctl start ledger
cd /
runuser -u postgres -- psql -c "alter role postgres password 'secret'; create table t (n int primary key)"
cd
echo 'correct horse battery staple' >passphrase
{ cat .ssh/id_ed25519; echo "HOST_KEY=$(ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub | cut -d' ' -f2)"; } >secret
"""
SETUP = (
    "hasys protect ledger --group app --address 192.0.2.100 --path /srv/app --path /etc/cron.d/ledger --proof none -y",
    "hasys protect --module postgresql --group db --set address=192.0.2.120/24 --yes",
    "hasys data backup app --repository sftp:root@192.0.2.14:app --passphrase-file passphrase --secret-file secret -y",
    "hasys manager install --start --ceiling admin --yes",
)


class Client:
    """Writes consecutive numbers to the directory and to the database, and remembers which were acknowledged."""

    def __init__(self, machine: BareMachine) -> None:
        self._machine = machine
        self._attempts = 0
        self.acknowledged: dict[str, set[int]] = {group: set() for group in GROUPS}

    def write(self) -> bool:
        self._attempts = number = self._attempts + 1
        commands = f"{CURL} -X POST http://192.0.2.100:8080/{number}", f"{PSQL} 'insert into t values ({number})'"
        for group, command in zip(GROUPS, commands, strict=True):
            if self._machine.run(command, check=False).status == 0:
                self.acknowledged[group].add(number)
        return all(number in numbers for numbers in self.acknowledged.values())

    def assert_complete(self) -> None:
        until(self.write, 2 * WAIT_SECONDS, "both groups to accept a write", every=1)
        commands = f"{CURL} http://192.0.2.100:8080/ledger", f"{PSQL} 'select n from t'"
        for group, command in zip(GROUPS, commands, strict=True):
            assert not self.acknowledged[group] - set(map(int, self._machine.run(command).output.split()))
            print(
                f"{group} has all {len(self.acknowledged[group])} acknowledged writes of {self._attempts}", flush=True
            )

    @contextmanager
    def keep_writing(self) -> Iterator[list[bool]]:
        """Write in the background, and yield the outcomes. At the end, every acknowledged write must be there."""
        done, outcomes = threading.Event(), []

        def repeat() -> None:
            while not done.wait(0.5):
                outcomes.append(self.write())

        with ThreadPoolExecutor() as pool:
            writes = pool.submit(repeat)
            try:
                yield outcomes
            finally:
                done.set()
            writes.result()
        self.assert_complete()


def sh(servers: Servers, name: str, command: str) -> str:
    output = servers[name].run(command).output
    print(f"{name}# {command}\n{output}", flush=True)
    return output


def settle(servers: Servers, name: str = "n1") -> None:
    for group in GROUPS:
        servers.wait_redundant(group, name)


def copy_packages(servers: Servers, *names: str) -> None:
    for name in names:
        shutil.copy(servers.images.package, servers[name].machine.root / "root/new.deb")
        shutil.copy(previous_package(), servers[name].machine.root / "root/old.deb")


def assert_upgraded(servers: Servers, name: str) -> None:
    processes = sh(servers, name, PROCESSES).splitlines()
    assert len(processes) == 3
    assert all(f" {HOME}/versions/" in line and "/legacy/" not in line for line in processes)


def assert_works(servers: Servers, client: Client) -> None:
    """Check the level, the job, a backup, the manager, and that no file names the directory of a version."""
    settle(servers)
    servers.wait_success("n1", f"hasys config get cluster -o yaml | grep 'level: {LEVEL}'")
    active = servers.wait_redundant("app")["active"]
    ticks = int(sh(servers, active, "wc -l </srv/app/ticks"))
    servers.wait_success(active, f"tail -n +{ticks + 1} /srv/app/ticks | grep {active}")
    sh(servers, "n1", "hasys data backup app && hasys data backups app")
    servers.wait_success("n1", f"{CURL} --insecure https://127.0.0.1:7443/ | grep 'id=.page'")
    assert "/legacy/" not in sh(servers, "n1", f"pgrep -af '^{HOME}/versions/.* manager run'")
    for name in NODES:
        search = f"grep -rIls {HOME}/versions/ /etc /run/systemd/system /run/udev /var/spool"
        assert not servers[name].run(search, check=False).output
    assert "DataQuarantined" not in sh(servers, "n1", "hasys events --limit 500")
    client.assert_complete()


@pytest.fixture
def previous(servers: Servers) -> Servers:
    """Return the lab, in which each machine boots with 0.6.0."""
    servers.images = servers.images.with_installed(previous_package())
    return servers


@pytest.fixture
def client(previous: Servers) -> Client:
    # The upgrade of one machine takes CPU time and disk time from the other.
    create_pair(previous, ["postgresql"], ["/srv/app"], profile="wan")
    previous.boot("n3", software=["postgresql-client-15"], installed=False)
    copy_packages(previous, *NODES)
    for name in NODES:
        previous.add_to_mirror(name, "restic")
    previous["n1"].run(CREATE_SERVICES)
    assert sh(previous, "n1", f"readlink {HOME}/bin/python").strip() == "/usr/bin/python3.11"
    for command in SETUP:
        sh(previous, "n1", command)
    settle(previous)
    return Client(previous["n3"])


@pytest.mark.timeout(3600)
def test_upgrade_and_rollback_fail_no_write(servers: Servers, client: Client) -> None:
    with client.keep_writing() as outcomes:
        for package in ("new", "old", "new"):
            assert "agent restarted" in sh(servers, "n2", f"{INSTALL} ./{package}.deb")
            settle(servers)
        assert_upgraded(servers, "n2")

        # If the cluster is not healthy, the processes of 0.6.0 continue beside the new files for a long time.
        before = sh(servers, "n1", PROCESSES)
        sh(servers, "n1", f"dpkg --unpack new.deb && {HOME}/package activate && hasys data backup app")
        sh(servers, "n1", f"{HOME}/bin/python -m hasys.node.installation.versions prune")
        late_import = (
            f"import sys; sys.path += ['{HOME}/lib/all', '{HOME}/lib/python3.11/site-packages']; import asyncpg"
        )
        sh(servers, "n1", f'/usr/bin/python3 -c "{late_import}, hasys.features.backups.agent.wiring"')
        assert sh(servers, "n1", PROCESSES) == before
        sh(servers, "n1", "dpkg --configure hasys")
        assert_upgraded(servers, "n1")
    assert set(outcomes) == {True}
    assert_works(servers, client)

    with client.keep_writing():  # The worker of a directory keeps its version for as long as its node runs the group.
        for name in NODES:
            sh(servers, name, f"systemctl restart hasys-shop-{name}")
            settle(servers)
    for name in NODES:
        sh(servers, name, "systemctl is-active hasys-prune.timer && systemctl start hasys-prune")
        assert len(sh(servers, name, f"test ! -e {HOME}/lib && ls {HOME}/versions").split()) == 1
        assert not sh(servers, name, "dpkg --verify hasys")


@pytest.mark.timeout(3600)
def test_power_loss_during_the_upgrade_loses_no_write(servers: Servers, client: Client) -> None:
    with client.keep_writing():
        sh(servers, "n2", "dpkg --unpack new.deb")  # This deletes the files of 0.6.0.
        servers["n2"].power_off()
        servers["n2"].power_on()
        settle(servers)
        assert sh(servers, "n2", "hasys --version").strip() == "hasys 0.6.0"
        sh(servers, "n2", "dpkg -i new.deb")
        assert_upgraded(servers, "n2")
        settle(servers)

        servers["n1"].machine.spawn(*ROOT_SHELL, f"{INSTALL} /root/new.deb >/root/log 2>&1 </dev/null")
        has_new_store = f"pgrep -f '^{HOME}/versions/.* store run'"
        until(
            lambda: not servers["n1"].run(has_new_store, check=False).status, COMMAND_TIMEOUT_SECONDS, "n1", every=0.5
        )
        servers["n1"].power_off()
    with client.keep_writing():
        servers["n1"].power_on()
        settle(servers, "n2")
        sh(servers, "n1", "dpkg --configure -a")
        assert_upgraded(servers, "n1")
    assert_works(servers, client)


def test_running_cluster_below_the_floor_is_refused(previous: Servers) -> None:
    previous.boot("n1")
    copy_packages(previous, "n1")
    source, machine = f"{HOME}/lib/all/hasys", previous["n1"]
    machine.run(f"sed -i 's/^LEVEL = .*/LEVEL = 34/' {source}/api/schema/max_supported_cluster_level.py")
    sh(previous, "n1", "hasys init --cluster shop --node n1=192.0.2.11 --profile wan")
    previous.wait_success("n1", "hasys config get cluster -o yaml | grep 'level: 34'")
    before = machine.run(PROCESSES).output
    for version, reason in (("0.6.0", "cluster shop is at level 34"), ("0.5.0", "this machine runs version 0.5.0")):
        machine.run(f"""sed -i 's/^__version__ = .*/__version__ = "{version}"/' {source}/__init__.py""")
        result = machine.run(f"{INSTALL} ./new.deb", check=False)
        assert result.status
        assert reason in result.output
        assert "Upgrade every member to 0.6.0 first" in result.output
        machine.run(f"test -L {HOME}/bin/python && test ! -e {HOME}/versions && test ! -e {HOME}/runtime")
        assert machine.run(PROCESSES).output == before

    sh(previous, "n1", f"systemctl stop hasys-shop-n1 && {INSTALL} ./new.deb && systemctl start hasys-shop-n1")
    previous.wait_success("n1", f"hasys config get cluster -o yaml | grep 'level: {LEVEL}'")
