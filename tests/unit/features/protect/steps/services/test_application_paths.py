"""The paths and packages that an application needs beyond those of its single services."""

from pathlib import Path

import pytest

from hasys.features.protect.steps.services.application_paths import (
    find_mail_directories,
    find_virtual_environments,
    join_neighbors,
)
from hasys.features.protect.steps.services.hosted_applications import find_unpackaged_paths, select_extensions
from hasys.features.protect.steps.services.obstacles import check_listeners
from hasys.features.protect.steps.services.path_selection import PathSelection
from hasys.model.service_protection import Listener
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("home_mailbox = Unused/", True),
        ("mail_location = maildir:~/Maildir:LAYOUT=fs", True),
        ("mail_location = maildir:~/other", False),
        ("home_mailbox =", False),
    ],
)
def test_homes_are_replicated_only_if_mail_is_kept_there(tmp_path: Path, line: str, expected: bool) -> None:
    (tmp_path / "mina/Maildir").mkdir(parents=True)
    assert list(find_mail_directories([line], str(tmp_path))) == [str(tmp_path)] * expected


def test_virtual_environment_is_found_although_its_interpreter_is_a_link(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "pyvenv.cfg").touch()
    (tmp_path / "bin/python").symlink_to("/usr/bin/python3")
    assert find_virtual_environments([f"{tmp_path}/bin/python", "--flag"]) == {str(tmp_path)}


def test_neighbors_are_joined_unless_another_group_has_one() -> None:
    selection = PathSelection(data_directories={"/opt/a/site", "/opt/a/venv", "/opt/b/site", "/opt/b/venv"})
    join_neighbors(selection, ["/opt/b/other"])
    selection.simplify()
    assert selection.directories == {"/opt/a", "/opt/b/site", "/opt/b/venv"}


def test_plugin_without_a_package_is_named_once(tmp_path: Path) -> None:
    (tmp_path / "plugins/own/lib").mkdir(parents=True)
    assert list(find_unpackaged_paths(str(tmp_path), {str(tmp_path), f"{tmp_path}/plugins"})) == [
        f"{tmp_path}/plugins/own"
    ]


def test_installed_modules_and_chosen_alternatives_extend_an_application() -> None:
    rows = (
        "installed;erp-server;erp;libc6, sqlite | psycopg (>= 2);fonts",
        "installed;erp-pgsql;erp;;",
        "installed;erp-modules-sale;sale;erp-server (>= 6);",
        "installed;psycopg;psycopg;;",
        "installed;libc6;glibc;;",
        "installed;monitor;monitor;erp-server;",
        "config-files;fonts;fonts;;",
    )
    found = select_extensions({"erp-server"}, "\n".join(rows).replace(";", "\t"))
    assert found == {"erp-pgsql", "erp-modules-sale", "psycopg"}


def test_client_settings_are_not_taken_for_the_listen_address() -> None:
    settings = [("/etc/mysql/debian.cnf:9", "host = localhost"), ("/etc/mysql/my.cnf:2", "bind-address = 127.0.0.1")]
    (obstacle,) = check_listeners("mariadb.service", [Listener("tcp", 3306, "127.0.0.1")], settings)
    assert has_message(obstacle, "protect.listen_setting", locations="/etc/mysql/my.cnf:2")
