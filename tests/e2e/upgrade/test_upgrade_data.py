"""Test that an upgrade keeps the data of PostgreSQL, of a replicated directory and of the web manager.

The old version creates everything. Clients write throughout, and every acknowledged write must be readable after each
step.
"""

import json
import shutil
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.shell import in_netns, until
from tests.proofs import proves
from tests.support.lab.data_workload import GROUPS, Workload
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.old_version import (
    NEW_ENVIRONMENT,
    STEP_TIMEOUT_SECONDS,
    UpgradableCluster,
    hasys,
    install_old_version,
)

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]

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


@pytest.fixture
def cluster() -> Iterator[UpgradableCluster]:
    with lab_or_skip() as lab:
        new_cluster = UpgradableCluster(lab, install_old_version())
        new_cluster.start()
        yield new_cluster


@proves("A28", "row-26", "J4")
def test_rolling_upgrade_keeps_database_directory_and_manager_data(cluster: UpgradableCluster) -> None:
    manager = Manager(cluster)
    workload = Workload(cluster)
    manager.populate()
    workload.check("n1")

    for name in ("w", "n2"):
        cluster.upgrade(name)
        workload.settle()
    assert "LevelRaised" not in cluster.event_reasons()
    workload.switchover("n2")  # From the old version to the new one; the old one becomes the replica.
    cluster.upgrade("n1")
    workload.settle()
    cluster.wait_upgraded()
    manager.upgrade()
    assert "DataQuarantined" not in cluster.event_reasons(), "an upgrade must not make any replica look divergent"

    status = json.loads(cluster.lab.client.run(*cluster.old_command("status", "-o", "json")))
    assert [group_of(status, group)["active"] for group in GROUPS] == ["n2", "n2"]
    workload.fail_over("n2", survivor="n1")


@pytest.mark.long
def test_failover_between_versions_keeps_the_data_in_both_directions(cluster: UpgradableCluster) -> None:
    workload = Workload(cluster)
    cluster.upgrade("n2")
    for lost, survivor in (("n1", "n2"), ("n2", "n1")):
        workload.settle()
        workload.fail_over(lost, survivor)
        cluster.lab.power_on(lost)
    workload.settle()


@pytest.mark.long
def test_upgrade_in_place_adopts_the_running_database_and_directory_worker(cluster: UpgradableCluster) -> None:
    workload = Workload(cluster)
    worker = cluster.machine("n1").processes("hasys.directories")
    cluster.upgrade("w")
    for name in cluster.nodes:
        workload.settle()
        cluster.install(name)
        cluster.restart(name, "node", signal.SIGKILL)  # The next supervisor adopts its processes.
        for role in ("store", "guard", "agent"):
            cluster.restart(name, role)
            workload.settle()
        workload.check("n1")
    assert cluster.machine("n1").processes("hasys.directories") == worker
    cluster.wait_upgraded()
    workload.switchover("n2")


@pytest.mark.long
def test_new_version_starts_from_disks_left_by_power_loss(cluster: UpgradableCluster) -> None:
    workload = Workload(cluster)
    workload.check("n1")
    for name in ("w", "n2", "n1"):
        cluster.lab.power_off(name)
        cluster.install(name)
    for name in cluster.members:
        cluster.lab.power_on(name)
    workload.settle()
    for group in GROUPS:  # A directory starts on the other node if a file may have been changed outside hasys.
        workload.check_group(group, cluster.wait_running(group))
    cluster.wait_upgraded()
