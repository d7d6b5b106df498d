"""A guest whose kernel is a process of this machine: Debian's User Mode Linux, which has DRBD 8.4 like any other.

Programs in it run on the real processor, ten times faster than where QEMU emulates one. It is used as a guest of the
lab (``vmlab.qemu.Guest``) and boots from the same tree. Its disks are files that keep their size. It has no watchdog.
"""

from __future__ import annotations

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
from tests.vm import gating
from tests.vm.vmlab.qemu import mac

PACKAGE, KERNEL = "user-mode-linux", "linux.uml"
INIT = "vml/uml-init"
FIRST = """#!/bin/sh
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


def build(work: Path) -> None:
    """The kernel, and its modules in the tree: also those that Debian leaves out."""
    if not (work / KERNEL).exists():
        _unpack(work)
    if not (work / "gating").exists():
        gating.build(work / KERNEL, work / "root")
        (work / "gating").touch()


def _unpack(work: Path) -> None:
    place = work / "uml"
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    run("sh", "-c", f"cd {place} && apt-get download -qq {PACKAGE} && dpkg-deb -x *.deb .", timeout=600)
    for version in (place / "usr/lib/uml/modules").iterdir():
        shutil.copytree(version, work / "root/usr/lib/modules" / version.name, symlinks=True, dirs_exist_ok=True)
    (place / "usr/bin" / KERNEL).rename(work / KERNEL)
    shutil.rmtree(place)


def hurry(process: int) -> None:
    """hasys comes first on its server. This machine sees one session of a guest: that comes first, too."""
    Path(f"/proc/{process}/autogroup").write_text("-10")


class Guest:
    """As ``vmlab.qemu.Guest``, as far as tests of DRBD need it."""

    def __init__(
        self, work: Path, name: str, wires: Mapping[str, str], disks: Sequence[str], memory: int, folder: Path,
        shares: Sequence[tuple[str, str]], first: str, begin: Callable[[], None],
    ) -> None:  # fmt: skip
        """``wires``: its address at each tap; ``first``: its first process; ``begin``: called in the new process."""
        folder.mkdir(parents=True, exist_ok=True)
        init = work / "root" / INIT
        new = init.with_name(f".{os.getpid()}-{name}")
        new.write_text(FIRST)
        new.chmod(0o755)
        new.rename(init)
        self.name = name
        self._console, self._begin = folder / f"{name}.console", begin
        self._command = [
            "taskset", "-c", str(sorted(os.sched_getaffinity(0))[int(name[-1]) % len(os.sched_getaffinity(0))]),
            "unshare", "--pid", "--mount-proc", "--fork", "--kill-child", "--",
            str(work / KERNEL), f"mem={memory}M", "rootfstype=hostfs", f"rootflags={work / 'root'}", "ro",
            f"init=/{INIT}", "con=null", "con0=null,fd:1", "ssl=null",
            *(f"vec{n}:transport=tap,ifname={tap},mac={mac(name, n)},depth=64,gro=1" for n, tap in enumerate(wires)),
            *(f"ubd{'abc'[n]}={disk}" for n, disk in enumerate(disks)),
            *(f"uml.share={source}:{place}" for source, place in shares),
            f"vml.name={name}", f"vml.init={first}", f"vml.ip={','.join(wires.values())}", "vml.state=/dev/vda",
            "vml.port=/dev/ttyS0",
        ]  # fmt: skip
        self.proc: subprocess.Popen[bytes] | None = None
        self._hello: list[float] = []
        self._answers: dict[str, dict[str, Any]] = {}
        self._told = threading.Condition()
        self._number = 0

    def start(self) -> None:
        """Power on."""
        self._hello = []
        self._line, its = socket.socketpair()
        with its, self._console.open("ab") as console:
            self.proc = subprocess.Popen(
                [*self._command, f"ssl0=fd:{its.fileno()},fd:{its.fileno()}"], stdin=subprocess.DEVNULL, stdout=console,
                stderr=console, pass_fds=[its.fileno()], preexec_fn=self._begin,
            )  # fmt: skip
        threading.Thread(target=self._listen, args=(self._line,), daemon=True).start()
        (kernel,) = until(self._children, 30, f"the kernel of {self.name}")
        until(lambda: os.getsid(kernel) == kernel, 30, f"{self.name} to begin")  # it makes a session of its own
        hurry(kernel)

    def _children(self) -> list[int]:
        assert self.proc is not None
        return [int(pid) for pid in Path(f"/proc/{self.proc.pid}/task/{self.proc.pid}/children").read_text().split()]

    def _listen(self, line: socket.socket) -> None:
        with line.makefile("r", errors="replace") as told:
            for text in told:
                try:
                    message = json.loads(text)
                except ValueError:
                    continue
                with self._told:
                    if "hello" in message:
                        self._hello.append(time.time())
                    else:
                        self._answers[message["id"]] = message
                    self._told.notify_all()

    def wait_boot(self, number: int = 1, timeout: float = 90) -> None:
        """Until it has booted so often since it was switched on."""
        with self._told:
            if not self._told.wait_for(lambda: len(self._hello) >= number, timeout):
                raise TimeoutError(f"{self.name}: {self._console.read_text(errors='replace')[-2000:]}")

    def sh(self, command: str, timeout: float = 60, check: bool = True, stdin: str = "") -> Any:
        with self._told:
            self._number += 1
            mine = str(self._number)
        self._line.sendall(
            json.dumps({"id": mine, "cmd": command, "timeout": timeout, "stdin": stdin}).encode() + b"\n"
        )
        with self._told:
            if not self._told.wait_for(lambda: mine in self._answers, timeout + 5):
                raise TimeoutError(f"{self.name}: {command}")
            answer = self._answers.pop(mine)
        if check and answer["rc"]:
            raise RuntimeError(f"{self.name}: {command!r} -> {answer['rc']}\n{answer['out']}")
        return answer["out"] if check else (answer["rc"], answer["out"])

    def power_cut(self) -> None:
        """Everything of it has ended when this returns."""
        assert self.proc is not None
        for child in self._children():
            os.kill(child, signal.SIGKILL)
        self.proc.wait()
        self._line.close()

    def stop(self) -> None:
        if self.proc is not None and self.proc.poll() is None:
            self.power_cut()
