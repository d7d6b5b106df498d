"""Let each application live through a year, with only the documented commands. Its own client judges every step.

Each step prints a line that begins with ``year``, and the test ends with all of these lines. After a failed step, the
year goes on if the service and its Standby still work.
"""

import json
import re
import shlex
import shutil
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.lab.cluster import group_of
from tests.e2e.applications.checks import wait_for
from tests.e2e.applications.disaster import ACCESS, Disaster, open_disaster
from tests.e2e.applications.images import installed, wait_booted
from tests.e2e.applications.office import VIP
from tests.e2e.applications.year.activemq import ACTIVEMQ
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.compose import COMPOSE
from tests.e2e.applications.year.cyrus import CYRUS
from tests.e2e.applications.year.directory_server import DIRECTORY_SERVER
from tests.e2e.applications.year.ejabberd import EJABBERD
from tests.e2e.applications.year.gearman import GEARMAN
from tests.e2e.applications.year.kamailio import KAMAILIO
from tests.e2e.applications.year.kerberos import KERBEROS
from tests.e2e.applications.year.knot import KNOT
from tests.e2e.applications.year.opc_ua_gateway import OPC_UA_GATEWAY
from tests.e2e.applications.year.pure_ftpd import PURE_FTPD
from tests.e2e.applications.year.records import Records, ServiceError
from tests.e2e.applications.year.releases import RELEASE_DIR
from tests.e2e.applications.year.subversion import SUBVERSION
from tests.e2e.applications.year.tarantool import TARANTOOL
from tests.e2e.applications.year.verdaccio import VERDACCIO
from tests.e2e.applications.year.victoria_metrics import VICTORIA_METRICS
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import ADDRESSES
from tests.e2e.manual.terminal import TIMED_OUT
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.long]

SERVICES = {
    "activemq": ACTIVEMQ, "dirsrv": DIRECTORY_SERVER, "kerberos": KERBEROS, "kamailio": KAMAILIO,
    "victoriametrics": VICTORIA_METRICS, "opcua": OPC_UA_GATEWAY, "verdaccio": VERDACCIO, "pureftpd": PURE_FTPD,
    "ejabberd": EJABBERD, "compose": COMPOSE, "cyrus": CYRUS, "knot": KNOT, "subversion": SUBVERSION,
    "tarantool": TARANTOOL, "gearman": GEARMAN,
}  # fmt: skip
GROUP, WORKSTATION = "app", "n3"
WARNING_OF_LOSS = re.compile(r"only\s+in\s+memory|can\s+lose\s+acknowledged")
"""Several messages can give this warning. The one about sessions in memory does not count."""
Step = Callable[[], str | None]
"""It may return a remark."""


class Year:
    def __init__(self, disaster: Disaster, service: Service, directory: Path) -> None:
        self.disaster, self.office, self.service, self.release = disaster, disaster.office, service, service.release
        self.records = Records(service, self.office[WORKSTATION], ADDRESSES["n1"])
        self.steps: list[Step] = [
            self.installation, self.protect, self.power_loss, self.failback, self.upgrade, self.early_move,
            self.standby_upgrade, self.backup, self.replacement, self.restore, self.unprotect,
        ]  # fmt: skip
        self._release_copy = directory / "release"
        self._plan = self._backup = ""
        self._backed_up: set[str] = set()

    def installation(self) -> None:
        """Check the test itself, before hasys has a part in it."""
        self.office["n1"].run(f"set -e\n{self.service.first_start}\n")
        self.office.write("n1", f"{RELEASE_DIR}/migrate", self.service.migration)
        self.office["n1"].run(f"set -e; cd {RELEASE_DIR}\n{self.release.build}\n")
        shutil.move(self.office["n1"].machine.root / RELEASE_DIR[1:], self._release_copy)
        wait_for(lambda: self.records.store("installed"), "the first record")
        self.records.check()
        assert not self._is_upgraded("n1"), "the next version is already installed"

    def protect(self) -> None:
        self.records.address = VIP
        command = f"hasys protect {self.service.name} --group {GROUP} --address {VIP}"
        if advice := self.service.advice:
            refusal = self.office.sh("n1", command, check=False)
            assert refusal.status == 1, "the command has not refused"
            assert advice.text in " ".join(refusal.output.split()), f"no advice to {advice.text}"
            self.office.sh("n1", advice.command)
        result = self.office.sh("n1", command, "y", check=False)
        self._plan = re.split(r"(?i)\[y/n\]", result.output)[0]  # The year may go on although the command fails.
        assert result.status == 0, f"n1# {command}"
        self._use("protected")
        self._wait_redundant()

    def power_loss(self) -> str | None:
        active = self._find_active()
        self.records.store("acknowledged")
        self.office[active].power_off()
        try:
            lost = self.records.check(self._unsaved("protected", "acknowledged"))
            self.records.store("survivor")
        finally:
            self.office[active].power_on()
            self.disaster.mount_share(active)
        if lost and not WARNING_OF_LOSS.search(self._plan):
            raise ServiceError(f"lost {sorted(lost)}, and the plan had not warned")
        return f"lost {sorted(lost)}, as the plan had warned" if lost else None

    def failback(self) -> None:
        self._move("n1", "back")
        self._wait_redundant()

    def upgrade(self) -> str:
        active, command = self._find_active(), self.release.install
        self._publish("n1", "n2")
        if self.release.uses_patch:
            self._install(f"hasys cluster patch --yes -- sh -c {shlex.quote(command)}", active, _other(active))
        else:
            self._install(command, active)
        self.records.check_migrated()
        self._assert_upgraded()
        self._use("upgraded")
        return "by cluster patch" if self.release.uses_patch else "on the Active"

    def early_move(self) -> str:
        """Ask for a move, and accept the default at any question. hasys may refuse, or upgrade the Standby first."""
        before = self._find_active()
        if self._is_upgraded(_other(before)):  # There is no reason to refuse.
            self._move(_other(before), "moved")
            self._assert_upgraded()
            return "moved"
        epoch = self._read_group()["epoch"]
        status = self.office.sh(before, f"hasys switchover {GROUP} --timeout 10m", check=False).status
        self._use("moved")
        if not self._is_upgraded(after := self._find_active()):
            claims = self.find_claims()
            self.office.sh(before, f"hasys switchover {GROUP} --to {before} --yes --timeout 10m", check=False)
            raise AssertionError(f"{after} runs the old version on migrated data{claims}")
        if after != before:
            assert status == 0, f"the switchover moved the group, but its exit status is {status}"
            return "moved"
        assert status not in (0, TIMED_OUT), f"the switchover neither moved nor refused: exit status {status}"
        assert self._read_group()["epoch"] == epoch, "the group was moved, and has returned"
        return "refused"

    def standby_upgrade(self) -> None:
        """A second run of the migration would show as an unexpected record."""
        active = self._find_active()
        if self.release.is_packaged:
            self._install(self.release.install, _other(active))
        else:
            self.office.sh(active, f"hasys doctor diff {GROUP} --fix --yes")
        self._move(_other(active), "equal")
        self._assert_upgraded()

    def backup(self) -> None:
        self._use("saved")
        output = self.office.sh(self._find_active(), f"hasys data backup {GROUP} {ACCESS} --yes").output
        self._backup = re.findall(pattern("cli_postgresql_backup.completed", label=re.compile(r"(\w+)")), output)[-1]
        self._backed_up = set(self.records.expected)
        self._use("later")

    def replacement(self) -> None:
        """Afterwards, no server is left on which the administrator has installed the application."""
        if self._find_active() == "n1":
            self._move("n2", "drained")
        self.office.swap_machine("n1", self.service.server_software)
        self.disaster.connect("n1")
        self._publish("n1")
        self.office.replace_member("n1", "n2", "15m")
        self._move("n1", "replaced")
        self._assert_upgraded()

    def restore(self) -> str | None:
        assert self._backup, "there is no backup"
        self.office.sh(self._find_active(), f"hasys data restore {GROUP} --backup {self._backup}", "y")
        self.records.expected = self._backed_up
        lost = self.records.check(self._unsaved("equal", "saved"))
        self._use("restored")
        self._assert_upgraded()
        self._wait_redundant()
        return f"the backup lacks {sorted(lost)}, which had been only in memory" if lost else None

    def unprotect(self) -> None:
        active = self._find_active()
        self.office.sh(active, f"hasys unprotect {GROUP} --yes")
        self.records.address = ADDRESSES[self.office[active].name]
        self._use("returned")
        self.office.type(active, "reboot")
        self._use("rebooted")

    def can_go_on(self) -> bool:
        """Return whether the service works and has a Standby, even one that differs."""

        def assert_standby() -> None:
            assert (group := self._read_group())["redundant"] or group.get("onlyDifferences")

        try:
            self.records.expected = self.records.read()
            wait_for(assert_standby, "a Standby")
        except ServiceError, TimeoutError:
            return False
        return True

    def find_claims(self) -> str:
        """Return what the status says in favor of a service that has just failed its client."""
        claims = []
        with suppress(TimeoutError):  # It waits, because a server may just have returned.
            self.office.wait_redundant(GROUP)
            claims.append("redundant")
        status = self.office.sh("n1", f"hasys status {GROUP}", check=False).output
        if has_message(status, "proof.by_drill") or has_message(status, "proof.by_move"):
            claims.append("proven")
        return f"; WRONGLY CALLED {' and '.join(claims)}" if claims else ""

    def _use(self, key: str) -> None:
        self.records.check()
        self.records.store(key)
        self.records.check()

    def _unsaved(self, *keys: str) -> set[str]:
        """Return the records that may be only in memory. ``keys`` were stored since the service last started."""
        return {f"item-{key}" for key in keys if self.service.saves_late}

    def _move(self, node: str, key: str) -> None:
        self._wait_redundant()
        self.office.sh(node, f"hasys switchover {GROUP} --to {node} --timeout 10m")
        self._use(key)
        assert self._find_active() == node, f"the group has not stayed on {node}"

    def _install(self, command: str, *nodes: str) -> None:
        """Run an upgrade on the first of the nodes that it changes.

        If it fails, complete it by hand and without the migration, so that the later steps have results of their own.
        """
        status = self.office.sh(nodes[0], command, check=False).status
        unfinished = [node for node in nodes if self.office[node].run("dpkg --audit", check=False).output.strip()]
        if status or unfinished:
            self.office.sh(nodes[0], "hasys cluster patch --cancel", check=False)
            for node in nodes:
                self.office.sh(node, f"export SKIP_MIGRATION=1; {self.release.install}", check=False)
                self.office.sh(node, f"hasys maintenance off {node} --evacuate", check=False)
            raise AssertionError(f"exit status {status} on {nodes[0]}; half-configured packages on {unfinished}")

    def _publish(self, *nodes: str) -> None:
        for node in nodes:
            shutil.copytree(self._release_copy, self.office[node].machine.root / RELEASE_DIR[1:])
            if self.release.is_packaged:
                source = f"deb [trusted=yes] file:{RELEASE_DIR} ./"
                self.office[node].run(f"echo '{source}' >>/etc/apt/sources.list; apt-get -qq update")

    def _is_upgraded(self, node: str) -> bool:
        return self.office[node].run(self.release.is_installed, check=False).status == 0

    def _assert_upgraded(self) -> None:
        if not self._is_upgraded(active := self._find_active()):
            raise ServiceError(f"{active} runs the old version on migrated data")

    def _read_group(self) -> dict:
        output = self.office["n1"].run("hasys status -o json 2>/dev/null", check=False).output
        return group_of(json.loads(output), GROUP)

    def _find_active(self) -> str:
        return self._read_group()["active"]

    def _wait_redundant(self) -> None:
        try:
            self.office.wait_redundant(GROUP)
        except TimeoutError:
            group = self._read_group()
            raise AssertionError(f"not redundant: {group['phase']} {group['reason']} {group['alone']}") from None


def _other(node: str) -> str:
    return "n2" if node == "n1" else "n1"


def _take(year: Year, step: Step) -> str:
    try:
        return ": ".join(filter(None, ("passed", step())))
    except Exception as error:
        print(traceback.format_exc(), year.office.diagnostics(), flush=True)
        claims = year.find_claims() if isinstance(error, ServiceError) else ""
        return f"FAILED: {(str(error) or repr(error)).splitlines()[0]}{claims}"


@pytest.mark.parametrize("name", SERVICES)
def test_application_lives_through_a_year(images: Images, tmp_path: Path, name: str) -> None:
    service = SERVICES[name]
    workstation = installed(images, service.client_software)
    with open_disaster(images, service.server_software, tmp_path, is_second_bare=True) as disaster:
        disaster.office.add(WORKSTATION, workstation)
        wait_booted(disaster.office[WORKSTATION])
        year, rows, goes_on = Year(disaster, service, tmp_path), [], True
        for step in year.steps:
            start = time.monotonic()
            result = _take(year, step) if goes_on else "not reached"
            rows.append(f"year | {name} | {step.__name__:15} | {time.monotonic() - start:4.0f} s | {result}")
            print(rows[-1], flush=True)
            if result.startswith("FAILED"):
                goes_on = year.can_go_on()
    print(table := "\n".join(rows))
    assert "FAILED" not in table, table
