"""Test that three commands protect a Debian service on two servers that have only hasys and that service."""

import time

import pytest

from hasys.lab import booted
from hasys.lab.played import missing_packages
from hasys.lab.shell import until
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.booted import bare
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys

ADDRESS = "10.77.0.100"
MAX_SECONDS = 300
"""The time allowed for all three commands."""


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", ["mariadb", "firebird", "website"])
def test_three_commands_protect_a_service_on_two_servers_within_five_minutes(name: str) -> None:
    module = builtin_modules()[name]
    module_test = parse_tests(module)[0]
    if missing := missing_packages(module_test.packages):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab:
        lab.record.data.chmod(0o711)  # The service user must be able to traverse it.
        n1, n2 = (bare(lab, node, host, whole=True) for host, node in enumerate(("n1", "n2"), start=1))
        for machine in (n1, n2):
            for directory in (item.default for item in module.parameters if item.type == "directory"):
                booted.disk_at(machine, directory)
            machine.run("sh", "-ec", module_test.server, timeout=120)
        start = time.monotonic()
        members = [f"--node={item.name}={item.address()},{item.address(1)}" for item in (n1, n2)]
        [(_, join_command)] = JOIN_COMMAND_PATTERN.findall(hasys(n1, "init", "--cluster", "shop", *members))
        hasys(n2, *join_command.split())
        hasys(n1, "protect", "--module", name, "--set", f"address={ADDRESS}/24", "--set", "cloud=", "--yes")
        elapsed = time.monotonic() - start
        print(f"{name}: protected after {elapsed:.0f} s", flush=True)

        variables = {"address": ADDRESS, "group": name}
        lab.client.run("env", "n=1", "sh", "-c", templates.substitute_placeholders(module_test.write, variables))
        hasys(n1, "switchover", name)
        read = ("sh", "-c", templates.substitute_placeholders(module_test.read, variables))
        until(lambda: lab.client.run(*read).split() == ["1"], 30, "the other server to have it")
        assert elapsed < MAX_SECONDS
