"""Wrappers around hasys/lab/booted.py that skip the test, with the reason, where systemd cannot run in the lab."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab import booted
from hasys.lab.booted import DOWN, boot
from hasys.lab.machine import Machine
from tests.support.lab.instrumented import Cluster, Lab

__all__ = ["DOWN", "bare", "boot", "lengthen_lease", "skip_without_systemd", "start", "wait_booted"]


@contextmanager
def skip_without_systemd() -> Iterator[None]:
    """Skip the test if the block finds that systemd cannot run in a namespace."""
    try:
        yield
    except booted.NoSystemd as e:
        pytest.skip(str(e))


def start(cluster: Cluster, *, whole: bool = False) -> None:
    """Power on every machine of a cluster, and run its member as a systemd service."""
    with skip_without_systemd():
        booted.start(cluster, whole=whole)


def bare(lab: Lab, name: str, host: int, *, whole: bool = False) -> Machine:
    """Boot a machine on which hasys is installed but not configured."""
    with skip_without_systemd():
        return booted.bare(lab, name, host, whole=whole)


def wait_booted(machine: Machine) -> None:
    """Wait until systemd accepts commands."""
    with skip_without_systemd():
        booted.wait_booted(machine)


def lengthen_lease(machine: Machine, cluster: str, *hasys: str) -> None:
    """Apply a lease of 3 s, as the manual advises for an upgrade on slow machines. ``hasys`` is the command.

    The guard of a lab machine needs about 0.3 s to start, which is the limit for the default lease.
    """
    manifest = f"apiVersion: hasys/v1\nkind: Cluster\nmetadata: {{name: {cluster}}}\nspec: {{timing: {{ttl: 3s}}}}\n"
    machine.run(*hasys, "apply", "-f", "-", feed=manifest)
