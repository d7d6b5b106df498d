"""B4, D1: modules with data on DRBD. One command installs a module, which then suffers faults while a client writes.

Run with ``make modules-drbd``. The faults are a kill, a move and a power loss. Two guests with systemd, DRBD 8.4 and
Debian's packages replace the servers of the lab (tests/e2e/vm/servers.py). The module, the client and the faults are
those of ``make modules``.
"""

import os
from dataclasses import replace

import pytest

from hasys.lab.played import FAULTS, Play, missing_packages
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.e2e.vm.guests import missing_prerequisite
from tests.e2e.vm.servers import GuestCluster, GuestLab, install_packages
from tests.proofs import proves

TIMES = int(os.environ.get("HASYS_TIMES", "1"))

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@proves("B4", "D1")
@pytest.mark.parametrize("name", ["mariadb"])
def test_b4_module_on_drbd_loses_no_write_on_kill_move_or_power_loss(name: str) -> None:
    module = builtin_modules()[name]
    module_test = replace(
        parse_tests(module)[0],
        set={**parse_tests(module)[0].set, "data": "volume", "device": "/dev/vdb", "volume-network": "shared"},
    )
    if unmet := missing_prerequisite() or " ".join(missing_packages(module_test.packages)):
        pytest.skip(f"needs {unmet}")
    install_packages(module_test.packages)
    with GuestLab() as lab:
        runner = Play(GuestCluster(lab, profile="wan"), module, name, module_test)
        runner.prepare()
        print(runner.install("--yes"))
        runner.begin()
        results = []
        for fault in FAULTS * TIMES:
            results.append(runner.strike(fault))
            print(results[-1], flush=True)
        for fault in FAULTS:
            outages = sorted(round(result.outage, 1) for result in results if result.fault == fault)
            print(f"{name} on DRBD: {fault} x {len(outages)}: seconds {outages}")
        print(f"{len(runner.acknowledged())} writes were acknowledged")
        assert [result for result in results if result.lost] == []
