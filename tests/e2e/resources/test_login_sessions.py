"""Test programs that ``su -`` starts, with the real pam_systemd and logind."""

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab import booted
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), proves("S1b")]

SETUP = r"""
useradd -m -u 4711 vendor
cat >/opt/start <<'END'
#!/bin/sh
su - vendor -c "ipcmk -M 4096; setsid sleep $1 </dev/null >/dev/null 2>&1 &"
END
chmod 755 /opt/start
printf '[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/opt/start 4002\n' >/etc/systemd/system/vendor.service
printf '[Login]\nUserStopDelaySec=0\n' >/etc/systemd/logind.conf
systemctl daemon-reload
systemctl start dbus.socket dbus.service systemd-logind.service
"""
MANIFEST = """
apiVersion: hasys/v1
kind: Group
metadata: {name: erp}
spec: {nodes: [{name: n1}]}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: script, group: erp}
spec: {start: {command: [/opt/start, "4001"]}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: unit, group: erp}
spec: {unit: vendor.service}
"""


def test_program_stays_within_the_fence_and_survives_a_logout(lab: Lab) -> None:
    cluster = Cluster(lab)
    booted.start(cluster, whole=True)
    n1 = cluster.machine("n1")

    def sh(script: str) -> str:
        return n1.run("sh", "-ec", script, timeout=120)

    def log_in_and_out() -> None:
        assert "/session-" in sh("su - vendor -c 'cat /proc/self/cgroup'")
        until(lambda: "vendor" not in sh("loginctl list-users"), 60, "the end of the session")

    sh(SETUP)
    sh("runuser -u vendor -- ipcmk -M 4096")
    log_in_and_out()
    assert "vendor" not in sh("ipcs -m"), "without hasys, a logout deletes the memory"

    cluster.apply(MANIFEST)
    cluster.wait_running("erp", timeout=120)
    assert "/groups/erp/script" in sh("cat /proc/$(pgrep -xf 'sleep 4001')/cgroup")
    assert "/vendor.service" in sh("cat /proc/$(pgrep -xf 'sleep 4002')/cgroup")
    log_in_and_out()
    assert sh("ipcs -m").count("vendor") == 2
    until(lambda: "SharedMemoryKept" in cluster.hasys("events"), 60, "the event")
