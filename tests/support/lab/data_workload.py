"""A database and a replicated directory whose clients record each acknowledged write."""

from hasys.lab import database
from hasys.lab.shell import until
from tests.support.lab import replicated_directory
from tests.support.lab.instrumented import Cluster
from tests.support.lab.old_version import (
    STEP_TIMEOUT_SECONDS,
    UpgradableCluster,
)

GROUPS = ("db", "shop")
DATABASE_ADDRESS = "10.77.0.101"
ACCESS_MANIFEST = (
    "apiVersion: hasys/v1\nkind: Access\nmetadata: {name: kim}\nspec: {person: kim, role: Administrator}\n"
)

# Both clients print each acknowledged number. They are slow, to leave CPU time for tests that run in parallel.
DIRECTORY_CLIENT = f"""
import itertools, socket, time
for number in itertools.count(1):
    time.sleep(0.05)
    try:
        server = socket.create_connection(("{replicated_directory.VIP}", 7000), 2)
        with server, server.makefile("rwb", 0) as stream:
            stream.write(b"%d\\n" % number)
            if int(stream.readline()) == number:
                print(number, flush=True)
    except (OSError, ValueError):
        pass
"""
DATABASE_CLIENT = 'n=0; while sleep 0.1; do n=$((n + 1)); timeout 5 "$@" "insert into t values ($n)" && echo $n; done'


class Workload:
    """A PostgreSQL in group ``db`` and a replicated directory in group ``shop``, each with a client that writes."""

    def __init__(self, cluster: Cluster) -> None:
        is_old = isinstance(cluster, UpgradableCluster)
        command_line, apply = (
            (cluster.old_command, cluster.apply_as_old) if is_old else (cluster.command, cluster.apply)
        )
        self.cluster, self._lab = cluster, cluster.lab
        data, first = self._lab.record.data, cluster.machine("n1")
        data.chmod(0o711)  # The postgres user must reach its directory.
        replicated_directory.mount_node_disks(cluster)
        for name in cluster.nodes:
            database.install(cluster.machine(name))
        cluster.wait_ready(STEP_TIMEOUT_SECONDS)
        new = command_line("new", "postgresql", "--address", f"{DATABASE_ADDRESS}/24", "--save-to", f"{data}/db.yaml")
        first.run("env", f"HOME={first.disk}", *new, timeout=STEP_TIMEOUT_SECONDS)
        apply(
            f"{(data / 'db.yaml').read_text()}\n"
            f"{replicated_directory.manifest(exclude=['local'])}---\n{ACCESS_MANIFEST}"
        )
        self.settle()
        connection = f"host={DATABASE_ADDRESS} user=postgres connect_timeout=2 passfile={first.disk}/.pgpass"
        self._psql = (str(database.PROGRAMS / database.version() / "bin/psql"), "-qXtA", connection, "-c")
        self._lab.client.run(*self._psql, "create table t (n int primary key)")
        clients = {"db": ("sh", "-c", DATABASE_CLIENT, "sh", *self._psql), "shop": ("python3", "-c", DIRECTORY_CLIENT)}
        for group, command in clients.items():
            with (data / f"{group}.acknowledged").open("wb") as output:
                self._lab.client.spawn(*command, output=output.fileno())

    def acknowledged(self, group: str) -> set[int]:
        complete_lines = (self._lab.record.data / f"{group}.acknowledged").read_text().split("\n")[:-1]
        return set(map(int, complete_lines))

    def _stored(self, group: str, active: str) -> set[int]:
        if group == "db":
            return set(map(int, self._lab.client.run(*self._psql, "select n from t").split()))
        return set(map(int, self.cluster.machine(active).run("cat", f"{replicated_directory.PATH}/journal").split()))

    def settle(self) -> None:
        """Wait until every member is ready and both groups could fail over."""
        for group in GROUPS:
            self.cluster.wait_settled(group, timeout=STEP_TIMEOUT_SECONDS)

    def check(self, active: str) -> None:
        """Assert that both groups accept writes on this node, and that they have every acknowledged write."""
        for group in GROUPS:
            self.check_group(group, active)

    def check_group(self, group: str, active: str) -> None:
        """Assert that a group accepts writes on this node, and that it has every acknowledged write."""
        self.cluster.wait_running(group, active, STEP_TIMEOUT_SECONDS)
        acknowledged = self.wait_for_new_writes(group)
        assert acknowledged - self._stored(group, active) == set(), f"{group} on {active} lost these writes"

    def wait_for_new_writes(self, group: str) -> set[int]:
        before = len(self.acknowledged(group))
        until(
            lambda: len(self.acknowledged(group)) > before + 3,
            STEP_TIMEOUT_SECONDS,
            f"{group} to accept writes",
            every=0.1,
        )
        return self.acknowledged(group)

    def switchover(self, to: str) -> None:
        for group in GROUPS:
            self.cluster.hasys("switchover", group, "--to", to, timeout=STEP_TIMEOUT_SECONDS)
        self.check(to)
        self.settle()

    def fail_over(self, lost: str, survivor: str) -> None:
        self._lab.power_off(lost)
        self.check(survivor)
