"""Test an address and a disk that pass to new resources through ``apply --prune``.

Within one group, the change causes no outage. Between groups, two nodes never hold them at the same time.
"""

import time

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.instrumented import Cluster, Lab, disk_manifest

pytestmark = pytest.mark.lab

VIP = "10.77.0.100"


@pytest.mark.deep
def test_renamed_address_and_disk_stay_up_and_move_when_another_group_takes_them(lab: Lab) -> None:
    cluster = Cluster(lab)
    cluster.start()
    machines = [cluster.machine(name) for name in cluster.nodes]
    disk, mount_point = TwoKernelDisk(lab.record.data / "disk.img", machines), lab.record.data / "shared"
    lab.on_close(disk.close)
    mount_point.mkdir()

    def address_and_disk(name: str, group: str) -> str:
        disk_resource = disk_manifest(disk.device, str(mount_point), f"{name}-disk", group, {"unmountTimeout": "2s"})
        return address_manifest(f"{VIP}/24", f"{name}-ip", group) + disk_resource

    def apply(manifest: str) -> list[str]:
        output = cluster.hasys("apply", "--prune", "--wait", "-f", "-", feed=manifest, timeout=90)
        return [line for line in output.splitlines() if not line.endswith("unchanged")]

    cluster.wait_ready()
    web_group, mail_group = group_manifest("web", {"n1": 100}), group_manifest("mail", {"n2": 100})
    apply(web_group + mail_group + address_and_disk("web", "web"))
    probe, watch = lab.probe(VIP), lab.watch([VIP], ["n1", "n2"])
    probe.wait_answer(5)
    started_at, mount_id = time.monotonic(), cluster.machine("n1").run("findmnt", "-no", "ID", str(mount_point))

    assert apply(web_group + address_and_disk("site", "web")) == [
        "VirtualIP/site-ip created", "SharedDisk/site-disk created",
        "SharedDisk/web-disk pruned", "VirtualIP/web-ip pruned",
    ]  # fmt: skip
    probe.wait_answer(5, since=time.monotonic())
    assert probe.outage(started_at).felt < 0.1
    assert cluster.machine("n1").run("findmnt", "-no", "ID", str(mount_point)) == mount_id

    assert apply(web_group + mail_group + address_and_disk("mail", "mail")) == [
        "SharedDisk/site-disk pruned", "VirtualIP/site-ip pruned",
        "VirtualIP/mail-ip created", "SharedDisk/mail-disk created",
    ]  # fmt: skip
    probe.wait_answer(5, since=time.monotonic())
    assert disk.users() == ("n2",)
    watch.assert_never_two(started_at)
