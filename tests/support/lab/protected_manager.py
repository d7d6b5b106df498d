"""A web manager that is installed as a service on a lab node, and an HTTPS client that verifies its certificate."""

import http.client
import json
import re
import shlex
import ssl
from typing import Any

from hasys.lab import booted
from hasys.lab.shell import LabError, in_netns, until
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.manager import PORT, Receiver
from tests.support.lab.pair import GatewayCluster

VIP = "10.77.0.100"
PASSWORD = "correct horse battery staple"
WAIT_SECONDS = 120.0


class Browser:
    """One user's session at one address."""

    def __init__(self, lab: Lab, address: str, certificate: str = "") -> None:
        """With ``certificate``, the server must present it, and it must be valid for the address."""
        self._lab, self.address = lab, address
        self._context = (
            ssl.create_default_context(cadata=certificate) if certificate else ssl._create_unverified_context()
        )
        self._headers = {"Content-Type": "application/json"}

    def request(self, method: str, path: str, body: str = "", timeout: float = 30) -> tuple[int, dict[str, str], bytes]:
        """Return the status, the headers and the body of a response. The status is 0 if there is no response."""

        def send() -> tuple[int, dict[str, str], bytes]:
            connection = http.client.HTTPSConnection(self.address, PORT, timeout=timeout, context=self._context)
            try:
                connection.request(method, path, body or None, self._headers)
                response = connection.getresponse()
                return response.status, dict(response.getheaders()), response.read()
            except (OSError, http.client.HTTPException) as error:
                return 0, {}, str(error).encode()
            finally:
                connection.close()

        return in_netns(self._lab.client.netns, send)

    def call(self, method: str, /, **request: object) -> dict[str, Any]:
        """Call an RPC of the manager, such as ``People/List``, or one of the cluster, such as ``v1.Tasks/Start``."""
        prefix = "clusters/demo/hasys." if method.startswith("v1.") else "hasys.manager.v1."
        status, headers, body = self.request("POST", f"/api/{prefix}{method}", json.dumps(request))
        if status != 200:
            raise LabError(f"{method} at {self.address}: {status} {body.decode()[:500]}")
        response: dict[str, Any] = json.loads(body)
        if cookie := headers.get("set-cookie"):
            self._headers |= {"Cookie": cookie.partition(";")[0], "Hasys-Token": response.get("token", "")}
        return response

    def is_served(self) -> bool:
        return self.request("POST", "/api/hasys.manager.v1.Door/Look", "{}", timeout=1)[0] == 200

    def wait_served(self) -> None:
        until(self.is_served, WAIT_SECONDS, f"a manager at {self.address}", every=0.1)

    def log_in(self) -> dict[str, Any]:
        self.wait_served()
        return self.call("Door/Login", name="kim", password=PASSWORD)

    def users(self) -> list[str]:
        return [user["name"] for user in self.call("People/List")["people"]]

    def wait_redirect(self, path: str = "/") -> str:
        """Wait until the address redirects, and return the target."""
        return until(
            lambda: self.request("GET", path, timeout=2)[1].get("location", ""), WAIT_SECONDS, "a redirect", every=0.5
        )


class InstalledManager:
    """A cluster whose node n1 runs a manager with the administrator kim, the user lee, and a webhook contact."""

    def __init__(self, lab: Lab, *, has_witness: bool = False) -> None:
        self.lab, self.receiver = lab, Receiver(lab)
        self.cluster = Cluster(lab) if has_witness else GatewayCluster(lab)
        self.certificate = ""
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(self.cluster, whole=True)
        for node in self.cluster.nodes:
            self.shell(node, "install -d -m 700 /var/lib/private")
            booted.disk_at(self.cluster.machine(node), "/var/lib/private")
        self.cluster.wait_ready()
        (token,) = re.findall(r"/enter#(\S+)", self.hasys("n1", "manager install --start --ceiling admin --yes"))
        browser = self.browser("n1")
        browser.call("Door/Enter", token=token, name="kim", password=PASSWORD)
        browser.call("People/Put", name="lee")
        webhook = {"url": {"value": self.receiver.url}}
        browser.call("Notifications/PutContact", name="on-call", language="en", webhook=webhook)

    def shell(self, node: str, command: str) -> str:
        return self.cluster.machine(node).run("sh", "-c", f"({command}) 2>&1", timeout=300)

    def hasys(self, node: str, arguments: str, *, fails: bool = False) -> str:
        """Run a hasys command, and return its output on one line."""
        command = shlex.join(self.cluster.command(*arguments.split()))
        return " ".join(self.shell(node, f"! {command}" if fails else command).split())

    def protect(self) -> str:
        """Protect the manager, and return the command's output. Later browsers verify the new certificate."""
        output = self.hasys("n1", f"manager protect --address {VIP} --yes --timeout 90s")
        self.certificate = self.shell("n1", "cat /var/lib/hasys-manager/page.crt")
        self.cluster.wait_redundant("manager", WAIT_SECONDS)
        return output

    def browser(self, node: str = "") -> Browser:
        """Return a new browser for a node's own address, or for the virtual IP."""
        address = self.cluster.machine(node).address() if node else VIP
        return Browser(self.lab, address, self.certificate)
