"""Install modules on servers that have Red Hat's layout and existing data, and upgrade a package with real dnf."""

from collections.abc import Iterator

import pytest

from hasys.lab import booted
from hasys.lab.cluster import hasys_command
from hasys.lab.played import FAULTS, PROGRESS, missing_packages
from hasys.lab.shell import LabError
from tests.e2e.modules import red_hat_layout
from tests.e2e.modules.red_hat_layout import EXISTING, LAYOUTS, RedHatPlay
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, RootDiskLab
from tests.support.messages import has_message

pytestmark = pytest.mark.timeout(900)

BUILD_PACKAGE = """
cd /root
printf '%s\\n' 'Name: site' "Version: $0" 'Release: 1' 'Summary: x' 'License: MIT' 'BuildArch: noarch' 'AutoReq: no' \
  %description x %install 'mkdir -p %{buildroot}/etc/httpd/conf.d' \
  "echo '# $0' >%{buildroot}/etc/httpd/conf.d/site.conf" \
  '%post -p <lua>' 'os.execute("systemctl restart httpd.service")' \
  %files '%dir /etc/httpd/conf.d' '%config /etc/httpd/conf.d/site.conf' >site.spec
rpmbuild --quiet -bb --define '_topdir /root/rpm' --define '_rpmdir /root' site.spec
"""
DNF = ("env", "HOME=/root", "dnf", "-y", "--releasever=9", "--nogpgcheck")


@pytest.fixture
def play(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[RedHatPlay]:
    monkeypatch.setattr(booted, "boot", red_hat_layout.boot)
    with lab_or_skip(RootDiskLab) as lab, skip_without_systemd():
        play = RedHatPlay(Cluster(lab), request.param)
        if missing := missing_packages([*play.packages, "dnf", "rpm"]):
            pytest.skip(f"needs {' '.join(missing)}: make modules")
        play.prepare()
        yield play


@pytest.mark.parametrize("play", LAYOUTS, indirect=True)
def test_module_detects_the_layout_and_loses_no_data(play: RedHatPlay) -> None:
    print(play.install("--yes"))
    play.begin()
    for fault in FAULTS:
        outcome = play.strike(fault)
        print(play.group, outcome, flush=True)
        assert not outcome.lost
        assert EXISTING in play.there()
    if play.group == "mariadb":
        assert all("=77" in play.cluster.machine(name).run("cat", "/etc/my.cnf") for name in play.cluster.nodes)


@pytest.mark.parametrize("play", ["website"], indirect=True)
def test_dnf_upgrades_a_package_with_replicated_configuration(play: RedHatPlay) -> None:
    active, standby = machines = [play.cluster.machine(name) for name in play.cluster.nodes]
    with pytest.raises(LabError, match=r"n1: .*'dnf install redis'"):
        active.run(*play.cluster.command("protect", "--module", "redis", "--set", "address=10.77.0.101/24", "--yes"))
    for machine in machines:
        for version in "12":
            machine.run("sh", "-ec", BUILD_PACKAGE, version, timeout=PROGRESS)
        machine.run(*DNF, "install", "/root/noarch/site-1-1.noarch.rpm", timeout=PROGRESS)
        config = play.cluster.folder / machine.name / "node.yaml"
        machine.run(*hasys_command(), "install", "--config", str(config), "--start", timeout=PROGRESS)
    for machine in machines:  # A drill sees the overlays that a lab machine consists of only if they are permanent.
        machine.run("sh", "-c", "grep -E '^overlay /(etc|usr|var/.*) ' /proc/mounts >/etc/fstab")
    protect = play.cluster.command("protect", "httpd", "--group", "website", "--address", "10.77.0.100", "--yes")
    print(active.run(*protect, timeout=PROGRESS))
    play.begin()
    upgrade = ("upgrade", "/root/noarch/site-2-1.noarch.rpm")
    with pytest.raises(LabError):
        standby.run(*DNF, "--noplugins", *upgrade, timeout=PROGRESS)
    output = standby.run("sh", "-c", 'exec "$@" 2>&1', "dnf", *DNF, *upgrade, timeout=PROGRESS)
    assert has_message(output, "package_hook.changes_kept"), output
    assert not standby.processes("/usr/sbin/httpd")
    assert standby.run("cat", "/etc/httpd/conf.d/site.conf") == "# 1\n"
    active.run(*DNF, *upgrade, timeout=PROGRESS)
    play.served()
    assert "ResourceRestarted" not in play.cluster.hasys("events", "--limit", "100")
    assert not play.strike("move").lost
    assert standby.run("cat", "/etc/httpd/conf.d/site.conf") == "# 2\n"
    print(play.cluster.hasys("doctor", "diff", "website", timeout=PROGRESS))
    print(play.cluster.hasys("doctor", "drill", "website", timeout=PROGRESS))
