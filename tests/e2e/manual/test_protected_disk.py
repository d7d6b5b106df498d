"""Protect a service whose data is on a shared disk, with a Standby that has only hasys."""

import pytest

from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.servers import Servers
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

URL = "http://192.0.2.126/"
PROTECT = "hasys protect nginx --group www --address 192.0.2.126 --yes"


def test_unusable_storage_changes_nothing_and_a_shared_disk_moves(servers: Servers, share: str) -> None:
    for name, software in (("n1", ["nginx"]), ("n2", [])):
        servers.boot(name, software=software, shared_devices={name: share}, native_directories=["/etc"])
    n1 = servers["n1"]
    n1.run("mount /dev/sdb /var/www && mkdir /var/www/html && echo 'on the disk' >/var/www/html/index.html")
    servers.create_cluster(profile="wan")
    process = n1.run("systemctl show -p MainPID nginx").output

    refusal = run_inline(servers, "n1", f"{PROTECT} --set data=disk --set device=/dev/sdc", status=1)
    assert has_message(refusal, "new_service.shared_disk_missing")
    assert "drbd-utils" in run_inline(servers, "n1", f"{PROTECT} --set data=volume --set device=/dev/sdc", status=1)
    assert n1.run("systemctl show -p MainPID nginx").output == process
    servers["n2"].run("! command -v nginx")

    run_inline(servers, "n1", f"{PROTECT} --set data=disk --set device=/dev/sdb --proof switchover")
    assert servers.wait_redundant("www")["active"] == "n2"
    assert servers.get(URL) == "on the disk"
