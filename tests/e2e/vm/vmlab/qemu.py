"""Guests under QEMU, with KVM where it works and with emulation (TCG) elsewhere."""

import os
import socket
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from hasys.lab.shell import LabError, until
from tests.e2e.vm.vmlab.channel import Channel

QEMU = ("qemu-system-x86_64", "-machine", "pc", "-nodefaults", "-no-user-config", "-display", "none")
"""The ``microvm`` machine type is not used, because it boots this kernel unreliably."""
ACCELERATORS = {
    "kvm": ("-accel", "kvm", "-cpu", "host,arch-capabilities=off"),
    # The extensions of newer processors, such as AVX, take longer to emulate than the code that they replace.
    "tcg": ("-accel", "tcg,thread=multi,tb-size=512", "-cpu", "Westmere,+rdrand"),
}
KERNEL_OPTIONS = (
    "console=ttyS0", "quiet", "panic=1", "net.ifnames=0", "mitigations=off", "nokaslr", "random.trust_cpu=on",
    "no_timer_check",  # Otherwise the kernel treats a late emulated timer as broken.
)  # fmt: skip
_PROBE_TIMEOUT = 8.0
_MONITOR_TIMEOUT = 30.0


def probe(image: Path) -> str:
    """Return ``kvm`` if a KVM guest boots, else ``tcg``. Some hosts have a /dev/kvm that does not work."""
    if not os.access("/dev/kvm", os.R_OK | os.W_OK):
        return "tcg"
    command = [*QEMU, *ACCELERATORS["kvm"], "-m", "256", "-serial", "stdio", "-no-reboot", *_boot(image, ["vml.probe"])]
    try:
        result = subprocess.run(command, input=b"", capture_output=True, timeout=_PROBE_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        return "tcg"
    return "kvm" if b"VML-PROBE-OK" in result.stdout else "tcg"


def _boot(image: Path, options: Sequence[str]) -> list[str]:
    line = " ".join([*KERNEL_OPTIONS, *options])
    return ["-kernel", str(image / "vmlinux"), "-initrd", str(image / "initramfs.gz"), "-append", line]


def mac(name: str, interface: int) -> str:
    """Return the MAC address of an interface. The last digit of a guest's name distinguishes the guests."""
    return f"52:54:00:77:{interface:02x}:{int(name[-1]):02x}"


class Guest:
    """One guest. It is off until :meth:`start` is called."""

    def __init__(
        self, image: Path, name: str, directory: Path, *, accelerator: str, taps: Mapping[str, str] | None = None,
        disks: Sequence[str] = (), shares: Sequence[tuple[str, str]] = (), memory: int = 384,
        init: str = "/vml/guest-init", preexec: Callable[[], None] | None = None, kernel_options: Sequence[str] = (),
    ) -> None:  # fmt: skip
        """Describe the guest.

        :param directory: receives the console log and the control sockets.
        :param taps: the guest's address, with its prefix length, for each existing tap device.
        :param disks: raw images, as ``/dev/vda`` and so on. The first is mounted at ``/state``.
        :param shares: pairs of a host directory and its read-only mount point in the guest.
        :param memory: in MiB.
        :param preexec: is called in QEMU's process before it starts.
        :param kernel_options: are added to the kernel's command line.
        """
        directory.mkdir(parents=True, exist_ok=True)
        self.name = name
        self.console = directory / f"{name}.console"
        self.proc: subprocess.Popen[bytes] | None = None
        self._directory, self._preexec = directory, preexec
        taps = taps or {}
        options = [f"vml.name={name}", f"vml.init={init}", f"vml.ip={','.join(taps.values())}", *kernel_options]
        options += [f"vml.share=s{number}:{target}" for number, (_, target) in enumerate(shares)]
        options += ["vml.state=/dev/vda"] if disks else []
        self.command = [
            *QEMU, *ACCELERATORS[accelerator], "-name", f"vml-{name}", "-m", str(memory), *_boot(image, options),
            "-serial", f"file:{self.console}", "-qmp", f"unix:{self._path('qmp')},server=on,wait=off",
            "-chardev", f"socket,id=agent,path={self._path('agent')},server=on,wait=off",
            "-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent,name=vml.agent",
            "-device", "virtio-rng-pci", *self._devices(image, list(taps), disks, [source for source, _ in shares]),
        ]  # fmt: skip
        """QEMU's command line. A test may append further devices before the guest starts."""
        self._agent: Channel
        self._monitor: Channel

    def _path(self, suffix: str) -> Path:
        return self._directory / f"{self.name}.{suffix}"

    def _devices(self, image: Path, taps: Sequence[str], disks: Sequence[str], shares: Sequence[str]) -> Iterator[str]:
        exports = {"vmlroot": str(image / "root"), **{f"s{number}": path for number, path in enumerate(shares)}}
        for tag, path in exports.items():
            yield from ("-fsdev", f"local,id={tag},path={path},security_model=none,readonly=on,multidevs=remap")
            yield from ("-device", f"virtio-9p-pci,fsdev={tag},mount_tag={tag}")
        for number, disk in enumerate(disks):  # The writeback cache turns a flush in the guest into fdatasync.
            yield from ("-drive", f"file={disk},format=raw,if=none,id=d{number},cache=writeback,discard=unmap")
            yield from ("-device", f"virtio-blk-pci,drive=d{number},serial=vml{number}")
        for number, tap in enumerate(taps):
            yield from ("-netdev", f"tap,id=n{number},ifname={tap},script=no,downscript=no")
            yield from (
                "-device",
                f"virtio-net-pci,id=nic{number},netdev=n{number},mac={mac(self.name, number)},romfile=",
            )

    def start(self) -> None:
        """Power the guest on. Use :meth:`wait_boot` to wait until it accepts commands."""
        for suffix in ("qmp", "agent"):
            self._path(suffix).unlink(missing_ok=True)
        with self._path("qemu").open("wb") as log:
            self.proc = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stderr=log, preexec_fn=self._preexec)
        self._agent, self._monitor = self._connect("agent"), self._connect("qmp")
        self.qmp("qmp_capabilities")

    def _connect(self, suffix: str) -> Channel:
        def attempt() -> socket.socket | None:
            assert self.proc is not None
            if self.proc.poll() is not None:
                raise LabError(f"QEMU did not start {self.name}: {self._path('qemu').read_text().strip()}")
            connection = socket.socket(socket.AF_UNIX)
            if connection.connect_ex(str(self._path(suffix))) == 0:
                return connection
            connection.close()
            return None

        return Channel(until(attempt, _MONITOR_TIMEOUT, f"the {suffix} socket of {self.name}"))

    def wait_boot(self, number: int = 1, timeout: float = 90) -> None:
        """Wait until the guest has booted this many times since it was powered on."""
        if not self._agent.wait(lambda: len(self._agent.unsolicited) >= number, timeout):
            raise TimeoutError(f"{self.name} did not boot: {self.console.read_text(errors='replace')[-2000:]}")

    def sh(self, command: str, timeout: float = 60, check: bool = True, stdin: str = "") -> Any:
        """Run a shell command in the guest and return its output. Without ``check``, return (status, output).

        Commands travel over a serial port, so they also work while the guest's network is down.
        """
        reply = self._agent.request({"cmd": command, "timeout": timeout, "stdin": stdin}, timeout + 5)
        if check and reply["rc"]:
            raise RuntimeError(f"{self.name}: {command!r} exited with status {reply['rc']}\n{reply['out']}")
        return reply["out"] if check else (reply["rc"], reply["out"])

    def qmp(self, command: str, /, **arguments: object) -> Any:
        """Send a command to QEMU's monitor: ``set_link`` pulls a cable, ``stop`` and ``cont`` pause the guest."""
        reply = self._monitor.request({"execute": command, "arguments": arguments}, _MONITOR_TIMEOUT)
        if "error" in reply:
            raise RuntimeError(f"{self.name}: QEMU refused {command}: {reply['error']}")
        return reply["return"]

    def power_cut(self) -> None:
        """Kill QEMU. The guest loses its memory and page cache, but not writes that have reached the host."""
        assert self.proc is not None
        self.proc.kill()
        self.proc.wait()
        self._agent.close()
        self._monitor.close()

    def stop(self) -> None:
        """Power the guest off if it is on."""
        if self.proc is not None and self.proc.poll() is None:
            self.power_cut()
