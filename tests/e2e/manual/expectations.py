"""Checks that the tests of the guides about data have in common."""

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers


def expect_phrases(page: Reader, output: str, *phrases: str) -> None:
    """Fail the test at its end unless ``output`` contains the phrases that the page quotes in its prose."""
    text = " ".join(output.split())
    page.failures += [f"{phrase!r} is missing from:\n{output}" for phrase in phrases if phrase not in text]


def run_inline(servers: Servers, machine: str, command: str, *, status: int = 0, answers: str | None = None) -> str:
    """Run a command that a page names in its prose, and return its output."""
    result = servers.type(machine, command, answers)
    print(f"{machine}# {command}\n{result.output}\n(exit status {result.status})", flush=True)
    assert result.status == status, f"{machine}# {command}\n{result.output}\nexit status {result.status}"
    return result.output


def wait_phase(servers: Servers, machine: str, group: str, phase: str) -> None:
    """Wait until a machine that has a quorum reports a phase for a group."""

    def has_phase() -> bool:
        try:
            status = servers.status(machine)
        except AssertionError, ValueError:  # The machine is still booting, or warns that it has no quorum.
            return False
        return bool(group_of(status, group)["phase"] == phase)

    until(has_phase, WAIT_SECONDS, f"{group} to be {phase}", every=1)


def leave_only_outdated_replica(servers: Servers, group: str, active: str, standby: str, write: str) -> None:
    """Run ``write`` on the Active while the Standby is off. Then power the Active off and the Standby on."""
    servers[standby].power_off()
    servers[active].run(write)
    servers[active].power_off()
    servers[standby].power_on()
    wait_phase(servers, standby, group, "Blocked")
