"""Test which packages travel with the copy of a release."""

import pytest

from hasys.features.protect.steps.preparation.blueprint import Package, Software
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.features.protect.steps.preparation.release_packages import find_additions, list_upgraded, with_companions

DAY = 86400
PROTECTED, RELEASED = 10 * DAY, 20 * DAY
INVENTORY = Inventory(
    [
        Package("libc", "1", is_base=True, installed_at=RELEASED),
        Package("php", "1", installed_at=RELEASED),
        Package("php-old", "1", installed_at=DAY),
        Package("php-gd", "1", depends=(("libgd",), ("libold",)), installed_at=RELEASED - DAY),
        Package("libgd", "1", is_automatic=True, installed_at=RELEASED - DAY - 60),
        Package("libold", "1", is_automatic=True, installed_at=DAY),
        Package("converter", "1", installed_at=RELEASED - 60),
        Package("editor", "1", installed_at=RELEASED - DAY),
        Package("cache", "1", depends=(("cache-server",),), installed_at=RELEASED),
        Package("cache-server", "1", is_automatic=True, installed_at=RELEASED),
    ],
    {"cache-server": ["/lib/systemd/system/cache.service"]},
)
SOFTWARE = Software(
    principal=("php",),
    used=("php", "libc", "libold"),
    wanted=("php", "php-old", "php-gd", "libgd", "libold"),
    unrelated=("converter", "editor", "cache"),
)


@pytest.mark.parametrize("differing", [[], ["libold"]])
def test_additions_are_new_modules_tools_of_the_same_hour_and_what_is_known_to_differ(differing: list[str]) -> None:
    assert set(find_additions(INVENTORY, SOFTWARE, differing, PROTECTED, RELEASED)) == {
        "php-gd",
        "converter",
        *differing,
    }


@pytest.mark.parametrize("differing", [[], ["libold"]])
def test_package_brings_the_dependencies_that_came_with_it_or_differ(differing: list[str]) -> None:
    assert set(with_companions(INVENTORY, ["php-gd"], differing, PROTECTED)) == {"php-gd", "libgd", *differing}


@pytest.mark.parametrize(
    "path",
    [
        "/lib/systemd/system/helper.service",
        "/lib/systemd/system/helper.timer",
        "/lib/systemd/system/helper.socket",
        "/etc/cron.d/helper",
    ],
)
@pytest.mark.parametrize("owner", ["tool", "old-helper", "runtime"])
def test_package_is_left_out_if_it_could_start_something_new(path: str, owner: str) -> None:
    packages = [
        Package("tool", "1", depends=(("old-helper",), ("runtime",)), installed_at=RELEASED),
        Package("old-helper", "1", installed_at=DAY),
        Package("shop", "1", depends=(("runtime",),), installed_at=DAY),
        Package("runtime", "1", installed_at=DAY),
    ]
    software = Software(used=("shop",), unrelated=("tool", "old-helper"))
    additions = find_additions(Inventory(packages, {owner: [path]}), software, [], PROTECTED, RELEASED)
    assert additions == ["tool"] * (owner == "runtime")  # The group needs that, so each Standby has it.


def test_upgrade_brings_the_packages_that_need_exactly_its_version() -> None:
    depends = {"server": "libserver >= 2", "plugin": "server = 2", "extension": "plugin << 3", "client": "server >= 1"}
    packages = [Package(name, "2", depends=((relation,),)) for name, relation in depends.items()]
    inventory = Inventory([*packages, Package("libserver", "2")], {})
    assert list_upgraded(inventory, ["server"], []) == ["extension", "libserver", "plugin", "server"]
