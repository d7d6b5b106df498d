"""Networks that lose some packets, or the large ones, and a switch without power."""

import itertools
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager

from hasys.lab.machine import Machine
from hasys.lab.shell import run
from hasys.lab.switch import OBSERVER
from tests.support.lab.instrumented import Lab

_table_numbers = itertools.count()


def lossy(machine: Machine, percent: int = 5, networks: Sequence[int] = ()) -> AbstractContextManager[None]:
    """Lose frames at random in each direction, on ``networks`` (default: all)."""
    return _dropping(machine, f"numgen random mod 100 < {percent}" if percent < 100 else "", networks)


def small_mtu(machine: Machine, size: int = 1200, networks: Sequence[int] = ()) -> AbstractContextManager[None]:
    """Lose the packets of more than ``size`` bytes without an ICMP error, as a misconfigured switch port does."""
    return _dropping(machine, f"meta length > {size}", networks)


@contextmanager
def switch_off(lab: Lab) -> Iterator[None]:
    """Take the carrier from every machine but the observer."""

    def ports() -> list[str]:
        return [port for name, m in lab.machines.items() if m.on and name != OBSERVER for port in m.ports]

    lab.switch.carrier(ports(), up=False)
    try:
        yield
    finally:
        lab.switch.carrier(ports(), up=True)


@contextmanager
def _dropping(machine: Machine, condition: str, networks: Sequence[int]) -> Iterator[None]:
    """Drop frames in a table of their own, so that faults can overlap and ``Lab.heal`` does not end them."""
    table, nft = f"table bridge fault{next(_table_numbers)}", ("ip", "netns", "exec", machine.switch.netns, "nft")
    ports = ", ".join(f'"{port}"' for number, port in enumerate(machine.ports) if not networks or number in networks)
    rules = "".join(
        f'{near} {{ {ports} }} {far} != "{OBSERVER}.0" {condition} drop\n'
        for near, far in itertools.permutations(("iifname", "oifname"))
    )
    run(*nft, "-f", "-", feed=f"{table} {{\nchain forward {{\ntype filter hook forward priority 1\n{rules}}}\n}}\n")
    try:
        yield
    finally:
        run(*nft, f"delete {table}")
