"""Run a module's test on a lab cluster, for ``hasys module check``."""

import statistics
from collections.abc import Sequence

from hasys.cli.output.printing import print_message, print_table
from hasys.lab.lab import missing
from hasys.lab.played import FAULTS, Outcome, staged
from hasys.lab.shell import LabError
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules.definition import Module
from hasys.modules.test_spec import ModuleTest


def run_tests(module: Module, source: str, tests: Sequence[ModuleTest], times: int) -> int:
    """Run a module's tests on a lab cluster, injecting each fault ``times`` times for each test.

    Return the exit status, which is 0 if no write was lost.

    Raises :class:`Refused` if this host cannot run the lab or the service does not recover.
    """
    unmet = missing()
    if unmet:
        raise Refused(
            msg(
                "cli_module.lab_unavailable",
                "cannot run the module's test: the lab {cause}; use --times 0 to check only the files",
                cause=unmet,
            )
        )
    try:
        outcomes = [outcome for test in tests for outcome in _run_test(module, source, test, times)]
    except (LabError, TimeoutError, AssertionError) as e:
        raise Refused(msg("cli_module.test_failed", "the module's test failed: {error}", error=e)) from None
    return int(any(result.lost for result in outcomes))


def _run_test(module: Module, source: str, test: ModuleTest, times: int) -> list[Outcome]:
    with staged(module, source, test) as stage:
        print_message(
            msg(
                "cli_module.test_preparing",
                "creating two servers, a witness and a client in namespaces, and installing the service on "
                "both servers ...",
            )
        )
        stage.prepare()
        options = " ".join(f"--set {name}={value}" for name, value in stage.answers.items() if value)
        print_message(f"n1# hasys protect --module {source} {options} --yes")
        print_message(stage.install("--yes").rstrip())
        stage.begin()
        print_message(msg("cli_module.test_injecting", "injecting faults while a client writes continuously ..."))
        outcomes = [stage.strike(fault) for _ in range(times) for fault in FAULTS]
        print_table(("FAULT", "TIMES", "LOST", "OUTAGE", "WORST"), [_summary_row(fault, outcomes) for fault in FAULTS])
        print_message(
            msg("cli_module.test_writes", "{count} writes were acknowledged", count=len(stage.acknowledged()))
        )
        return outcomes


def _summary_row(fault: str, all_outcomes: Sequence[Outcome]) -> tuple[str, ...]:
    outcomes = [outcome for outcome in all_outcomes if outcome.fault == fault]
    outages = [outcome.outage for outcome in outcomes]
    lost = sum(outcome.lost for outcome in outcomes)
    return fault, str(len(outcomes)), str(lost), f"{statistics.median(outages):.1f} s", f"{max(outages):.1f} s"
