"""Drive the machine's watchdog, which resets the machine when the guard stops petting it.

The watchdog is optional and is configured by ``watchdog`` in node.yaml. While any group is held, the guard pets it
right after a fresh grant and at no other time. Anything that runs on a lost node therefore ends within the watchdog
timeout after the last grant, which is what the leader waits for (``hasys.store.leader.assignment_cache``). While
nothing is held, a timer pets it, because the lack of a majority is no reason for a reset. The guard never pets it
during an unfinished fence or after waking too late. The machine is then reset, which is the purpose of the watchdog.

The kernel also pets the watchdog when its last descriptor is closed and when its timeout is set. The process that
started the guard therefore keeps the descriptor open for the next guard (``hasys.linux.sd_notify``), which adopts it
unchanged (docs/development/architecture/fencing.md).

The guard treats softdog (:mod:`hasys.guard.softdog`) in the same way, and arms it beside any other device.

The kernel interface is described in Documentation/watchdog/watchdog-api.rst and drivers/watchdog/watchdog_dev.c.
"""

import errno
import fcntl
import os
import struct
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config import WatchdogConfig
from hasys.guard import softdog
from hasys.guard.event_loop import EventLoop
from hasys.linux.procfs import read_value
from hasys.linux.virtual_platform import find_hypervisor
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class
from hasys.util.files import path_exists

IDLE_PET_SECONDS = 0.5
"""The interval between pets while nothing is held."""
ARM_RETRY_SECONDS = 10.0
"""The interval between attempts to arm a watchdog that could not be armed."""
MODPROBE_TIMEOUT_SECONDS = 10.0
"""The time limit for loading the driver."""
_GETSUPPORT, _SETTIMEOUT, _GETTIMEOUT = 0x80285700, 0xC0045706, 0x80045707
_MAGICCLOSE = 0x0100
_INFO = struct.Struct("II32s")


class WatchdogDevice:
    """An open ``/dev/watchdog``. It is armed from the moment it is opened, and stays armed if this process dies.

    Every method may raise ``OSError``.
    """

    def __init__(self, settings: WatchdogConfig, inherited_fd: int | None = None, *, held: bool = False) -> None:
        """Open the device, or adopt ``inherited_fd`` from the previous guard.

        While a group is ``held``, an adopted watchdog keeps its timeout.
        """
        if inherited_fd is not None and os.fstat(inherited_fd).st_rdev != os.stat(settings.device).st_rdev:
            _disarm(inherited_fd)  # node.yaml now names another device
            inherited_fd = None
        self._fd = os.open(settings.device, os.O_WRONLY | os.O_CLOEXEC) if inherited_fd is None else inherited_fd
        try:
            self.timeout = self._negotiate_timeout(None if inherited_fd is not None and held else settings.timeout)
            """The timeout in seconds that the driver granted."""
            options, _, name = _INFO.unpack(fcntl.ioctl(self._fd, _GETSUPPORT, bytes(_INFO.size)))
            self.identity: str = name.partition(b"\0")[0].decode(errors="replace")
            self.stoppable = read_sysfs_value(settings.device, "nowayout") != 1
            """Whether a graceful shutdown can disarm the watchdog."""
            ipmi = self.identity == "IPMI"
            if self.stoppable and not options & _MAGICCLOSE and not ipmi:
                reason = msg(
                    "guard_watchdog.no_magic_close",
                    "its driver disarms it when the guard dies (no magic close); load it with nowayout=1",
                )
                raise OSError(errno.EOPNOTSUPP, reason)
            if ipmi and inherited_fd is None:
                self.pet()  # IPMI starts at the first pet, and has magic close without advertising it
        except OSError:
            self.disarm()
            raise

    def _negotiate_timeout(self, desired: int | None) -> float:
        """Set the timeout if it differs from ``desired``, and return the effective timeout in seconds.

        Setting the timeout also pets the watchdog. Some drivers cannot set it, and some grant a different value.
        """
        current = 0
        with suppress(OSError):  # some drivers have no timeout until one is set
            current = self._ioctl(_GETTIMEOUT, 0)
        if desired is None or current == desired:
            return float(current)
        try:
            return float(self._ioctl(_SETTIMEOUT, desired))
        except OSError as e:
            if not current:
                reason = msg(
                    "guard_watchdog.no_timeout", "its driver reports no timeout, so the time of a reset is unknown"
                )
                raise OSError(e.errno, reason) from None
            return float(current)

    def set_timeout(self, seconds: int) -> None:
        """Request another timeout, which also pets the watchdog."""
        self.timeout = self._negotiate_timeout(seconds)

    def _ioctl(self, request: int, value: int) -> int:
        return int(struct.unpack("i", fcntl.ioctl(self._fd, request, struct.pack("i", value)))[0])

    def fileno(self) -> int:
        return self._fd

    def pet(self) -> None:
        os.write(self._fd, b"\0")  # every driver supports a write, unlike the ioctl

    def close(self) -> None:
        """Close the device. A watchdog that still works stays armed."""
        os.close(self._fd)

    def disarm(self) -> None:
        """Disarm and close the device. One that is not stoppable resets the machine unless another process pets it."""
        _disarm(self._fd)


def load_driver(settings: WatchdogConfig) -> None:
    """Load the kernel module that node.yaml names if the device does not exist, and softdog beside another device.

    This takes time, so call it before any group is held. A module is loaded by name because distributions blacklist
    watchdog modules for the lists of modules that are loaded at boot.
    """
    if settings.mode == "off":
        return
    if settings.driver and not path_exists(settings.device):
        _load_module(settings.driver)
    if settings.device.is_char_device() and softdog.find_device() is None:
        _load_module("softdog")


def _load_module(name: str) -> None:
    with suppress(OSError, subprocess.TimeoutExpired):  # the missing device is reported later
        subprocess.run(["modprobe", name], stdin=subprocess.DEVNULL, timeout=MODPROBE_TIMEOUT_SECONDS, check=False)


def _disarm(descriptor: int) -> None:
    try:
        os.write(descriptor, b"V")  # magic close; without it, the watchdog keeps running
    finally:
        os.close(descriptor)


def read_sysfs_value(device: Path, attribute: str) -> int:
    """Return a number that the driver exposes under /sys, or 0 if it has none."""
    name = device.name if device.name != "watchdog" else "watchdog0"
    value = read_value(f"/sys/class/watchdog/{name}/{attribute}")
    return int(value) if value.isdecimal() else 0


@value_class
class WatchdogCallbacks:
    """The calls from the watchdog to the guard."""

    is_holding: Callable[[], bool] = lambda: False
    """Returns whether anything of a group may exist on this node."""
    is_fencing: Callable[[], bool] = lambda: False
    """Returns whether a fence is running."""
    on_lost: Callable[[str], None] = lambda reason: None
    """Called when the watchdog is required but unavailable, so that nothing may be held."""


class WatchdogManager:
    """Arms and pets the watchdog, and reports its state."""

    def __init__(
        self,
        settings: WatchdogConfig,
        loop: EventLoop,
        max_lag: float,
        open: Callable[..., WatchdogDevice] = WatchdogDevice,
        inherited_fd: int | None = None,
        inherited_softdog_fd: int | None = None,
    ) -> None:
        """``max_lag`` is half a lease, in seconds. The inherited descriptors are those of the previous guard."""
        self._callbacks = WatchdogCallbacks()
        """A placeholder until :meth:`start`. No device is open before then."""
        self.skipped_pets = 0
        """The number of pets that were skipped because the guard woke too late."""
        self._settings, self._loop, self._max_lag, self._open, self._inherited_fd = (
            settings,
            loop,
            max_lag,
            open,
            inherited_fd,
        )
        self._device: WatchdogDevice | None = None
        self._softdog: WatchdogDevice | None = None
        """Armed only beside ``_device``, and only if that is another watchdog."""
        self._inherited_softdog_fd = inherited_softdog_fd
        self._timer_serial = 0
        self.error = ""
        """Why the watchdog is not armed although node.yaml requests it."""

    @property
    def descriptor(self) -> int | None:
        """The descriptor to keep open if this process dies, or None if the watchdog is not armed."""
        return None if self._device is None else self._device.fileno()

    @property
    def softdog_descriptor(self) -> int | None:
        """The same for softdog, if it is armed beside another device."""
        return None if self._softdog is None else self._softdog.fileno()

    @property
    def name(self) -> str:
        """The state for the status and the leader, such as ``watchdog 10s``, or ``none`` if it is not armed."""
        if self._device is None:
            return "none"
        return f"{self._settings.device.name} {self.timeout:g}s"

    @property
    def timeout(self) -> float:
        """The seconds after the last pet within which the machine is reset, or 0 if the watchdog is not armed."""
        if self._device is None:
            return 0.0
        if self._softdog is not None:
            return max(self._device.timeout, self._softdog.timeout)
        return self._device.timeout * (2 if self._device.identity == softdog.INTEL_TCO else 1)

    @property
    def hold_refusal_reason(self) -> str:
        """Why no group may be held on this node, or "" if groups may be held."""
        if self._settings.mode != "required" or not self.error:
            return ""
        return msg("guard_watchdog.required", t"watchdog required: {self.error}")

    def start(self, callbacks: WatchdogCallbacks) -> None:
        """Arm the watchdog or adopt it from the previous guard, and start the timer."""
        self._callbacks = callbacks
        if self._settings.mode != "off":
            self._arm_and_pet_if_idle()
            return
        self._disarm_softdog()
        if self._inherited_fd is not None:
            with suppress(OSError):
                self._open(self._settings, self._inherited_fd).disarm()

    def reconfigure(self, settings: WatchdogConfig, node: str) -> None:
        """Follow other settings. After ``Refused`` or ``OSError``, the previous ones apply and nothing is fenced."""
        if settings == self._settings:
            return
        if self._device is not None:
            self._change_armed_device(self._device, settings, node)
        elif settings.mode != "off":
            previous = self._settings, self.error
            self._settings = replace(settings, mode="auto")  # Under ``required``, a failure would fence the groups.
            self._arm()
            if self.error and settings.mode == "required":
                error = self.error
                self._settings, self.error = previous
                raise Refused(msg("guard_watchdog.cannot_arm", t"cannot arm the watchdog: {error}"))
        self._settings = settings
        self._timer_serial += 1
        if settings.mode == "off":
            self.error = ""
        else:
            self._arm_and_pet_if_idle()

    def _change_armed_device(self, device: WatchdogDevice, settings: WatchdogConfig, node: str) -> None:
        is_off = settings.mode == "off"
        if not is_off and settings.device != self._settings.device:
            raise Refused(msg("guard_watchdog.other_device", "to use another device, first set watchdog.mode=off"))
        if not is_off and settings.timeout == self._settings.timeout:
            return
        if self._callbacks.is_holding() or self._callbacks.is_fencing():
            raise Refused(
                msg(
                    "guard_watchdog.in_use",
                    t"the other members rely on the watchdog while this node runs a group; first run 'hasys "
                    t"maintenance on {node} --evacuate'",
                )
            )
        if not is_off:
            for armed in self._armed_devices:
                armed.set_timeout(settings.timeout)
        elif all(armed.stoppable for armed in self._armed_devices):
            self._device = None
            self._disarm_softdog()
            device.disarm()
        else:
            raise Refused(
                msg(
                    "guard_watchdog.no_way_out",
                    "the watchdog's driver has the option nowayout, so it cannot be disarmed",
                )
            )

    def on_grant(self) -> None:
        """Pet the watchdog after a fresh grant that covers every held group."""
        if not self._callbacks.is_fencing():
            self._pet()

    def stop(self) -> str:
        """Disarm the watchdog at a graceful shutdown if nothing is held. Return a message to log, or ""."""
        is_stoppable, timeout = all(armed.stoppable for armed in self._armed_devices), self.timeout
        is_held = self._callbacks.is_holding() or self._callbacks.is_fencing()
        if not (is_held and softdog.is_known_to_next_guard()):
            self._disarm_softdog()
        device, self._device = self._device, None
        if device is None:
            return ""
        if is_held:
            return (
                "the watchdog stays armed because a group is held; it resets this machine within "
                f"{timeout:g} s unless another guard starts"
            )
        with suppress(OSError):
            device.disarm()
        if not is_stoppable:
            return f"the watchdog cannot be disarmed; it resets this machine within {timeout:g} s"
        return ""

    @property
    def _armed_devices(self) -> list[WatchdogDevice]:
        return [device for device in (self._device, self._softdog) if device is not None]

    def _arm_and_pet_if_idle(self) -> None:
        if self._device is None:
            self._arm()
        if not self._callbacks.is_holding() and not self._callbacks.is_fencing():
            self._pet()
        delay = IDLE_PET_SECONDS if self._device is not None else ARM_RETRY_SECONDS
        serial = self._timer_serial
        self._loop.call_at(
            self._loop.now() + delay, lambda: self._arm_and_pet_if_idle() if serial == self._timer_serial else None
        )

    def _arm(self) -> None:
        name, inherited_fd, self._inherited_fd = self._settings.device, self._inherited_fd, None
        held = self._callbacks.is_holding() or self._callbacks.is_fencing()
        try:
            device = self._open(self._settings, inherited_fd, held=held)
        except OSError as e:
            hint = (
                msg("guard_watchdog.busy", "; in use by another program, see 'hasys doctor'")
                if e.errno == errno.EBUSY
                else ""
            )
            self._mark_unavailable(concat(name, ": ", e.strerror or e, hint))
            return
        min_timeout = 4 * self._max_lag
        if device.timeout < min_timeout:
            with suppress(OSError):
                device.disarm()
            self._mark_unavailable(
                msg(
                    "guard_watchdog.timeout_too_short",
                    "{device}: timeout is fixed at {seconds:g} s; at least {min_seconds:g} s is required",
                    device=name,
                    seconds=device.timeout,
                    min_seconds=min_timeout,
                )
            )
            return
        self._arm_softdog_beside(device, held=held)
        is_in_service = held and inherited_fd is not None  # An upgrade must not stop the groups.
        if device.identity == softdog.INTEL_TCO and self._softdog is None and not is_in_service and find_hypervisor():
            with suppress(OSError):
                device.disarm()
            self._mark_unavailable(
                msg(
                    "guard_watchdog.needs_softdog",
                    "{device}: iTCO_wdt may never reset a virtual machine, and softdog cannot be armed beside it; "
                    "install that kernel module, and run 'modprobe softdog'",
                    device=name,
                )
            )
            return
        self._device, self.error = device, ""

    def _arm_softdog_beside(self, device: WatchdogDevice, *, held: bool) -> None:
        is_real = self._settings.device.is_char_device()  # A regular file may stand in for a watchdog.
        if not is_real or softdog.is_softdog(device.identity) or (path := softdog.find_device()) is None:
            self._disarm_softdog()
            return
        inherited_fd, self._inherited_softdog_fd = self._inherited_softdog_fd, None
        with suppress(OSError):  # Another program may use it.
            self._softdog = self._open(replace(self._settings, device=path), inherited_fd, held=held)

    def _disarm_softdog(self) -> None:
        device, inherited_fd = self._softdog, self._inherited_softdog_fd
        self._softdog = self._inherited_softdog_fd = None
        with suppress(OSError):
            if device is not None:
                device.disarm()
            elif inherited_fd is not None:
                _disarm(inherited_fd)

    def _pet(self) -> None:
        if self._device is None:
            return
        if self._loop.lag.last > self._max_lag:
            self.skipped_pets += 1
            return
        try:
            for armed in self._armed_devices:
                armed.pet()
        except OSError as e:
            device, self._device = self._device, None
            with suppress(OSError):
                device.close()  # otherwise the device would stay busy forever
            self._mark_unavailable(f"{self._settings.device}: {e.strerror or e}")

    def _mark_unavailable(self, reason: str) -> None:
        self._disarm_softdog()
        self.error = reason
        if self.hold_refusal_reason:
            self._callbacks.on_lost(self.hold_refusal_reason)
