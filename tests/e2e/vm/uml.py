"""Guests under Debian's User Mode Linux, a kernel that runs as a host process and includes DRBD 8.4.

Programs in such a guest run on the real CPU, ten times faster than under QEMU's emulation. The guest has the interface
of ``vmlab.qemu.Guest`` and boots from the same root file system. Its disks are files of fixed size, and its only
watchdog is softdog.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from hasys.lab.shell import run, until
from tests.e2e.vm import uml_nftables, uml_registers
from tests.e2e.vm.vmlab.qemu import mac

PACKAGE, KERNEL = "user-mode-linux", "linux.uml"
_DISABLE_BUILTIN_WATCHDOG = "initcall_blacklist=harddog_miscdev_init"
"""The built-in watchdog needs a helper program on the host, and would take /dev/watchdog away from softdog."""
_TRIAL_PATH, _TRIAL_OUTPUT = "vml/uml-trial", "VML-PROBE-OK"
_TRIAL_TIMEOUT = 60.0
INIT_PATH = "vml/uml-init"
INIT_SCRIPT = """#!/bin/sh
# The first process: a writable layer over the tree, then what the lab's guests begin with.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc
modprobe overlay
mount -t tmpfs tmpfs /mnt
mkdir /mnt/up /mnt/work /mnt/new
mount -t overlay -o lowerdir=/,upperdir=/mnt/up,workdir=/mnt/work root /mnt/new
umount /proc
cd /mnt/new && mkdir -p vml/old && pivot_root . vml/old
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mknod /dev/vda b 98 0; mknod /dev/vdb b 98 16; mknod /dev/vdc b 98 32
for wire in /sys/class/net/vec*; do ip link set ${wire##*/} name eth${wire##*vec}; done
stty -F /dev/ttyS0 raw -echo
for word in $(cat /proc/cmdline); do case $word in
  uml.share=*) pair=${word#*=}; mkdir -p "${pair#*:}"; mount -t hostfs -o "ro,${pair%%:*}" none "${pair#*:}";;
  vml.init=*) first=${word#*=};;
esac; done
exec "$first"
"""


def build(image_dir: Path) -> None:
    """Unpack the kernel, and install its modules in the root file system, including those that Debian omits."""
    if not (image_dir / KERNEL).exists():
        _unpack(image_dir)
    if not (image_dir / "gating").exists():
        uml_nftables.build(image_dir / KERNEL, image_dir / "root")
        (image_dir / "gating").touch()
    uml_registers.build(image_dir)


def _unpack(image_dir: Path) -> None:
    download_dir = image_dir / "uml"
    shutil.rmtree(download_dir, ignore_errors=True)
    download_dir.mkdir()
    run("sh", "-c", f"cd {download_dir} && apt-get download -qq {PACKAGE} && dpkg-deb -x *.deb .", timeout=600)
    for version in (download_dir / "usr/lib/uml/modules").iterdir():
        shutil.copytree(version, image_dir / "root/usr/lib/modules" / version.name, symlinks=True, dirs_exist_ok=True)
    (download_dir / "usr/bin" / KERNEL).rename(image_dir / KERNEL)
    shutil.rmtree(download_dir)


def boots(image_dir: Path, timeout: float = _TRIAL_TIMEOUT) -> bool:
    """Return whether a trial guest runs a program. The kernel depends on details of the host's processor."""
    _install_script(image_dir / "root" / _TRIAL_PATH, f"#!/bin/sh\necho {_TRIAL_OUTPUT}\nexec sleep {timeout:g}\n")
    command = [*_boot(image_dir, _TRIAL_PATH, 64), "quiet"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as trial:
        assert trial.stdout is not None
        deadline = threading.Timer(timeout, trial.kill)  # A kernel may also hang after its panic.
        deadline.start()
        try:
            return any(_TRIAL_OUTPUT.encode() in line for line in trial.stdout)
        finally:
            deadline.cancel()
            trial.kill()


def _boot(image_dir: Path, init: str, memory: int) -> list[str]:
    """Return the command that boots a guest. The guest ends with that command, and its signals reach nothing else."""
    return [
        "unshare", "--pid", "--mount-proc", "--fork", "--kill-child", "--",
        "env", f"LD_PRELOAD={(image_dir / KERNEL).resolve().with_name(uml_registers.LIBRARY)}",
        str(image_dir / KERNEL), f"mem={memory}M", "rootfstype=hostfs", f"rootflags={image_dir / 'root'}", "ro",
        f"init=/{init}", "con=null", "con0=null,fd:1", "ssl=null", _DISABLE_BUILTIN_WATCHDOG,
    ]  # fmt: skip


def _install_script(path: Path, text: str) -> None:
    """Replace a script atomically, because other guests may be running it."""
    temporary = path.with_name(f".{os.getpid()}-{threading.get_ident()}")
    temporary.write_text(text)
    temporary.chmod(0o755)
    temporary.rename(path)


def raise_priority(pid: int) -> None:
    """Raise the scheduling priority of a guest's session.

    hasys has priority on its server, but the host sees only the session of the guest, so that needs priority too.
    """
    Path(f"/proc/{pid}/autogroup").write_text("-10")


class Guest:
    """A substitute for ``vmlab.qemu.Guest``, with the features that the DRBD tests need."""

    def __init__(
        self, image_dir: Path, name: str, taps: Mapping[str, str], disks: Sequence[str], memory: int, directory: Path,
        shares: Sequence[tuple[str, str]], guest_init: str, preexec: Callable[[], None],
    ) -> None:  # fmt: skip
        """Describe the guest.

        :param taps: the guest's address for each tap device.
        :param guest_init: the init program of the guest.
        :param preexec: is called in the new process before the kernel starts.
        """
        directory.mkdir(parents=True, exist_ok=True)
        _install_script(image_dir / "root" / INIT_PATH, INIT_SCRIPT)
        self.name = name
        self._console, self._preexec = directory / f"{name}.console", preexec
        self._command = [
            "taskset", "-c", str(sorted(os.sched_getaffinity(0))[int(name[-1]) % len(os.sched_getaffinity(0))]),
            *_boot(image_dir, INIT_PATH, memory),
            *(f"vec{n}:transport=tap,ifname={tap},mac={mac(name, n)},depth=64,gro=1" for n, tap in enumerate(taps)),
            *(f"ubd{'abc'[n]}={disk}" for n, disk in enumerate(disks)),
            *(f"uml.share={source}:{target}" for source, target in shares),
            f"vml.name={name}", f"vml.init={guest_init}", f"vml.ip={','.join(taps.values())}", "vml.state=/dev/vda",
            "vml.port=/dev/ttyS0",
        ]  # fmt: skip
        self.proc: subprocess.Popen[bytes] | None = None
        self._boot_times: list[float] = []
        self._replies: dict[str, dict[str, Any]] = {}
        self._changed = threading.Condition()
        self._request_count = 0

    def start(self) -> None:
        """Power the guest on."""
        self._boot_times = []
        self._serial, guest_end = socket.socketpair()
        with guest_end, self._console.open("ab") as console:
            self.proc = subprocess.Popen(
                [*self._command, f"ssl0=fd:{guest_end.fileno()},fd:{guest_end.fileno()}"], stdin=subprocess.DEVNULL,
                stdout=console, stderr=console, pass_fds=[guest_end.fileno()], preexec_fn=self._preexec,
            )  # fmt: skip
        threading.Thread(target=self._read_replies, args=(self._serial,), daemon=True).start()
        (kernel,) = until(self._children, 30, f"the kernel of {self.name}")
        until(lambda: os.getsid(kernel) == kernel, 30, f"{self.name} to begin")  # The kernel creates its own session.
        self._prioritize(kernel)

    def _prioritize(self, kernel: int) -> None:
        raise_priority(kernel)

    def _children(self) -> list[int]:
        assert self.proc is not None
        return [int(pid) for pid in Path(f"/proc/{self.proc.pid}/task/{self.proc.pid}/children").read_text().split()]

    def _read_replies(self, connection: socket.socket) -> None:
        with connection.makefile("r", errors="replace") as lines:
            for text in lines:
                try:
                    message = json.loads(text)
                except ValueError:
                    continue
                with self._changed:
                    if "hello" in message:
                        self._boot_times.append(time.time())
                    else:
                        self._replies[message["id"]] = message
                    self._changed.notify_all()

    def wait_boot(self, number: int = 1, timeout: float = 90) -> None:
        """Wait until the guest has booted this many times since it was powered on."""
        with self._changed:
            if not self._changed.wait_for(lambda: len(self._boot_times) >= number, timeout):
                raise TimeoutError(f"{self.name}: {self._console.read_text(errors='replace')[-2000:]}")

    def sh(self, command: str, timeout: float = 60, check: bool = True, stdin: str = "") -> Any:
        with self._changed:
            self._request_count += 1
            request_id = str(self._request_count)
        self._serial.sendall(
            json.dumps({"id": request_id, "cmd": command, "timeout": timeout, "stdin": stdin}).encode() + b"\n"
        )
        with self._changed:
            if not self._changed.wait_for(lambda: request_id in self._replies, timeout + 5):
                raise TimeoutError(f"{self.name}: {command}")
            reply = self._replies.pop(request_id)
        if check and reply["rc"]:
            raise RuntimeError(f"{self.name}: {command!r} -> {reply['rc']}\n{reply['out']}")
        return reply["out"] if check else (reply["rc"], reply["out"])

    def power_cut(self) -> None:
        """Kill the guest. All its processes have exited when this returns."""
        assert self.proc is not None
        for child in self._children():
            os.kill(child, signal.SIGKILL)
        self.proc.wait()
        self._serial.close()

    def stop(self) -> None:
        if self.proc is not None and self.proc.poll() is None:
            self.power_cut()
