"""Follow the guides that import SafeKit and HA_SYS, with stand-ins for those products."""

from collections.abc import Iterator, Mapping

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long]

SAFEKIT_FILES = {
    "safekit": '#!/bin/sh\n[ "$1" != stop ] || ip address flush to 192.0.2.107\n',
    "modules/shop/conf/userconfig.xml": """\
<!DOCTYPE safe>
<safe>
<macro name="DATA" value="/srv/shop"/>
<service mode="mirror">
  <heart><heartbeat name="default"/></heart>
  <vip><interface_list><interface><real_interface>
    <virtual_addr addr="192.0.2.107" where="one_side_alias"/>
  </real_interface></interface></interface_list></vip>
  <rfs><replicated dir="%DATA%"/></rfs>
  <user><var name="DATA" value="%DATA%"/></user>
  <errd polltimer="1"><proc name="python3" argregex=".*http.server 8107" action="restart" class="prim"/></errd>
  <check><tcp ident="page" when="prim"><to addr="192.0.2.107" port="8107"/></tcp></check>
</service>
</safe>
""",
    "modules/shop/bin/start_prim": """\
#!/bin/sh
python3 -m http.server 8107 --directory "$DATA" &
echo $! >/run/shop.pid
""",
    "modules/shop/bin/stop_prim": '#!/bin/sh\nkill "$(cat /run/shop.pid)"\n',
}
HA_SYS_FILES = {
    "hasys_variable_opt.sh": """\
#!/bin/bash
export HB_INTERVAL=1
export HB_FAIL_COUNT=3
export FAILOVER_CONDITION_MANAGEMENT=/usr/local/bin/condition.sh
export FCONDITION_WTIME=2
export DSYNC_RECONNECT_COUNT=5
""",
    "address_up.sh": "#!/bin/sh\nifconfig eth0:1 192.0.2.106 netmask 255.255.255.0 up\n",
    "address_down.sh": "#!/bin/sh\nifconfig eth0:1 down\n",
    "web_start.sh": "#!/bin/sh\npython3 -m http.server 8106 --directory /etc &\n",
}


@pytest.fixture(scope="module")
def servers(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.boot("n1", "n2", native_directories=["/srv/shop"])
        servers.create_cluster()
        yield servers


def _install(servers: Servers, directory: str, files: Mapping[str, str]) -> None:
    for node in ("n1", "n2"):
        for name, text in files.items():
            servers.write(node, f"{directory}/{name}", text)
        servers[node].run(f"chmod -R 755 {directory}")


@pytest.mark.page("guides/migrate-from-hasys-v5.md", "Migrate from SafeKit")
def test_migrate_from_safekit(servers: Servers, page: Reader) -> None:
    n1, n2, url = servers["n1"], servers["n2"], "http://192.0.2.107:8107/order"
    _install(servers, "/opt/safekit", SAFEKIT_FILES)
    n1.run("echo current >/srv/shop/order && ip address add 192.0.2.107/24 dev eth0")
    n2.run("echo outdated >/srv/shop/order")
    page.run_through("hasys config import")
    expect_phrases(page, run_inline(servers, "n1", "cat shop.yaml"), "Not translated", "Differences in behavior")
    page.run_through("hasys status")
    servers.wait_page(url, "current")

    pid = n1.run("cat /run/shop.pid").output.strip()
    n1.run(f"kill -9 {pid}")
    servers.wait_success("n1", f"grep -vx {pid} /run/shop.pid")
    servers.wait_page(url, "current")

    servers.wait_redundant("shop")
    page.run_rest()
    servers.wait_success("n2", "test -e /run/shop.pid")
    servers.wait_page(url, "current")
    n1.run("hasys config delete group shop")


@pytest.mark.page("guides/migrate-from-hasys-v5.md", "Migrate from HA_SYS", "Keep using command files")
def test_migrate_from_hasys_v5(servers: Servers, page: Reader) -> None:
    n1, url = servers["n1"], "http://192.0.2.106:8106/hostname"
    _install(servers, "/usr/local/lib/erp", HA_SYS_FILES)
    _install(servers, "/usr/local/bin", {"condition.sh": "#!/bin/sh\n"})
    page.run_through("hasys config import")
    expect_phrases(page, run_inline(servers, "n1", "cat erp.yaml"), "DSYNC_RECONNECT_COUNT")
    n1.run("ip address add 192.0.2.106/24 dev eth0")
    servers.wait_success("n1", "hasys apply -f erp.yaml --dry-run 2>&1 | grep 'outside of hasys'")
    expect_phrases(page, page.run_through("erp.yaml --dry-run", status=1), "outside of hasys")
    n1.run("ip address del 192.0.2.106/24 dev eth0")
    servers.wait_success("n1", "hasys apply -f erp.yaml --dry-run")
    page.run_through("install -d")
    servers.wait_page(url, "n1")

    servers.wait_redundant("erp")
    n1.run("touch /var/spool/hasys-commands/HA_MANUAL_FAILOVER.DAT")
    page.run_rest()
    servers.wait_page(url, "n2")
    assert n1.run("ls /var/spool/hasys-commands").output.split() == ["HA_MANUAL_FAILOVER.DAT.result"]
