"""The choice of the directories and files that belong to a service."""

from collections.abc import Collection, Mapping
from pathlib import Path

import pytest

from hasys.features.protect.steps.services.path_selection import (
    PathEvidence,
    PathSelection,
    PathSelector,
    find_data_links,
    find_paths,
)

FOREIGN = ("/var/lib/misc", "/etc/ssl", "/var/log/apt")


def select(
    root: Path,
    tree: Mapping[str, str],
    evidence: PathEvidence,
    added: Collection[str] = (),
    skipped: Collection[str] = (),
) -> PathSelection:
    """Create the files of ``tree``, or a directory for a name that ends with a slash, and select among them."""
    for name, text in tree.items():
        path = root / name.lstrip("/")
        (path if name.endswith("/") else path.parent).mkdir(parents=True, exist_ok=True)
        if not name.endswith("/"):
            path.write_text(text)
    selector = PathSelector(evidence, FOREIGN.__contains__, lambda user: f"/srv/{user}", root)
    return selector.select(added, skipped)


@pytest.mark.parametrize(
    ("text", "paths"),
    [
        ("--store=/srv/a", ["/srv/a"]),
        ("-b/var/lib/x", ["/var/lib/x"]),
        ('root = "/srv/my site"', ["/srv/my", "/srv/my site"]),
        ("dir ${DIR:-/srv/ftp}", ["/srv/ftp"]),
        ("url = file:///srv/db", ["/srv/db"]),
        ("upstream http://example.com/srv", []),
        ("allow 192.0.2.0/24", []),
    ],
)
def test_paths_are_found_in_settings(text: str, paths: list[str]) -> None:
    assert find_paths(text) == paths


def test_directories_named_after_the_service_are_selected(tmp_path: Path) -> None:
    tree = dict.fromkeys(("/etc/shop/", "/etc/shopping/", "/var/lib/shop/", "/var/log/shop/", "/var/cache/shop/"), "")
    tree |= {"/etc/default/shop": "A=1", "/etc/logrotate.d/shop": "/var/log/shop/*.log"}
    selection = select(tmp_path, tree, PathEvidence({"shop"}, packaged=list(tree)))
    assert selection.config_directories == {"/etc/shop"}
    assert selection.data_directories == {"/var/lib/shop"}
    assert selection.files == {"/etc/default/shop"}


def test_only_active_settings_add_data_directories(tmp_path: Path) -> None:
    tree = dict.fromkeys(("/srv/used/", "/srv/comment/", "/srv/inactive/", "/srv/ftp/", "/home/", "/run/shop/"), "")
    tree |= {
        "/etc/shop/shop.conf": "root /srv/used/a.db\n# root /srv/comment\n<Anonymous ~ftp>\nurl /home\npid /run/shop\n",
        "/etc/shop/sites-available/old": "root /srv/inactive",
    }
    selection = select(tmp_path, tree, PathEvidence({"shop"}))
    assert selection.data_directories == {"/srv/used", "/srv/ftp"}
    assert not selection.dependencies


def test_received_logs_are_data_but_the_services_own_logs_are_not(tmp_path: Path) -> None:
    tree = dict.fromkeys(("/var/log/remote/", "/var/log/shop/own.log", "/var/log/syslog", "/var/log/apt/"), "")
    tree["/etc/shop.conf"] = 'string="/var/log/remote/host-%NAME%.log"\ninput /var/log/apt/history.log'
    selection = select(tmp_path, tree, PathEvidence({"shop"}, used=["/var/log/shop/own.log", "/var/log/syslog"]))
    assert selection.data_directories == {"/var/log/remote"}
    assert not selection.unreplicated


def test_directory_of_another_package_is_reported_and_not_taken(tmp_path: Path) -> None:
    tree = {"/var/lib/misc/leases": "", "/etc/ssl/certs/shop.pem": "", "/etc/shop.conf": "cert /etc/ssl/certs/shop.pem"}
    selection = select(tmp_path, tree, PathEvidence({"shop"}, used=["/var/lib/misc/leases"], created=["/var/lib/misc"]))
    assert not selection.directories
    assert selection.unreplicated == {"/var/lib/misc/leases"}
    assert selection.dependencies == {"/etc/ssl/certs/shop.pem"}


def test_configuration_outside_etc_is_followed_and_nested_directories_are_merged(tmp_path: Path) -> None:
    tree = {"/opt/app/app.yml": "spool: /data/spool", "/opt/app/db/a": "", "/data/spool/": ""}
    evidence = PathEvidence({"app"}, used=["/opt/app", "/opt/app/db/a", "/"], declared=["/opt/app/app.yml"])
    selection = select(tmp_path, tree, evidence)
    assert selection.data_directories == {"/opt/app", "/data/spool"}
    assert not selection.dependencies


def test_symbolic_link_is_replaced_by_its_target(tmp_path: Path) -> None:
    (tmp_path / "var/lib").mkdir(parents=True)
    (tmp_path / "var/lib/shop").symlink_to("../../data/store")
    assert select(tmp_path, {"/data/store/": ""}, PathEvidence({"shop"})).data_directories == {"/data/store"}


def test_user_adds_and_skips_paths(tmp_path: Path) -> None:
    tree = {"/var/lib/shop/": "", "/home/kim/": "", "/etc/shop.conf": "key /opt/key", "/opt/key": ""}
    selection = select(tmp_path, tree, PathEvidence({"shop"}), ["/home/kim"], ["/var/lib/shop", "/opt/key"])
    assert selection.data_directories == {"/home/kim"}
    assert not selection.dependencies


def test_skipped_path_inside_a_replicated_directory_is_reported_for_exclusion(tmp_path: Path) -> None:
    selection = select(tmp_path, {"/var/lib/shop/cache/": ""}, PathEvidence({"shop"}), skipped=["/var/lib/shop/cache"])
    assert selection.data_directories == {"/var/lib/shop"}
    assert selection.excluded == {"/var/lib/shop/cache"}


def test_certificate_of_certbot_selects_its_whole_directory(tmp_path: Path) -> None:
    (tmp_path / "etc/letsencrypt/live").mkdir(parents=True)
    (tmp_path / "etc/letsencrypt/live/cert.pem").symlink_to("../archive/cert1.pem")
    tree = {"/etc/letsencrypt/archive/cert1.pem": "", "/etc/shop.conf": "cert /etc/letsencrypt/live/cert.pem"}
    selection = select(tmp_path, tree, PathEvidence({"shop"}))
    assert (selection.directories, selection.dependencies) == ({"/etc/letsencrypt"}, set())


def test_links_out_of_a_data_directory_lead_to_data_or_to_software(tmp_path: Path) -> None:
    (tmp_path / "srv/shop").mkdir(parents=True)
    for name, target in (("uploads", "data/files"), ("a.jar", "usr/share/a.jar"), ("broken", "none"), ("top", "")):
        (tmp_path / "srv/shop" / name).symlink_to(f"../../{target}")
    selection = select(tmp_path, {"/data/files/": "", "/usr/share/a.jar": ""}, PathEvidence({"shop"}))
    assert (selection.directories, selection.dependencies) == ({"/srv/shop", "/data/files"}, {"/usr/share/a.jar"})


def test_files_of_other_programs_next_to_the_configuration_stay_local(tmp_path: Path) -> None:
    declared = ["/etc/docker/registry/config.yml", "/etc/dhcp/dhcpd.conf"]
    tree = dict.fromkeys((*declared, "/etc/dhcp/dhclient.conf"), "")
    selection = select(tmp_path, tree, PathEvidence({"docker-registry"}, declared=declared))
    assert selection.directories == {"/etc/docker/registry", "/etc/dhcp"}
    assert selection.excluded == {"/etc/dhcp/dhclient.conf"}


def test_hyphen_in_the_name_of_a_package_does_not_hide_its_directories(tmp_path: Path) -> None:
    tree = dict.fromkeys(("/etc/krb5kdc/", "/var/lib/krb5kdc/", "/etc/krb5kdcx/"), "")
    selection = select(tmp_path, tree, PathEvidence({"krb5-kdc"}, packaged=list(tree)))
    assert selection.directories == {"/etc/krb5kdc", "/var/lib/krb5kdc"}


@pytest.mark.parametrize(
    ("parent", "others", "selected"),
    [("/home/ftp", (), "/home/ftp"), ("/data", ("/data/other/",), "/data/a"), ("/home", (), "/home/a")],
)
def test_homes_of_virtual_users_include_those_not_yet_created(
    tmp_path: Path, parent: str, others: tuple[str, ...], selected: str
) -> None:
    accounts = "".join(f"{name}:$6$a/b$c:1001:1001::{parent}/{name}/./::::::\n" for name in "ab")
    tree = {"/etc/ftpd/users": accounts, f"{parent}/a/": "", **dict.fromkeys(others, "")}
    assert select(tmp_path, tree, PathEvidence({"ftpd"})).data_directories == {selected}


def test_every_link_on_the_way_to_the_data_is_needed(tmp_path: Path) -> None:
    (data := tmp_path / "big/mysql").mkdir(parents=True)
    (data / "current").symlink_to(".")
    for name, target in {"data": "big", "mysql": f"{tmp_path}/data/mysql", "logs": "."}.items():
        (tmp_path / name).symlink_to(target)
    selection = PathSelection(data_directories={str(data)}, aliases={f"{tmp_path}/mysql/current", f"{tmp_path}/logs"})
    assert find_data_links(selection) == {f"{tmp_path}/mysql", f"{tmp_path}/data"}
