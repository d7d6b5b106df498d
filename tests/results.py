"""Record the result of each test file during a step of tools/checks, and omit the files that have already passed."""

import hashlib
import os
import sys
from collections.abc import Generator, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.dependencies import may_read_prose
from tools.checks.results import PROSE_VARIABLE, STEP_VARIABLE, Result, StepLog


@dataclass
class _FileRun:
    ids: set[str] = field(default_factory=set)
    finished: set[str] = field(default_factory=set)
    seconds: float = 0.0
    has_failed: bool = False


def _file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


class Recorder:
    """The plugin. With pytest-xdist, the workers select the tests, and the controller records the results."""

    def __init__(self, log: StepLog, root: Path, *, is_worker: bool) -> None:
        self._log, self._root, self._is_worker = log, root, is_worker
        self._passed = {key for key, result in log.files().items() if result.passed}
        # One step can run a file several times: with other marks, on each PostgreSQL, or with each Python.
        self._settings = [sys.prefix, os.environ.get("HASYS_POSTGRESQL", "")]
        self._runs: dict[str, _FileRun] = {}
        self._omitted = 0

    def _expect(self, ids: Iterable[str]) -> None:
        for id in ids:
            self._runs.setdefault(_file_of(id), _FileRun()).ids.add(id)

    def _selection(self, file: str) -> str:
        prose = os.environ.get(PROSE_VARIABLE) if may_read_prose(file, self._root) else None
        return hashlib.sha256(repr([self._settings, prose, sorted(self._runs[file].ids)]).encode()).hexdigest()[:16]

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
        yield
        self._expect(item.nodeid for item in items)
        known = self._runs.keys() & {file for file, _ in self._passed}
        passed = {file for file in known if (file, self._selection(file)) in self._passed}
        items[:] = [item for item in items if _file_of(item.nodeid) not in passed]
        self._omitted = len(passed)
        if self._is_worker:
            config.workeroutput["omitted_files"] = self._omitted

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._expect(ids)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object) -> None:
        self._omitted = getattr(node, "workeroutput", {}).get("omitted_files", 0)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = _file_of(report.nodeid)
        run = self._runs[file]
        run.seconds += report.duration
        run.has_failed |= report.failed
        if report.when == "teardown":
            run.finished.add(report.nodeid)
        if not self._is_worker and (report.failed or run.finished == run.ids):
            self._log.append(Result(not run.has_failed, run.seconds, file, self._selection(file)))
            if report.failed:  # pytest explains failures only at its end, which can be an hour away.
                with self._log.path.with_suffix(".failures").open("a", encoding="utf-8", errors="replace") as failures:
                    failures.write(f"==== {report.nodeid}\n{report.longreprtext}\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._omitted:
            terminalreporter.line(f"{self._omitted} test files had already passed on these sources")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._omitted and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK


def pytest_configure(config: pytest.Config) -> None:
    # A pytest that a test starts is part of that test.
    if (path := os.environ.get(STEP_VARIABLE)) and "PYTEST_CURRENT_TEST" not in os.environ:
        recorder = Recorder(StepLog(Path(path)), config.rootpath, is_worker=hasattr(config, "workerinput"))
        config.pluginmanager.register(recorder)
