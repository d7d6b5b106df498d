"""Test that the upgrade of programs from npm and pip is reported, and that a repair leaves equal trees."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

_BOARD, _SITE = "/usr/local/lib/node_modules/board", "/usr/local/lib/python3.11/dist-packages"
_SETUP = f"""
mkdir -p {_BOARD}/node_modules/m{{1..300}}/node_modules/old {_SITE}/{{meter,legacy,meter-1.dist-info}}
cd {_BOARD}; echo '{{"version": "1.0.0"}}' >package.json
for module in node_modules/*; do echo 'exports.n = 1' | tee $module/node_modules/old/index.js >$module/index.js; done
printf '#!/usr/bin/env node\\nrequire("http").createServer((q, r) => r.end("n=" + require("m1").n)).listen(1880)' \\
  >cli.js
chmod +x cli.js; ln -s ../lib/node_modules/board/cli.js /usr/local/bin/board
cd {_SITE}; echo 'import http.server as h; h.test(h.SimpleHTTPRequestHandler, port=8099)' >meter/__main__.py
touch legacy/a.py; printf '%s,,\\n' meter/__main__.py legacy/a.py meter-1.dist-info/RECORD >meter-1.dist-info/RECORD
unit() {{
  printf '%s\\n' [Service] StateDirectory=$1 "ExecStart=/usr/bin/env $2" [Install] WantedBy=multi-user.target \\
    >/etc/systemd/system/$1.service
  systemctl enable $1
}}
unit board board; unit meter 'python3 -m meter'
"""
_UPGRADE = f"""set -e; cd {_BOARD}
sed -i s/1.0.0/2.0.0/ package.json; rm -r node_modules/*/node_modules; sed -i s/1/2/ node_modules/*/index.js
cd {_SITE}; rm -r legacy; mv meter-1.dist-info meter-2.dist-info
sed -i '/legacy/d; s/-1/-2/' meter-2.dist-info/RECORD"""
_OTHER_SOFTWARE = f"""set -e; cd {_SITE}; mkdir tool-1.dist-info {_BOARD}/../other
touch tool.py {_BOARD}/../other/index.js; echo tool.py,, >tool-1.dist-info/RECORD"""


def test_upgrade_is_reported_and_repaired_with_its_deletions(images: Images) -> None:
    with open_office(images, Software(["nodejs=18* curl"], _SETUP)) as office:
        office.sh("n1", f"hasys protect board meter --group board --address {VIP} --yes --proof none")
        office.wait_redundant("board")
        office["n2"].run(_OTHER_SOFTWARE)
        office["n1"].run(_UPGRADE)
        for name in ("node_modules/board", "meter.dist-info"):
            office.wait_success("n1", f"hasys doctor diff board | grep {name}")
        office.wait_success("n1", "hasys status | grep 'not redundant.*software:'")

        office.sh("n1", "hasys doctor diff board --fix --yes")
        first, second = (office[name].run(f"find {_BOARD} | sort").output for name in ("n1", "n2"))
        assert first == second
        modules = office["n2"].run(f"LC_ALL=C ls {_SITE} {_BOARD}/../other/index.js").output.split()
        assert modules[2:] == ["meter", "meter-2.dist-info", "tool-1.dist-info", "tool.py"]
        kept = f"/etc/hasys/office/n2/data/replaced-files/*{_BOARD}/node_modules/m300"
        office["n2"].run(f"grep -x 'exports.n = 1' {kept}/index.js && ls {kept}/node_modules/old/index.js")

        office.wait_redundant("board")
        office.sh("n1", "hasys switchover board")
        office.wait_success("n1", f"curl -s {VIP}:1880 | grep n=2")
