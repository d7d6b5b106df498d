"""Test that ``hasys demo`` works without a terminal, finishes in time and leaves nothing behind."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import pytest

from hasys.lab import registry
from hasys.lab.cluster import hasys_command
from hasys.lab.lab import missing

pytestmark = [pytest.mark.lab, pytest.mark.timeout(150)]

MAX_DURATION_SECONDS = 90.0


@pytest.fixture(autouse=True)
def require_lab() -> None:
    reason = missing()
    if reason:
        pytest.skip(reason)


def labs_left_by(pid: int) -> list[str]:
    """Return the labs that process ``pid`` created and that still exist. Other labs may come and go meanwhile."""
    owners = {p.parent.name: p.read_text() for p in registry.ROOT.glob("*/owner")}
    return [name for name, owner in owners.items() if owner.split()[:1] == [str(pid)]]


@dataclass(frozen=True)
class DemoResult:
    """The result of a finished demo."""

    pid: int
    status: int
    output: str
    duration: float
    page: str
    """The response from the URL that the demo printed."""


def run_demo(*options: str) -> DemoResult:
    began = time.monotonic()
    with subprocess.Popen(
        [*hasys_command(), "demo", *options], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        output = page = ""
        try:
            for line in process.stdout:
                output += line
                if url_match := re.search(r"http://127\.0\.0\.1:(\d+)", line):
                    page = fetch(int(url_match[1]))
        except BaseException:
            process.terminate()
            raise
    return DemoResult(process.pid, process.returncode, output, time.monotonic() - began, page)


def fetch(port: int) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()


@pytest.fixture
def kept_demo() -> Iterator[tuple[DemoResult, Path]]:
    """Yield the result of ``hasys demo --keep`` and its control script, and remove the lab afterwards in any case."""
    result = run_demo("--keep")
    records = [registry.Record(name) for name in labs_left_by(result.pid)]
    yield result, records[0].folder / "lab" if records else Path()
    for record in records:
        record.remove()


def test_demo_shows_failover_and_succeeds_in_time() -> None:
    result = run_demo()
    assert result.status == 0, result.output
    assert result.duration < MAX_DURATION_SECONDS
    assert re.search(r"lost power, n\d took over; outage seen by the client: the address", result.output)
    assert re.findall(r"https?://([^:/\s]+)", result.output) == ["127.0.0.1"], "a lab address may be another machine"
    assert result.page in ("n1\n", "n2\n")
    assert "no two machines ever held the address at the same time" in result.output
    assert labs_left_by(result.pid) == []


@pytest.mark.deep
def test_kept_demo_can_be_used_and_removed(kept_demo: tuple[DemoResult, Path]) -> None:
    result, script = kept_demo
    assert result.status == 0, result.output
    assert str(script) in result.output
    status = subprocess.run([script, "client", "hasys", "status"], capture_output=True, text=True, check=False)
    assert status.returncode == 0, status.stderr
    assert "web" in status.stdout
    subprocess.run([script, "remove"], check=True)
    assert labs_left_by(result.pid) == []
