"""Test a failover after the upgrade of a Git checkout that a wrapper script starts."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

_SETUP = """
git config --global user.name Kim; git config --global user.email kim@example.com
git init -q /root/shop; cd /root/shop; touch requirements.txt legacy.py; echo 'FORMAT = 1' >schema.py
cat >server.py <<'END'
import http.server, pathlib
from schema import FORMAT
file = pathlib.Path("/var/lib/shop/format")
file.write_text(str(max(FORMAT, int(file.read_text() if file.exists() else 0))))  # The migration.
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(f"HTTP/1.0 200 OK\\r\\n\\r\\ncode={FORMAT} data={file.read_text()}".encode())
http.server.HTTPServer(("", 8001), Handler).serve_forever()
END
git add .; git commit -qm first; git clone -q /root/shop /opt/shop
printf '%s\\n' '#!/bin/sh' APP=/opt/shop 'exec python3 "$APP/server.py"' >/usr/local/bin/shop
chmod +x /usr/local/bin/shop
printf '%s\\n' [Service] StateDirectory=shop ExecStart=/usr/local/bin/shop [Install] WantedBy=multi-user.target \\
  >/etc/systemd/system/shop.service
systemctl enable shop
"""
_PULL = """set -e; export HOME=/root; cd /root/shop; echo 'FORMAT = {0}' >schema.py; rm -f legacy.py
git commit -qam next; git -C /opt/shop pull -q; git -C /opt/shop gc -q; systemctl restart shop"""
_COMMIT = "git -C /opt/shop rev-parse HEAD | cut -c-10"
_CLIENT = f"curl -fsm 2 {VIP}:8001"


def test_failover_never_runs_the_commit_before_a_pull(images: Images) -> None:
    with open_office(images, Software(["curl git"], _SETUP)) as office:
        office.sh("n1", f"hasys protect shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")

        # The repair leaves the deleted file on the Standby, which is nevertheless fit to take over.
        office["n1"].run(_PULL.format(2))
        office.wait_success("n1", "hasys doctor diff app | grep version:shop.service:commit")
        office.wait_success("n1", "hasys doctor diff app --fix --yes")
        office.wait_redundant("app")
        for node in ("n2", "n1"):
            office.sh("n1", f"hasys switchover app --to {node} --yes")
            office.wait_success(node, f"{_CLIENT} | grep 'code=2 data=2'")
            office.wait_redundant("app")

        office["n1"].run(_PULL.format(3))
        office.wait_success("n1", f"{_CLIENT} | grep 'code=3 data=3'")
        office.wait_success("n1", f'hasys events -o json | grep "has a copy.*:commit build-$({_COMMIT})"')
        office["n1"].power_off()
        assert office.wait_success("n2", _CLIENT).strip() == "code=3 data=3"
