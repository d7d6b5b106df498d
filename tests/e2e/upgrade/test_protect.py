"""Run ``hasys protect`` while the Standby still has release 0.3.1, which cannot be prepared."""

import shlex

import pytest

from hasys.lab import booted
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.instrumented import Lab
from tests.support.lab.notes import PROGRAM, UNIT
from tests.support.lab.old_version import NEW_ENVIRONMENT, UpgradableCluster, hasys, install_old_version
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(900)]

RELEASE = "3412b8915"
INSTALL = f"""set -e
useradd --uid 4321 --shell /bin/bash notes; chown notes /srv/notes
printf %s {shlex.quote(PROGRAM)} >/opt/notes.py
printf %s {shlex.quote(UNIT)} >/etc/systemd/system/notes.service
printf '[Service]\\nExecStart=sleep 3600\\n' >/etc/systemd/system/worker.service
systemctl daemon-reload; systemctl enable --now notes; systemctl start worker
"""


def test_lone_service_is_protected_and_later_features_are_refused_beforehand(lab: Lab) -> None:
    def shell(node: str, script: str) -> str:
        output = cluster.machine(node).run("sh", "-c", f"({script}) 2>&1", timeout=300)
        print(output, flush=True)
        return output

    def add_note(note: str) -> list[str]:
        return lab.client.run("bash", "-c", f"exec 3<>/dev/tcp/10.77.0.100/7000 && echo {note} >&3 && cat <&3").split()

    cluster = UpgradableCluster(lab, install_old_version(RELEASE))
    lab.record.data.chmod(0o711)
    with skip_without_systemd():
        cluster.start(pid1=True, prefix=booted.boot(str(lab.record.data), whole=True))
    for name in cluster.members:
        booted.wait_booted(machine := cluster.machine(name))
        booted.disk_at(machine, "/srv/notes")
        program = hasys(cluster.old if name == "n2" else NEW_ENVIRONMENT)
        machine.run(*program, "install", "--config", str(cluster.folder / name / "node.yaml"), "--start", timeout=120)
    shell("n1", f"{INSTALL} mkdir -p /etc/cron.d; echo '0 3 * * * root touch /srv/notes/mark' >/etc/cron.d/notes")
    cluster.wait_ready()
    client = shlex.join(cluster.command())
    protect, process = f"{client} protect notes --address 10.77.0.100 --yes", "systemctl show -p MainPID notes"

    before = shell("n1", process)
    assert "useradd" in shell("n1", f"! {protect}")
    shell("n2", INSTALL)
    for words in ("worker", "--proof drill"):
        assert has_message(shell("n1", f"! {protect} {words}"), "cluster_level.unsupported")
    assert shell("n1", process) == before

    transcript = shell("n1", protect)
    assert all(has_message(transcript, code) for code in ("jobs.feature", "jobs.heading_left", "protect.redundant"))
    add_note("first")
    for command in ("diff notes --fix", "protect worker --group notes"):
        assert has_message(shell("n1", f"! {client} {command} --yes"), "cluster_level.unsupported")
    shell("n1", f"{client} switchover notes --to n2 --yes")
    assert add_note("second") == ["first", "second"]
    shell("n1", f"{client} unprotect notes --yes")
    shell("n2", "systemctl is-active notes && systemctl is-enabled notes")
