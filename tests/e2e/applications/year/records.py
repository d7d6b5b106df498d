"""Compare what an application has with what it has acknowledged to its client."""

from collections.abc import Callable, Set
from contextlib import suppress

from tests.e2e.applications.checks import wait_for
from tests.e2e.applications.year.base import CONVERTED, RUN, Service
from tests.e2e.install.bare_machine import BareMachine


class ServiceError(AssertionError):
    """The service has failed its client, unlike a command of hasys that merely fails."""


class Records:
    def __init__(self, service: Service, workstation: BareMachine, address: str) -> None:
        self._service, self._workstation, self.address = service, workstation, address
        self.expected: set[str] = set()

    def _call(self, script: str) -> str:
        result = self._workstation.run(self._service.call(self.address, script), check=False)
        if result.status:
            raise ServiceError(f"the client fails at {self.address}: {' '.join(result.output.split())[-300:]}")
        return result.output

    def store(self, key: str) -> None:
        self._call(f"store item-{key}")
        self.expected.add(f"item-{key}")

    def read(self, is_complete: Callable[[set[str]], bool] = lambda _: True) -> set[str]:
        """Return the records once they are complete, or else as they are at the timeout."""

        def list_items() -> set[str]:
            return set(self._call("list_items 2>errors || { cat errors; exit 1; }").split())

        def attempt() -> None:
            assert is_complete(list_items())

        with suppress(TimeoutError):
            wait_for(attempt, "the records")
        return list_items()

    def check(self, may_lack: Set[str] = frozenset()) -> set[str]:
        """Check the records, and return the lost ones. Each fault is reported once, so that a later step can pass."""
        expected = self.expected
        self.expected = found = self.read(lambda found: expected - may_lack <= found)
        if (lost := expected - found - may_lack) | (unexpected := found - expected):
            raise ServiceError(f"lost records: {sorted(lost)}; unexpected records: {sorted(unexpected)}")
        return expected - found

    def check_migrated(self) -> None:
        """Check that the migration has converted every record, in a single run."""
        self.expected |= {f"{name}{CONVERTED}" for name in self.expected}
        runs = {name for name in self.read(lambda found: self.expected < found) if name.startswith(RUN)}
        self.expected |= runs
        self.check()
        if len(runs) != 1:
            raise ServiceError(f"the migration ran {len(runs)} times")
