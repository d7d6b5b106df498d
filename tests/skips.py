"""Turn unexpected skips into failures if ``HASYS_STRICT_SKIPS=1``, which CI and ``make test-all`` set.

Otherwise a missing package or privilege would silently remove tests from a passing run.
"""

import os
from collections.abc import Generator
from fnmatch import fnmatchcase

import pytest

ALLOWED_SKIPS = {
    "tests/e2e/arbiter/test_real_servers.py::test_s3": "It needs SeaweedFS, which Debian does not package.",
    "tests/e2e/arbiter/test_late_put.py::*": "It needs SeaweedFS too.",
    "tests/e2e/browser/test_manual.py::*": "It writes the manual's screenshots, which only 'make pictures' requests.",
    "tests/e2e/etcd/test_etcd_separate_network.py::*two members-silently?": (
        "Two members cannot tell which of them is cut off."
    ),
    "tests/integration/comparison/kernel/test_page_cache.py::*": "It needs a kernel with a mounted memory controller.",
}
"""The tests that may be skipped, as patterns of node ids, with the reasons."""
MISSING_POSTGRESQL = "needs another major version of PostgreSQL: sh tools/postgresql.sh"
"""The start of a reason for which any test may be skipped, because Debian packages only one major version."""


def _fail_if_unexpected(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not report.skipped or hasattr(report, "wasxfail") or os.environ.get("HASYS_STRICT_SKIPS") != "1":
        return
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
    is_listed = any(fnmatchcase(report.nodeid, pattern) for pattern in ALLOWED_SKIPS)
    if not is_listed and MISSING_POSTGRESQL not in str(reason):
        report.outcome = "failed"
        report.longrepr = f"unexpected skip ({reason}). Provide what the test needs, or list it in tests/skips.py."


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_if_unexpected(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_if_unexpected(report)
    return report
