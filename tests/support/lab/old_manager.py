"""A web manager that an earlier version creates, and that the version under test then opens."""

import json
import shutil
import signal
import ssl
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from hasys.lab.shell import in_netns, until
from tests.support.lab.old_version import (
    NEW_ENVIRONMENT,
    STEP_TIMEOUT_SECONDS,
    UpgradableCluster,
    hasys,
)

PASSWORD = "correct horse battery staple"


class Manager:
    """The web manager on the client machine, called through its HTTP API as the web UI calls it."""

    def __init__(self, cluster: UpgradableCluster) -> None:
        self._machine, data = cluster.lab.client, cluster.lab.record.data
        self._data_dir, self._log = data / "manager", data / "manager.log"
        self._session: dict[str, str] = {}
        shutil.copytree(cluster.client_settings.parent, self._data_dir / "clusters" / "demo")
        self._start(cluster.old)

    def _start(self, environment: Path) -> None:
        command = (*hasys(environment), "manager", "run", "--data", str(self._data_dir), "--listen", "127.0.0.1:7443")
        self._process = self._machine.spawn("sh", "-c", f'exec "$@" >{self._log} 2>&1', "sh", *command)

    def _wait_serving(self) -> None:
        def is_serving() -> bool:
            assert self._process.poll() is None, self._log.read_text()
            with suppress(OSError):
                self.call("Door/Look")
                return True
            return False

        until(is_serving, STEP_TIMEOUT_SECONDS, "the manager to serve", every=0.2)

    def call(self, method: str, **request: Any) -> dict[str, Any]:
        return in_netns(self._machine.netns, lambda: self._post(method, request))

    def _post(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        tls = ssl.create_default_context(cafile=self._data_dir / "page.crt")
        tls.check_hostname = False
        with closing(HTTPSConnection("127.0.0.1", 7443, timeout=STEP_TIMEOUT_SECONDS, context=tls)) as connection:
            headers = {"Content-Type": "application/json", **self._session}
            connection.request("POST", f"/api/hasys.manager.v1.{method}", json.dumps(request), headers)
            response = connection.getresponse()
            body: dict[str, Any] = json.loads(response.read())
        assert response.status == 200, f"{method}: {body}"
        if cookie := response.getheader("Set-Cookie"):
            self._session = {"Cookie": cookie.partition(";")[0], "Hasys-Token": body.get("token", "")}
        return body

    def populate(self) -> None:
        """Create a user with preferences, a contact and a rule, and wait until events are recorded."""
        self._wait_serving()
        token = self._log.read_text().partition("/enter#")[2].split()[0]
        self.call("Door/Enter", token=token, name="kim", password=PASSWORD)
        self.call("Own/Set", language="ko", timeZone="Asia/Seoul")
        webhook = {"url": {"value": "http://127.0.0.1:9/hook"}}
        settings = self.call("Notifications/PutContact", name="night", off=True, language="en", webhook=webhook)
        (contact,) = settings["contacts"]
        self.call("Notifications/PutRule", contacts=[contact["id"]], grade="Critical", groups=["db"])
        until(self._events, STEP_TIMEOUT_SECONDS, "the manager to record events", every=0.5)

    def _events(self) -> list[dict[str, Any]]:
        return list(self.call("Past/Events", text="reason:GroupRunning", limit=200).get("events", ()))

    def upgrade(self) -> None:
        """Restart the manager with the new version, and assert that it kept everything."""
        settings, events = self.call("Notifications/Get"), self._events()
        self._machine.kill("manager", signal.SIGTERM)
        self._process.wait(STEP_TIMEOUT_SECONDS)
        self._start(NEW_ENVIRONMENT)
        self._wait_serving()
        assert self.call("Door/Look").get("name") == "kim", "the session did not survive"
        self._session = {}
        preferences = self.call("Door/Login", name="kim", password=PASSWORD)["preferences"]
        assert preferences == {**preferences, "language": "ko", "timeZone": "Asia/Seoul"}
        assert contains(self.call("Notifications/Get"), settings)
        assert contains(self._events(), events)


def contains(new: Any, old: Any) -> bool:
    """Return whether a JSON value has everything that the old one had. It may have more fields and items."""
    if isinstance(old, dict):
        return all(key in new and contains(new[key], value) for key, value in old.items())
    if isinstance(old, list):
        return all(any(contains(item, old_item) for item in new) for old_item in old)
    return bool(new == old)
