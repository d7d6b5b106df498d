"""Follow the guide to Ansible, with Debian's ansible-core and real SSH connections."""

import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.manual import terminal
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES, Servers
from tools.packages.tree import SITE_DIR
from tools.version import Version, write_version

pytestmark = [pytest.mark.lab, pytest.mark.long]

WEB = "http://192.0.2.100:8080/"
MEMBERS = ("n1", "n2", "w")
PLAYBOOK_TIMEOUT_SECONDS = 600
PLAYBOOK = "ansible-playbook -i inventory.yaml site.yaml"
BOOT_ID_UNIT = """\
[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'cd /proc/sys/kernel/random && cat uuid >/run/boot_id && mount --bind /run/boot_id boot_id'
[Install]
WantedBy=sysinit.target
"""
"""Gives each boot a new ID, by which Ansible detects a reboot. Lab machines otherwise report the ID of the host."""


def prepare_machines(servers: Servers, directory: Path) -> None:
    """Boot the control node and four machines without hasys, as the prerequisites describe them."""
    hosts = (*MEMBERS, "n3")
    servers.boot(*hosts, software=["python3"], installed=False)
    servers.boot("n4", software=["ansible-core"], installed=False)
    # The machines' mirror lacks python3-apt, so Ansible could not install it.
    packages = ["python3-apt", "python-apt-common", "distro-info-data"]
    subprocess.run(["apt-get", "download", "-qq", *packages], cwd=directory, check=True)
    for name in hosts:
        shutil.copytree(directory, servers[name].machine.root / "root/python3-apt")
        servers.write(name, "/etc/systemd/system/boot-id.service", BOOT_ID_UNIT)
        servers[name].run("rm hasys_*.deb && dpkg -i python3-apt/*.deb && systemctl enable boot-id")
    home = servers["n4"].machine.root / "root"
    shutil.copytree(ROOT / "ansible", home / "source")
    shutil.copy(ROOT / "examples/web.yaml", home)
    assert servers.type("n4", "ansible-galaxy collection build source").status == 0


def replace_with_next_version(servers: Servers, tree: Path) -> Version:
    """Replace the package on the control node with one that has a higher version, and return that version."""
    package = servers.images.package
    current = Version.parse(run("dpkg-deb", "--field", str(package), "Version").strip().replace("~", "."))
    major, minor, patch = current.release
    later = replace(current, dev=current.dev + 1) if current.dev else Version((major, minor, patch + 1), 1)
    run("dpkg-deb", "--raw-extract", str(package), str(tree), timeout=300)
    write_version(tree / SITE_DIR, later)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {later.native}", control.read_text()))
    built = tree.with_name(f"hasys_{later.native}_amd64.deb")
    run("dpkg-deb", "-Zgzip", "-z1", "--build", str(tree), str(built), timeout=300)
    shutil.rmtree(tree)
    servers["n4"].run("rm hasys_*.deb")
    shutil.move(built, servers["n4"].machine.root / "root")
    return later


def changed_hosts(output: str) -> set[str]:
    return set(re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=[1-9]", output))


@pytest.mark.page("advanced/ansible.md")
def test_ansible(servers: Servers, page: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "TIMEOUT_SECONDS", PLAYBOOK_TIMEOUT_SECONDS)
    prepare_machines(servers, tmp_path)
    assert changed_hosts(page.run_through("--check --diff")) == set(MEMBERS)
    assert servers["n1"].run("command -v hasys", check=False).status != 0
    page.run_through("hasys status")
    servers.wait_page(WEB, "Directory listing")
    second = servers.type("n4", PLAYBOOK)
    assert (second.status, changed_hosts(second.output)) == (0, set()), second.output

    version = replace_with_next_version(servers, tmp_path / "tree")
    # The lab's machines share their processors, so they need the longer lease that the page mentions.
    cluster = "{apiVersion: hasys/v1, kind: Cluster, metadata: {name: shop}, spec: {profile: wan}}"
    servers["n1"].run(f"echo '{cluster}' | hasys apply -")
    process = "pgrep -f '[h]ttp.server'"
    pid = servers["n1"].run(process).output
    page.run_through("hasys.cluster.upgrade")
    for name in MEMBERS:
        assert servers[name].run("hasys --version").output.strip() == f"hasys {version}"
    assert servers["n1"].run(process).output == pid

    with ThreadPoolExecutor(1) as pool:
        playbook = pool.submit(page.run_rest)
        for name in MEMBERS:  # A lab machine does not start again by itself.
            machine = servers[name]
            until(lambda m=machine: not m.machine.on or playbook.done(), PLAYBOOK_TIMEOUT_SECONDS, name, every=0.3)
            assert not playbook.done(), playbook.result()
            machine.power_off()
            machine.power_on()
        playbook.result()
    servers.wait_page(WEB, "Directory listing")

    host = f"n3: {{ansible_host: {ADDRESSES['n3']}, hasys_role: Observer}}"
    servers["n4"].run(f"sed -i '/^  vars:/i\\    {host}' inventory.yaml")
    added = servers.type("n4", f"{PLAYBOOK} --limit n3")
    assert (added.status, changed_hosts(added.output)) == (0, {"n3"}), added.output
    servers.wait_redundant("web")
    assert {node["name"] for node in servers.status()["nodes"]} == {*MEMBERS, "n3"}
