"""B4: MariaDB on a replicated volume, set up with the commands from the manual, keeps every row after a power cut.

Run with ``make vm-test``. MariaDB is installed into the root file system of the guests, from the host's package
sources.
"""

import sys
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv, ready_nodes, wait_in_sync
from tests.e2e.vm.guests import NET, NODES, READY_TIMEOUT, SLOW_TIMEOUT, missing_prerequisite
from tests.e2e.vm.servers import install_packages
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

DISK_BYTES = 400 << 20
"""The size of each disk. An empty MariaDB needs 150 MB."""
# In an emulated guest, a TLS handshake takes longer than the second that the command allows a server.
HASYS = f"HOME=/root PYTHONPATH={ROOT} {sys.executable} -m tests.e2e.vm.patient --context /cluster/client/client.yaml"


class MariaDbEnv(DrbdClusterEnv):
    """A cluster whose guests have MariaDB installed and enough disk space for its data."""

    LONG_TIMEOUTS = True
    GUEST_MEMORY_MIB = 1024  # The default leaves no room for MariaDB: the guest thrashes until its watchdog resets it.
    PREFER_UML = False  # A new MariaDB reserves more address space than a User Mode Linux process has.

    def _create_disks(self, name: str) -> list[str]:
        *others, data = super()._create_disks(name)
        with open(data, "r+b") as file:
            file.truncate(DISK_BYTES)
        return [*others, data]


@pytest.fixture
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MariaDbEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    install_packages(("mariadb-server",))
    environment = MariaDbEnv(tmp_path_factory.mktemp("mariadb"))
    try:
        environment.start_witness()
        environment.power_on(*NODES)
        until(lambda: ready_nodes(environment) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
        yield environment
    finally:
        environment.close()


@proves("B4", "D1")
def test_b4_new_mariadb_on_replicated_volume_keeps_every_row_after_power_cut(env: MariaDbEnv) -> None:
    env.hasys(
        "data",
        "volume",
        "create",
        "data",
        "-g",
        "shop",
        "--mount",
        "/srv/shop",
        "--disk",
        "/dev/vdb",
        "--allow-shared-network",
        timeout=SLOW_TIMEOUT,
    )
    env.wait_active("n1", SLOW_TIMEOUT, "shop")
    wait_in_sync(env)
    env.sh("n1", f"cd /root && {HASYS} new mariadb --volume data --address {NET}.120/24")
    env.sh("n1", f"cd /root && {HASYS} apply -f mariadb.yaml --wait --timeout {SLOW_TIMEOUT:g}s")
    rows = "create database shop; create table shop.t (n int); insert into shop.t values (1), (2), (3)"
    env.sh("n1", f"mariadb --defaults-file=/root/.my.shop.cnf -e '{rows}'")
    env.guests["n1"].power_cut()
    env.wait_active("n2", SLOW_TIMEOUT, "shop")
    output = env.sh("n2", "mariadb --no-defaults -S /srv/shop/mysql/sock -NBe 'select n from shop.t order by n'")
    assert output.split() == ["1", "2", "3"]
