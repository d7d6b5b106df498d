"""The doctor's checks of SELinux and AppArmor."""

import time
from pathlib import Path

import pytest

from hasys.directories.fuse import mount
from hasys.linux import selinux
from hasys.model.errors import Refused
from hasys.node.doctor import apparmor, audit_log, confined_services
from hasys.node.doctor import selinux as checks
from hasys.node.doctor.confined_services import ProtectedGroup, parse_denials
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.node.recovery import replica_labels
from tests import ROOT
from tests.support.fake_selinux import FakeSelinux, label

GROUP = ProtectedGroup("db", ("/srv/my data",), ("/usr/sbin/mariadbd", "/usr/bin/sh"), ("u:system_r:mysqld_t:s0",))


def avc(second: int, fields: str, domain: str) -> str:
    return (
        f"type=AVC msg=audit({second}.120:7): avc:  denied  {{ read write }} for  pid=9 {fields} "
        f"scontext=system_u:system_r:{domain}:s0 tcontext={label('fusefs_t')} tclass=file permissive=0"
    )


@pytest.mark.parametrize(
    ("line", "is_reported"),
    [
        (avc(200, 'comm="mariadbd" name="ibdata1"', "other_t"), True),
        (avc(200, 'comm="ib_tpool_worker" name="ibdata1"', "mysqld_t"), True),
        (avc(200, f'comm="httpd" path={b"/srv/my data/a".hex().upper()}', "httpd_t"), True),
        (avc(99, 'comm="mariadbd" name="ibdata1"', "mysqld_t"), False),
        (avc(200, 'comm="sh" path="/srv/my"', "cron_t"), False),
        (avc(200, 'comm="mariadbd"', "mysqld_t").replace("denied", "granted"), False),
    ],
)
def test_only_recent_denials_of_protected_services_are_reported(line: str, is_reported: bool) -> None:
    findings = list(checks.check_denials([GROUP], parse_denials([line], since=100)))
    assert ["was denied 'read write'" in finding.detail for finding in findings] == [True] * is_reported


@pytest.mark.parametrize(
    ("actual", "policy", "mounted", "inner", "text"),
    [
        ("db_t", "db_t", "db_t", "db_t", ": db_t"),
        ("var_t", "db_t", "var_t", "db_t", "is labeled var_t, but the policy assigns db_t"),
        ("db_t", "db_t", "fusefs_t", "db_t", "is labeled db_t, but it is mounted as fusefs_t"),
        ("default_t", "default_t", "default_t", "default_t", "which no confined service can use"),
        ("db_t", "db_t", "db_t", "log_t", "the policy assigns log_t to"),
    ],
)
def test_label_of_a_replica_is_compared_with_its_mount_and_the_policy(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, actual: str, policy: str, mounted: str, inner: str, text: str
) -> None:
    system, data = FakeSelinux(monkeypatch, tmp_path), tmp_path / "data"
    (data / "a/b").mkdir(parents=True)
    system.policy |= {str(data): label(policy), str(data / "a/b"): label(inner)}
    selinux.set_label(data, label(mounted))
    monkeypatch.setattr(replica_labels, "replica_label", lambda _path: label(actual))
    monkeypatch.setattr(mount, "mount_points", lambda path: [path])
    (finding,) = checks.check_labels("db", str(data), selinux.FileContexts())
    assert text in finding.detail
    assert finding.state == (GOOD if text.startswith(":") else WARN)


def test_module_is_recognized_by_its_boolean(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    FakeSelinux(monkeypatch, tmp_path)
    assert checks.check_module("enforcing").fix.startswith("semodule -i /")
    boolean = (ROOT / "packaging/selinux/hasys.cil").read_text().partition("\n(boolean ")[2].split()[0]
    (selinux.SELINUXFS / "booleans" / boolean).touch()
    assert checks.check_module("enforcing").state == GOOD


def test_relabel_refuses_a_directory_that_is_not_replicated(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    FakeSelinux(monkeypatch, tmp_path)
    with pytest.raises(Refused, match="is not a replicated directory"):
        replica_labels.relabel(str(tmp_path))


def test_profile_is_found_by_its_attachment_or_by_the_running_process() -> None:
    profiles = {"db": "/usr/{bin,sbin}/mariadbd", "named": "/usr/sbin/named", "by-unit": "by-unit"}
    assert apparmor.profiles_of(GROUP, profiles) == ["db"]
    assert apparmor.profiles_of(ProtectedGroup("app", process_labels=("by-unit (enforce)",)), profiles) == ["by-unit"]


@pytest.mark.parametrize(("answer", "states"), [(True, [GOOD]), (False, [WARN]), (None, [])])
def test_path_is_judged_only_by_the_kernels_answer(
    monkeypatch: pytest.MonkeyPatch, answer: bool | None, states: list[str]
) -> None:
    monkeypatch.setattr(apparmor, "may_read", lambda _profile, _path: answer)
    assert [finding.state for finding in apparmor.check_paths(GROUP, ["db"])] == states


def test_apparmor_denial_is_reported() -> None:
    line = 'audit(200.1:3): apparmor="DENIED" operation="open" profile="db" name="/etc/x" comm="w" denied_mask="r"'
    (finding,) = apparmor.check_denials(GROUP, ["db"], parse_denials([line], since=100))
    assert finding.detail.endswith("db was denied 'r' on /etc/x")


@pytest.mark.parametrize(
    ("age", "table", "is_reported"),
    [(-600, "hasys_shop_n1", True), (600, "hasys_shop_n1", False), (-600, "nat", False)],
)
def test_audit_log_is_reported_only_while_it_receives_lease_renewals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, age: int, table: str, is_reported: bool
) -> None:
    monkeypatch.setattr(confined_services, "AUDIT_LOG", tmp_path / "audit.log")
    assert list(audit_log.check_audit_log()) == []
    (tmp_path / "audit.log").write_text(
        f"type=NETFILTER_CFG msg=audit({time.time() - age:.3f}:226): table={table}:131 family=5 entries=3 "
        'op=nft_register_setelem pid=949 subj=unconfined comm="python"\n'
    )
    assert [f">>{audit_log.RULES_FILE} " in finding.fix for finding in audit_log.check_audit_log()] == [
        True
    ] * is_reported
