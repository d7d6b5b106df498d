"""A Standby that has only hasys gets everything else from the Active."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.e2e.applications.shop import SHOP, STATIC_SITE
from tests.e2e.manual.servers import ADDRESSES
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

SECRET = "only-for-the-two-servers"
_ADDITIONS = f"""set -e
useradd -m -s /bin/bash -u 1500 deploy; echo deploy:example | chpasswd
echo Hello >/var/www/html/index.html; chown deploy: /var/www/html/index.html
mkdir -p /opt/site/bin /etc/systemd/system/nginx.service.d
cp /bin/true /opt/site/bin/warm-1; ln -s warm-1 /opt/site/bin/warm
echo TOKEN={SECRET} >/etc/site.env; chmod 600 /etc/site.env
printf '[Service]\\nEnvironmentFile=/etc/site.env\\nExecStartPre=/opt/site/bin/warm\\n' \\
  >/etc/systemd/system/nginx.service.d/site.conf
mkdir -p /root/vendor/DEBIAN /root/vendor/usr/bin; cd /root/vendor; cp /bin/true usr/bin/vendor
printf 'Package: vendor\\nVersion: 1:1\\nArchitecture: all\\nMaintainer: a\\nDescription: b\\n' >DEBIAN/control
install /dev/stdin DEBIAN/postinst <<'END'
#!/bin/sh -e
! rm /root/crash || env -u SYSTEMD_OFFLINE systemctl kill -s KILL 'hasys-job-*'
useradd -r -m -d /var/lib/vendor vendor
chown vendor /var/lib/vendor
END
dpkg-deb -b . ../vendor.deb; dpkg -i ../vendor.deb; install -d -o vendor /var/www/html/vendor
echo ExecStartPre=/usr/bin/vendor >>/etc/systemd/system/nginx.service.d/site.conf
systemctl daemon-reload; apt-get clean
"""
_OTHER_HISTORY = """set -e
useradd -u 1500 agent2; install -o agent2 -g agent2 -m 2755 /bin/sleep /usr/local/bin/agent2
printf '[Service]\\nUser=agent2\\nExecStart=/usr/local/bin/agent2 9999\\n' >/etc/systemd/system/agent2.service
systemctl start agent2; echo TOKEN=old >/etc/site.env; touch /root/crash
systemd-run python3 -c 'import fcntl, glob, time
fcntl.lockf(lock := open("/var/lib/dpkg/lock-frontend", "w"), fcntl.LOCK_EX)
any(time.sleep(1) or glob.glob("/run/hasys/*/jobs/*.progress") for _ in range(600))'
"""


def test_module_is_protected_and_repaired_in_a_closed_network(images):
    with open_office(images, STATIC_SITE) as office:
        first, second = office["n1"], office["n2"]
        first.run(_ADDITIONS)
        second.run(f"{_OTHER_HISTORY} : >/etc/apt/sources.list; rm -f /etc/apt/sources.list.d/*")
        protect = f"hasys protect nginx --group web --address {VIP} --proof none"
        transcript = office.sh("n1", protect, "y", check=False).output
        for code in ("packages_from_source", "dpkg_locked", "see_log"):
            assert has_message(transcript, f"preparation.{code}")
        office.wait_page(f"http://{ADDRESSES['n1']}/", "Hello")
        result = office.sh("n1", protect, "y", check=False)
        assert result.status == 0, office.read_job_logs("n2")
        office.wait_redundant("web")
        account = "getent passwd deploy; getent shadow deploy | cut -d: -f2; stat -c %U%a /home/deploy /etc/site.env"
        assert second.run(account).output == first.run(account).output
        assert second.run("stat -c %U:%G:%a /usr/local/bin/agent2").output.strip() == "agent2:agent2:2755"
        second.run("systemctl is-active agent2 && test ! -e /usr/sbin/policy-rc.d && ! dpkg --audit | grep .")
        second.run("grep -r TOKEN=old /etc/hasys/office/n2/data/replaced-files")
        password = first.run("getent shadow deploy | cut -d: -f2").output.strip()
        first.run(f"! grep -rlF -e {SECRET} -e '{password}' /etc/hasys && ! ls /run/hasys/*/offers/*")

        first.run("echo NEW=1 >>/etc/site.env")
        second.run("rm /opt/site/bin/warm-1 /usr/sbin/nginx")
        office.wait_success("n1", "hasys doctor diff web | grep 'Breaking.*/usr/sbin/nginx'")
        assert office.sh("n1", "hasys doctor diff web --fix", "n", check=False).status == 1
        office.sh("n2", "hasys doctor diff web --fix", "y")
        office.sh("n1", "hasys switchover web --to n2 --yes")
        office.wait_page(f"http://{VIP}/", "Hello")


def test_new_machine_gets_the_software(images):
    with open_office(images, SHOP, second=Software(SHOP.packages)) as office:
        office.sh("n1", f"hasys protect --group shop --address {VIP} --proof none --yes")
        office.wait_page(f"http://{VIP}/?add=1", "orders=1")
        office.swap_machine("n2", SHOP)
        office.replace_member("n2", "n1")
        office.wait_redundant("shop")
        office.sh("n1", "hasys switchover shop --to n2 --yes")
        office.wait_page(f"http://{VIP}/", "host=n4 orders=1 uploads=1")


def test_later_plugin_is_installed_although_its_settings_are_a_read_only_replica(images):
    with open_office(images, SHOP, second=Software(SHOP.packages)) as office:
        for name in ("n1", "n2"):
            office[name].run("DEBIAN_FRONTEND=noninteractive apt-get -y purge php8.2-mysql")
        office.sh("n1", f"hasys protect nginx mariadb --group shop --address {VIP} --proof none --yes")
        office["n1"].run("DEBIAN_FRONTEND=noninteractive apt-get -y install php-mysql")
        office.wait_success("n1", "hasys doctor diff shop | grep 'Breaking.*mysql'")
        assert office.sh("n1", "hasys doctor diff shop --fix --yes", check=False).status == 0, office.read_job_logs(
            "n2"
        )
        office["n2"].run("! dpkg --audit | grep . && ! touch /etc/php/file")
        office.wait_redundant("shop")
        office.sh("n1", "hasys switchover shop --to n2 --yes")
        office.wait_page(f"http://{VIP}/", "host=n2 orders=0")
