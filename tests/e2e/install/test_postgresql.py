"""Run the commands of the manual verbatim: a database on a shared disk, and its failover."""

import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.e2e.install import doc_commands, machines
from tests.e2e.install.machines import MachineSet
from tests.support.lab.exclusive_resources import exclusive_resources_of

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1800)]

MAX_COMMANDS = 5
PSQL = "psql -h 192.0.2.120 -U postgres -At -c"


@pytest.fixture(scope="module")
def database_cluster(
    rootfs: Path, packages: Sequence[Path], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[MachineSet]:
    """Set up the manual's machines with a shared disk, then run the commands of the PostgreSQL page."""
    with machines.boot_machines(
        rootfs, packages, shared_image=tmp_path_factory.mktemp("disk") / "image"
    ) as machine_set:
        machine_set.run_commands(doc_commands.read_setup_with_witness())
        start = time.monotonic()
        commands = doc_commands.read_commands(
            "docs/advanced/postgresql-layouts.md", "Create a database on a shared disk"
        )
        machine_set.run_commands(commands)
        print(f"{len(commands)} commands, {time.monotonic() - start:.0f} s")
        machine_set.lab.holders.track(exclusive_resources_of(machine_set.machines["n1"].run("cat db.yaml").output))
        yield machine_set


def test_five_commands_create_a_database_that_answers_at_the_virtual_ip(database_cluster: MachineSet) -> None:
    assert (
        len(doc_commands.read_commands("docs/advanced/postgresql-layouts.md", "Create a database on a shared disk"))
        <= MAX_COMMANDS
    )
    assert "PostgreSQL" in list(database_cluster.outputs.values())[-1]


def test_acknowledged_rows_survive_a_switchover_and_a_power_loss(database_cluster: MachineSet) -> None:
    n1, n2 = database_cluster.machines["n1"], database_cluster.machines["n2"]
    n1.run(f"{PSQL} 'create table t (n int)' -c 'insert into t values (1)'")
    if database_cluster.wait_settled("db")["active"] == "n1":
        n1.run("hasys switchover db")
    assert database_cluster.wait_settled("db")["active"] == "n2"
    n1.run(f"{PSQL} 'insert into t values (2)'")
    fault_time = time.monotonic()
    n2.power_off()
    assert database_cluster.run_until_success("n1", f"{PSQL} 'select n from t order by n'").split() == ["1", "2"]
    print(f"the database answers again after {time.monotonic() - fault_time:.1f} s")
    n2.power_on()
    database_cluster.wait_settled("db")
    database_cluster.lab.holders.assert_never_two()
