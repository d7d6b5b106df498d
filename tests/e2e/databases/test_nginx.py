"""Test that Debian's nginx on a shared disk loses no uploaded file over repeated kills and moves.

nginx does not sync what it writes, and the kernel's disk cache survives the power loss of a lab machine. The test
therefore shows what a failover loses, not what a disk loses.
"""

import shutil
from pathlib import Path

import pytest

from tests.proofs import proves
from tests.support.databases.harness import VIP, shared_disk_database

pytestmark = proves("B3")

PORT = 8080
MANIFEST = """---
apiVersion: hasys/v1
kind: Application
metadata: {name: server, group: db}
spec:
  after: [disk, db-ip]
  run: {command: [nginx, -c, "{point}/nginx.conf", -e, "{point}/error.log"], stopTimeout: 5s}
"""
CONFIGURATION = """daemon off; pid {point}/nginx.pid; user root;
events {}
http {
  access_log off; client_body_temp_path {point}/body;
  server { listen 8080; root {point}/files; dav_methods PUT; autoindex on; autoindex_format json; }
}
"""


def init_site(mount_point: Path) -> None:
    """Write the nginx configuration and create an empty document root."""
    (mount_point / "files").mkdir()
    (mount_point / "nginx.conf").write_text(CONFIGURATION.replace("{point}", str(mount_point)))


@pytest.mark.timeout(3600)
@pytest.mark.skipif(shutil.which("nginx") is None or shutil.which("curl") is None, reason="needs nginx: make databases")
def test_b3_files_uploaded_to_nginx_on_a_shared_disk_survive_every_failover() -> None:
    url = f"http://{VIP}:{PORT}/"
    insert = f"curl -sf -m 5 -o /dev/null -X PUT --data-binary $n {url}$n"
    query = ("sh", "-c", f"curl -sf -m 5 {url} | grep -o '\"name\":\"[0-9]*\"' | tr -dc '0-9\\n'")
    with shared_disk_database(init_site, MANIFEST, "nginx: master", insert, query) as harness:
        harness.run_faults()
