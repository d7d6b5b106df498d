"""Follow the manual's demo. It creates its own machines, so its commands run on this host."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import expect

from hasys.lab import registry
from hasys.lab.lab import missing
from hasys.lab.shell import run
from tests import ROOT
from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual import browser as ui
from tests.e2e.manual.reader import Reader

pytestmark = [pytest.mark.lab, pytest.mark.long]

VERDICT = "no two machines ever held the address at the same time (each was probed every 4 ms)"
INTERRUPTED = 130
_LOOPBACK_ONLY = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "isolate")


class Host:
    """A root shell on this host, in a directory of its own. It opens the links that the demo prints."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.pages: list[str] = []
        """The responses from the demo's URL on 127.0.0.1."""

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        """Run a command. The demo's manager listens on all interfaces, so it gets a network with only a loopback."""
        argv, environment = ["bash", "-c", f"exec {command}"], dict(os.environ)
        if command.startswith("make "):  # make downloads packages, and must use the clone's own code.
            inherited = ("PYTHON", "MAKE", "ARGS")
            environment = {name: value for name, value in environment.items() if not name.startswith(inherited)}
        else:
            # A test suite that runs as a background job would otherwise make the demo ignore Ctrl-C.
            argv = [*_LOOPBACK_ONLY, "env", "--default-signal=INT", *argv]
            environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
        output = ""
        with ExitStack() as stack:
            process = subprocess.Popen(
                argv, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT, text=True,
            )  # fmt: skip
            stack.enter_context(process)
            stack.callback(process.terminate)
            assert process.stdout is not None
            for line in process.stdout:
                output += line
                self._follow_link(process, line)
            return CommandResult(process.wait(), output)

    def write(self, machine: str, path: str, content: str) -> None:
        (self.directory / path).write_text(content)

    def _follow_link(self, process: subprocess.Popen[str], line: str) -> None:
        netns = f"/proc/{process.pid}/ns/net"
        if url := re.search(r"http://127\.0\.0\.1:\d+", line):
            self.pages.append(run("nsenter", f"--net={netns}", "curl", "--silent", "--noproxy", "*", url[0]).strip())
        elif link := re.search(r"https://([^:]+):\d+/enter#\S+", line):
            with ui.browser_in(netns, {link[1]: "127.0.0.1"}, self.directory) as browser:
                tab = ui.open_tab(browser, link[0])
                ui.click(tab, "Power off n1")
                expect(tab.get_by_text("Longest outage since the power-off")).to_be_visible()
                ui.click(tab, "Power on n1")
                expect(tab.get_by_role("row").filter(has_text="web")).to_contain_text("Healthy")
            process.send_signal(signal.SIGINT)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    if unmet := missing():
        pytest.skip(unmet)
    return Host(tmp_path)


@pytest.fixture
def page(request: pytest.FixtureRequest, host: Host) -> Iterator[Reader]:
    """Yield a reader of the page. Afterward, remove a lab that the demo has kept."""
    name, *headings = request.node.get_closest_marker("page").args
    reader = Reader(host, name, headings)
    yield reader
    for script in set(re.findall(r"(\S+/lab) remove", "".join(reader.outputs))):
        if Path(script).exists():
            registry.Record(Path(script).parent.name).remove()


def check_demo(host: Host, output: str) -> None:
    assert "n1 lost power, n2 took over" in output
    assert "switchover: n1 is now Active" in output
    assert output.count("outage seen by the client") == 3
    assert VERDICT in output
    assert host.pages in (["n1"], ["n2"])


@pytest.mark.page("guides/how-it-works.md", "Run the demo")
def test_installed_demo(host: Host, page: Reader) -> None:
    check_demo(host, page.run_only("hasys demo"))
    page.skip("make demo", "the alternative, which test_demo_in_a_clone runs")


@pytest.mark.page("guides/how-it-works.md", "Run the demo")
def test_demo_in_a_clone(host: Host, page: Reader) -> None:
    page.skip("hasys demo", "the alternative, which test_installed_demo runs")
    host.directory /= "hasys"
    run("git", "clone", "--quiet", str(ROOT), str(host.directory), timeout=120)
    check_demo(host, page.run_rest())
    assert (host.directory / ".venv/bin/hasys").exists()


@pytest.mark.page("guides/how-it-works.md", "Variants of the demo")
def test_demo_variants(page: Reader) -> None:
    assert "none is missing" in page.run_through("--data")
    assert "the lab was removed" in page.run_through("--manager", status=INTERRUPTED)
    (script,) = re.findall(r"(\S+/lab) remove", page.run_through("--keep"))
    assert "web" in run(script, "client", "hasys", "status")
    run(script, "remove")
    assert not Path(script).exists()
