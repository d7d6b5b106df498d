"""The watchdog of the machine: resets it when the guard no longer pets it. Optional; node.yaml says how (``watchdog``).

While anything is held it is petted right after a fresh grant and at no other time: what outlives a lost node is then
over its timeout after the last grant, which is what a leader waits for (``hasys.store.assigned``). While nothing is
held it is petted by a timer: a node without a majority is no reason for a reset. It is never petted while a fence is
not finished, nor by a guard that wakes too late: then the machine is reset, and that is what it is for.

The kernel pets it too, when its last descriptor is closed and when its timeout is set. So whoever started the guard
keeps the descriptor open for the next one (``hasys.notify``), which takes it up as it is: docs/decisions/0021.
Interface: Documentation/watchdog/watchdog-api.rst, drivers/watchdog/watchdog_dev.c.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys.config import WatchdogConfig
from hasys.guard.loop import EventLoop
from hasys.procfs import read_value

IDLE_PET_SECONDS = 0.5
"""Seconds between pets while nothing is held."""
ARM_RETRY_SECONDS = 10.0
"""Seconds between attempts to arm one that could not be armed."""
MODPROBE_TIMEOUT_SECONDS = 10.0
"""Seconds that its driver may take to load."""
_GETSUPPORT, _SETTIMEOUT, _GETTIMEOUT = 0x80285700, 0xC0045706, 0x80045707
_MAGICCLOSE = 0x0100
_INFO = struct.Struct("II32s")


class WatchdogDevice:
    """``/dev/watchdog``: armed from its opening on, and when this process dies too. Calls may raise ``OSError``."""

    def __init__(self, settings: WatchdogConfig, inherited_fd: int | None = None, *, held: bool = False) -> None:
        """``inherited_fd``: the descriptor of an earlier guard. While something is ``held`` its timeout stays what it is."""
        if inherited_fd is not None and os.fstat(inherited_fd).st_rdev != os.stat(settings.device).st_rdev:
            _disarm(inherited_fd)  # node.yaml names another one by now
            inherited_fd = None
        self._fd = os.open(settings.device, os.O_WRONLY | os.O_CLOEXEC) if inherited_fd is None else inherited_fd
        try:
            self.timeout = self._negotiate_timeout(None if inherited_fd is not None and held else settings.timeout)
            """Seconds, as the driver granted it."""
            options, _, name = _INFO.unpack(fcntl.ioctl(self._fd, _GETSUPPORT, bytes(_INFO.size)))
            self.stoppable = read_sysfs_value(settings.device, "nowayout") != 1
            """An orderly end can disarm it."""
            ipmi = name.rstrip(b"\0") == b"IPMI"
            if self.stoppable and not options & _MAGICCLOSE and not ipmi:
                reason = "its driver switches it off when the guard dies (no magic close): load it with nowayout=1"
                raise OSError(errno.EOPNOTSUPP, reason)
            if ipmi and inherited_fd is None:
                self.pet()  # it starts with the first pet; and it has the magic close, though it does not say so
        except OSError:
            self.disarm()
            raise

    def _negotiate_timeout(self, desired: int | None) -> float:
        """Seconds. Setting them pets as well, and not every driver can, nor grants what it is asked for."""
        current = 0
        with suppress(OSError):  # it does not know its timeout before one is set
            current = self._ioctl(_GETTIMEOUT, 0)
        if desired is None or current == desired:
            return float(current)
        try:
            return float(self._ioctl(_SETTIMEOUT, desired))
        except OSError as e:
            if not current:
                reason = "its driver tells no timeout: nobody could know when it has reset this machine"
                raise OSError(e.errno, reason) from None
            return float(current)

    def _ioctl(self, request: int, value: int) -> int:
        return int(struct.unpack("i", fcntl.ioctl(self._fd, request, struct.pack("i", value)))[0])

    def fileno(self) -> int:
        return self._fd

    def pet(self) -> None:
        os.write(self._fd, b"\0")  # understood by every driver, unlike the request for it

    def close(self) -> None:
        """Let go of it: one that still works stays armed."""
        os.close(self._fd)

    def disarm(self) -> None:
        """Orderly end. One that is not stoppable goes on, and resets the machine unless somebody else pets it."""
        _disarm(self._fd)


def load_driver(settings: WatchdogConfig) -> None:
    """Load the kernel module that node.yaml names, when there is no device. Before anything is held: it takes time.

    By its name: distributions keep these modules from being loaded by what lists modules for the boot."""
    if settings.mode != "off" and settings.driver and not settings.device.exists():
        with suppress(OSError, subprocess.TimeoutExpired):  # then the device is missing, which is told
            subprocess.run(
                ["modprobe", settings.driver], stdin=subprocess.DEVNULL, timeout=MODPROBE_TIMEOUT_SECONDS, check=False
            )


def _disarm(descriptor: int) -> None:
    try:
        os.write(descriptor, b"V")  # the magic close: without it, closing leaves the watchdog running
    finally:
        os.close(descriptor)


def read_sysfs_value(device: Path, attribute: str) -> int:
    """What its driver says under /sys; 0: nothing."""
    name = device.name if device.name != "watchdog" else "watchdog0"
    value = read_value(f"/sys/class/watchdog/{name}/{attribute}")
    return int(value) if value.isdecimal() else 0


class WatchdogManager:
    """Arms the watchdog, pets it, and says how it stands. ``is_holding`` tells whether anything of a group may be here,
    ``is_fencing`` whether something is being given up."""

    def __init__(
        self,
        settings: WatchdogConfig,
        loop: EventLoop,
        max_lag: float,
        open: Callable[..., WatchdogDevice] = WatchdogDevice,
        inherited_fd: int | None = None,
    ) -> None:
        """``max_lag``: half a lease, in seconds. ``inherited_fd``: the open descriptor of an earlier guard."""
        self.is_holding: Callable[[], bool] = lambda: False
        self.is_fencing: Callable[[], bool] = lambda: False
        self.on_lost: Callable[[str], None] = lambda reason: None
        """It is required and not there: nothing may be held."""
        self.skipped_pets = 0
        """Pets left out because the guard woke too late."""
        self._settings, self._loop, self._max_lag, self._open, self._inherited_fd = (
            settings,
            loop,
            max_lag,
            open,
            inherited_fd,
        )
        self._device: WatchdogDevice | None = None
        self.error = ""
        """Why it is not armed though node.yaml asks for it."""

    @property
    def descriptor(self) -> int | None:
        """To be kept open when this process dies; None: it is not armed."""
        return None if self._device is None else self._device.fileno()

    @property
    def name(self) -> str:
        """For status and for the leader: ``watchdog 10s`` when it is armed, else ``none``."""
        if self._device is None:
            return "none"
        return f"{self._settings.device.name} {self._device.timeout:g}s"

    @property
    def timeout(self) -> float:
        """Seconds; 0: not armed."""
        return 0.0 if self._device is None else self._device.timeout

    @property
    def refusal(self) -> str:
        """Why nothing may be held here; empty: it may."""
        if self._settings.mode != "required" or not self.error:
            return ""
        return f"watchdog required: {self.error}"

    def start(self) -> None:
        """Arm it, or take it up from an earlier guard, and go on from there."""
        if self._settings.mode != "off":
            self._tick()
        elif self._inherited_fd is not None:
            with suppress(OSError):
                self._open(self._settings, self._inherited_fd).disarm()

    def on_grant(self) -> None:
        """A fresh grant covers all that is held."""
        if not self.is_fencing():
            self._pet()

    def stop(self) -> str:
        """Orderly end of the guard: disarm it if nothing is held. Returns what to say about it; "" for nothing."""
        device, self._device = self._device, None
        if device is None:
            return ""
        if self.is_holding() or self.is_fencing():
            return (
                "the watchdog stays armed, for something is held: it resets this machine within "
                f"{device.timeout:g} s unless another guard goes on"
            )
        with suppress(OSError):
            device.disarm()
        if not device.stoppable:
            return f"the watchdog cannot be disarmed: it resets this machine within {device.timeout:g} s"
        return ""

    def _tick(self) -> None:
        if self._device is None:
            self._arm()
        if not self.is_holding() and not self.is_fencing():
            self._pet()
        delay = IDLE_PET_SECONDS if self._device is not None else ARM_RETRY_SECONDS
        self._loop.call_at(self._loop.now() + delay, self._tick)

    def _arm(self) -> None:
        name, inherited_fd, self._inherited_fd = self._settings.device, self._inherited_fd, None
        try:
            device = self._open(self._settings, inherited_fd, held=self.is_holding() or self.is_fencing())
        except OSError as e:
            hint = ": another program has it, 'hasys doctor' names it" if e.errno == errno.EBUSY else ""
            self._mark_unavailable(f"{name}: {e.strerror or e}{hint}")
            return
        min_timeout = 4 * self._max_lag
        if device.timeout < min_timeout:
            with suppress(OSError):
                device.disarm()
            self._mark_unavailable(
                f"{name}: its timeout stays {device.timeout:g} s: one of {min_timeout:g} s or more is needed"
            )
            return
        self._device, self.error = device, ""

    def _pet(self) -> None:
        if self._device is None:
            return
        if self._loop.lag.last > self._max_lag:
            self.skipped_pets += 1
            return
        try:
            self._device.pet()
        except OSError as e:
            device, self._device = self._device, None
            with suppress(OSError):
                device.close()  # else it would be busy for ever
            self._mark_unavailable(f"{self._settings.device}: {e.strerror or e}")

    def _mark_unavailable(self, reason: str) -> None:
        self.error = reason
        if self.refusal:
            self.on_lost(self.refusal)
