"""Test a KVM guest, which libvirt starts instead of hasys: it outlives libvirt, but a fence still stops it."""

from pathlib import Path

import pytest

from hasys.lab.played import Play, missing_packages
from hasys.lab.shell import until
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.exclusive_resources import is_frozen
from tests.support.lab.instrumented import Cluster

GUEST_PROCESS = "qemu-system-x86_64"
OBSERVATION_SECONDS = 15.0
"""The time in which hasys checks the guest several times."""


@pytest.mark.timeout(900)
def test_guest_outlives_libvirt_and_is_fenced_when_its_node_is_partitioned() -> None:
    module = builtin_modules()["kvm"]
    (module_test,) = parse_tests(module)
    if missing := missing_packages(module_test.packages):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab, skip_without_systemd():
        cluster = Cluster(lab)
        runner = Play(cluster, module, module.name, module_test)
        runner.prepare()
        runner.install("--yes")
        runner.begin()
        assert "NotFenceable" not in cluster.hasys("events", "--limit", "100")
        isolated = cluster.machine(runner.active)
        (other,) = (cluster.machine(name) for name in cluster.nodes if name != runner.active)
        guest = isolated.processes(GUEST_PROCESS)
        assert guest
        isolated.run("systemctl", "restart", "libvirtd", timeout=120)
        isolated.run("sh", "-c", "systemctl stop 'libvirtd*.socket' && systemctl stop libvirtd", timeout=120)
        pause(OBSERVATION_SECONDS)
        assert isolated.processes(GUEST_PROCESS) == guest, "the guest was restarted together with libvirt"
        lab.partition([isolated.name], [name for name in cluster.members if name != isolated.name])

        def runs_isolated() -> bool:
            return not all(is_frozen(Path(f"/proc/{pid}")) for pid in isolated.processes(GUEST_PROCESS))

        until(lambda: not runs_isolated() or other.processes(GUEST_PROCESS), 30, "the guest to be frozen")
        assert not other.processes(GUEST_PROCESS), "it runs twice"
        runner.served()
        assert other.processes(GUEST_PROCESS)
        assert not runs_isolated()
        lab.heal()
        until(lambda: not isolated.processes(GUEST_PROCESS), 60, "the frozen guest to end")
