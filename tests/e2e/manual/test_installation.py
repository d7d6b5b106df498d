"""Follow the guides that install, upgrade and uninstall hasys, with the package and with pip."""

import shutil
import sys
import time
from pathlib import Path

import pytest

from tests.e2e.install.bare_machine import ROOT_SHELL
from tests.e2e.manual.administration import (
    ORDERS,
    WEB,
    create_orders,
    create_page,
    node_states,
    run,
    wait_state,
    wait_voting,
)
from tests.e2e.manual.later_build import LATER_VERSION, later_package, later_wheel, wheel_libraries
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.backups.repositories import PASSPHRASE
from tests.support.lab.booted import lengthen_lease
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

WEB_PROCESS = "pgrep -f 'http[.]server'"


def versions(servers: Servers) -> dict[str, str]:
    return {node["name"]: node["version"] for node in servers.status()["nodes"]}


@pytest.mark.page(
    "guides/install.md",
    "Get the package",
    "Debian and Ubuntu",
    "Red Hat and its derivatives",
    "Open the firewall ports",
    "Create a cluster with a witness",
    "Check the cluster",
)
def test_install_behind_firewalls(servers: Servers, page: Reader) -> None:
    servers.boot("n1", software=["firewalld", "ufw"], installed=False)
    servers.boot("n2", "w")
    run(servers, "n1", "firewall-cmd --state")
    page.skip("make packages", "the suite installs the package that this command has built")
    page.skip("dnf install ./hasys", "the machines run Debian")

    page.run_through("firewall-cmd --reload")
    run(servers, "n1", "ufw --force enable")  # A reload of firewalld would delete the chains of ufw.
    page.run_through("hasys init")
    servers["n1"].run("test -f /etc/hasys/shop/ca/ca.key")
    page.outputs.append(run(servers, "n1", "hasys node invite n2"))
    assert has_message(page.run_through("n2# hasys join"), "join.cluster_not_ready")
    assert "hasys protect" in page.run_through("w# hasys join")
    assert "hasys protect" in page.run_through("hasys status")
    page.run_rest()
    assert node_states(servers) == {"n1": "Ready", "n2": "Ready", "w": "Ready"}


@pytest.mark.page("guides/install.md", "Undo hasys init")
def test_mistyped_address_is_reported_and_undone(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "w")
    command = "hasys init --cluster shop --node n1=192.0.2.11 --node n2=192.0.2.12 --witness w=192.0.2.31"
    assert has_message(run(servers, "n1", command, status=1, answers="n"), "init.member_unreachable", member="w")
    servers["n1"].run("test ! -e /etc/hasys/shop")
    run(servers, "n2", run(servers, "n1", command).partition("on n2:")[2].splitlines()[0])
    for name in ("n1", "n2"):
        page.run_through(f"{name}# hasys init --undo", answers="y")
        servers[name].run("test ! -e /etc/hasys/shop && ! pgrep -f 'm hasy[s]'")
    servers.create_cluster()
    servers.create_web()
    assert has_message(run(servers, "n1", "hasys init --undo --yes", status=1), "init_undo.has_groups")
    servers.wait_redundant("web")


@pytest.mark.page("reference/packages.md", "Remove a pip installation")
@pytest.mark.page("advanced/upgrade-and-rollback.md", "Upgrade a pip installation")
@pytest.mark.page("reference/packages.md", "Install with pip", "Distribute the keys without tokens")
def test_pip_installation_upgrade_and_removal(servers: Servers, page: Reader, tmp_path: Path) -> None:
    wheel = max(servers.images.package.parent.glob("hasys-*.whl"), key=lambda path: path.stat().st_mtime)
    servers.boot("n1", installed=False)
    servers.boot("n2", "w")
    root = servers["n1"].machine.root
    servers["n1"].run("apt-get -y -qq install libnftables1")
    shutil.copytree(sys.base_prefix, root / "opt/python", symlinks=True)  # Debian 12 has no Python 3.15.
    servers["n1"].run("ln -s /opt/python/bin/python3.15 /usr/local/bin")
    page.values["VERSION"] = wheel.name.split("-")[1]
    shutil.copy(wheel, root / "root")
    shutil.copytree(wheel_libraries(wheel), root / "srv/wheels")
    servers.write("n1", "/etc/pip.conf", "[global]\nno-index = true\nfind-links = /srv/wheels\ncompile = false\n")
    page.run_rest()
    wait_voting(servers, "n1", "n2", "w")
    lengthen_lease(servers["n1"].machine, "shop", *ROOT_SHELL[:-2], "hasys")
    servers.create_web()
    web_process = servers["n1"].run(WEB_PROCESS).output

    (root / "root" / wheel.name).unlink()
    shutil.copy(later_wheel(wheel, tmp_path), root / "root")
    upgrade = Reader(servers, "advanced/upgrade-and-rollback.md", ["Upgrade a pip installation"])
    upgrade.values["VERSION"] = LATER_VERSION
    upgrade.run_through("pip install")
    dry_run = f"/opt/hasys/versions/{LATER_VERSION}/bin/hasys node upgrade --dry-run"
    assert run(servers, "n1", dry_run).count("would be restarted") == 3
    assert versions(servers)["n1"] != LATER_VERSION
    assert has_message(upgrade.run_rest(), "renew.restarted", node="n1", role="agent")
    upgrade.assert_finished()
    servers.wait_success("n1", f"hasys status -o wide | grep '^n1 .*{LATER_VERSION}'")
    assert has_message(run(servers, "n1", "hasys node upgrade"), "renew.up_to_date", node="n1")
    assert servers["n1"].run(WEB_PROCESS).output == web_process
    servers.wait_redundant("web")

    uninstall = Reader(servers, "reference/packages.md", ["Remove a pip installation"])
    uninstall.remaining += Reader(servers, "guides/install.md", ["Check the removal"]).remaining
    uninstall.run_through("hasys node uninstall", answers="y")
    servers.wait_page(WEB, "Hello from n2")
    assert "0 loaded units" in uninstall.run_rest()
    uninstall.assert_finished()
    servers["n1"].run("! pgrep -f '/opt/hasy[s]'")


@pytest.mark.page("guides/maintenance.md", "Upgrade hasys")
@pytest.mark.page(
    "advanced/upgrade-and-rollback.md", "Finish an upgrade that stopped", "Restart the nodes one at a time"
)
def test_rolling_upgrade(servers: Servers, pages: Reader) -> None:
    package = later_package(servers.images.package)
    servers.create_cluster()
    lengthen_lease(servers["n1"].machine, "shop", *ROOT_SHELL[:-2], "hasys")
    servers.create_web()
    for machine in servers.machines.values():
        shutil.copy(package, machine.machine.root / "root")
    servers["n2"].run("echo '# Edited.' >>/etc/systemd/system/hasys-shop-n2-agent.service")
    web_process = servers["n1"].run(WEB_PROCESS).output
    probe = servers.lab.probe("192.0.2.100", period=0.1)
    probe.wait_answer(10)
    start = time.monotonic()

    pages.run_through("hasys cluster backup", answers=f"{PASSPHRASE}\n{PASSPHRASE}")
    assert "w: store restarted" in pages.run_through("w# apt install")
    pages.run_through("n1# apt install")
    servers.wait_redundant("web")
    pages.run_through("hasys events")
    assert versions(servers) == {"n1": LATER_VERSION, "n2": LATER_VERSION, "w": ""}
    servers["n2"].run("grep Edited /etc/hasys/shop/n2/*.changed")
    assert has_message(run(servers, "n1", "hasys node upgrade"), "renew.up_to_date", node="n1")
    pages.run_through("hasys renew")
    outage = probe.outage(start, time.monotonic() - 1)
    assert outage.asked
    assert outage.lost == 0
    assert servers["n1"].run(WEB_PROCESS).output == web_process

    for name in ("w", "n2", "n1"):
        servers.wait_redundant("web")
        pages.run_through(f"{name}# systemctl restart")
    assert servers.wait_redundant("web")["active"] == "n2"
    pages.run_rest()

    servers["w"].run("rm hasys_*.deb")
    shutil.copy(servers.images.package, servers["w"].machine.root / "root")
    pages.run_through("hasys cluster backup", answers=f"{PASSPHRASE}\n{PASSPHRASE}")
    assert "w: store restarted" in run(servers, "w", "apt install --allow-downgrades ./hasys_*.deb")
    assert LATER_VERSION not in run(servers, "w", "hasys --version")
    servers.wait_redundant("web")
    assert servers.get(WEB) == "Hello from n2"


@pytest.mark.page("guides/install.md", "Remove hasys from one server", "Remove the whole cluster", "Check the removal")
def test_uninstall(servers: Servers, page: Reader) -> None:
    servers.create_cluster(["postgresql"])
    servers.create_web()
    create_orders(servers)
    servers.boot("n3")
    create_page(servers, "n3")
    member = Reader(servers, "guides/servers.md", ["Add a server"])
    member.run_through("hasys join")
    servers["n1"].run("sed -i 's/priority: 50}/&, {name: n3}/' web.yaml && hasys apply -f web.yaml")
    wait_state(servers, "n3", "Ready")
    run(servers, "n1", "hasys switchover web --to n3")

    run(servers, "n3", "hasys node uninstall", status=1)
    assert servers.get(WEB) == "Hello from n3"
    restart_command = run(servers, "n3", "hasys node uninstall", answers="y").partition("again: ")[2].splitlines()[0]
    servers.wait_page(WEB, "Hello from n1")
    run(servers, "n3", restart_command)
    wait_state(servers, "n3", "Ready")

    page.run_through("hasys node leave", answers="y")
    page.run_through("n3# apt purge")
    wait_voting(servers, "n1", "n2", "w")
    assert servers.wait_success("n1", ORDERS).split() == ["keyboard"]
    active = servers.wait_redundant("db")["active"]

    page.run_until("n1# apt purge")
    assert servers.get(WEB) == ""
    assert "0 loaded units" in page.run_rest()
    for machine in servers.machines.values():
        machine.run("test ! -e /etc/hasys && test ! -e /usr/lib/hasys && ! ls /etc/systemd/system | grep hasys")
    update = "update orders set item = upper(item) returning item"
    assert "KEYBOARD" in run(servers, active, f"""cd / && su postgres -c "psql -c '{update}'" """)
