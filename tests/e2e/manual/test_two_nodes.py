"""Follow the guide to clusters of two nodes without a witness."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.manual.images import Images
from tests.e2e.manual.prose import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB, start_web
from tests.support.lab.arbiter_disk import ArbiterDisk, shared_disk

pytestmark = [pytest.mark.lab, pytest.mark.long]

ARBITER = "/dev/disk/by-id/scsi-36001405abcd"


@pytest.fixture
def disk(images: Images, tmp_path: Path) -> Iterator[ArbiterDisk]:
    """Yield a shared disk. It depends on ``images`` so that a skipped test attaches no loop device."""
    with shared_disk(tmp_path / "arbiter") as attached:
        yield attached


@pytest.mark.page("guides/two-servers.md", "Create a cluster with manual failover")
@pytest.mark.page("advanced/quorum-override.md", "Override the quorum on two nodes")
def test_safe_policy(servers: Servers, pages: Reader) -> None:
    servers.boot("n1", "n2")
    assert "policy safe" in pages.run_through("hasys status")
    start_web(servers)

    servers["n1"].power_off()
    run_inline(pages, "n2# hasys switchover web --to n2", "majority", status=1)
    assert servers.get(WEB) == ""
    assert "WARNING" in pages.run_through("hasys failover", answers="y")
    pages.run_through("hasys status")
    servers.wait_page(WEB, "Hello from n2")
    servers["n1"].power_on()
    servers.wait_success("n1", "hasys status | grep -E '^web +Running +n2 +n1'")
    assert servers.get(WEB) == "Hello from n2"


@pytest.mark.page("advanced/arbiter.md", "Use a shared disk")
def test_arbiter_policy(disk: ArbiterDisk, servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", shared_devices=disk.device)
    for name, address in (("n1", "198.51.100.11"), ("n2", "198.51.100.12")):
        servers[name].run(f"ip route del 198.51.100.0/24 && ip addr add {address}/24 dev eth1")
        servers[name].run(f"mkdir -p /dev/disk/by-id && ln -s /dev/sdb {ARBITER}")  # The lab has no udev.
    servers["n1"].run(f"yes old data | head -c 256K | dd of={ARBITER} conv=fsync")
    assert "arbiter" in page.run_rest()
    start_web(servers)
    run_inline(page, "n2# hasys status", "policy arbiter")

    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
    run_inline(page, "n2# hasys status")
