"""``hasys demo --manager``: run the web manager for the demo cluster, with controls that power machines off and on.

The manager runs on the lab's client machine, from which it can reach the cluster. Its listening socket is created on
the host, where the browser can reach it.
"""

import fcntl
import json
import os
import secrets
import select
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

from hasys.lab.cluster import Cluster, hasys_command
from hasys.lab.instruments import Instrument
from hasys.lab.lab import Lab
from hasys.lab.shell import LabError

PORT = 7443
LOOPBACK = "127.0.0.1"
_UPDATE_SECONDS = 0.1
"""The interval at which the client's measurements are sent to the manager."""
_OUTAGE_THRESHOLD_SECONDS = 0.25
"""The time without a response after which the page shows an outage."""


class Playground:
    """A web manager for a running lab cluster."""

    def __init__(self, lab: Lab, cluster: Cluster, service: Instrument, asked: str, listen: str = LOOPBACK) -> None:
        """Start the manager on the host's IP address ``listen``.

        ``service`` is a client that continuously sends requests to the address ``asked``.
        """
        self._lab = lab
        self._cluster = cluster
        self._service_probe = service
        self._service_address = asked
        self._powered_off_at: float | None = None
        self._control, manager_control = socket.socketpair()
        self._control.setblocking(False)
        self._buffer = b""
        listener = open_listener(listen)
        token = secrets.token_urlsafe(12)
        self.url = f"{format_origin(listener)}/enter#{token}"
        data_dir = lab.record.data / "manager"
        cluster.enroll_manager(data_dir / "clusters" / "demo", "admin")
        page_fd, control_fd = (fcntl.fcntl(sock.fileno(), fcntl.F_DUPFD, 20) for sock in (listener, manager_control))
        # Inherited descriptors start at number 3; see sd_listen_fds(3).
        renumber_fds = f'exec "$@" 3<&{page_fd} 4<&{control_fd} {page_fd}<&- {control_fd}<&-'
        environment = ("LISTEN_FDS=2", "LISTEN_FDNAMES=page:demo", f"HASYS_DEMO={token}")
        self._manager = lab.client.spawn(
            "env", *environment, "bash", "-c", renumber_fds, "bash", *hasys_command(), "manager", "run", "--data",
            str(data_dir), pass_fds=(page_fd, control_fd), output=subprocess.DEVNULL,
        )  # fmt: skip
        for descriptor in (page_fd, control_fd):
            os.close(descriptor)
        manager_control.close()
        listener.close()

    def play(self, until: Callable[[], bool]) -> None:
        """Power machines on and off as the web manager requests, until ``until`` returns true.

        Raises :class:`LabError` if the manager exits.
        """
        while not until():
            if self._manager.poll() is not None:
                raise LabError(f"the manager exited with status {self._manager.returncode}")
            self._send_update()
            if select.select([self._control], [], [], _UPDATE_SECONDS)[0]:
                self._buffer += self._control.recv(65536)
                *lines, self._buffer = self._buffer.split(b"\n")
                for line in lines:
                    self._set_power(**json.loads(line))

    def close(self) -> None:
        """Close the control socket. The manager exits with its machine."""
        self._control.close()

    def _set_power(self, machine: str, on: bool) -> None:
        """Power a machine on or off, ignoring a repeated request.

        The parameter names are the keys of the JSON request.
        """
        if self._cluster.machine(machine).on == on:
            return
        if on:
            self._lab.power_on(machine)
        else:
            self._powered_off_at = time.monotonic()
            self._lab.power_off(machine)

    def _send_update(self) -> None:
        update = {
            "machines": {name: self._cluster.machine(name).on for name in self._cluster.members},
            **self._client_view(),
        }
        with suppress(BlockingIOError):  # the manager is starting or busy; skip this update
            self._control.send(json.dumps(update).encode() + b"\n")

    def _client_view(self) -> dict[str, Any]:
        """Return the state of the service as the client sees it, with times in seconds."""
        now = time.monotonic()
        response_times = [q.received for q in self._service_probe.questions(now - 60) if q.received is not None]
        response_age = now - max(response_times, default=now - 60)
        outage = (
            self._service_probe.outage(self._powered_off_at, now).longest if self._powered_off_at is not None else None
        )
        return {
            "service": self._service_address,
            "silent": response_age if response_age > _OUTAGE_THRESHOLD_SECONDS else None,
            "outage": outage,
        }


def open_listener(address: str = LOOPBACK) -> socket.socket:
    """Listen on the usual port, or on any free one if that is taken.

    An early browser waits for the manager to start. Raises :class:`LabError` if the host cannot use the address.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError):
        return socket.create_server((address, PORT), family=family)
    try:
        return socket.create_server((address, 0), family=family)
    except OSError as error:
        raise LabError(f"cannot listen on {address}: {error.strerror}; use an address of this machine") from None


def format_origin(listener: socket.socket) -> str:
    """Return the start of the URL at which a browser reaches the socket."""
    address, port = listener.getsockname()[:2]
    host = socket.gethostname() if ip_address(address).is_unspecified else f"[{address}]" if ":" in address else address
    return f"https://{host}:{port}"
