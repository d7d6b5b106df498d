"""Record which test files run each source file, for tests/changed.py.

``make coverage`` loads this module as a plugin of pytest, and then runs it to write the map.
"""

import json
from collections.abc import Generator
from pathlib import Path

import pytest
from coverage import Coverage

from tests import ROOT
from tests.changed import MAP_PATH

DIRECTORY = MAP_PATH.parent


def _open_coverage(*, data_suffix: bool) -> Coverage:
    coverage = Coverage(DIRECTORY / "data", data_suffix, config_file=False, include=[str(ROOT / "hasys/*")])
    coverage.set_option("run:core", "ctrace")  # The default core has no contexts.
    coverage.set_option("run:disable_warnings", ["no-data-collected"])
    return coverage


class Recorder:
    """The plugin. It starts after the collection, so that importing a module does not count as running it."""

    def __init__(self) -> None:
        self._coverage = _open_coverage(data_suffix=True)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self) -> Generator[None, object, object]:
        try:
            with self._coverage.collect():
                return (yield)
        finally:
            self._coverage.save()

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._coverage.switch_context(nodeid.partition("::")[0])


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder())


def main() -> None:
    coverage = _open_coverage(data_suffix=False)
    coverage.combine([str(DIRECTORY)])
    coverage.save()
    data = coverage.get_data()
    tests = {
        Path(file).relative_to(ROOT).as_posix(): sorted(set().union(*data.contexts_by_lineno(file).values()) - {""})
        for file in data.measured_files()
    }
    MAP_PATH.write_text(json.dumps(tests), "utf-8")
    print(f"coverage: {sum(map(bool, tests.values()))} source files have tests in {MAP_PATH.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
