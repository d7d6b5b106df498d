"""Tell a server of a lost cluster from a new one that has its address."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from hasys.features.backups.steps.bare_restore.old_cluster import find_running_nodes
from hasys.features.backups.steps.kit.layout import KitIndex
from tests.support.certs import issue, make_ca

pytestmark = pytest.mark.anyio


async def test_only_a_server_with_a_certificate_of_the_old_ca_counts(tmp_path: Path) -> None:
    server, endpoints = grpc.server(ThreadPoolExecutor(1)), {}
    for name in ("new", "old"):
        (tmp_path / name).mkdir()
        files = issue(make_ca(), tmp_path / name, "n1")
        pair = files.key.read_bytes(), files.certificate.read_bytes()
        credentials = grpc.ssl_server_credentials([pair], files.ca.read_bytes(), require_client_auth=True)
        endpoints[name] = (f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', credentials)}",)
    server.start()
    try:
        index = KitIndex(0.0, "old", "", files.ca.read_text(), "", endpoints)
        assert await find_running_nodes(index, endpoints) == ["old"]
    finally:
        server.stop(None).wait()
