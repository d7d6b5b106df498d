"""Test that the modules of the commercial databases reach a DR site. stand_ins/engine.py replaces each product."""

from collections.abc import Iterator
from contextlib import closing
from itertools import pairwise

import pytest

from hasys.lab import booted
from hasys.lab.disks import SharedDisk
from hasys.lab.shell import until
from tests.e2e.modules.stand_in_setup import HOME, ORACLE_SETUP, WAIT_SECONDS, run_on_nodes
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_SITE
from tests.support.messages import has_message

pytestmark = pytest.mark.timeout(900)
ENDPOINTS = {
    "tibero": ("10.77.0.101", 8629),
    "oracle": ("10.77.0.102", 1522),
    "sqlserver": ("10.77.0.103", 1433),
    "altibase": ("10.77.0.104", 20300),
}
SETUP = f"""{ORACLE_SETUP}
echo 'ORCL = (HOST=localhost)' >{HOME}/network/admin/tnsnames.ora
mkdir -p /etc/hasys
(umask 077; echo monpassword=s3cret >/etc/hasys/oracle.secret)
useradd -m -u 54322 tibero
useradd -m -u 54323 altibase
mkdir -p /home/tibero/tibero7 /home/altibase/altibase_home /srv/sqlserver /srv/redo
for name in oracle tibero altibase; do install -d -o $name /srv/$name; done
cd /usr/local/bin
cp "$0/engine.py" .
cat >start-engine <<'END'
#!/bin/sh
export ENGINE_DATA=$1 ENGINE_PORT=$2
setsid -f bash -c 'exec -a "$0" /usr/bin/python3' "$3" </usr/local/bin/engine.py >>$1/log 2>&1
for _ in $(seq 300); do ss -Hltn "sport = $2" | grep -q . && exit; sleep 0.2; done
cat $1/log; exit 1
END
echo 'start-engine /srv/tibero 8629 "tbsvr -SVR_SID tibero"' >tbboot
echo 'pkill -f ^tbsvr; true' >tbdown
echo 'case $1 in start) start-engine /srv/altibase 20300 altibase ;; stop) pkill -xf altibase; true ;; esac' >server
chmod 755 engine.py start-engine tbboot tbdown server
cat >/etc/systemd/system/mssql-server.service <<END
[Service]
Environment=ENGINE_DATA=/srv/sqlserver ENGINE_PORT=1433
ExecStart=/usr/bin/python3 /usr/local/bin/engine.py
END
systemctl daemon-reload
"""
CLIENT = """
import socket, sys, time
with open(sys.argv[3], "ab", buffering=0) as log:
    while True:
        time.sleep(0.1)
        try:
            with socket.create_connection((sys.argv[1], sys.argv[2]), 2) as connection:
                connection.sendall(b"commit\\n")
                log.write(connection.makefile("rb").readline())
        except OSError:
            pass
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab, skip_without_systemd():
        cluster = Cluster(lab, observers=("dr1",), options=("--site", f"dr1={REMOTE_SITE}"), profile="wan")
        booted.start(cluster, whole=True)
        for node in cluster.nodes:
            booted.disk_at(cluster.machine(node), "/srv")
        run_on_nodes(cluster, SETUP)
        cluster.wait_ready(WAIT_SECONDS)
        for name, (address, port) in ENDPOINTS.items():
            (lab.record.data / name).touch()
            lab.client.spawn("python3", "-c", CLIENT, address, str(port), str(lab.record.data / name))
        yield cluster


def run(cluster: Cluster, command: str, node: str = "n1") -> str:
    return cluster.machine(node).run(*cluster.command(*command.split()), timeout=2 * WAIT_SECONDS)


def protect(cluster: Cluster, name: str, options: str = "--set data=directory") -> None:
    settings = f"--set address={ENDPOINTS[name][0]}/24 --set folder=/srv/{name} --set cloud= {options}"
    run(cluster, f"protect --module {name} --group {name} {settings} --yes")


def commits(cluster: Cluster, name: str) -> list[int]:
    return list(map(int, (cluster.lab.record.data / name).read_text().split()))


def wait_for_commits(cluster: Cluster, *names: str) -> dict[str, list[int]]:
    """Wait until the databases commit. Return for each the numbers at which it continued after a loss of commits."""
    before = {name: len(commits(cluster, name)) for name in names}
    until(lambda: all(len(commits(cluster, name)) > before[name] + 20 for name in names), WAIT_SECONDS, "commits")
    return {name: [new for old, new in pairwise(commits(cluster, name)) if new <= old] for name in names}


def wait_for_replicas(cluster: Cluster) -> None:
    def states() -> set[str]:
        resources = (resource for group in cluster.status()["groups"] for resource in group["resources"])
        return {replica["state"] for resource in resources for replica in resource.get("copies", ())}

    cluster.wait_ready(WAIT_SECONDS)
    until(lambda: states() <= {"Writing", "InStep", "Following"}, WAIT_SECONDS, "consistent replicas", every=2)


def leave_block_storage(cluster: Cluster) -> None:
    """Run Tibero on a disk, and then convert it to a replicated directory and add the site."""
    n1, nodes = cluster.machine("n1"), "--node n1 --node n2"
    with closing(SharedDisk(cluster.lab.record.data / "disk.img")) as disk:
        n1.run("sh", "-ec", 'mount "$0" /mnt; chown tibero /mnt; umount /mnt', disk.device)
        protect(cluster, "tibero", f"{nodes} --set data=disk --set device={disk.device}")
        wait_for_commits(cluster, "tibero")
        refusal = cluster.on_node("n1", "module", "upgrade", "tibero", "--set", "data=directory", "--yes").stderr
        assert has_message(refusal, "module_install.storage_changed"), refusal
        run(cluster, "config delete group tibero")
        n1.run("sh", "-ec", 'mount "$0" /mnt; cp -a /mnt/. /srv/tibero; umount /mnt', disk.device)
    protect(cluster, "tibero", f"{nodes} --set data=directory")
    run(cluster, "node include dr1 tibero --yes")


def test_databases_survive_a_site_move_and_the_loss_of_the_site(cluster: Cluster) -> None:
    leave_block_storage(cluster)
    cluster.machine("n1").run("ln", "-s", "/srv/redo/redo", "/srv/sqlserver/redo")
    for name in ("oracle", "sqlserver", "altibase"):
        protect(cluster, name)
    run(
        cluster, "protect --path /srv/redo --group sqlserver --yes"
    )  # The order of writes must hold across directories.

    for site, node in ((REMOTE_SITE, "dr1"), ("n1", "n1")):
        wait_for_replicas(cluster)
        run(cluster, f"cluster site move {site} --yes")
        assert {group["active"] for group in cluster.status()["groups"]} == {node}
        assert wait_for_commits(cluster, *ENDPOINTS) == {name: [] for name in ENDPOINTS}

    # The site is lost after dr1 has applied a batch that was cut while the databases were writing.
    replicated = {name: commits(cluster, name)[-1] for name in ENDPOINTS}

    def has_arrived(name: str) -> bool:
        return int(cluster.machine("dr1").run("stat", "-Lc", "%s", f"/srv/{name}/redo")) > replicated[name] * 512

    until(lambda: all(map(has_arrived, ENDPOINTS)), WAIT_SECONDS, "the next batch", every=1)
    for member in reversed(PRIMARY_SITE_MEMBERS):
        cluster.lab.power_off(member)
    run(cluster, f"cluster site recover --config {cluster.folder}/dr1/node.yaml --yes --others-are-off", "dr1")
    for name, resumed in wait_for_commits(cluster, *ENDPOINTS).items():
        assert all(number > replicated[name] for number in resumed), name
