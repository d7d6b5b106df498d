"""Test renewals and a CA replacement while clients write to a database and to a replicated directory."""

import shutil

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import until
from hasys.node.shared_witness.registry import DIRECTORY_VARIABLE
from tests.support.aged_certificates import days_left, set_days_left
from tests.support.lab.data_workload import GROUPS, Workload
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]


def test_no_write_fails_during_renewals_and_a_ca_replacement() -> None:
    with lab_or_skip() as lab:
        cluster, data = Cluster(lab, observers=("o1",), profile="wan"), lab.record.data
        homes = {"n1": cluster.folder / "n1"}
        for name in ("n2", "w", "o1"):  # Only n1 has the CA key next to its directory.
            homes[name] = shutil.copytree(cluster.folder / name, data / f"home-{name}" / name)
            shutil.rmtree(cluster.folder / name)
            (cluster.folder / name).symlink_to(homes[name])
        (data / "witness.d").mkdir()
        (data / "witness.d" / "demo").symlink_to(homes["w"] / "node.yaml")
        ca, certificates = cluster.folder / "ca", [home / "node.crt" for home in homes.values()]
        set_days_left(ca, -1, homes["o1"] / "node.crt")
        set_days_left(ca, 100, homes["w"] / "node.crt")
        for name, host in (("n1", 1), ("n2", 2), ("o1", 4)):
            lab.machine(name, host, (*hasys_command(), "node", "run", "--config", str(homes[name])))
        lab.machine("w", 3, ("env", f"{DIRECTORY_VARIABLE}={data / 'witness.d'}", *hasys_command(), "witness", "serve"))
        workload = Workload(cluster)
        workload.check("n1")
        first = {group: max(workload.acknowledged(group)) for group in GROUPS}

        set_days_left(ca, 100, homes["n1"] / "node.crt", homes["n2"] / "node.crt")
        until(lambda: {days_left(file) for file in certificates} == {731}, 150, "all members to be renewed", every=1)
        old_ca = (ca / "ca.crt").read_bytes()
        print(
            cluster.machine("n1").run(
                *cluster.command("cluster", "cert", "renew", "--replace-ca", "--yes"), timeout=300
            )
        )
        assert not any(old_ca in (home / "ca.crt").read_bytes() for home in homes.values())
        workload.check("n1")
        for group in GROUPS:
            written = workload.acknowledged(group)
            assert set(range(first[group], max(written))) - written == set(), cluster.diagnostics()

        # The processes that have kept running must accept new connections of the new CA.
        workload.settle()
        workload.fail_over("n1", "n2")
        lab.power_on("n1")
        workload.settle()
        workload.check("n2")
