"""Run the test of every built-in module (``hasys module check``) with the real program.

The lab also verifies that no resource ever runs on two nodes at once. ``make modules`` installs the programs and runs
these tests, which takes a long time.
"""

import os
import time
from collections.abc import Iterator

import pytest

from hasys.lab.played import FAULTS, Play, missing_packages
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import Module
from hasys.modules.test_spec import ModuleTest, parse_tests
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.instrumented import Cluster

FAULT_REPEATS = int(os.environ.get("HASYS_TIMES", "5"))
MODULE_TESTS = [(module, module_test) for module in builtin_modules().values() for module_test in parse_tests(module)]


def _test_ids() -> Iterator[str]:
    return (f"{module.name} {module_test.title}".strip() for module, module_test in MODULE_TESTS)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("module", "module_test"), MODULE_TESTS, ids=_test_ids())
def test_module_installs_with_one_command_and_loses_no_data(module: Module, module_test: ModuleTest) -> None:
    if missing := missing_packages(module_test.packages):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab, skip_without_systemd():
        runner = Play(Cluster(lab), module, module.name, module_test)
        runner.prepare()
        manifest = lab.record.data / "made.yaml"
        runner.install("--save-to", str(manifest))
        start = time.monotonic()
        print(runner.install("--yes"))
        print(f"protected after {time.monotonic() - start:.1f} s", flush=True)
        resources = [] if "mode: Farm" in manifest.read_text() else list(exclusive_resources_of(manifest.read_text()))
        lab.holders.track(resources)  # Before the installation, the service ran on both nodes.
        runner.begin()
        outcomes = []
        for fault in FAULTS * FAULT_REPEATS:
            outcomes.append(runner.strike(fault))
            print(outcomes[-1], flush=True)
        for fault in FAULTS:
            outages = sorted(outcome.outage for outcome in outcomes if outcome.fault == fault)
            lost = sum(outcome.lost for outcome in outcomes if outcome.fault == fault)
            print(f"{module.name} {module_test.title}: {fault} x {len(outages)}: {lost} lost, seconds {outages}")
        assert [outcome for outcome in outcomes if outcome.lost] == []
        if resources:
            lab.holders.assert_never_two()
