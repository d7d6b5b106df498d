"""The identities and data that a service derives from the host name."""

from pathlib import Path

import pytest

from hasys.features.protect.steps.services.host_name import check_named_data, judge_samba
from tests.support.messages import has_message

STANDALONE = {"netbios name": "HASYS-PROBE", "passdb backend": "tdbsam", "server role": "standalone server"}


@pytest.mark.parametrize(
    "setting", [{"passdb backend": "ldapsam:ldap://127.0.0.1"}, {"security": "ADS"}, {"server role": "member server"}]
)
def test_samba_whose_logins_depend_on_the_host_name_is_an_obstacle(setting: dict[str, str]) -> None:
    (obstacle,) = judge_samba("smbd.service", STANDALONE | setting, "files-of-the-office.example").obstacles
    assert has_message(obstacle, "protect.samba_name_fix", name="FILES-OF-THE-OF")
    findings = judge_samba("smbd.service", STANDALONE | setting | {"netbios name": "N1"}, "n1")
    assert not (*findings.obstacles, *findings.warnings)


def test_samba_with_its_own_users_gets_a_warning() -> None:
    findings = judge_samba("smbd.service", STANDALONE, "n1")
    assert not findings.obstacles
    assert has_message(findings.warnings[0], "protect.samba_sid_needs_name")


@pytest.mark.parametrize(
    ("path", "setting", "warns"),
    [
        ("/var/lib/app/n1", "", True),
        ("/var/lib/app/n1.example.com", "", True),
        ("/var/lib/app/n1.db", "", True),
        ("/var/lib/app/n1-bin.000001", "log_bin", True),
        ("/var/lib/app/n1-bin.000001", "log_bin = n1-bin", False),
        ("/var/lib/app/n1.pid", "", False),
        ("/var/lib/app/n10", "", False),
        ("/var/lib/n1/n1.db", "", False),
    ],
)
def test_data_that_is_named_after_the_host(path: str, setting: str, warns: bool) -> None:
    assert bool(list(check_named_data("app.service", [path], [setting], "n1.example.com"))) == warns


@pytest.mark.parametrize(
    ("name", "setting", "warns"),
    [
        ("data-srv7", "", True),
        ("srv7_queue", "", True),
        ("node.srv7.example.com", "node = 1", True),
        ("DB-SRV7-5672", "", True),
        ("data-srv7", "dir = data-srv7", False),
        ("data-srv70", "", False),
        ("websrv7", "", False),
    ],
)
def test_directory_with_the_host_name_in_its_name(tmp_path: Path, name: str, setting: str, warns: bool) -> None:
    (tmp_path / name).mkdir()
    assert bool(list(check_named_data("app.service", [str(tmp_path / name)], [setting], "srv7.example.com"))) == warns


def test_message_that_names_the_host_of_its_delivery_is_no_sign() -> None:
    assert not list(check_named_data("app.service", ["/var/vmail/new/1700000000.M1P2.n1"], [], "n1"))


def test_name_that_a_setting_chooses_hides_no_other() -> None:
    paths = ["/var/lib/app/n1-bin.000001", "/var/lib/app/n1-bin.000002", "/var/lib/app/n1-relay-bin.000001"]
    (warning,) = check_named_data("app.service", paths, iter(["log_bin = n1-bin"]), "n1")
    assert has_message(warning, "protect.path_named_after_host", path=paths[2])
