"""B4: a MariaDB on a replicated volume, made by the lines of the manual: after a power cut every row is there.

``make vm-test``. MariaDB is installed into the guests' tree, from where this machine has its packages.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.vm.guests import NET, NODES, READY, ROOT, SLOW, missing
from tests.vm.servers import furnish
from tests.vm.test_volume_cluster import Clustered, ready, whole

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

SIZE = 400 << 20
"""Bytes of each disk: an empty MariaDB has 150 MB."""
# In an emulated guest, a TLS handshake takes longer than the second that the command allows a server.
HASYS = f"HOME=/root PYTHONPATH={ROOT} {sys.executable} -m tests.vm.patient --context /cluster/client/client.yaml"


class WithServer(Clustered):
    """Each guest has the server's programs, and room for its data."""

    PATIENT = True
    LIGHT = False  # a new MariaDB reserves more addresses than a process of User Mode Linux has

    def _disks(self, name: str) -> list[str]:
        *others, data = super()._disks(name)
        with open(data, "r+b") as file:
            file.truncate(SIZE)
        return [*others, data]


@pytest.fixture
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WithServer]:
    if lack := missing():
        pytest.skip(lack)
    furnish(("mariadb-server",))
    made = WithServer(tmp_path_factory.mktemp("mariadb"))
    try:
        made.start_witness()
        made.power_on(*NODES)
        until(lambda: ready(made) == set(NODES), READY, "two ready nodes", every=1.0)
        yield made
    finally:
        made.close()


@proves("B4", "D1")
def test_b4_a_new_mariadb_on_a_replicated_volume_has_every_row_after_a_power_cut(stage: WithServer) -> None:
    stage.hasys("volume", "create", "data", "-g", "shop", "--mount", "/srv/shop", "--disk", "/dev/vdb", timeout=SLOW)
    stage.wait_active("n1", SLOW, "shop")
    whole(stage)
    stage.sh("n1", f"cd /root && {HASYS} new mariadb --volume data --address {NET}.120/24")
    stage.sh("n1", f"cd /root && {HASYS} apply -f mariadb.yaml --wait --timeout {SLOW:g}s")
    rows = "create database shop; create table shop.t (n int); insert into shop.t values (1), (2), (3)"
    stage.sh("n1", f"mariadb --defaults-file=/root/.my.shop.cnf -e '{rows}'")
    stage.guests["n1"].power_cut()
    stage.wait_active("n2", SLOW, "shop")
    found = stage.sh("n2", "mariadb --no-defaults -S /srv/shop/mysql/sock -NBe 'select n from shop.t order by n'")
    assert found.split() == ["1", "2", "3"]
