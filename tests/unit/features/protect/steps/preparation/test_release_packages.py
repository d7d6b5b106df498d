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


def test_upgrade_leaves_out_the_old_packages_of_an_image() -> None:
    """Every Python module limits the version of the interpreter, and an image installs all packages within an hour."""
    depends = {
        "python": (),
        "module": ("python << 4", "library"),
        "other-module": ("python << 4",),
        "headers": ("python = 3", "more-headers = 3", "compiler"),
        **dict.fromkeys(("library", "more-headers", "compiler"), ()),
    }
    packages = [Package(name, "3", source=name, depends=tuple(zip(own))) for name, own in depends.items()]
    packages.append(Package("python-tools", "3", source="python", depends=(("python << 3.1",),)))
    packages.append(Package("shop", "2", source="shop", depends=(("python",),), installed_at=RELEASED))
    packages.append(Package("plugin", "2", source="plugin", depends=(("shop << 3",),), installed_at=RELEASED))
    upgraded = list_upgraded(Inventory(packages, {}), ["shop"], ["python", "other-module"])
    assert upgraded == ["headers", "more-headers", "other-module", "plugin", "python", "python-tools", "shop"]
