"""Tests for the paths and exclusions that a ReplicatedDirectory accepts."""

import pytest

from hasys.api.schema.string_formats import check_directory, check_exclusion
from tests.support.messages import has_message


@pytest.mark.parametrize(
    "path",
    ["/etc/mysql", "/etc/sshguard", "/etc/ssl/shop", "/usr/local/app", "/usr/share/nginx", "/usr/lib/cgi-bin", "/home"],
)
def test_safe_system_path_is_accepted(path: str) -> None:
    assert check_directory(path) == ""


@pytest.mark.parametrize(
    "path", ["/srv", "/opt/app", "/home/kim", "/root/app", "/var/lib/hasys-manager", "/srv/자료 1"]
)
def test_data_path_is_accepted(path: str) -> None:
    assert check_directory(path) == ""


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("/", "protected_path.shared"),
        ("/etc", "protected_path.shared"),
        ("/usr/local", "protected_path.shared"),
        ("/proc/1", "protected_path.volatile"),
        ("/var/run/app", "protected_path.volatile"),
        ("/boot", "protected_path.boot"),
        ("/etc/systemd/system", "protected_path.boot"),
        ("/etc/ssh", "protected_path.identity"),
        ("/etc/ssl", "protected_path.contains"),
        ("/etc/pam.d", "protected_path.login"),
        ("/usr/lib/python3", "protected_path.system_software"),
        ("/var/lib/dpkg", "protected_path.packages"),
        ("/etc/hasys/n1", "protected_path.hasys"),
        ("/root/.config", "protected_path.hasys"),
        ("/etc/mysql/../ssh", "format.directory"),
        ("/etc//ssh", "format.directory"),
        ("", "format.directory"),
    ],
)
def test_unsafe_path_is_refused_with_its_reason(path: str, code: str) -> None:
    assert has_message(check_directory(path), code)


@pytest.mark.parametrize("pattern", ["*.pid", "./*.log", "log/*", "**/cache", "ib_logfile[0-9]"])
def test_pattern_is_accepted(pattern: str) -> None:
    assert check_exclusion(pattern) == ""


@pytest.mark.parametrize(
    ("item", "code"),
    [
        ("/srv/*.pid", "format.exclusion"),
        ("../*.pid", "format.exclusion"),
        ("log*/", "format.exclusion"),
        ("./log", "format.exclusion"),
        ("!*.cnf", "format.negated_pattern"),
        ("*.{log,pid}", "format.brace_pattern"),
        ("./*", "format.pattern_too_wide"),
        ("**/*", "format.pattern_too_wide"),
    ],
)
def test_invalid_exclusion_is_refused_with_its_reason(item: str, code: str) -> None:
    assert has_message(check_exclusion(item), code)
