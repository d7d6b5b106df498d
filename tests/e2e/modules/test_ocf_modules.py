"""Test the modules that use OCF agents, with the real agents and stand-ins for Oracle and the clouds.

Lab machines have no route out of the lab. Each one serves the clouds' metadata address itself.
"""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hasys.lab import booted
from hasys.lab.disks import SharedDisk
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests import ROOT
from tests.e2e.modules.stand_in_setup import HOME, ORACLE_SETUP, STAND_INS, WAIT_SECONDS, run_on_nodes
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

pytestmark = pytest.mark.timeout(600)
ORACLE_3 = str(ROOT / "tests/data/modules/oracle-3")
ADDRESS = "address=10.77.0.100/24"

CLOUD_SETUP = """
test -z "$(ip route show default)"
ip address add 169.254.169.254/32 dev lo
echo 169.254.169.254 metadata.google.internal >>/etc/hosts
ln -s "$1" /run/cloud
cp "$0/aws" /usr/local/bin
library=$(/usr/bin/python3 -c 'import site; print(site.getsitepackages()[0])')/googleapiclient
mkdir -p "$library"
touch "$library/__init__.py"
echo 'default_credentials = object' >"$library/_auth.py"
cp "$0/google_discovery.py" "$library/discovery.py"
"""
CLOUD_MODULE = """\
name: address
version: "1"
include: [cloud]
parameters: [{name: address, type: address}]
"""
CLOUD_OBJECTS = """\
{apiVersion: hasys/v1, kind: Group, metadata: {name: <group>}, spec: {nodes: <nodes>, module: <module>}}
---
{apiVersion: hasys/v1, kind: VirtualIP, metadata: {name: <group>-ip, group: <group>}, spec: {address: <address>}}
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab, skip_without_systemd():
        cluster = Cluster(lab)
        booted.start(cluster, whole=True)
        cluster.wait_ready()
        yield cluster


def run_module(cluster: Cluster, *arguments: str, settings: str = "") -> str:
    options = [argument for setting in settings.split() for argument in ("--set", setting)]
    return cluster.machine("n1").run(*cluster.command(*arguments, *options, "--yes"), timeout=WAIT_SECONDS)


def switch_over(cluster: Cluster, node: str) -> None:
    cluster.wait_redundant("db", WAIT_SECONDS)
    cluster.hasys("switchover", "db", "--to", node, timeout=WAIT_SECONDS)
    cluster.wait_running("db", node, WAIT_SECONDS)


def test_cloud_address_follows_the_group(cluster: Cluster) -> None:
    cloud, module = cluster.lab.record.data / "cloud", cluster.lab.record.data / "module"
    for path, text in {
        cloud / "holder": "", module / "module.yaml": CLOUD_MODULE, module / "objects.yaml": CLOUD_OBJECTS
    }.items():  # fmt: skip
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
    run_on_nodes(cluster, CLOUD_SETUP, str(cloud))
    for node in cluster.nodes:
        cluster.machine(node).spawn("python3", str(STAND_INS / "metadata_service.py"))
    run_on_nodes(cluster, "curl -s --retry 20 --retry-delay 1 --retry-connrefused http://169.254.169.254/name")

    def holder() -> str:
        return (cloud / "holder").read_text().strip()

    install, upgrade = (
        ("protect", "--module", str(module), "--group", "db"),
        ("module", "upgrade", "db", "--from", str(module)),
    )
    with pytest.raises(LabError, match="aws configure set region"):
        run_module(cluster, *install, settings=f"{ADDRESS} cloud=aws")
    run_on_nodes(cluster, "mkdir -p /root/.aws; echo region = eu-west-1 >/root/.aws/config")
    with pytest.raises(LabError, match=r"n2: .*primary interface"):
        run_module(cluster, *install, settings=f"{ADDRESS} cloud=aws cloud-servers=n1=eni-n1,n2=eni-second")
    assert (cluster.status()["groups"], holder()) == ([], "")
    run_module(cluster, *install, settings=f"{ADDRESS} cloud=aws cloud-servers=n1=eni-n1,n2=eni-n2")
    assert holder() == "n1"
    switch_over(cluster, "n2")
    assert holder() == "n2"

    # This is why the module does not monitor the address: the agent takes an API error for a lost address.
    (cloud / "outage").touch()
    monitor = (
        "OCF_ROOT=/usr/lib/ocf OCF_RESOURCE_INSTANCE=ip OCF_RESKEY_awscli=aws"
        " OCF_RESKEY_secondary_private_ip=10.77.0.100 /usr/lib/ocf/resource.d/heartbeat/awsvip monitor; echo $?"
    )
    assert cluster.machine("n2").run("sh", "-c", monitor).split()[-1] == "7"
    (cloud / "outage").unlink()

    run_module(cluster, *upgrade, settings="cloud=google cloud-servers=n1=zone-b/n1,n2=zone-b/n2")
    switch_over(cluster, "n1")
    assert holder() == "n1"
    run_module(cluster, *upgrade, settings="cloud-servers=n3=zone-b/deleted,n1=zone-b/n1,n2=zone-b/n2")
    cluster.wait_redundant("db", WAIT_SECONDS)
    cluster.lab.power_off("n1")
    cluster.wait_running("db", "n2", WAIT_SECONDS)
    assert holder() == "n2"


def oracle_processes(machine: Machine) -> list[int]:
    return machine.processes("ora_pmon_ORCL") + machine.processes("tnslsnr")


def test_oracle_is_upgraded_to_the_agents_and_back(cluster: Cluster) -> None:
    n1, n2 = map(cluster.machine, cluster.nodes)
    run_on_nodes(cluster, ORACLE_SETUP)
    with closing(SharedDisk(cluster.lab.record.data / "disk.img")) as disk:
        n1.run("sh", "-ec", 'mount "$0" /srv/oracle; chown oracle /srv/oracle; umount /srv/oracle', disk.device)
        run_module(
            cluster, "install", ORACLE_3, "--group", "db", settings=f"{ADDRESS} cloud= data=disk device={disk.device}"
        )
        before = oracle_processes(n1)
        with pytest.raises(LabError, match="tnsping ORCL"):
            run_module(cluster, "module", "upgrade", "db")
        run_on_nodes(cluster, f"echo 'ORCL = (HOST=10.77.0.100)' >{HOME}/network/admin/tnsnames.ora")
        with pytest.raises(LabError, match=r"C##OCFMON.*/etc/hasys/oracle\.secret"):
            run_module(cluster, "module", "upgrade", "db")
        run_on_nodes(cluster, "mkdir -p /etc/hasys; umask 077; echo monpassword=s3cret >/etc/hasys/oracle.secret")
        with pytest.raises(LabError, match="would reject the account name OCFMON"):
            run_module(cluster, "module", "upgrade", "db", settings="monitor-user=OCFMON")
        assert (len(before), oracle_processes(n1)) == (2, before)

        assert has_message(run_module(cluster, "module", "upgrade", "db"), "cli_module.plan_replace")
        cluster.wait_running("db", "n1", WAIT_SECONDS)
        statements = n1.run("cat", "/srv/oracle/statements").splitlines()
        assert statements[:3] == ["n1 startup", "n1 shutdown immediate", "n1 startup mount"]
        assert statements[-1].startswith('n1 create user "C##OCFMON" identified by "s3cret"')
        assert "s3cret" not in json.dumps(cluster.status()) + cluster.hasys("config", "get", "all", "-o", "yaml")

        (killed,) = n1.kill("ora_pmon_ORCL")
        until(lambda: n1.processes("ora_pmon_ORCL") not in ([], [killed]), WAIT_SECONDS, "the instance to restart")
        cluster.wait_running("db", "n1", WAIT_SECONDS)
        switch_over(cluster, "n2")
        assert (oracle_processes(n1), len(oracle_processes(n2))) == ([], 2)

        # The agents start Oracle in a login session, from which it must be moved to where the guard can kill it.
        assert (n2.root / "sys/fs/cgroup/user.slice/session-c1.scope").is_dir()
        cgroups = [Path(f"/proc/{pid}/cgroup").read_text() for pid in oracle_processes(n2)]
        assert [cgroup for cgroup in cgroups if "session-c1" in cgroup] == []
        cluster.wait_redundant("db", WAIT_SECONDS)
        frozen = n2.freeze("agent")
        n2.cable(plugged=False)
        until(lambda: not oracle_processes(n2), 10, "the guard to kill Oracle")
        n2.thaw(frozen)
        cluster.wait_running("db", "n1", WAIT_SECONDS)
        cluster.settle("db")

        run_module(cluster, "module", "upgrade", "db", "--from", ORACLE_3)
        cluster.wait_running("db", "n1", WAIT_SECONDS)
        assert n1.run("tail", "-n2", "/srv/oracle/statements").splitlines() == ["n1 shutdown immediate", "n1 startup"]
        cluster.hasys("config", "delete", "group", "db", timeout=WAIT_SECONDS)
