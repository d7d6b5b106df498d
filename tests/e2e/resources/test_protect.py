"""Protect a service that has no module on machines with systemd, and return it to systemd."""

import shlex

import pytest

from hasys.lab import booted
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.notes import PROGRAM, UNIT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

WAIT_SECONDS = 90.0
SOCKET_UNIT = "[Socket]\nListenStream=0.0.0.0:7000\n[Install]\nWantedBy=multi-user.target\n"
DROP_IN = "/run/systemd/system/notes.service.d/zzz-hasys.conf"


class Notes:
    """A cluster in which both servers have the service ``notes``, and n1 runs it."""

    def __init__(self, lab: Lab) -> None:
        self.cluster = Cluster(lab)
        self.address = "10.77.0.100"
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(self.cluster, whole=True)
        for node in self.cluster.nodes:
            booted.disk_at(self.cluster.machine(node), "/srv/notes")
            self.write(node, "/opt/notes.py", PROGRAM)
            self.write(node, "/etc/systemd/system/notes.service", UNIT)
        self.shell("n1", "systemctl enable --now notes")
        self.cluster.wait_ready()
        self.protect = f"protect notes --address {self.address} --yes"

    def shell(self, node: str, command: str) -> str:
        return self.cluster.machine(node).run("sh", "-c", f"({command}) 2>&1", timeout=300)

    def write(self, node: str, path: str, text: str) -> None:
        self.shell(node, f"printf %s {shlex.quote(text)} >{path} && systemctl daemon-reload")

    def hasys(self, node: str, arguments: str, *, fails: bool = False) -> str:
        """Run a hasys command, and return its output on one line."""
        command = shlex.join(self.cluster.command(*arguments.split()))
        return " ".join(self.shell(node, f"! {command}" if fails else command).split())

    def host(self, node: str) -> str:
        return self.shell(node, "ip -4 -o address show eth0").split()[3].partition("/")[0]

    def add(self, host: str, note: str) -> list[str]:
        """Send a note as a client as soon as the service accepts connections, and return all notes."""

        def send() -> list[str]:
            try:
                script = f"exec 3<>/dev/tcp/{host}/7000 && echo {note} >&3 && cat <&3"
                return self.cluster.lab.client.run("bash", "-c", script).split()
            except LabError:
                return []

        return until(send, WAIT_SECONDS, f"the service at {host}")

    def state(self, node: str, unit: str = "notes.service") -> list[str]:
        """Return whether systemd enables, runs and restarts the unit."""
        properties = ("UnitFileState", "ActiveState", "Restart")
        return self.shell(node, "; ".join(f"systemctl show --value -p {name} {unit}" for name in properties)).split()


@pytest.fixture
def notes(lab: Lab) -> Notes:
    return Notes(lab)


@proves("J7")
def test_service_keeps_its_data_through_protect_switchover_and_unprotect(notes: Notes) -> None:
    notes.add(notes.host("n1"), "before")
    notes.hasys("n1", notes.protect)
    assert notes.add(notes.address, "protected") == ["before", "protected"]
    notes.cluster.hasys("switchover", "notes", "--to", "n2", timeout=WAIT_SECONDS)
    notes.add(notes.address, "moved")

    notes.hasys("n1", "unprotect notes --yes")

    assert notes.add(notes.host("n2"), "after") == ["before", "protected", "moved", "after"]
    assert notes.state("n2") == ["enabled", "active", "always"]
    assert notes.state("n1") == ["disabled", "inactive", "always"]
    assert notes.shell("n1", "cat /srv/notes/all").split() == ["before", "protected", "moved"]


@pytest.mark.deep
def test_failed_attempts_leave_the_service_running_and_the_other_node_untouched(notes: Notes) -> None:
    own_address = notes.host("n1")
    notes.shell("n2", "echo other >/srv/notes/all && systemctl enable --now notes")
    notes.write("n1", "/etc/default/notes", f"HOST={own_address}\n")
    notes.shell("n1", "systemctl restart notes")
    notes.add(own_address, "one")
    notes.shell("n2", "mv /opt/notes.py /opt/elsewhere.py")
    notes.shell("n2", "setsid --fork sleep 600 >>/srv/notes/all 2>&1 </dev/null")

    refusal = notes.hasys("n1", notes.protect, fails=True)
    assert "/etc/default/notes:1" in refusal
    assert "n2: sleep is not part of notes.service" in refusal
    assert "Changes to n2, to match n1: - copy /opt/notes.py" in refusal

    assert "runs on n1 again" in notes.hasys("n1", f"{notes.protect} --force --timeout 15s", fails=True)
    assert notes.add(own_address, "two") == ["one", "two"]

    command = notes.cluster.command(*notes.protect.split(), "--force")
    expected = ["one", "two"]
    for name in ("INT", "HUP"):  # Ctrl-C, and the loss of the SSH connection.
        process = notes.cluster.machine("n1").spawn(
            "sh", "-c", f"echo $$ >/run/protect.pid; exec env --default-signal={name} {shlex.join(command)}"
        )
        notes.cluster.wait_running("notes", timeout=WAIT_SECONDS)
        notes.shell("n1", f"kill -s {name} $(cat /run/protect.pid)")
        assert process.wait(WAIT_SECONDS) == 1
        expected.append(name)
        assert notes.add(own_address, name) == expected

    assert notes.state("n1") == notes.state("n2") == ["enabled", "active", "always"]
    assert notes.shell("n2", "ls -A /srv/notes; cat /srv/notes/all").split() == ["all", "other"]
    assert "there is no group notes" in notes.hasys("n1", "unprotect notes --yes", fails=True)


@pytest.mark.deep
def test_unprotect_waits_for_the_node_with_the_data_and_continues_after_a_failure(notes: Notes) -> None:
    notes.shell("n1", "systemctl disable --now notes")
    for node in ("n1", "n2"):
        notes.write(node, "/etc/systemd/system/notes.socket", SOCKET_UNIT)
        notes.shell(node, "echo HOST=127.0.0.1 >/etc/default/notes && systemctl enable --now notes.socket")
    notes.add(notes.host("n1"), "one")
    notes.hasys("n1", notes.protect)
    assert notes.state("n2", "notes.socket") == ["disabled", "inactive"]
    notes.cluster.hasys("switchover", "notes", "--to", "n2", timeout=WAIT_SECONDS)
    assert notes.add(notes.address, "two") == ["one", "two"]

    notes.cluster.hasys("stop", "notes", timeout=WAIT_SECONDS)
    notes.cluster.lab.power_off("n2")
    notes.cluster.wait_now(lambda status: any(n["state"] == "Lost" for n in status["nodes"]), WAIT_SECONDS, "the loss")
    assert "n2 has the current data" in notes.hasys("n1", "unprotect notes --yes", fails=True)
    notes.cluster.lab.power_on("n2")
    notes.cluster.wait_ready(WAIT_SECONDS)

    notes.write("n2", "/etc/systemd/system/notes.service", UNIT.replace("Restart", "ExecStartPre=/bin/false\nRestart"))
    assert "run 'hasys unprotect notes' again" in notes.hasys("n1", "unprotect notes --yes", fails=True)
    notes.write("n2", "/etc/systemd/system/notes.service", UNIT)
    notes.hasys("n1", "unprotect notes --yes")

    assert notes.add(notes.host("n2"), "three") == ["one", "two", "three"]
    assert notes.state("n2", "notes.socket") == ["enabled", "active"]
    for node in ("n1", "n2"):
        notes.shell(node, "test ! -e /etc/systemd/system/notes.service.d")


@pytest.mark.deep
def test_deleting_the_group_removes_the_drop_in_from_every_node(notes: Notes) -> None:
    notes.hasys("n1", notes.protect)
    notes.cluster.hasys("switchover", "notes", "--to", "n2", timeout=WAIT_SECONDS)
    for node in ("n1", "n2"):
        notes.shell(node, f"test -e {DROP_IN}")

    notes.cluster.hasys("config", "delete", "group", "notes", timeout=WAIT_SECONDS)

    restored = ["disabled", "inactive", "always"]
    until(lambda: notes.state("n1") == notes.state("n2") == restored, WAIT_SECONDS, "systemd to restart the unit again")


@pytest.mark.deep
def test_service_that_was_started_on_the_standby_does_not_serve_outdated_data(notes: Notes) -> None:
    notes.hasys("n1", notes.protect)
    notes.add(notes.address, "one")
    notes.shell("n2", "systemctl restart notes")  # The postrotate script of logrotate does this on every node.
    until(lambda: ":7000" in notes.shell("n2", "ss -ltn"), WAIT_SECONDS, "the service on n2 to load its notes")
    notes.add(notes.address, "two")

    notes.cluster.hasys("switchover", "notes", "--to", "n2", timeout=WAIT_SECONDS)

    assert notes.add(notes.address, "three") == ["one", "two", "three"]


@pytest.mark.deep
def test_service_can_be_protected_again_on_another_node(notes: Notes) -> None:
    notes.hasys("n1", notes.protect)
    notes.add(notes.address, "one")
    notes.cluster.hasys("switchover", "notes", "--to", "n2", timeout=WAIT_SECONDS)
    notes.hasys("n1", "unprotect notes --yes")
    notes.add(notes.host("n2"), "two")

    notes.hasys("n2", notes.protect)
    notes.cluster.hasys("switchover", "notes", "--to", "n1", timeout=WAIT_SECONDS)

    assert notes.add(notes.address, "three") == ["one", "two", "three"]
