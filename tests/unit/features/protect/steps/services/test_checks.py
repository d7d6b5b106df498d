"""The obstacles that ``hasys protect`` finds before it stops a service, and its choice of a module."""

import hashlib
from collections.abc import Iterable
from pathlib import Path

import pytest

from hasys.features.protect.steps.services.inspection import parse_timeout
from hasys.features.protect.steps.services.module_choice import (
    ModuleChoice,
    choose_module,
    find_data_outside,
    find_directories_outside,
)
from hasys.features.protect.steps.services.obstacles import check_host_name, check_listeners
from hasys.features.protect.steps.services.packages import Dpkg
from hasys.features.protect.steps.services.prerequisites import check_accounts, check_prerequisites, fingerprint
from hasys.model.errors import Refused
from hasys.model.service_protection import Account, Listener, Prerequisites, ServiceProfile
from hasys.node.address import complete_address
from tests.support.messages import has_message

NEEDED = Prerequisites("n1", "shop.service", users=(Account("shop", 110, "shop", "/var/lib/shop"),))


class InstalledPackages(Dpkg):
    def __init__(self, **versions: str) -> None:
        self._versions = versions

    def version(self, package: str) -> str:
        return self._versions.get(package, "")


def tcp(*hosts: str) -> list[Listener]:
    return [Listener("tcp", 80, host) for host in hosts]


def only(lines: Iterable[str]) -> str:
    (line,) = lines
    return line


def test_loopback_listener_is_reported_with_the_line_to_change() -> None:
    settings = [("/etc/a:1", "allow 127.0.0.1"), ("/etc/a:2", "bind-address = 127.0.0.1")]
    assert has_message(
        only(check_listeners("a", tcp("127.0.0.1"), settings)), "protect.listen_setting", locations="/etc/a:2"
    )
    assert has_message(only(check_listeners("a", tcp("::1"), [])), "protect.listens_on_loopback")


def test_socket_on_the_nodes_address_is_an_obstacle_only_if_it_is_configured() -> None:
    listeners = tcp("127.0.0.1", "192.0.2.11")
    assert not list(check_listeners("a", listeners, [("/etc/a:1", "listen 192.0.2.110")]))
    assert "/etc/a:1" in only(check_listeners("a", listeners, [("/etc/a:1", "listen 192.0.2.11:80")]))


def test_wildcard_listener_or_no_listener_is_no_obstacle() -> None:
    for listeners in (tcp("127.0.0.1", "::"), []):
        assert not list(check_listeners("a", listeners, [("/etc/a:1", "admin_listen 127.0.0.1")]))


@pytest.mark.parametrize(
    ("name", "is_obstacle"),
    [
        ("rabbit@n1", True), ("rabbit@n1.example.com", True), ("emqx@192.0.2.11", True), ("rabbit@localhost", False),
        ("rabbit@n10", False), ("n1", False), ("Mnesia.chat@n1", True),
    ],
)  # fmt: skip
def test_data_under_the_host_name_is_an_obstacle(tmp_path: Path, name: str, is_obstacle: bool) -> None:
    (tmp_path / name).mkdir()
    assert bool(list(check_host_name("a", [str(tmp_path / name)], ["n1", "192.0.2.11"]))) == is_obstacle


def test_each_kind_of_user_mismatch_has_its_own_fix() -> None:
    assert not check_accounts(NEEDED, {"shop": 110}, {}).obstacles
    assert "useradd --system --uid 110 --gid shop --home-dir /var/lib/shop" in only(
        check_accounts(NEEDED, {}, {}).obstacles
    )
    assert "usermod --uid 110 shop && chown -Rh --from=111 shop" in only(
        check_accounts(NEEDED, {"shop": 111}, {}).obstacles
    )
    assert has_message(
        only(check_accounts(NEEDED, {"shop": 111, "ntp": 110}, {}).obstacles), "protect.id_taken", other="ntp"
    )


def test_login_user_is_advised_with_shell_and_home() -> None:
    needed = Prerequisites(
        "n1", "shop.service", users=(Account("deploy", 1001, "deploy", "/home/deploy", "/bin/bash"),)
    )
    command = "useradd --uid 1001 --gid deploy --home-dir /home/deploy --shell /bin/bash --create-home deploy"
    assert command in only(check_accounts(needed, {}, {}).obstacles)


def test_missing_package_hides_what_it_would_bring() -> None:
    needed = Prerequisites("n1", "shop.service", {"shop": "2"}, ("libshop",), existing_paths=("/nonexistent",))
    assert only(check_prerequisites(needed, InstalledPackages(), has_unit=False).obstacles).endswith("apt install shop")
    findings = check_prerequisites(needed, InstalledPackages(shop="1", libshop="1"), has_unit=True)
    assert has_message(only(findings.obstacles), "protect.path_missing", path="/nonexistent")
    assert has_message(only(findings.warnings), "protect.version_differs", version="1", other="2")


def test_fingerprint_of_a_private_file_does_not_depend_on_its_secret(tmp_path: Path) -> None:
    file = tmp_path / "password"
    file.write_text("secret")
    file.chmod(0o644)
    assert hashlib.sha256(b"secret").hexdigest().startswith(fingerprint(str(file)))
    file.chmod(0o640)
    assert fingerprint(str(file)) == f"6@{int(file.stat().st_mtime)}"


def test_address_gets_the_prefix_length_of_the_local_network() -> None:
    local = ["192.0.2.11/25", "2001:db8::11/64"]
    assert str(complete_address("192.0.2.120", local)) == "192.0.2.120/25"
    assert str(complete_address("2001:db8::120", local)) == "2001:db8::120/64"
    assert str(complete_address("198.51.100.1/24", local)) == "198.51.100.1/24"
    for text in ("192.0.2.200", "shop", "192.0.2.300"):
        with pytest.raises(Refused, match=text):
            complete_address(text, local)


@pytest.mark.parametrize(
    ("text", "seconds"), [("1min 30s", 90), ("15min", 900), ("5s", 5), ("infinity", 1800), ("1h", 1800)]
)
def test_timeouts_of_the_unit_are_parsed_and_bounded(text: str, seconds: int) -> None:
    assert parse_timeout(text) == seconds


@pytest.mark.parametrize(
    ("unit", "directories", "choice"),
    [
        ("mariadb.service", (), ModuleChoice("mariadb", {"unit": "mariadb.service"})),
        ("mariadb@second.service", (), None),
        ("postgresql@15-my-db.service", (), ModuleChoice("postgresql", {"cluster": "15/my-db"})),
        (
            "nginx.service",
            ("/var/lib/nginx", "/srv/www"),
            ModuleChoice("website", {"unit": "nginx.service", "folder": "/srv/www"}),
        ),
        (
            "nginx.service",
            ("/var/www/a", "/var/www/b"),
            ModuleChoice("website", {"unit": "nginx.service", "folder": "/var/www"}),
        ),
        ("nginx.service", ("/var/www/html", "/srv/www"), None),
        ("mosquitto.service", (), None),
        ("smbd.service", ("/srv/docs",), None),
        ("dovecot.service", (), None),
    ],
)
def test_module_is_chosen_only_if_it_covers_the_service(
    unit: str, directories: tuple[str, ...], choice: ModuleChoice | None
) -> None:
    assert choose_module(ServiceProfile(unit, NEEDED, data_directories=directories)) == choice


def test_service_whose_module_has_questions_is_referred_to_it() -> None:
    with pytest.raises(Refused, match="hasys protect --module nfs"):
        choose_module(ServiceProfile("nfs-mountd.service", NEEDED))


def test_data_outside_the_modules_directory_is_found() -> None:
    written = ("/srv/db/data/ibdata1", "/srv/db/redo/ib_logfile0", "/srv/db/slow.log")
    profile = ServiceProfile("mariadb.service", NEEDED, written_files=written)
    assert find_data_outside(profile, "/srv/db/data") == ["/srv/db/redo/ib_logfile0"]


def test_module_website_would_leave_sessions_and_certificates_behind() -> None:
    directories = ("/etc/nginx", "/etc/letsencrypt", "/var/lib/nginx", "/var/lib/php", "/var/www")
    profile = ServiceProfile("nginx.service", NEEDED, data_directories=directories)
    assert find_directories_outside(profile, ModuleChoice("website")) == ["/etc/letsencrypt", "/var/lib/php"]
