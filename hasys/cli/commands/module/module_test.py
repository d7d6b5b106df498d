"""Run a module's test on a lab cluster, for ``hasys module check``."""

from __future__ import annotations

import statistics
from collections.abc import Sequence

from hasys.cli.output.printing import print_message, print_table
from hasys.lab.lab import missing
from hasys.lab.played import FAULTS, Outcome, staged
from hasys.lab.shell import LabError
from hasys.model.errors import Refused
from hasys.modules.definition import Module
from hasys.modules.test_spec import ModuleTest


def run_tests(module: Module, source: str, tests: Sequence[ModuleTest], times: int) -> int:
    """Inject each fault ``times`` times for each test, and return the exit status: 0 if no write was lost.

    Raises :class:`Refused` if this host cannot run the lab or the service does not recover.
    """
    unmet = missing()
    if unmet:
        raise Refused(f"its test was not played: the lab {unmet}; --times 0 looks at the files alone")
    try:
        outcomes = [outcome for test in tests for outcome in _run_test(module, source, test, times)]
    except (LabError, TimeoutError, AssertionError) as e:
        raise Refused(f"its test failed: {e}") from None
    return int(any(result.lost for result in outcomes))


def _run_test(module: Module, source: str, test: ModuleTest, times: int) -> list[Outcome]:
    with staged(module, source, test) as stage:
        print_message(
            "two servers, a witness and a client are made of namespaces; the service is installed on both servers ..."
        )
        stage.prepare()
        options = " ".join(f"--set {name}={value}" for name, value in stage.answers.items() if value)
        print_message(f"n1# hasys module install {source} {options} --yes")
        print_message(stage.install("--yes").rstrip())
        stage.begin()
        print_message("a client writes all the time; faults begin ...")
        outcomes = [stage.strike(fault) for _ in range(times) for fault in FAULTS]
        print_table(("FAULT", "TIMES", "LOST", "OUTAGE", "WORST"), [_summary_row(fault, outcomes) for fault in FAULTS])
        print_message(f"{len(stage.acknowledged())} writes were acknowledged")
        return outcomes


def _summary_row(fault: str, all_outcomes: Sequence[Outcome]) -> tuple[str, ...]:
    outcomes = [outcome for outcome in all_outcomes if outcome.fault == fault]
    outages = [outcome.outage for outcome in outcomes]
    lost = sum(outcome.lost for outcome in outcomes)
    return fault, str(len(outcomes)), str(lost), f"{statistics.median(outages):.1f} s", f"{max(outages):.1f} s"
