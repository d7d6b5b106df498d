"""Tests that the doctor reports a firewall that blocks other members, with the command that opens the ports.

The fake programs print what firewalld 1.3 and ufw 0.36 print. tests/e2e/host_networks runs the real ones.
"""

import os
from pathlib import Path

import pytest

from hasys.config import Member
from hasys.node.doctor.firewall import check_firewall
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from tests.support.messages import ends_with_message

MEMBER = Member("n1", "Voter", ("127.0.0.1",))
"""Its address is on the interface ``lo``."""
OTHER = Member("n2", "Voter", ("192.0.2.12",))
OPEN = "ports: 7410-7413/tcp 7413/udp"
FIREWALLD = """#!/bin/sh
case "$*" in
  --get-default-zone) echo public;;
  --list-all-zones) echo '{runtime}';;
  "--permanent --list-all-zones") echo '{permanent}';;
  --info-service=cluster) printf 'cluster\\n  ports: 7411-7413/tcp 7413/udp\\n  source-ports: \\n';;
  *) exit 1;;
esac
"""
UFW = """#!/bin/sh
[ "$LC_ALL $LANGUAGE" = "C.UTF-8 C" ] || exec echo '상태: 활성'
echo 'Status: {status}
Default: {default} (incoming), allow (outgoing), disabled (routed)

To                         Action      From
--                         ------      ----
{rules}'
"""


@pytest.fixture
def bin_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a directory of fake firewall programs. ``PATH`` contains only this directory and the default path."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    for name in ("firewall-cmd", "ufw"):
        write_script(tmp_path / name, "#!/bin/sh\nexit 1\n")
    return tmp_path


def write_script(program: Path, text: str) -> None:
    program.write_text(text)
    program.chmod(0o755)


def zones(**lines: list[str]) -> str:
    return "\n".join(f"{name} (active)\n" + "".join(f"  {line}\n" for line in some) for name, some in lines.items())


def check() -> Finding:
    finding = check_firewall(MEMBER, members=[MEMBER, OTHER])
    assert finding is not None
    return finding


def check_firewalld(bin_dir: Path, runtime: str, permanent: str = "") -> Finding:
    write_script(bin_dir / "firewall-cmd", FIREWALLD.format(runtime=runtime, permanent=permanent or runtime))
    return check()


def check_ufw(bin_dir: Path, *rules: str, default: str = "deny") -> Finding:
    write_script(bin_dir / "ufw", UFW.format(status="active", default=default, rules="\n".join(rules)))
    return check()


def test_closed_ports_are_reported_with_command_to_open_them(bin_dir: Path) -> None:
    findings = {
        "ufw": check_ufw(bin_dir, "7411/tcp  ALLOW IN  Anywhere", "7412  ALLOW IN  Anywhere"),
        "firewall-cmd": check_firewalld(bin_dir, zones(public=["ports: 7411/tcp 7412/tcp"])),
    }
    for name, finding in findings.items():
        assert finding.state == WARN
        assert ends_with_message(finding.detail, "doctor.firewall_closed", ports="7413/udp, 7413/tcp")
        assert name in finding.fix
        assert all(port in finding.fix for port in ("7410/tcp", "7411/tcp", "7412/tcp", "7413/udp", "7413/tcp"))


@pytest.mark.parametrize("lines", [
    [OPEN], ["target: ACCEPT"], ["services: ssh cluster"],
    ["rich rules: ", '\trule family="ipv4" source address="192.0.2.0/24" accept'],
    ["rich rules: ", '\trule family="ipv4" source address="192.0.2.12" service name="cluster" accept'],
    ["ports: 7413/udp", "rich rules: ", '\trule port port="7411-7413" protocol="tcp" accept'],
])  # fmt: skip
def test_firewalld_can_admit_the_members_in_several_ways(bin_dir: Path, lines: list[str]) -> None:
    assert check_firewalld(bin_dir, zones(public=lines)).state == GOOD


def test_rich_rule_for_other_hosts_does_not_admit_the_members(bin_dir: Path) -> None:
    rule = '\trule family="ipv4" source address="198.51.100.0/24" accept'
    assert check_firewalld(bin_dir, zones(public=["rich rules: ", rule])).state == WARN


@pytest.mark.parametrize("binding", ["interfaces: lo", "sources: 192.0.2.0/24"])
def test_the_zone_that_handles_the_members_counts_and_not_the_default_zone(bin_dir: Path, binding: str) -> None:
    assert "--zone=work " in check_firewalld(bin_dir, zones(public=[OPEN], work=[binding])).fix
    assert check_firewalld(bin_dir, zones(public=["ports: "], work=[binding, OPEN])).state == GOOD


def test_a_zone_of_the_source_overrides_the_zone_of_the_interface(bin_dir: Path) -> None:
    finding = check_firewalld(bin_dir, zones(public=["interfaces: lo", OPEN], work=["sources: 192.0.2.12"]))
    assert "--zone=work " in finding.fix


def test_ports_that_a_reload_would_close_are_reported(bin_dir: Path) -> None:
    finding = check_firewalld(bin_dir, zones(public=[OPEN]), zones(public=["ports: 7410-7413/tcp"]))
    assert ends_with_message(finding.detail, "doctor.firewall_not_permanent", ports="7413/udp")


@pytest.mark.parametrize(("rule", "state"), [
    ("7411                       ALLOW IN    Anywhere", GOOD),
    ("7411/udp                   ALLOW IN    Anywhere", WARN),
    ("7410:7412/tcp              ALLOW IN    Anywhere                   # hasys", GOOD),
    ("22,7411/tcp                ALLOW IN    192.0.2.0/24", GOOD),
    ("7412:7413/tcp              ALLOW IN    Anywhere", WARN),
    ("Anywhere                   ALLOW IN    192.0.2.12", GOOD),
    ("Anywhere/tcp               ALLOW IN    192.0.2.0/24/tcp", GOOD),
    ("Anywhere                   ALLOW IN    198.51.100.0/24", WARN),
    ("Anywhere on lo             ALLOW IN    Anywhere", GOOD),
    ("Anywhere on eth7           ALLOW IN    Anywhere", WARN),
    ("127.0.0.1 7411/tcp         ALLOW IN    Anywhere", GOOD),
    ("192.0.2.99 7411/tcp        ALLOW IN    Anywhere", WARN),
    ("7411/tcp (Cluster)         ALLOW IN    Anywhere", GOOD),
    ("22/tcp (OpenSSH)           ALLOW IN    Anywhere", WARN),
    ("7411/tcp (v6)              ALLOW IN    Anywhere (v6)", WARN),
    ("7411/tcp (Cluster (v6))    ALLOW IN    Anywhere (v6)", WARN),
    ("7411/tcp                   ALLOW OUT   Anywhere", WARN),
    ("Anywhere                   ALLOW FWD   Anywhere", WARN),
])  # fmt: skip
def test_ufw_rules_are_parsed_as_ufw_prints_them(bin_dir: Path, rule: str, state: str) -> None:
    assert check_ufw(bin_dir, rule, "7412,7413/tcp  ALLOW IN  Anywhere", "7413  ALLOW IN  Anywhere").state == state


def test_the_first_matching_rule_of_ufw_decides(bin_dir: Path) -> None:
    assert check_ufw(bin_dir, default="allow").state == GOOD
    finding = check_ufw(bin_dir, "Anywhere  DENY IN  192.0.2.0/24", "7410:7413  ALLOW IN  Anywhere")
    assert finding.fix.startswith("ufw prepend allow ")


def test_an_open_firewalld_does_not_hide_a_closed_ufw(bin_dir: Path) -> None:
    check_firewalld(bin_dir, zones(public=[OPEN]))
    assert check_ufw(bin_dir).fix.startswith("ufw allow ")


def test_no_finding_without_active_firewall(bin_dir: Path) -> None:
    assert check_firewall(MEMBER) is None
    write_script(bin_dir / "ufw", UFW.format(status="inactive", default="deny", rules=""))
    assert check_firewall(MEMBER) is None
