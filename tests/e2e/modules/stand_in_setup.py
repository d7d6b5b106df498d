"""Install the programs that stand in for commercial products on lab machines."""

from pathlib import Path

from tests.support.lab.instrumented import Cluster

STAND_INS = Path(__file__).with_name("stand_ins")
HOME = "/opt/oracle/product/19c/dbhome_1"
WAIT_SECONDS = 120.0
ORACLE_SETUP = f"""
useradd -m -u 54321 oracle
mkdir -p {HOME}/bin {HOME}/dbs {HOME}/network/admin /srv/oracle
cp "$0/sqlplus" "$0/lsnrctl" "$0/tnsping" {HOME}/bin
cp "$0/su" /usr/local/bin
"""


def run_on_nodes(cluster: Cluster, script: str, *arguments: str) -> None:
    for node in cluster.nodes:
        cluster.machine(node).run("sh", "-ec", script, str(STAND_INS), *arguments)
