"""Test that a pair serves, moves its group and names the clock while a server's date is wrong by years."""

import json

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, MANIFEST, lab_or_skip
from tests.support.lab.faults import clocks
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600), proves("row-24")]

YEAR = 365 * 86_400


@pytest.mark.parametrize("years", [15, -17])
def test_server_with_a_wrong_date_stands_by_and_serves(years: int) -> None:
    with lab_or_skip() as lab:
        Router(lab)
        cluster = Cluster(lab, witness=None, profile="default", options=GATEWAY_OPTIONS)
        library = clocks.build_clock_library(lab.record.data, with_deadlines=True)
        boot = f'[ "$(hostname)" = n2 ] && echo {years * YEAR} > /run/clock; exec env LD_PRELOAD={library} "$@"'
        cluster.start(prefix=("sh", "-c", boot, "sh"))

        def run(*argv: str) -> str:
            return cluster.on_node("n1", *argv).stdout

        until(lambda: has_message(run("status", "-o", "json"), "node_status.clock_differs"), 120, "a warning", every=1)
        (manifest := lab.record.data / "web.yaml").write_text(MANIFEST)
        assert cluster.on_node("n1", "apply", "-f", str(manifest)).returncode == 0

        def is_redundant_on(node: str) -> bool:
            groups = json.loads(run("status", "-o", "json") or "{}").get("groups", ())
            return any(group["active"] == node and group["redundant"] for group in groups)

        until(lambda: is_redundant_on("n1"), 90, "n2 to stand by", every=1)
        run("switchover", GROUP, "--to", "n2")
        until(lambda: is_redundant_on("n2"), 90, "n2 to serve", every=1)
