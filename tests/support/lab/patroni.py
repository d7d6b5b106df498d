"""Debian's Patroni and etcd as systemd units, on lab machines that also run a hasys cluster, behind HAProxy."""

import itertools
import json
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from hasys.lab import booted, database
from hasys.lab.cluster import group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.support.lab import adoption
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster

GROUP = f"{database.version()}-main"
TIMEOUT_SECONDS = 120.0
PROXY_PORT = 5000
_HAPROXY = """\
defaults
    mode tcp
    retries 2
    timeout client 30m
    timeout connect 4s
    timeout server 30m
    timeout check 5s
listen database
    bind 127.0.0.1:5000
    option httpchk
    http-check expect status 200
    default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions
"""
"""The settings of the haproxy.cfg that comes with Patroni."""
_REMOVE_UNUSED = """
rm -rf /etc/postgresql/* /var/lib/postgresql/*
find /run/targets -maxdepth 1 ! -type d ! -name '*.target' ! -name 'p[ao][ts]*' ! -name 'vip-manager*' -delete
find /usr/lib/systemd/system-generators -type f ! -name 'postgresql*' -delete
"""
"""Removes the machine's view of the host's database, and the units that would slow down every reload of systemd."""
_CERTIFICATE = "/etc/patroni/api.pem"
_CREATE_CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=api -keyout - -out - "
    "-addext subjectAltName=IP:10.77.0.1,IP:10.77.0.2,IP:10.77.0.3"
)
"""Prints a key and a certificate that all members share, so that they trust each other."""


@dataclass(frozen=True, slots=True)
class Setup:
    """How Patroni is installed."""

    nodes: tuple[str, ...] = ("n1", "n2")
    is_debian: bool = True
    """Whether pg_createconfig_patroni writes the configuration.

    Otherwise the data directory contains the settings and the socket, the members are not named like their nodes, and
    the REST API has TLS and a password.
    """
    is_synchronous: bool = True
    is_strict: bool = False
    listens_on_all: bool = True
    has_vip_manager: bool = False
    allows_logical_slots: bool = False
    ttl: int = 8
    policy: str = ""
    remote: str = ""
    """The name of a node at another site, which does not run Patroni."""


class Writer:
    """The log of a client that writes over one session (:mod:`tests.support.lab.patroni_client`)."""

    def __init__(self, patroni: PatroniLab, table: str, target: str, *, watches: bool) -> None:
        self._patroni, self._table = patroni, table
        self._log = patroni.lab.record.data / f"{table}.log"
        self._log.touch()
        patroni.query(patroni.primary(), f"create table {table} (n int primary key)")
        servers = [machine.address() for machine in patroni.machines.values()] if watches else []
        script = str(Path(__file__).with_name("patroni_client.py"))
        patroni.lab.client.spawn(sys.executable, "-P", script, str(self._log), table, target, *servers)
        self.wait_for_commit()

    def events(self, kind: str, since: float = 0.0) -> list[list[str]]:
        rows = (line.split() for line in self._log.read_text().split("\n")[:-1])
        return [row[1:] for row in rows if row[0] == kind and float(row[1]) >= since]

    def wait_for_commit(self) -> None:
        now = time.monotonic()
        until(lambda: len(self.events("commit", now)) > 1, TIMEOUT_SECONDS, "the client to commit", every=0.1)

    def longest_gap(self, since: float) -> float:
        """Return the longest time between two commits since ``since``, which includes the client's pause of 10 ms."""
        self.wait_for_commit()
        times = [since, *(float(row[0]) for row in self.events("commit", since))]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def assert_undisturbed(self, since: float) -> None:
        """Assert that the session has stayed open and, in a synchronous cluster, that every commit waited."""
        self.wait_for_commit()
        assert self.events("closed", since) == []
        if self._patroni.setup.is_synchronous:
            assert [row for row in self.events("commit", since) if row[2] == "0"] == []

    def assert_nothing_lost(self) -> None:
        assert self.events("two-primaries") == []
        acknowledged = {row[1] for row in self.events("commit")}
        stored = self._patroni.query(self._patroni.primary(), f"select n from {self._table}").split()
        assert acknowledged - set(stored) == set()


class PatroniLab:
    """A hasys cluster without groups, whose nodes also form a Patroni cluster. Its etcd has a machine of its own."""

    writer: Writer

    def __init__(self, cluster: Cluster, setup: Setup) -> None:
        self.cluster, self.lab, self.setup = cluster, cluster.lab, setup
        self.machines = {name: cluster.machine(name) for name in setup.nodes}
        version = database.version()
        self.unit = f"patroni@{GROUP}.service" if setup.is_debian else "patroni.service"
        self.config = f"/etc/patroni/{GROUP}.yml" if setup.is_debian else "/etc/patroni/config.yml"
        self.data = f"/var/lib/postgresql/{version}/main" if setup.is_debian else "/var/lib/postgresql/data"
        self.config_dir = f"/etc/postgresql/{version}/main" if setup.is_debian else self.data
        self._certificate = "" if setup.is_debian else self.lab.client.run(*_CREATE_CERTIFICATE.split())
        self.etcd = booted.bare(self.lab, "etcd", 9, whole=True)

    def member_name(self, node: str) -> str:
        return node if self.setup.is_debian else f"Postgresql-{node[1:]}"

    # ------------------------------------------------------------ installation
    def start(self) -> None:
        """Start everything, and wait until a client writes through HAProxy."""
        urls = (
            f"ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nETCD_ADVERTISE_CLIENT_URLS=http://{self.etcd.address()}:2379"
        )
        self.etcd.run("tee", "/etc/default/etcd", feed=f"{urls}\nETCD_ENABLE_V2=true\nETCD_LOG_LEVEL=error\n")
        self.etcd.run("sh", "-ec", "rm -rf /var/lib/etcd/default; systemctl enable --now etcd", timeout=TIMEOUT_SECONDS)
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, self.machines.values()))
        first, *others = self.machines.values()
        first.run("systemctl", "enable", "--now", self.unit)
        until(lambda: self.check(first.name, "/primary") == 200, TIMEOUT_SECONDS, "Patroni to have a leader", every=0.3)
        for machine in others:
            machine.run("systemctl", "enable", "--now", self.unit)
        self._start_haproxy()
        for machine in self.machines.values() if self.setup.has_vip_manager else ():
            machine.run("systemctl", "enable", "--now", f"vip-manager@{GROUP}")
        self.wait_managed_by_patroni()
        self.writer = Writer(self, "rows", f"127.0.0.1:{PROXY_PORT}", watches=True)

    def _install(self, machine: Machine) -> None:
        version, store = database.version(), f"{self.etcd.address()}:2379"
        machine.run("sh", "-ec", _REMOVE_UNUSED)
        booted.disk_at(machine, "/var/lib/postgresql")
        machine.run("tee", "/etc/patroni/dcs.yml", feed=f"etcd:\n  host: {store}\n")
        options = [f"--hostip={machine.address()}", "--network=10.77.0.0/24", "--port=5432"]
        machine.run("pg_createconfig_patroni", *options, version, "main")
        config = yaml.safe_load(machine.run("cat", f"/etc/patroni/{GROUP}.yml"))
        dynamic = config["bootstrap"]["dcs"]
        dynamic |= {"ttl": self.setup.ttl, "loop_wait": 1, "retry_timeout": (self.setup.ttl - 1) // 2}
        dynamic |= {"synchronous_mode": self.setup.is_synchronous, "synchronous_mode_strict": self.setup.is_strict}
        dynamic["postgresql"]["pg_hba"].append("host all all 10.77.0.0/24 trust")
        dynamic["postgresql"]["parameters"] = {"max_connections": 57, "shared_buffers": "16MB", "work_mem": "7MB"}
        if self.setup.allows_logical_slots:
            dynamic["postgresql"]["parameters"]["wal_level"] = "logical"
        if not self.setup.listens_on_all:
            config["postgresql"]["listen"] = f"{machine.address()}:5432"
        if not self.setup.is_debian:
            self._use_upstream_layout(machine, config)
        machine.run("tee", self.config, feed=yaml.safe_dump(config))
        if self.setup.has_vip_manager:
            variables = {
                "IP": VIP, "NETMASK": 24, "INTERFACE": "eth0", "TRIGGER_VALUE": machine.name, "DCS_TYPE": "etcd",
                "TRIGGER_KEY": f"/postgresql-common/{GROUP}/leader", "DCS_ENDPOINTS": f"http://{store}",
            }  # fmt: skip
            text = "".join(f'VIP_{name}="{value}"\n' for name, value in variables.items())
            machine.run("tee", f"/etc/patroni/{GROUP}.vip", feed=text)
            # vip-manager leaves its address when it stops, so its maintainers suggest this command.
            drop_in = machine.disk / f"systemd/system/vip-manager@{GROUP}.service.d/release.conf"
            drop_in.parent.mkdir()
            drop_in.write_text(f"[Service]\nExecStopPost=-ip address del {VIP}/24 dev eth0\n")

    def _use_upstream_layout(self, machine: Machine, config: dict[str, Any]) -> None:
        machine.run("tee", _CERTIFICATE, feed=self._certificate)
        config["restapi"]["cafile"] = _CERTIFICATE
        config["name"], config["etcd3"] = self.member_name(machine.name), config.pop("etcd")
        config["restapi"] |= {"certfile": _CERTIFICATE, "authentication": {"username": "admin", "password": "secret"}}
        config["postgresql"]["authentication"]["superuser"]["password"] = "secret"
        config["ctl"] = {"insecure": True}
        config["bootstrap"] = {"dcs": config["bootstrap"]["dcs"], "initdb": ["no-sync"]}
        for key in ("config_dir", "create_replica_method", "pg_clonecluster"):
            del config["postgresql"][key]
        config["postgresql"] |= {"data_dir": self.data, "parameters": {"unix_socket_directories": "."}}

    def _start_haproxy(self) -> None:
        tls = "" if self.setup.is_debian else " check-ssl verify none"
        servers = (
            f"    server {n} {m.address()}:5432 maxconn 100 check port 8008{tls}\n" for n, m in self.machines.items()
        )
        file = self.lab.record.data / "haproxy.cfg"
        file.write_text(_HAPROXY + "".join(servers))
        self.lab.client.spawn("haproxy", "-f", str(file))

    # ------------------------------------------------------------ observation
    def request(self, node: str, path: str, method: str = "GET") -> tuple[int, str]:
        """Return the status and the body of a request to a node's port 8008. The status is 0 without a response."""
        url = f"{'http' if self.setup.is_debian else 'https'}://{self.machines[node].address()}:8008{path}"
        options = ["--head"] if method == "HEAD" else ["-X", method]
        try:
            body, _, status = self.lab.client.run(
                "curl", "-skm3", "--noproxy", "*", "-w", "\n%{http_code}", *options, url
            ).rpartition("\n")
        except LabError:
            return 0, ""
        return int(status), body

    def check(self, node: str, path: str, method: str = "GET") -> int:
        return self.request(node, path, method)[0]

    def query(self, node: str, sql: str) -> str:
        target = f"host={self.machines[node].address()} user=postgres connect_timeout=3 sslmode=disable"
        return self.lab.client.run(
            str(database.PROGRAMS / database.version() / "bin/psql"), "-qXtA", target, "-c", sql
        ).strip()

    def primary(self) -> str:
        def find() -> str | None:
            for name, machine in self.machines.items():
                with suppress(LabError):
                    if machine.on and self.query(name, "select pg_is_in_recovery()") == "f":
                        return name
            return None

        return until(find, TIMEOUT_SECONDS, "a primary", every=0.2)

    def postmasters(self) -> dict[str, str]:
        """Return the process ID and the start time of each server."""
        sql = "select split_part(pg_read_file('postmaster.pid'), e'\\n', 1), pg_postmaster_start_time()"
        return {name: self.query(name, sql) for name in self.machines}

    def is_fenceable(self, node: str) -> bool:
        """Return whether the server's processes are in a cgroup of hasys. Assert that it has all of them or none."""
        script = f"p=$(head -1 {self.data}/postmaster.pid); for p in $p $(pgrep -P $p); do cat /proc/$p/cgroup; done; :"
        paths = [line for line in self.machines[node].run("sh", "-c", script).splitlines() if line.startswith("0::")]
        [is_inside] = {"/hasys." in path for path in paths}
        return is_inside

    def is_patroni_running(self, node: str) -> bool:
        return (
            self.machines[node].run("systemctl", "show", "--value", "-p", "ActiveState", self.unit).strip() == "active"
        )

    def patroni_view(self) -> dict[str, Any]:
        """Return Patroni's view of its cluster, or nothing if no member runs."""
        for name, machine in self.machines.items():
            if machine.on and (response := self.request(name, "/cluster"))[0] == 200:
                view: dict[str, Any] = json.loads(response[1])
                return view
        return {}

    def _streaming_roles(self) -> list[str]:
        sql = "select usename from pg_stat_replication where state = 'streaming'"
        return self.query(self.primary(), sql).split()

    def wait_managed_by_patroni(self) -> None:
        """Wait until Patroni could fail over, and assert that hasys has released the servers."""

        def is_ready() -> bool:
            view = self.patroni_view()
            roles = [member["role"] for member in view.get("members", ()) if member["state"] == "running"]
            return (
                not view.get("pause")
                and len(roles) == len(self.machines)
                and "leader" in roles
                and ("sync_standby" in roles or not self.setup.is_synchronous)
                and self._streaming_roles() == ["replicator"] * (len(roles) - 1)
            )

        until(is_ready, TIMEOUT_SECONDS, "Patroni to manage every member", every=0.3)
        assert not any(map(self.is_fenceable, self.machines))

    def wait_managed_by_hasys(self) -> None:
        """Wait until hasys could fail over, and assert that Patroni is off."""
        if self.setup.policy == "safe":  # A group is never redundant under this policy.
            self.cluster.wait(lambda s: "Standby" in group_of(s, GROUP)["nodes"].values(), TIMEOUT_SECONDS, "a Standby")
            self.cluster.wait_running(GROUP, timeout=TIMEOUT_SECONDS)
        else:
            self.cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
        standbys = ["hasys"] * (len(self.machines) - 1)
        until(lambda: self._streaming_roles() == standbys, TIMEOUT_SECONDS, "every standby to follow hasys", every=0.3)
        assert all(map(self.is_fenceable, self.machines))
        assert not any(map(self.is_patroni_running, self.machines))

    # ------------------------------------------------------------ commands
    def adopt(self) -> str:
        output = adoption.adopt(self.cluster, "n1", "patroni")
        self.wait_managed_by_hasys()
        return output

    def revert(self) -> None:
        adoption.adopt(self.cluster, "n1", "patroni", "--undo")
        self.wait_managed_by_patroni()
        self.assert_no_trace_of_hasys()

    def assert_no_trace_of_hasys(self) -> None:
        primary = self.primary()
        sql = (
            "select slot_name from pg_replication_slots where slot_name like 'hasys%' union all "
            "select name from pg_settings where (sourcefile ~ 'hasys|auto.conf' or pending_restart) "
            # These keep their state until a restart of a promoted server. Patroni ignores them too.
            "and name not like 'recovery_target%'"
        )
        for name, machine in self.machines.items():
            with suppress(TimeoutError):
                until(lambda name=name: not self.query(name, sql), 10, "a reload")  # type: ignore[misc]
            assert self.query(name, sql) == ""
            assert (
                machine.run(
                    "find", "/etc/postgresql", "/var/lib/postgresql", "/etc/systemd", "-name", "*hasys[.-][ack]*"
                )
                == ""
            )
            assert "hasys" not in machine.run("sh", "-c", f"cat {self.config_dir}/*.conf; ls {self.data}/..")
            assert ("standby.signal" in machine.run("ls", self.data)) == (name != primary)
        assert self.query(primary, "select rolname from pg_roles where rolname = 'hasys'") == ""

    def patronictl(self, *arguments: str) -> str:
        return self.machines["n1"].run("patronictl", "-c", self.config, *arguments, timeout=TIMEOUT_SECONDS)


@contextmanager
def patroni_lab(setup: Setup | None = None) -> Iterator[PatroniLab]:
    """Yield a lab in which Patroni runs the database."""
    setup = setup or Setup()
    programs = ("patroni", "etcd", "haproxy", *(["vip-manager"] if setup.has_vip_manager else []))
    if not (database.version() and all(map(shutil.which, programs))):
        pytest.skip(f"needs PostgreSQL, {', '.join(programs)}: make adoption")
    with lab_or_skip() as lab:
        lab.record.data.chmod(0o711)  # The user postgres must be able to traverse it.
        cluster = adoption.create_cluster(lab, setup.nodes, setup.policy, setup.remote)
        with skip_without_systemd():
            booted.start(cluster, whole=True)
            patroni = PatroniLab(cluster, setup)
        patroni.start()
        cluster.wait_ready()
        yield patroni
