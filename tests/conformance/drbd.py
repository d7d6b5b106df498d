"""The behavior that hasys expects of DRBD, as checks that run against both the fake and a real DRBD in a VM.

``python -m tests.conformance.drbd r0 /dev/drbd0`` runs the checks against DRBD on this machine. The resource must be
disposable and its peer must be absent. To reach a known state the checks force a promotion, which hasys never does.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import anyio

from hasys.linux import drbd
from hasys.model.drbd_status import Volume
from hasys.resources.volume.drbd import DrbdAdmin
from tests.support.messages import has_message, starts_with_message

STATE_TIMEOUT_SECONDS = 20.0
"""The time that a connection may take to change its state in a VM without KVM."""


class DrbdHarness(Protocol):
    """A DRBD resource whose peer is unreachable."""

    resource: str

    def adm(self, *args: str) -> tuple[int, str]:
        """Run ``drbdadm`` and return its exit status and output."""
        ...

    def volume(self) -> Volume: ...

    def reset(self) -> None:
        """Bring the resource up as an UpToDate Secondary that is trying to connect to its peer."""
        ...

    def hold_open(self) -> Any:
        """Return a context manager that keeps the device open."""
        ...


def check_promote_and_demote_are_idempotent(harness: DrbdHarness) -> None:
    for verb, primary in (("primary", True), ("primary", True), ("secondary", False), ("secondary", False)):
        code, output = harness.adm(verb, harness.resource)
        assert code == 0, output
        assert harness.volume().is_primary is primary


def check_volume_without_peer_is_connecting_and_startable(harness: DrbdHarness) -> None:
    volume = harness.volume()
    assert volume.size > 0
    assert [peer.is_connected for peer in volume.peers] == [False]
    assert volume.start_blocker() == ""
    assert starts_with_message(volume.replication_problems(), "drbd_status.peer_disconnected")


def check_open_device_cannot_be_demoted(harness: DrbdHarness) -> None:
    assert harness.adm("primary", harness.resource)[0] == 0
    with harness.hold_open():
        code, output = harness.adm("secondary", harness.resource)
        assert code != 0
        assert "held open" in output, output
        assert harness.volume().is_primary
    assert harness.adm("secondary", harness.resource)[0] == 0


def check_outdated_disk_cannot_be_promoted(harness: DrbdHarness) -> None:
    assert harness.adm("outdate", harness.resource)[0] == 0
    volume = harness.volume()
    assert volume.disk == "Outdated"
    assert "Outdated" in volume.start_blocker()
    code, output = harness.adm("primary", harness.resource)
    assert code != 0
    assert "UpToDate" in output, output
    assert not harness.volume().is_primary


def check_disconnected_volume_is_standalone_until_reconnected(harness: DrbdHarness) -> None:
    assert harness.adm("disconnect", harness.resource)[0] == 0
    wait_for_state(harness, "StandAlone")
    assert harness.volume().start_blocker().startswith("StandAlone")
    assert harness.adm("connect", harness.resource)[0] == 0
    wait_for_state(harness, "WFConnection", "Connecting")
    assert harness.volume().start_blocker() == ""


def check_down_resource_has_no_status(harness: DrbdHarness) -> None:
    assert harness.adm("down", harness.resource)[0] == 0
    try:
        harness.volume()
    except drbd.VolumeDown as e:
        assert has_message(str(e), "drbd_device.down", resource=harness.resource)  # noqa: PT017  # This also runs without pytest.
    else:
        raise AssertionError("it is down and was seen")
    assert harness.adm("up", harness.resource)[0] == 0
    wait_for_state(harness, "WFConnection", "Connecting")
    assert harness.volume().role == "Secondary"


def check_unconfigured_resource_is_refused(harness: DrbdHarness) -> None:
    assert harness.adm("primary", "no-such")[0] != 0


def wait_for_state(harness: DrbdHarness, *states: str) -> None:
    deadline = time.monotonic() + STATE_TIMEOUT_SECONDS
    while (volume := harness.volume()).peers[0].state not in states:
        assert time.monotonic() < deadline, volume
        time.sleep(0.1)


CHECKS = (
    check_volume_without_peer_is_connecting_and_startable,
    check_promote_and_demote_are_idempotent,
    check_open_device_cannot_be_demoted,
    check_disconnected_volume_is_standalone_until_reconnected,
    check_down_resource_has_no_status,
    check_outdated_disk_cannot_be_promoted,
    check_unconfigured_resource_is_refused,
)


class RealDrbd:
    """The DRBD installation on this machine."""

    def __init__(self, resource: str, device: str) -> None:
        self.resource, self._device = resource, device

    def adm(self, *args: str) -> tuple[int, str]:
        result = subprocess.run(
            ["drbdadm", *args], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
        )
        return result.returncode, result.stdout

    def volume(self) -> Volume:
        return anyio.run(DrbdAdmin().status, self.resource, self._device)

    def reset(self) -> None:
        self.adm("up", self.resource)
        self.adm("connect", self.resource)
        wait_for_state(self, "WFConnection", "Connecting")
        for args in (("primary", "--force"), ("secondary",)):
            code, output = self.adm(*args, self.resource)
            assert code == 0, output

    @contextmanager
    def hold_open(self) -> Iterator[None]:
        fd = os.open(self._device, os.O_RDWR)
        try:
            yield
        finally:
            os.close(fd)


if __name__ == "__main__":
    real_drbd = RealDrbd(*sys.argv[1:])
    for check in CHECKS:
        real_drbd.reset()
        check(real_drbd)
        print(check.__name__)
