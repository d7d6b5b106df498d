"""Test that a silent LDAP server, a silent DNS server, a hung mount and bad job files do not hold up a cluster."""

import pytest

from hasys.util.waiting import wait_until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

SOFTWARE = Software(
    ["slapd", "nslcd libnss-ldapd"],
    answers="""slapd slapd/domain string office.example
nslcd nslcd/ldap-uris string ldap://127.0.0.1/
nslcd nslcd/ldap-base string dc=office,dc=example
libnss-ldapd libnss-ldapd/nsswitch multiselect passwd, group""",
)
_MANIFEST = f"""
apiVersion: hasys/v1
kind: Group
metadata: {{name: shop}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: ip, group: shop}}
spec: {{address: {VIP}/24, interface: eth0}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: app, group: shop}}
spec: {{run: {{command: [sleep, "7001"], user: www-data}}}}
---
apiVersion: hasys/v1
kind: ScheduledJobs
metadata: {{name: jobs, group: shop}}
spec: {{files: [/etc/cron.d/shop]}}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {{name: partner, group: shop}}
spec: {{tcp: {{host: partner.example, port: 80}}}}
"""
_PREPARE = r"""
systemctl restart nslcd; usermod -aG adm www-data
mkdir -p /etc/cron.d /mnt/nas; echo '0 4 1 1 * www-data true' >/etc/cron.d/shop
rm -f /etc/resolv.conf; echo 'nameserver 127.0.0.1' >/etc/resolv.conf
systemd-run python3 -c 'import signal, socket; s = socket.socket(type=2); s.bind(("127.0.0.1", 53)); signal.pause()'
"""
_BAD_FILES = r"""
systemd-run sh -c 'exec 3<>/dev/fuse; mount -it fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 nas /mnt/nas; sleep 1h'
until grep -q /mnt/nas /proc/mounts; do sleep 0.1; done
mkfifo /etc/cron.d/pipe; ln -s /mnt/nas/crontab /etc/cron.d/linked
{ echo '#!/bin/sh'; seq 100000 | sed "s/.*/(&,'item &'),/" | tr -d '\n'; } >/opt/reset.sh; chmod +x /opt/reset.sh
seq 500 | sed 's,.*,0 4 1 1 * root /opt/reset.sh &,' >/etc/cron.d/resets
echo '0 4 1 1 * root /mnt/nas/backup.sh' >/etc/cron.d/backup
"""


def wait_for(office: Office, node: str, command: str, seconds: float = 120) -> None:
    if not wait_until(lambda: office[node].run(command, check=False).status == 0, seconds, 2):
        office.sh(node, "(hasys status shop; hasys events; journalctl -n 40 -u 'hasys-*') | cat", check=False)
        pytest.fail(f"{node}# {command}")


def test_group_moves_and_the_causes_are_named(images: Images) -> None:
    with open_office(images, SOFTWARE, second=SOFTWARE) as office:
        for node in ("n1", "n2"):
            office[node].run(_PREPARE)
        office["n1"].run(f"cat >/root/shop.yaml <<'END'{_MANIFEST}END\n")
        office.sh("n1", "hasys apply -f shop.yaml")
        wait_for(office, "n1", "pgrep -fx 'sleep 7001' && grep -q gate /etc/cron.d/shop")

        office["n1"].run(_BAD_FILES)
        wait_for(office, "n2", "hasys events | grep 'CheckIncomplete.*/opt/reset.sh'")
        office["n1"].run("rm /etc/cron.d/resets")
        wait_for(office, "n2", "hasys events | grep 'ProblemResolved.*CheckIncomplete'")

        for node in ("n1", "n2"):
            office[node].run("systemctl kill --signal=STOP slapd nslcd")
        wait_for(office, "n2", "hasys events | grep 'CheckIncomplete.*n2.*nsswitch.conf'", 180)
        office.sh("n1", "hasys switchover shop --yes")
        wait_for(office, "n2", r"grep -P 'Groups:\t4 33 ' /proc/$(pgrep -fx 'sleep 7001')/status", 20)
        office.sh("n2", "(hasys status shop; hasys events) | cat", check=False)

        office["n2"].run("systemctl kill --signal=CONT slapd nslcd")
        wait_for(office, "n2", "hasys events | grep 'ProblemResolved.*n2.*CheckIncomplete'", 180)
        for node in ("n1", "n2"):
            assert "Watchdog timeout" not in office[node].run("journalctl -u 'hasys-*'").output
