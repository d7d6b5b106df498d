"""Runs inside a guest and executes the shell commands that the host sends as JSON lines over a serial port.

The port is the virtio port named ``vml.agent``, or the device in the kernel option ``vml.port``.
"""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from pathlib import Path

TIMED_OUT, NOT_STARTED = 124, 255
sending = threading.Lock()


def find_port() -> str:
    for option in Path("/proc/cmdline").read_text().split():
        if option.startswith("vml.port="):
            return option.removeprefix("vml.port=")
    for name in Path("/sys/class/virtio-ports").glob("*/name"):
        if name.read_text().strip() == "vml.agent":
            return f"/dev/{name.parent.name}"
    raise SystemExit("the port vml.agent does not exist yet")


def send(port: int, message: dict) -> None:
    data = json.dumps(message).encode() + b"\n"
    with sending:
        while data:
            data = data[os.write(port, data) :]


def execute(request: dict) -> tuple[int, str]:
    """Return the exit status and the output of a command."""
    try:
        process = subprocess.Popen(
            ["/bin/sh", "-c", request["cmd"]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            start_new_session=True,
        )  # fmt: skip
    except OSError as error:
        return NOT_STARTED, repr(error)
    try:
        output, _ = process.communicate(request["stdin"].encode(), timeout=request["timeout"])
    except subprocess.TimeoutExpired:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        return TIMED_OUT, "timeout"
    return process.returncode, output.decode(errors="replace")


def answer(port: int, request: dict) -> None:
    status, output = execute(request)
    send(port, {"id": request["id"], "rc": status, "out": output})


def main() -> None:
    port = os.open(find_port(), os.O_RDWR)
    send(port, {"hello": Path("/proc/sys/kernel/random/boot_id").read_text().strip()})
    pending = b""
    while True:
        data = os.read(port, 65536)
        if not data:  # A virtio port reports end of file while the host is not connected.
            time.sleep(0.05)
        *lines, pending = (pending + data).split(b"\n")
        for line in lines:
            with contextlib.suppress(ValueError):  # A reset of the guest can truncate a line.
                threading.Thread(target=answer, args=(port, json.loads(line)), daemon=True).start()


if __name__ == "__main__":
    main()
