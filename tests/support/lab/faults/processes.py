"""Processes that hang or fail at each start, and machines that stand still or stay off."""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from hasys.lab.machine import Machine
from hasys.lab.shell import LabError
from tests.support.lab.faults import network
from tests.support.lab.holders import GUARD_RECOVERY_SECONDS
from tests.support.lab.instrumented import Lab

_KILL_INTERVAL_SECONDS = 0.03
"""Less than any server needs to start."""
_FENCE_SECONDS = 2.0
"""The time that a guard gets after a stun to notice that its lease has ended."""


@contextmanager
def hung(machine: Machine, role: str) -> Iterator[None]:
    """Stop the present processes of a role, as a deadlock would. A process that replaces them works."""
    began, pids = time.monotonic(), machine.freeze(role)
    try:
        yield
    finally:
        remaining = set(pids) & set(machine.processes())
        machine.thaw(remaining)
        if remaining and role in ("guard", "hasys"):
            _note_unguarded(machine, began)


@contextmanager
def failing(machine: Machine, role: str) -> Iterator[None]:
    """Kill the processes of a role, and each later one before it is ready."""
    ended = threading.Event()

    def kill_each() -> None:
        while not ended.wait(_KILL_INTERVAL_SECONDS):
            with suppress(LabError, OSError):  # There is none at present, or the machine is off.
                machine.kill(role)

    killer = threading.Thread(target=kill_each, name=f"failing-{role}", daemon=True)
    killer.start()
    try:
        yield
    finally:
        ended.set()
        killer.join()


@contextmanager
def stunned(*machines: Machine) -> Iterator[None]:
    """Stop all processes and all traffic, as the snapshot of a virtual machine does. The clocks keep running."""
    with ExitStack() as thaw, ExitStack() as reconnect:
        for machine in machines:
            thaw.callback(_note_unguarded, machine, time.monotonic())
            (machine.cgroup / "cgroup.freeze").write_text("1")
            thaw.callback((machine.cgroup / "cgroup.freeze").write_text, "0")
        for machine in machines:
            reconnect.enter_context(network.lossy(machine, 100))
        yield


@contextmanager
def away(lab: Lab, *machines: Machine) -> Iterator[None]:
    """Cut the power of the machines at one instant. They boot at the end of the block."""
    lab.switch.carrier([port for machine in machines for port in machine.ports], up=False)
    for machine in machines:
        lab.power_off(machine.name)
    yield
    for machine in machines:
        if not machine.on:
            lab.power_on(machine.name)


def _note_unguarded(machine: Machine, since: float) -> None:
    """Tell the monitor of holders that the guard could not fence from ``since`` until now."""
    last = max(since, time.monotonic() + _FENCE_SECONDS - GUARD_RECOVERY_SECONDS)
    machine.struck += [*(since + n for n in range(0, int(last - since) + 1, int(GUARD_RECOVERY_SECONDS))), last]
