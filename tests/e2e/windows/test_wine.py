"""Two Linux nodes, and a Windows PC under Wine that is the witness, the operator's desk and the manager's host.

The tests share one cluster and follow docs/advanced/windows.md.
"""

import http.client
import json
import os
import re
import shutil
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, hasys_command, is_ready, runs
from hasys.lab.shell import LabError, in_netns, until
from tests.e2e.windows.wine import WindowsMachine
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, lab_or_skip
from tests.support.lab.instrumented import Lab
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

WAIT_SECONDS = 180
MANIFEST = "# 웹 서버\n" + group_manifest(GROUP) + address_manifest(f"{VIP}/24")


class Site:
    """The cluster, formed with join tokens."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.home = lab, lab.record.data / "shop"
        self.pc = WindowsMachine(lab, "w", 3)
        self.witness_dir = self.pc.drive / "ProgramData/hasys/shop/w"
        for host, name in enumerate(("n1", "n2"), start=1):
            config = self.home / name / name / "node.yaml"
            start = f"[ -e {config.parent}/ready ] && exec {' '.join(hasys_command())} node run --config {config}"
            lab.machine(name, host, ("sh", "-c", start))
        n1, n2 = lab.machines["n1"], lab.machines["n2"]
        members = [f"--node=n1={n1.address()}", f"--node=n2={n2.address()}", f"--witness=w={self.pc.machine.address()}"]
        output = hasys(n1, "init", "--cluster", "shop", "--save-to", str(self.home / "n1"), "--start", *members)
        joins = {name: command.split() for name, command in JOIN_COMMAND_PATTERN.findall(output)}
        (self.home / "n1/n1/ready").touch()
        hasys(n2, *joins["n2"], "--no-ca", "--base-dir", str(self.home / "n2"))
        (self.home / "n2/n2/ready").touch()
        self.join_output = self.pc.hasys(*joins["w"])
        self.wait_for_new_witness(0)
        (settings,) = self.pc.drive.glob("users/*/AppData/Roaming")
        self.settings = shutil.copytree(self.home / "n1/client", settings / "hasys")
        (self.pc.drive / "web.yaml").write_bytes(MANIFEST.replace("\n", "\r\n").encode("cp949"))

    def hasys(self, *argv: str, feed: str | None = None) -> str:
        return hasys(self.lab.client, "--context", str(self.home / "n1/client"), *argv, feed=feed)

    def wait(self, condition: Any, what: str) -> dict[str, Any]:
        status: dict[str, Any] = {}

        def check() -> bool:
            try:
                status.update(json.loads(self.hasys("status", "-o", "json")))
            except LabError:
                return False
            return bool(condition(status))

        try:
            until(check, WAIT_SECONDS, what)
        except TimeoutError as error:
            raise TimeoutError(f"{error}\n{status}\n{self.witness_log()}") from None
        return status

    def witness_log(self) -> str:
        return (self.witness_dir / "service.log").read_text("utf-8")

    def wait_for_new_witness(self, starts: int) -> None:
        until(lambda: self.witness_log().count("serving as w") > starts, WAIT_SECONDS, "the witness to start")
        self.wait(is_ready, "every member")


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with lab_or_skip() as lab:
        yield Site(lab)


def test_join_installs_the_service_and_prints_the_firewall_commands(site: Site) -> None:
    assert has_message(site.join_output, "windows_service.started", name="hasys-shop-w")
    assert 'protocol=TCP localport="7411,7412"' in site.join_output
    assert not (site.witness_dir / "node.key").stat().st_mode & 0o007  # Wine maps the ACL to a mode.


@proves("K7")
def test_status_apply_and_switchover(site: Site) -> None:
    site.pc.hasys("apply", "-f", r"C:\web.yaml", "--wait")
    site.pc.hasys("switchover", GROUP, "--to", "n2")
    assert runs(json.loads(site.pc.hasys("status", "-o", "json")), GROUP, "n2")


@proves("K7")
def test_failover_needs_the_log_that_the_killed_witness_has_stored(site: Site) -> None:
    """Only the witness has the newest write when the Active dies, so it must become the leader."""
    site.hasys("apply", "-f", "-", "--wait", feed=MANIFEST)
    if not runs(site.wait(is_ready, "every member"), GROUP, "n2"):
        site.hasys("switchover", GROUP, "--to", "n2")
    site.lab.machines["n1"].cable(False)
    site.wait(lambda status: status["cluster"]["leader"] in ("n2", "w") and not is_ready(status), "n1 to be missed")
    site.hasys("apply", "-f", "-", feed=group_manifest("late"))
    site.lab.power_off("n2")
    starts = site.witness_log().count("serving as w")
    for pid in _processes(site, "witness", host=False):
        os.kill(pid, signal.SIGKILL)
    until(lambda: site.witness_log().count("serving as w") > starts, WAIT_SECONDS, "the witness to start again")
    if any("python" not in line for line in site.pc.machine.run("ss", "-Hlunp", "sport = :7413").splitlines()):
        site.pc.shut_down()  # Unlike Windows, Wine's server sometimes keeps the sockets of a killed process.
        site.pc.boot()
    site.lab.machines["n1"].cable(True)
    status = site.wait(lambda status: status["cluster"]["quorum"] and runs(status, GROUP, "n1"), "the failover")
    assert "late" in [group["name"] for group in status["groups"]]
    assert VIP in site.lab.machines["n1"].run("ip", "address")
    site.wait(lambda status: status["cluster"]["leader"] == "n1", "the witness to hand over the leadership")
    site.lab.power_on("n2")
    site.wait(is_ready, "every member")


def _processes(site: Site, word: str, *, host: bool) -> list[int]:
    """Return the service hosts, or else the commands, that have this argument."""
    pids = site.pc.machine.processes(word)
    return [pid for pid in pids if (b"service_host" in Path(f"/proc/{pid}/cmdline").read_bytes()) == host]


@proves("K7")
def test_manager_logs_in_and_shows_the_cluster(site: Site) -> None:
    site.pc.hasys("manager", "install", "--start")
    log = site.pc.drive / "ProgramData/hasys-manager/service.log"
    until(lambda: log.exists() and re.search("/enter#|exited", log.read_text()), WAIT_SECONDS, "the manager to start")
    assert "exited" not in log.read_text()
    headers = {"Content-Type": "application/json"}

    def post(path: str, request: object) -> dict[str, Any]:
        context = ssl._create_unverified_context()
        with closing(http.client.HTTPSConnection(site.pc.machine.address(), 7443, timeout=60, context=context)) as page:
            page.request("POST", f"/api/{path}", json.dumps(request), headers)
            response = page.getresponse()
            answer: dict[str, Any] = json.loads(response.read())
        assert response.status == 200, (answer, log.read_text())
        if cookie := response.getheader("Set-Cookie"):
            headers["Cookie"] = cookie.partition(";")[0]
        return answer

    def call(method: str, **request: object) -> dict[str, Any]:
        path = method if method.startswith("clusters/") else f"hasys.manager.v1.{method}"
        return in_netns(site.lab.client.netns, lambda: post(path, request))

    user = {"name": "kim", "password": "correct horse battery staple"}
    call("Door/Enter", token=site.pc.hasys("manager", "link").rpartition("#")[2].strip(), **user)
    del headers["Cookie"]
    headers["Hasys-Token"] = call("Door/Login", **user)["token"]
    context = ("--context", str(site.home / "n1/client"))
    invite = ("manager", "invite", "desk", "--ceiling", "operator", "--grant", "--yes")
    added = call("Clusters/Add", token=hasys(site.lab.machines["n1"], *context, *invite).split()[-1])
    status = call(f"clusters/{added['clusters'][0]['id']}/hasys.v1.Status/Get")
    assert [node["name"] for node in status["nodes"]] == ["n1", "n2", "w"]
    assert has_message(site.pc.hasys("manager", "install", "--remove"), "windows_service.removed")


def test_witness_starts_at_boot(site: Site) -> None:
    starts = site.witness_log().count("serving as w")
    site.pc.shut_down()
    site.pc.boot()
    site.wait_for_new_witness(starts)


def test_file_operations_and_clock(site: Site) -> None:
    output = site.pc.python(str(Path(__file__).with_name("primitives.py")), status=1)
    assert output.startswith("checked\nthis machine was suspended"), output
    assert "continued" not in output


def test_korean_output_in_cp949(site: Site) -> None:
    korean = site.pc.hasys("status", encoding="cp949", HASYS_LANG="ko", PYTHONIOENCODING="cp949")
    assert re.search("[가-힣]", korean)
    assert "\ufffd" not in korean


def test_errors_name_their_cause(site: Site) -> None:
    assert has_message(site.pc.hasys("doctor", status=1), "platform.needs_linux", what="'hasys doctor'")
    with pytest.raises(LabError, match="runs on Windows"):
        site.hasys("node", "logs", "w")
    (site.settings / "client.key").chmod(0o644)
    assert has_message(site.pc.hasys("status", status=1), "private_file.accessible_to_group", group="Everyone")
    (site.settings / "client.key").chmod(0o600)


def test_removed_service_leaves_no_process(site: Site) -> None:
    output = site.pc.hasys("install", "--remove", "--config", r"C:\ProgramData\hasys\shop\w")
    assert has_message(output, "windows_service.removed", name="hasys-shop-w")
    until(lambda: not site.pc.machine.processes("witness"), WAIT_SECONDS, "the witness to end")
