"""Test that a group is not redundant while its application has data or services outside it."""

import json
import re

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP, SHOP_PACKAGES
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

_SANDBOX = """mkdir -p /etc/systemd/system/php8.2-fpm.service.d
printf '[Service]\\nPrivateTmp=yes\\n' >/etc/systemd/system/php8.2-fpm.service.d/sandbox.conf
echo upload_tmp_dir=/data/tmp >/etc/php/8.2/fpm/conf.d/uploads.ini
usermod -s /bin/sh www-data  # The owner of a file then proves nothing, so only the watch can find it.
systemctl daemon-reload; systemctl restart php8.2-fpm"""
_NEW_FEATURES = """set -e
install -d -o www-data /data/{scans,scratch,logs,tmp,photos}; mkdir /data/{wiki,foreign}
echo '<?php system("for d in scans scratch logs; do cp /etc/hostname /data/\\$d/1; done; rm /data/scratch/1");' \\
  >/var/www/shop/public/scan.php
echo '<?php $f = $_FILES["f"]["tmp_name"]; $inode = fileinode($f); move_uploaded_file($f, "/data/photos/1");
  echo fileinode("/data/photos/1") == $inode ? "renamed" : "copied";' >/var/www/shop/public/upload.php
echo wiki | tee /data/wiki/index.html /data/foreign/file
echo 'server { listen 82; root /data/wiki; }' >/etc/nginx/sites-enabled/wiki
useradd -g www-data kim; install -d -o kim /var/www/shop/kim"""

_LOCAL_CACHE = """set -e
useradd -r pages; echo 'env[PAGES] = /var/lib/pages' >>/etc/php/8.2/fpm/pool.d/www.conf
printf '[Service]\\nUser=pages\\nStateDirectory=pages\\nExecStart=sleep infinity\\n' >/etc/systemd/system/pages.service
systemctl start pages"""

_DATABASE_CLIENT = """set -e
mkdir -p /data/{site,reports,scratch}; echo page >/data/site/index.html; cd /etc/systemd/system
echo 'database = localhost:5432' >/etc/shop.conf
printf '[Service]\\nWorkingDirectory=/data/site\\nExecStart=/usr/bin/python3 -m http.server\\n' >shop.service
echo 'for name in reports scratch; do (date >/data/$name/1); done; sleep 1' >/data/site/report.sh
printf '[Service]\\nType=oneshot\\nExecStart=/bin/sh /data/site/report.sh\\n' >report.service
printf '[Timer]\\nOnCalendar=*:*:0/10\\nAccuracySec=1\\n[Install]\\nWantedBy=timers.target\\n' >report.timer
systemctl daemon-reload"""


def wait_for_breaking(office: Office, node: str, *keys: str) -> dict[str, str]:
    """Wait until exactly these differences are breaking, and return their messages."""
    found: dict[str, str] = {}

    def matches() -> bool:
        report = json.loads(office[node].run("hasys doctor diff shop -o json").output)
        found.clear()
        found.update({item["key"]: item["message"] for item in report["differences"] if item["severity"] == "Breaking"})
        return not report["unreported"] and set(found) == set(keys)

    try:
        until(matches, 150, f"the differences {keys}", every=4)
    finally:
        office.sh(node, "hasys status; hasys doctor diff shop")
    return found


def advised(message: str, option: str) -> str:
    return next(f"{command} --yes" for command in re.findall(r"'(hasys .*?)'", message) if option in command)


def test_later_data_is_reported_until_it_is_added_or_ignored(images: Images) -> None:
    with open_office(images, SHOP, second=SHOP_PACKAGES) as office:
        for name in ("n1", "n2"):
            office[name].run(_SANDBOX)
        office["n1"].run(_LOCAL_CACHE)
        options = f"--address {VIP} --skip pages --proof none --yes"
        protected = office.sh("n1", f"hasys protect nginx php8.2-fpm --group shop {options}")
        assert "/data/invoices" in protected.output
        assert "/var/lib/pages is left out" in protected.output
        office["n1"].run("! mountpoint /var/lib/pages")
        wait_for_breaking(office, "n1")
        office["n2"].run("mkdir /data/wiki; install -d -o www-data /data/tmp")
        office["n1"].run(_NEW_FEATURES)
        office.lab.client.run("curl", "-fs", "--noproxy", "*", f"http://{VIP}/scan.php", f"http://{VIP}/?add=1")
        upload = ("curl", "-fs", "--noproxy", "*", "-F", "f=photo;filename=a.jpg", f"http://{VIP}/upload.php")
        assert office.lab.client.run(*upload) == "renamed"
        wait_for_breaking(office, "n1", "data:/data/scans", "data:/data/photos", "data:/data/wiki", "user:kim")
        office["n1"].run("rm /data/photos/1")

        office.sh("n1", "hasys switchover shop --yes")
        office["n1"].power_off()
        office["n1"].power_on()
        office["n2"].run("useradd -g www-data kim")
        until(lambda: '"onlyDifferences"' in office["n2"].run("hasys status -o json").output, 150, "n1", every=4)
        found = wait_for_breaking(office, "n2", "data:/data/scans", "data:/data/wiki")
        assert "stayed on n1" in found["data:/data/scans"]

        office.sh("n2", advised(found["data:/data/wiki"], "--skip"))
        office.sh("n2", "hasys switchover shop --yes")
        office.sh("n1", advised(found["data:/data/scans"], "--path"))
        wait_for_breaking(office, "n1")
        until(lambda: office["n2"].run("cat /data/scans/1", check=False).output == "n1", 60, "the replica", every=2)


def test_group_with_only_the_web_server_names_php(images: Images) -> None:
    with open_office(images, SHOP, second=SHOP_PACKAGES) as office:
        office.sh("n1", f"hasys protect --module website --group shop --set address={VIP}/24 --yes")
        (message,) = wait_for_breaking(office, "n1", "service:php8.2-fpm.service").values()
        office.sh("n1", advised(message, "php8.2-fpm.service --group"))
        wait_for_breaking(office, "n1")


def test_timer_of_root_and_database_of_another_group(images: Images) -> None:
    software = Software(["postgresql"])
    with open_office(images, software, second=software) as office:
        office.sh("n1", "hasys protect postgresql --group db --address 192.0.2.126 --proof none --yes")
        for name in ("n1", "n2"):
            office[name].run(_DATABASE_CLIENT)
        office["n1"].run("systemctl start shop; systemctl enable --now report.timer")
        until(lambda: ":8000" in office["n1"].run("ss -ltn").output, 30, "the service")
        options = f"--address {VIP} --skip /data/scratch --proof none --force --yes"
        assert "report.timer" in office.sh("n1", f"hasys protect shop {options}").output
        found = wait_for_breaking(office, "n1", "service:postgresql.service", "data:/data/reports")
        assert "--merge db" in found["service:postgresql.service"]
        office.sh("n1", advised(found["service:postgresql.service"], "--skip"))
        wait_for_breaking(office, "n1", "data:/data/reports")
