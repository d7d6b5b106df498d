"""Machines of the lab that systemd runs (hasys/lab/booted.py); where it cannot, the test is skipped and says why."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab import booted
from hasys.lab.booted import DOWN, boot
from hasys.lab.machine import Machine
from tests.lab.watched import Cluster, Lab

__all__ = ["DOWN", "bare", "boot", "lengthen_lease", "skip_without_systemd", "start", "wait_booted"]


@contextmanager
def skip_without_systemd() -> Iterator[None]:
    """Around what needs systemd in a namespace."""
    try:
        yield
    except booted.NoSystemd as e:
        pytest.skip(str(e))


def start(cluster: Cluster) -> None:
    """Switch every machine of a cluster on, and make its member a service there."""
    with skip_without_systemd():
        booted.start(cluster)


def bare(lab: Lab, name: str, host: int, *, whole: bool = False) -> Machine:
    """A machine on which hasys is installed and nothing else was done."""
    with skip_without_systemd():
        return booted.bare(lab, name, host, whole=whole)


def wait_booted(machine: Machine) -> None:
    """Wait until systemd takes orders."""
    with skip_without_systemd():
        booted.wait_booted(machine)


def lengthen_lease(machine: Machine, cluster: str, *hasys: str) -> None:
    """Apply a lease of 3 s, as the manual advises for an upgrade on slow machines. ``hasys`` is the command.

    The guard of a lab machine needs about 0.3 s to start, which is the limit for the default lease.
    """
    manifest = f"apiVersion: hasys/v1\nkind: Cluster\nmetadata: {{name: {cluster}}}\nspec: {{timing: {{ttl: 3s}}}}\n"
    machine.run(*hasys, "apply", "-f", "-", feed=manifest)
