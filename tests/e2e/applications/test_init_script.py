"""OpenLDAP, whose unit systemd generates from an init script, and which reports its errors only to syslog."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

LDAP = Software(["slapd"])
_DROP_IN = "/etc/systemd/system/slapd.service.d/fault.conf"


def check_reload_is_no_difference(office: Office) -> None:
    """A slow environment generator prolongs the time in which a reload has deleted the generated units."""
    generator = "/etc/systemd/system-environment-generators/slow"
    office["n2"].run(f"install -D /dev/stdin {generator} <<'END'\n#!/bin/sh\nsleep 20\nEND\n")
    office["n2"].run("setsid -f systemctl daemon-reload >/dev/null 2>&1")
    office.wait_success("n2", "! test -e /run/systemd/generator.late/slapd.service")
    office.sh("n1", "! for n in $(seq 15); do hasys doctor diff ldap; sleep 1; done | grep unit:slapd")
    office["n2"].run(f"rm {generator}; systemctl daemon-reload")


def fail_drill(office: Office, setting: str) -> str:
    office["n2"].run(f"install -Dm644 /dev/stdin {_DROP_IN} <<'END'\n[Service]\n{setting}\nEND\n")
    result = office.sh("n1", "hasys doctor drill ldap", check=False)
    assert result.status == 1
    return " ".join(result.output.split())


def check_failed_drills(office: Office) -> None:
    assert "systemd cannot run /missing (status 203" in fail_drill(office, "ExecStartPre=/missing")
    output = fail_drill(office, "ExecStartPre=/bin/sh -c 'sleep 8; echo no license >>/var/log/slapd.log; exit 3'")
    assert "the drill has been running for 15 s" in output
    assert "/bin/sh exited with status 3: no license" in output
    output = fail_drill(office, "ExecStartPre=/bin/sh -c 'echo SLAPD_SERVICES=ldap://192.0.2.9 >>/etc/default/slapd'")
    assert "/etc/init.d/slapd exited with status 1" in output
    assert "Cannot assign requested address" in output


def test_reload_changes_nothing_and_a_failed_drill_names_its_cause(images: Images) -> None:
    with open_office(images, LDAP) as office:
        office.sh("n1", f"hasys protect slapd --group ldap --address {VIP} --proof none --yes")
        office.wait_redundant("ldap")
        office.sh("n1", "hasys doctor drill ldap")
        check_reload_is_no_difference(office)
        check_failed_drills(office)
