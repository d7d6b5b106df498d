"""Test the upgrade of programs from npm, pip and archives: its report, its repair, and a failover before that."""

import time
from pathlib import Path

import pytest

from tests.e2e.applications.disaster import ACCESS, open_disaster
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.releases import allow_copies, prevent_copies
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

_BOARD, _SITE = "/usr/local/lib/node_modules/board", "/usr/local/lib/python3.11/dist-packages"
_COPY = "/etc/hasys/office/n1/data/releases/app/copy"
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
        office.wait_success("n1", "hasys status | grep 'not redundant.*version:board.service'")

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


_SERVER = """#!/usr/bin/env python3
import http.server, pathlib
FORMAT = 1
file = pathlib.Path("/var/lib/NAME/format")
file.write_text(str(max(FORMAT, int(file.read_text() if file.exists() else 0))))  # The migration.
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(f"HTTP/1.0 200 OK\\r\\n\\r\\ncode={FORMAT} data={file.read_text()}".encode())
http.server.HTTPServer(("", PORT), Handler).serve_forever()
"""
_MIGRATING = f"""
cat >/root/server <<'END'
{_SERVER}END
create() {{
  mkdir -p $(dirname $3); sed "s/NAME/$1/; s/PORT/$2/" /root/server >$3; chmod +x $3
  printf '%s\\n' [Service] StateDirectory=$1 "ExecStart=$4" [Install] WantedBy=multi-user.target \\
    >/etc/systemd/system/$1.service
  systemctl enable $1
}}
create board 8001 {_BOARD}/cli.js /usr/local/bin/board
echo '{{"version": "1.0.0"}}' >{_BOARD}/package.json; ln -s ../lib/node_modules/board/cli.js /usr/local/bin/board
create meter 8002 {_SITE}/meter.py '/usr/bin/python3 -m meter'
mkdir {_SITE}/meter-1.dist-info; printf '%s,,\\n' meter.py meter-1.dist-info/RECORD >{_SITE}/meter-1.dist-info/RECORD
create shop 8003 /opt/shop-1.0/bin/shop /opt/shop/bin/shop; ln -s shop-1.0 /opt/shop
"""
_PROGRAMS = f"{_BOARD}/cli.js {_SITE}/meter.py /opt/shop/bin/shop"


def _install_release(office: Office, node: str, old: int, new: int) -> None:
    """Do what npm, pip and tar do."""
    office[node].run(
        f"""set -e; sed -i s/{old}.0.0/{new}.0.0/ {_BOARD}/package.json
        mv {_SITE}/meter-{old}.dist-info {_SITE}/meter-{new}.dist-info
        sed -i s/-{old}/-{new}/ {_SITE}/meter-{new}.dist-info/RECORD
        cp -aT /opt/shop-{old}.0 /opt/shop-{new}.0; ln -sfn shop-{new}.0 /opt/shop
        sed -i 's/^FORMAT = .*/FORMAT = {new}/' {_PROGRAMS}"""
    )


def _wait_served(office: Office, node: str, code: int, data: int) -> None:
    for port in (8001, 8002, 8003):
        assert office.wait_success(node, f"curl -fsm 5 {VIP}:{port}").strip() == f"code={code} data={data}"


def _wait_copied(office: Office, node: str, version: int) -> None:
    office.wait_success(node, f"hasys events -o json | grep 'has a copy.*board.service {version}.0.0'")


def _upgrade_active(office: Office, node: str, old: int, new: int) -> None:
    _install_release(office, node, old, new)
    office[node].run("systemctl restart board meter shop")
    _wait_served(office, node, new, new)


def _wait_refused(office: Office, node: str) -> None:
    client = " || ".join(f"curl -fsm 1 {VIP}:{port}" for port in (8001, 8002, 8003))
    refusal = "hasys status 2>&1 | tr -s ' \\n' ' ' | grep 'hasys data downgrade app'"
    output = office.wait_success(node, f"{client} || {refusal}")
    print(output)
    assert "code=" not in output, "the old program serves the migrated data"
    office[node].run(f"! ({client})")


def test_failover_never_runs_the_old_program_on_migrated_data(images: Images) -> None:
    with open_office(images, Software(["curl"], _MIGRATING)) as office:
        office.sh("n1", f"hasys protect board meter shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")

        # An edit that is no upgrade does not keep the Standby from taking over.
        office["n1"].run(f"echo '# A tweak' | tee -a {_PROGRAMS} {_BOARD}/run.log; systemctl restart board meter shop")
        office.wait_success("n1", "hasys status | grep 'not redundant'")
        office["n1"].power_off()
        _wait_served(office, "n2", 1, 1)
        office["n1"].power_on()
        office.wait_success("n2", "hasys doctor diff app --fix --yes")
        office.wait_redundant("app")

        # The power fails before a copy is made. The service returns when the administrator installs the release.
        prevent_copies(office, "n1")
        _upgrade_active(office, "n2", 1, 2)
        office["n2"].power_off()
        _wait_refused(office, "n1")
        allow_copies(office, "n1")
        _install_release(office, "n1", 1, 2)
        _wait_served(office, "n1", 2, 2)

        # The last server is upgraded without a majority, and the repair makes the other one fit to take over.
        _install_release(office, "n1", 2, 3)
        office["n1"].run("systemctl restart board meter shop")
        _wait_served(office, "n1", 3, 3)
        office["n2"].power_on()
        office.wait_success("n1", "hasys doctor diff app | grep version:shop.service")
        office.wait_success("n1", "hasys doctor diff app --fix --yes")
        office.wait_redundant("app")

        # The Standby is upgraded first, and the former Active is then too old until an operator overrides that.
        _install_release(office, "n2", 3, 4)
        office.sh("n1", "hasys switchover app --to n2 --yes --timeout 5m")
        _wait_served(office, "n2", 4, 4)
        office.wait_success("n2", "hasys status -o json | grep '\"onlyDifferences\": true'")
        _wait_copied(office, "n1", 4)
        office["n1"].run(f"rm {_COPY}/files/*")  # A damaged copy must replace nothing.
        office["n2"].power_off()
        _wait_refused(office, "n1")
        office.sh("n1", "hasys data downgrade app --yes")
        _wait_served(office, "n1", 3, 4)


def test_takeover_installs_the_copy_of_the_new_release(images: Images) -> None:
    with open_office(images, Software(["curl"], _MIGRATING)) as office:
        office.sh("n1", f"hasys protect board meter shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")
        _upgrade_active(office, "n1", 1, 2)
        _wait_copied(office, "n1", 2)
        office["n2"].run(f"grep 1.0.0 {_BOARD}/package.json")
        office["n1"].power_off()
        _wait_served(office, "n2", 2, 2)
        office["n2"].run(f"grep 'FORMAT = 1' /etc/hasys/office/n2/data/replaced-files/*{_BOARD}/cli.js")
        office["n1"].power_on()
        office.wait_redundant("app")

        # An installation that cannot finish must not let the mixture run, although its version is the right one.
        _upgrade_active(office, "n2", 2, 3)
        _wait_copied(office, "n2", 3)
        office["n1"].run(f"mount --bind -o ro {_SITE}/meter.py {_SITE}/meter.py")
        office["n2"].power_off()
        print(office.wait_success("n1", "hasys status 2>&1 | tr -s ' \\n' ' ' | grep 'only partly installed'"))
        office["n1"].run(f"grep 3.0.0 {_BOARD}/package.json && ! systemctl is-active board meter shop")
        office["n1"].run(f"umount {_SITE}/meter.py")
        _wait_served(office, "n1", 3, 3)
        # The first attempt has kept all former files, the second one those that were left, and no other one any.
        assert len(office["n1"].run("ls /etc/hasys/office/n1/data/replaced-files").output.split()) == 2
        office["n2"].power_on()
        office.wait_redundant("app")
        office.sh("n1", "hasys events --limit 200 | grep -A2 'Package\\|Release'")


_NEW_PACKAGES = """set -e; cd /root
build() {
  mkdir -p $1/DEBIAN $(dirname $1$3); printf "$4" >$1$3; chmod +x $1$3
  printf '%s\\n' "Package: $1" 'Version: 1' 'Architecture: all' 'Maintainer: a' 'Description: a' "Depends: $2" \\
    >$1/DEBIAN/control
  dpkg-deb --build $1
}
build libunits1 dash /usr/share/units.txt meter
build python3-units libunits1 /usr/lib/python3/dist-packages/units.py 'open("/usr/share/units.txt")'
build converter dash /usr/bin/converter '#!/bin/sh'
apt-get install --yes ./*.deb; rm ./*.deb"""
_MODULES = f"""
import os, pathlib
for number in range(FILES):
    (directory := pathlib.Path(f"{_BOARD}/node_modules/m{{number // 20}}")).mkdir(parents=True, exist_ok=True)
    (directory / f"{{number}}.js").write_text("// " + os.urandom(4096).hex())
"""


@pytest.mark.parametrize("files", [0, 20_000])
def test_takeover_installs_the_system_packages_that_a_release_needs(images: Images, files: int) -> None:
    """With ``-s``, it shows how long the copy and the takeover take if the release replaces this many files."""
    with open_office(images, Software(["curl"], _MIGRATING)) as office:
        rewrite_modules = f"python3 - <<'END'\n{_MODULES.replace('FILES', str(files))}END\n"
        office["n1"].run(rewrite_modules)
        office.sh("n1", f"hasys protect board meter shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")
        office["n1"].run(_NEW_PACKAGES)
        office["n1"].run(rewrite_modules)
        office["n1"].run(f"sed -i '2i import units, subprocess; subprocess.run(\"converter\")' {_SITE}/meter.py")
        _upgrade_active(office, "n1", 1, 2)
        upgraded = time.monotonic()
        has_copy = f"grep -s 'board.service.*2.0.0' {_COPY.replace('n1', 'n2')}/index.json"
        office["n2"].run(f"for i in $(seq 2000); do {has_copy} && exit; sleep 0.1; done; exit 1", timeout=300)
        copied = time.monotonic()
        office["n2"].run("! dpkg --status python3-units")
        office["n1"].power_off()
        office["n2"].run(f"for i in $(seq 2000); do {has_copy} || exit 0; sleep 0.1; done; exit 1", timeout=300)
        _wait_served(office, "n2", 2, 2)
        print(f"release of {files} files: copy {copied - upgraded:.1f} s, takeover {time.monotonic() - copied:.1f} s")
        office["n1"].power_on()
        office.wait_redundant("app")
        office.sh("n1", "hasys events --limit 200 | grep -A2 'Package\\|Release'")


def test_takeover_installs_newer_code_without_a_new_version(images: Images) -> None:
    with open_office(images, Software(["curl"], _MIGRATING)) as office:
        office.sh("n1", f"hasys protect board meter shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")
        office["n2"].run("sed -i '/^ExecStart/i Nice=1' /etc/systemd/system/shop.service; systemctl daemon-reload")
        office["n1"].run(f"sed -i 's/^FORMAT = .*/FORMAT = 2/' {_PROGRAMS}; systemctl restart board meter shop")
        _wait_served(office, "n1", 2, 2)
        office.wait_success("n1", "hasys events -o json | grep 'has a copy.*/opt/shop'")
        office["n1"].power_off()
        _wait_served(office, "n2", 2, 2)
        office["n2"].run("grep Nice=1 /etc/systemd/system/shop.service")


def test_restore_and_acceptance_let_the_old_program_run(images: Images, tmp_path: Path) -> None:
    with open_disaster(images, Software(["curl restic"], _MIGRATING), tmp_path, is_second_bare=True) as disaster:
        office = disaster.office
        office.sh("n1", f"hasys protect board meter shop --group app --address {VIP} --yes --proof none")
        office.wait_redundant("app")
        office.sh("n1", f"hasys data backup app {ACCESS} --yes")
        _upgrade_active(office, "n1", 1, 2)

        office.sh("n1", "hasys data restore app --latest --yes")
        _wait_served(office, "n1", 1, 1)
        office.wait_success("n1", "hasys doctor diff app --fix --yes")
        office.wait_redundant("app")

        office["n1"].run(f"rm -rf {_SITE}/meter-2.dist-info")
        _upgrade_active(office, "n1", 1, 3)
        _wait_copied(office, "n1", 3)  # The acceptance must prevail over the copy.
        office.sh("n1", "hasys doctor diff app --accept-all")
        office.wait_redundant("app")
        office["n1"].power_off()
        _wait_served(office, "n2", 1, 3)
