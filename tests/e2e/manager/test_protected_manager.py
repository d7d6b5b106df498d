"""Protect the web manager, and judge it by what an HTTPS client and the recipient of its alerts see."""

import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest

from hasys.lab import booted
from hasys.lab.shell import LabError, until
from hasys.manager.auth import totp
from tests.support.lab.instrumented import Lab
from tests.support.lab.joining import hasys
from tests.support.lab.protected_manager import PASSWORD, VIP, WAIT_SECONDS, Browser, InstalledManager

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

URL = f"https://{VIP}:7443"


@pytest.fixture
def manager(lab: Lab) -> InstalledManager:
    return InstalledManager(lab)


@pytest.fixture
def manager_with_witness(lab: Lab) -> InstalledManager:
    """Return a manager that stops without a majority, or that can be reconfigured while a node is off."""
    return InstalledManager(lab, has_witness=True)


def add_users_until_failure(browser: Browser, acknowledged: list[str]) -> None:
    with suppress(LabError):
        for number in range(10_000):
            browser.call("People/Put", name=f"user{number}")
            acknowledged.append(f"user{number}")


def enable_second_factor(browser: Browser) -> str:
    """Give the logged-in user a second factor, and return its key."""
    key, step = browser.call("SecondFactor/Begin")["key"], totp.time_step(time.time())
    browser.call("SecondFactor/Enable", code=totp.generate_code(key, step))
    return key


def log_in_with_second_factor(browser: Browser, key: str) -> None:
    with pytest.raises(LabError, match="second-factor"):
        browser.log_in()
    code = totp.generate_code(key, totp.time_step(time.time()) + 1)  # The current code may have been used.
    assert browser.call("Door/Login", name="kim", password=PASSWORD, code=code)["name"] == "kim"


def test_manager_keeps_its_data_and_sessions_and_reports_the_loss_of_its_own_node(manager: InstalledManager) -> None:
    output = manager.protect()
    assert all(url in output for url in (URL, "https://10.77.0.1:7443", "https://10.77.0.2:7443"))
    browser = manager.browser()
    assert [entry["node"] for entry in browser.log_in()["protection"]["emergencyAddresses"]] == ["n1", "n2"]
    assert manager.browser("n1").wait_redirect("/events?find=a") == f"{URL}/events?find=a"
    with pytest.raises(LabError, match=f"503 .*{URL}"):
        manager.browser("n1").call("Door/Look")

    key = enable_second_factor(browser)
    acknowledged: list[str] = []
    with ThreadPoolExecutor() as pool:
        pool.submit(add_users_until_failure, browser, acknowledged)
        until(lambda: len(acknowledged) >= 10, WAIT_SECONDS, "some changes")
        failed_at = time.monotonic()
        manager.cluster.machine("n1").power_off()
        browser.wait_served()
        print(f"outage: {time.monotonic() - failed_at:.1f} s, acknowledged changes: {len(acknowledged)}")

    assert {"kim", "lee", *acknowledged} <= set(browser.users())
    log_in_with_second_factor(manager.browser(), key)
    manager.receiver.wait("NodeLost", failed_at, WAIT_SECONDS)
    assert len(manager.receiver.since(failed_at, "NodeLost")) == 1


@pytest.mark.deep
def test_life_cycle_from_refusals_to_unprotect(manager: InstalledManager) -> None:
    manager.shell("n2", "systemd-run --unit=squatter python3 -m http.server 7443")
    until(lambda: ":7443" in manager.shell("n2", "ss -ltn"), WAIT_SECONDS, "the other program to listen")
    assert "n2: cannot listen on 10.77.0.2:7443" in manager.hasys(
        "n1", f"manager protect --address {VIP} --yes", fails=True
    )
    manager.shell("n2", "systemctl stop squatter")
    # The dynamic user of the manager must get another ID on n2.
    user_id = manager.shell("n1", "stat -c %u /var/lib/private/hasys-manager").strip()
    manager.shell("n2", f"useradd --uid {user_id} other")
    manager.protect()
    assert "hasys manager unprotect" in manager.hasys("n1", "manager install --remove", fails=True)
    assert "does not run on this node" in manager.hasys("n2", "manager link lee", fails=True)

    manager.cluster.hasys("switchover", "manager", "--to", "n2", timeout=WAIT_SECONDS)
    assert manager.shell("n2", "stat -c %u /var/lib/private/hasys-manager/manager.db").strip() != user_id
    (token,) = re.findall(rf"{URL}/enter#(\S+)", manager.hasys("n2", "manager link lee"))
    manager.shell("n2", "systemctl try-restart hasys-manager hasys-manager-standby")  # as a package upgrade does
    manager.browser().wait_served()
    assert manager.browser().call("Door/Enter", token=token, password=PASSWORD)["name"] == "lee"
    assert manager.cluster.wait_redundant("manager", WAIT_SECONDS) == "n2"
    assert URL in manager.hasys("n1", "manager protect")

    manager.hasys("n1", "manager unprotect --yes")
    browser = manager.browser("n2")
    assert "protection" not in browser.log_in()
    assert browser.call("Door/Login", name="lee", password=PASSWORD)["name"] == "lee"
    assert manager.browser("n1").request("GET", "/")[0] == 0
    assert manager.shell("n1", "find /etc/systemd /etc/hasys-manager -name '*manager*' 2>/dev/null; true") == ""
    manager.hasys("n2", "manager install --remove")
    assert manager.shell("n2", "find /etc/systemd /etc/hasys-manager -name '*manager*' 2>/dev/null; true") == ""


def lose_majority(manager: InstalledManager, survivor: str) -> Browser:
    """Power off the other members, and return a browser at the survivor's emergency instance."""
    manager.browser(survivor).wait_redirect()
    failed_at = time.monotonic()
    for member in {*manager.cluster.members} - {survivor}:
        manager.cluster.machine(member).power_off()
    browser = manager.browser(survivor)
    browser.wait_served()
    print(f"emergency instance after {time.monotonic() - failed_at:.1f} s")
    return browser


def wait_for_state(browser: Browser) -> None:
    def shows_group() -> bool:
        with suppress(LabError):
            return "manager" in str(browser.call("v1.Status/Get", noWait=True).get("groups"))
        return False

    until(shows_group, 30, "the state of the cluster", every=0.5)


def wait_for_audit_entry(browser: Browser, node: str) -> None:
    entry = f"logged in to the emergency instance on {node}"
    until(lambda: entry in str(browser.call("People/Log")), WAIT_SECONDS, "the audit entry", every=0.5)


@pytest.mark.deep
def test_former_active_serves_an_emergency_instance_until_the_majority_returns(
    manager_with_witness: InstalledManager,
) -> None:
    manager = manager_with_witness
    manager.protect()
    main = manager.browser()
    main.log_in()
    main.call("People/Put", name="park")
    began = time.monotonic()

    emergency = lose_majority(manager, "n1")
    assert emergency.log_in()["protection"]["emergencyNode"] == "n1"
    assert "park" in emergency.users()
    wait_for_state(emergency)
    with pytest.raises(LabError, match="cannot change the web manager's own data"):
        emergency.call("People/Put", name="lost")
    manager.receiver.wait("MajorityLost", began, WAIT_SECONDS)

    manager.lab.power_on("w")
    manager.receiver.wait("MajorityRestored", began, WAIT_SECONDS)
    assert emergency.wait_redirect() == f"{URL}/"
    wait_for_audit_entry(main, "n1")
    assert main.users() == ["kim", "lee", "park"]
    assert len(manager.receiver.since(began, "MajorityLost")) == 1
    assert len(manager.receiver.since(began, "MajorityRestored")) == 1
    assert "ReplicaModified" not in manager.cluster.hasys("events")


@pytest.mark.deep
def test_rebooted_standby_rescues_the_manager_with_a_task(manager_with_witness: InstalledManager) -> None:
    manager = manager_with_witness
    manager.protect()
    main = manager.browser()
    main.log_in()
    main.call("People/Put", name="park")
    key = enable_second_factor(main)
    manager.browser("n2").wait_redirect()

    for member in manager.cluster.members:
        manager.cluster.machine(member).power_off()
    manager.lab.power_on("n2")
    emergency = manager.browser("n2")
    log_in_with_second_factor(emergency, key)
    wait_for_state(emergency)
    command = ["failover", "manager", "--force", "--to", "n2", "--yes"]
    task = emergency.call("v1.Tasks/Submit", node="n2", requestId="1", spec={"title": "Rescue", "arguments": command})

    def finished() -> dict[str, Any] | None:
        current = emergency.call("v1.Tasks/Get", node="n2", id=task["id"])
        return None if current["state"] == "Running" else current

    result = until(finished, WAIT_SECONDS, "the task", every=0.5)
    assert result["state"] == "Succeeded", result
    main.wait_served()
    assert "park" in main.users()
    wait_for_audit_entry(main, "n2")


@pytest.mark.deep
def test_failed_attempt_leaves_the_manager_as_it_was(manager: InstalledManager) -> None:
    drop_in = "[Service]\\nExecStartPre=test ! -e /etc/hasys-manager/protection.json\\n"
    directory = "/etc/systemd/system/hasys-manager.service.d"
    for node in manager.cluster.nodes:
        manager.shell(node, f"mkdir {directory} && printf '{drop_in}' >{directory}/fail.conf; systemctl daemon-reload")

    output = manager.hasys("n1", f"manager protect --address {VIP} --yes --timeout 60s", fails=True)

    assert "runs on n1 again, without protection" in output
    browser = manager.browser("n1")
    assert "protection" not in browser.log_in()
    assert browser.users() == ["kim", "lee"]
    assert manager.shell("n2", "ls -d /etc/systemd/system/*manager* /etc/hasys-manager 2>&-; true").split() == [
        directory
    ]


@pytest.mark.deep
def test_replacement_of_a_lost_node_can_run_the_manager(manager_with_witness: InstalledManager) -> None:
    manager = manager_with_witness
    manager.protect()
    browser = manager.browser()
    browser.log_in()
    manager.cluster.machine("n1").power_off()
    manager.cluster.wait_running("manager", "n2", WAIT_SECONDS)
    n3 = booted.bare(manager.lab, "n3", 4, whole=True)
    manager.shell("n3", "install -d -m 700 /var/lib/private")
    booted.disk_at(n3, "/var/lib/private")

    with ThreadPoolExecutor() as pool:
        arguments = f"member replace n1 n3 --address {n3.address()},{n3.address(1)} --timeout 120s"
        command = shlex.join(manager.cluster.command(*arguments.split()))
        replacement = pool.submit(manager.shell, "n2", f"{command} >/run/replace.log")
        (token,) = until(
            lambda: re.findall(r"hasys join (\S{20,})", manager.shell("n2", "cat /run/replace.log; true")),
            WAIT_SECONDS,
            "the token",
            every=0.5,
        )
        hasys(n3, "join", token)
        replacement.result()

    assert [entry["node"] for entry in browser.call("Door/Look")["protection"]["emergencyAddresses"]] == ["n2", "n3"]
    manager.cluster.hasys("switchover", "manager", "--to", "n3", timeout=WAIT_SECONDS)
    manager.certificate = manager.shell("n3", "cat /var/lib/hasys-manager/page.crt")
    renewed = manager.browser()
    renewed.log_in()
    assert renewed.users() == ["kim", "lee"]
