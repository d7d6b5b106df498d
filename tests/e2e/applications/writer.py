"""A client that writes consecutive numbers to a service during faults."""

from collections.abc import Iterator
from contextlib import contextmanager

from hasys.lab.played import _CLIENT_SCRIPT, PROGRESS
from hasys.lab.shell import until
from tests.e2e.applications.office import Office


class Writer:
    """Runs on the lab's client until the lab ends."""

    def __init__(self, office: Office, group: str, write: str, read: str) -> None:
        """Start to write. The shell command ``write`` stores ``$n``, and ``read`` prints all stored numbers."""
        self._office, self._group, self._read = office, group, read
        self._log = office.lab.record.data / "acknowledged"
        self._log.touch()
        office.lab.client.spawn("sh", "-c", _CLIENT_SCRIPT, "client", write, str(self._log))

    def _read_acknowledged(self) -> set[str]:
        return set(self._log.read_text().split()[::2])

    def wait_served(self) -> None:
        """Wait for more acknowledgments than can have been under way."""
        count = len(self._read_acknowledged()) + 10
        until(lambda: len(self._read_acknowledged()) > count, PROGRESS, "the client to be served", every=0.2)

    @contextmanager
    def surviving(self, fault: str, active: str) -> Iterator[None]:
        """Check that after the fault in the block, ``active`` serves the client and has every acknowledged number."""
        self.wait_served()
        yield
        self.wait_served()
        assert self._office.wait_redundant(self._group, active)["active"] == active, fault
        acknowledged = self._read_acknowledged()
        lost = acknowledged - set(self._office.lab.client.run("sh", "-c", self._read).split())
        print(f"{fault}: {len(lost)} of {len(acknowledged)} acknowledged writes lost", flush=True)
        assert not lost, fault
