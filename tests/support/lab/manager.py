"""A real web manager beside a lab cluster, with a webhook receiver that records the alerts."""

import http.client
import json
import re
import ssl
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from hasys.lab.cluster import hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, in_netns, until
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.lab.commands import run_hasys
from tests.support.lab.instrumented import Cluster, Lab

PORT = 7443
START_TIMEOUT_SECONDS = 90.0
"""The time within which a manager must start, even on a busy machine."""


@dataclass(frozen=True, slots=True)
class Alert:
    """One message that the webhook received."""

    received: float
    """Seconds on the monotonic clock."""
    sender: str
    """The address from which it came."""
    body: dict[str, Any]

    @property
    def subject(self) -> str:
        return str(self.body["subject"])

    @property
    def reasons(self) -> list[str]:
        return [event["reason"] for incident in self.body["incidents"] for event in incident["events"]]


class Receiver:
    """A webhook receiver on the lab's client machine."""

    def __init__(self, lab: Lab, address: str = "") -> None:
        """Listen on ``address``, by default the client's address in the first lab network."""
        address = address or lab.client.address()
        self.alerts: list[Alert] = []
        alerts = self.alerts

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                alerts.append(Alert(time.monotonic(), self.client_address[0], body))
                self.send_response(204)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                pass

        class Server(ThreadingHTTPServer):
            def server_bind(self) -> None:
                self.socket.bind(self.server_address)  # Avoid the name lookup of the base class.

        server = in_netns(lab.client.netns, lambda: Server((address, 0), Handler))
        self.url = f"http://{address}:{server.socket.getsockname()[1]}/"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        lab.on_close(server.server_close)
        lab.on_close(server.shutdown)

    def since(self, moment: float, reason: str = "") -> list[Alert]:
        """Return the messages received after a moment, optionally only those with an event of this reason."""
        return [alert for alert in self.alerts if alert.received >= moment and (not reason or reason in alert.reasons)]

    def wait(self, reason: str, since: float, timeout: float = 40.0) -> Alert:
        """Wait for the first message after ``since`` that contains an event of this reason."""
        try:
            until(lambda: self.since(since, reason), timeout, f"an alert with {reason}")
        except TimeoutError as error:
            raise TimeoutError(
                f"{error}; received: {[(alert.subject, alert.reasons) for alert in self.alerts]}"
            ) from None
        return self.since(since, reason)[0]


@dataclass(frozen=True, slots=True)
class Report:
    """One group's row of the availability report, in seconds."""

    down: float
    unobserved: float
    interruptions: list[dict[str, Any]]


class Manager:
    """``hasys manager run`` on a lab machine, with one webhook contact that has the default rules."""

    def __init__(self, cluster: Cluster, machine: Machine | None = None, ceiling: str = "operator") -> None:
        """Start the manager on ``machine``, by default the client's. The cluster must have a majority."""
        self._lab = cluster.lab
        self._first_month = _month()
        self._context = cluster.client_settings
        self.machine = machine or cluster.lab.client
        self.home = cluster.lab.record.data / "manager"
        self.log = cluster.lab.record.data / "manager.log"
        self.receiver = Receiver(cluster.lab)
        self._headers = {"Content-Type": "application/json"}
        cluster.enroll_manager(self.home / "clusters" / "demo", ceiling)
        self._spawn()
        until(lambda: "/enter#" in self.log.read_text(), START_TIMEOUT_SECONDS, "the manager to start")
        (link,) = re.findall(r"/enter#(\S+)", self.log.read_text())
        visitor = self.call("Door/Enter", token=link, name="kim", password="correct horse battery staple")
        self._headers["Hasys-Token"] = visitor["token"]
        webhook = {"url": {"value": self.receiver.url}}
        self.call("Notifications/PutContact", name="on-call", language="en", webhook=webhook)
        until(
            lambda: "until" in self.call("Past/Availability", month=_month()),
            START_TIMEOUT_SECONDS,
            "the manager to connect",
        )

    def _spawn(self) -> None:
        with self.log.open("wb") as log:
            listen = f"{self.machine.address()}:{PORT}"
            argv = (*hasys_command(), "manager", "run", "--data", str(self.home), "--listen", listen)
            self.machine.spawn(*argv, output=log.fileno())

    def restart(self) -> None:
        """Start the manager again after it was killed or its machine was power-cycled."""
        self._spawn()
        until(lambda: "hasys manager: https" in self.log.read_text(), START_TIMEOUT_SECONDS, "the manager to start")

    def add_notifier(self, member: str) -> None:
        """Set up a fallback notifier on a member with the documented commands, and start it."""
        data = self._lab.record.data
        invite = ("manager", "notifier", "invite", member, "--data", str(self.home))
        notifier_token = _hasys(self.machine, *invite).splitlines()[-1]
        invite_to_cluster = ("manager", "invite", f"notifier-{member}", "--ceiling", "viewer")
        cluster_token = _hasys(self.machine, "--context", str(self._context), *invite_to_cluster).splitlines()[-1]
        machine = self._lab.machines[member]
        _hasys(
            machine,
            "manager",
            "notifier",
            "join",
            notifier_token,
            cluster_token,
            "--data",
            str(data / f"notifier-{member}"),
        )
        self.start_notifier(member)

    def start_notifier(self, member: str) -> None:
        """Start a member's notifier, for example after a power cycle."""
        directory = self._lab.record.data / f"notifier-{member}"
        with directory.with_suffix(".log").open("ab") as log:
            argv = (*hasys_command(), "manager", "notifier", "run", "--data", str(directory))
            self._lab.machines[member].spawn(*argv, output=log.fileno())

    def wait_notifiers(self, *members: str) -> None:
        """Wait until these notifiers have fetched settings that name all of them."""

        def knows_all(member: str) -> bool:
            file = self._lab.record.data / f"notifier-{member}" / "peers"
            return file.exists() and set(members) <= set(pb.NotifierSettings.FromString(file.read_bytes()).peers)

        until(lambda: all(map(knows_all, members)), START_TIMEOUT_SECONDS, "the notifiers to fetch their settings")

    def call(self, method: str, /, **request: object) -> dict[str, Any]:
        """Call the manager's API as its administrator, for example ``call("Past/Events", text="group:web")``."""

        def post() -> dict[str, Any]:
            unverified = ssl._create_unverified_context()
            connection = http.client.HTTPSConnection(self.machine.address(), PORT, timeout=30, context=unverified)
            try:
                connection.request("POST", f"/api/hasys.manager.v1.{method}", json.dumps(request), self._headers)
                response = connection.getresponse()
                answer: dict[str, Any] = json.loads(response.read())
            finally:
                connection.close()
            if response.status != 200:
                raise LabError(f"{method}: {answer}\n{self.log.read_text()}")
            if cookie := response.getheader("Set-Cookie"):
                self._headers["Cookie"] = cookie.partition(";")[0]
            return answer

        return in_netns(self._lab.client.netns, post)

    def report(self, group: str) -> Report:
        """Return the group's totals in the availability reports. Ongoing outages are included."""
        months = sorted({self._first_month, _month()})  # A month can end during a test.
        reports = [self.call("Past/Availability", month=month) for month in months]
        rows = [row for report in reports for row in report.get("groups", []) if row["group"] == group]
        down, unobserved = (
            sum(float(row.get(name, "0s").removesuffix("s")) for row in rows) for name in ("down", "unobserved")
        )
        return Report(down, unobserved, [item for row in rows for item in row.get("interruptions", [])])


def _hasys(machine: Machine, *argv: str) -> str:
    result = run_hasys(machine, argv, timeout=START_TIMEOUT_SECONDS)
    if result.status:
        raise LabError(f"hasys {' '.join(argv[:3])}: {result.err or result.out}")
    return result.out.strip()


def _month() -> str:
    return f"{datetime.now(UTC):%Y-%m}"
