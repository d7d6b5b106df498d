"""Test that the clients of a pooler stay connected while its database switches over."""

import pytest

from hasys.lab.shell import LabError, until
from tests.support.databases.pooler import IS_INSTALLED, SKIP_REASON, Pgbench, PsqlSession, conninfo, pooled_cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.skipif(not IS_INSTALLED, reason=SKIP_REASON)]


@pytest.mark.timeout(300)
def test_clients_of_pooler_see_no_error_in_switchover() -> None:
    with pooled_cluster() as pooled:
        cluster = pooled.cluster
        with pytest.raises(LabError, match="authentication failed"):
            pooled.sql("select 1", conninfo(password="wrong"))
        idle, pgbench = PsqlSession(pooled), Pgbench(pooled, "busy", ["-c", "4"])
        pooled.wait_for_transactions()

        cluster.hasys("switchover", "db", "--to", "n2", timeout=60)

        assert idle.query("select inet_server_addr()") == cluster.machine("n2").address()
        pooled.wait_for_transactions()
        assert len(pgbench.finish()) == pooled.count_transactions()
        assert cluster.group("db-pooler")["active"] == "n1"


@pytest.mark.deep
@pytest.mark.timeout(300)
def test_hung_pooler_is_replaced() -> None:
    with pooled_cluster() as pooled:
        machine = pooled.cluster.machine("n1")
        machine.freeze("pgbouncer")
        (event,) = until(lambda: pooled.events("ResourceRestarted"), 40, "the restart")
        assert has_message(event["message"], "pooler.hung")
        pooled.settle()
        assert pooled.sql("select 1") == "1"
