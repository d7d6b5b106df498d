"""Which packages belong to an application, and which of them a Standby installs."""

from typing import Any

from hasys.features.protect.steps.preparation.blueprint import Package, Software
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.features.protect.steps.preparation.package_choice import choose_packages, list_unrelated, select_changes
from hasys.features.protect.steps.preparation.package_units import list_applications
from hasys.model.machine_services import serves_machine


def package(name: str, *depends: str, version: str = "2", **fields: Any) -> Package:
    return Package(name, version, source=name, depends=tuple(tuple(item.split("|")) for item in depends), **fields)


def changes(offered: list[Package], present: list[Package]) -> dict[str, str]:
    software = Software(packages=tuple(offered), principal=("app",), wanted=tuple(item.name for item in offered))
    return {item.name: item.version for item in select_changes(software, Inventory(present, {}))}


def test_choice_has_the_installed_alternative_plugins_and_recommendations() -> None:
    host = package("php8.2-fpm", "db-mysql|db-pgsql", recommends=("imagemagick", "absent", "resolvconf"))
    others = map(package, ("db-pgsql", "imagemagick", "resolvconf", "php-intl", "php-exporter", "ffmpeg"))
    inventory = Inventory([host, *others], {"php-exporter": ["/lib/systemd/system/exporter.service"]})
    chosen = choose_packages(inventory, [host.name], [])
    assert chosen == {"php8.2-fpm", "db-pgsql", "imagemagick", "php-intl"}
    assert list_unrelated(inventory, chosen, ()) == ["ffmpeg", "php-exporter"]


def test_other_running_applications_are_not_suggested_as_tools() -> None:
    others = [package("apache2"), package("icingaweb2", "apache2"), package("report", "app")]
    machine = [package("dbus"), package("libreoffice", "dbus")]
    units = {name: [f"/lib/systemd/system/{name}.service"] for name in ("app", "apache2", "dbus")}
    inventory = Inventory([package("app"), *others, *machine], units)
    services = list_applications(["app.service", "apache2.service", "dbus.service"])
    assert list_unrelated(inventory, {"app"}, services) == ["dbus", "libreoffice", "report"]


def test_every_node_runs_the_port_mapper_of_erlang() -> None:
    assert serves_machine("epmd.service")
    assert list_applications(["ejabberd.service", "epmd.service", "epmd.socket"]) == ["ejabberd.service"]


def test_library_is_upgraded_only_if_necessary_and_takes_its_sibling_along() -> None:
    offered = [package("app", "a >= 2", "b >= 1"), package("a"), package("b"), package("a-bin", "a = 2")]
    present = [package("a", version="1"), package("b", version="1"), package("a-bin", "a = 1", version="1")]
    assert changes(offered, present) == {"app": "2", "a": "2", "a-bin": "2"}


def test_nothing_is_downgraded() -> None:
    assert changes([package("app")], [package("app", version="3")]) == {}
    assert changes([package("app", "lib = 2"), package("lib")], [package("lib", version="3")]) == {"app": "3"}


def test_standby_keeps_its_own_mail_server() -> None:
    role = {"provides": ("mta",), "conflicts": ("mta",)}
    offered = [package("app", "mta"), package("exim", "exim-daemon"), package("exim-daemon", **role)]
    assert changes(offered, [package("postfix", **role)]) == {"app": "2"}


def test_interrupted_installation_is_repeated() -> None:
    assert changes([package("app")], [package("app", is_complete=False)]) == {"app": "2"}
