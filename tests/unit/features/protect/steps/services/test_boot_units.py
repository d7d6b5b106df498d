"""Test how an instance that a generator adds to a wrapper is taken over and handed back."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.features.protect.steps.services import boot_units, handback, inspection, takeover
from hasys.features.protect.steps.services.generated import handover
from hasys.features.protect.steps.services.path_selection import PathSelection
from hasys.model.service_protection import Handback, Takeover
from hasys.model.unit_status import UnitStatus
from hasys.resources.systemd_unit import start_blocker
from hasys.util import systemd
from tests.support.messages import has_message

UNIT, SIBLING, WRAPPER = "vpn@a.service", "vpn@b.service", "vpn.service"


class Systemd:
    def __init__(self, root: Path) -> None:
        self.enabled, self.links = {WRAPPER}, root / f"generator/{WRAPPER}.wants"
        self.links.mkdir(parents=True)

    def generate(self, *units: str) -> None:
        for unit in units:
            (self.links / unit).touch()

    def show(self, unit: str) -> UnitStatus:
        linked = sorted(link.name for link in self.links.iterdir())
        own = {"PartOf": WRAPPER, "WantedBy": WRAPPER * (unit in linked)}
        properties = {"SubState": "exited", "Wants": " ".join(linked)} if unit == WRAPPER else own
        return UnitStatus({"Id": unit, "LoadState": "loaded", "ActiveState": "active", **properties})

    def control(self, verb: str, *arguments: str, **_: object) -> SimpleNamespace:
        units = {word for word in arguments if not word.startswith("-")}
        if verb in ("enable", "disable"):
            self.enabled = self.enabled | units if verb == "enable" else self.enabled - units
        is_linked = any((self.links / unit).exists() for unit in units)
        state = "enabled" if units <= self.enabled else "enabled-runtime" if is_linked else "disabled"
        return SimpleNamespace(stdout=f"{state}\n")

    def take_over(self) -> tuple[str, ...]:
        recorded = boot_units.find_boot_units(self.show(UNIT))
        takeover.take_over(Takeover(UNIT, boot_units=recorded))
        return recorded


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Systemd:
    fake = Systemd(tmp_path)
    monkeypatch.setattr(systemd, "control", fake.control)
    monkeypatch.setattr(systemd, "RUNTIME_DIR", tmp_path / "system")
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path / "units")
    monkeypatch.setattr(handover, "take_over", lambda _: None)
    monkeypatch.setattr(handover, "is_generated", lambda _: False)
    for module in (boot_units, handback, inspection, takeover):
        monkeypatch.setattr(module, "show_unit", fake.show)
    for module in (handback, takeover):
        monkeypatch.setattr(module, "run_job", lambda *_: None)
    return fake


@pytest.mark.parametrize("enabled", [set(), {WRAPPER}, {UNIT, WRAPPER}])
def test_unprotect_enables_exactly_what_was_enabled(machine: Systemd, enabled: set[str]) -> None:
    machine.generate(UNIT)
    machine.enabled = set(enabled)
    recorded = machine.take_over()
    assert not machine.enabled
    handback.hand_back(Handback("vpn", "n1", ("n1",), (UNIT,), boot_units={UNIT: recorded}), "n1")
    assert machine.enabled == enabled


@pytest.mark.usefixtures("machine")
@pytest.mark.parametrize("node", ["n1", "n2"])
def test_unprotect_during_a_package_upgrade_unblocks_the_unit_of_the_holder(node: str) -> None:
    start_blocker.block(systemd.RUNTIME_DIR, UNIT, node)
    handback.hand_back(Handback("vpn", "n1", ("n1", "n2"), (UNIT,)), node)
    assert (systemd.RUNTIME_DIR / f"{UNIT}.d/hasys.upgrade").exists() == (node == "n2")


@pytest.mark.parametrize("enabled", [{WRAPPER}, {UNIT, WRAPPER}])
def test_wrapper_is_disabled_on_a_node_that_has_yet_to_get_the_configuration(
    machine: Systemd, enabled: set[str]
) -> None:
    machine.generate(UNIT)
    machine.enabled = set(enabled)
    recorded = boot_units.find_boot_units(machine.show(UNIT))
    machine.enabled = {WRAPPER}
    (machine.links / UNIT).unlink()
    takeover.take_over(Takeover(UNIT, boot_units=recorded))
    assert not machine.enabled


@pytest.mark.parametrize("enabled", [{WRAPPER}, {UNIT, WRAPPER}])
def test_wrapper_that_does_not_start_the_instance_stays_enabled(machine: Systemd, enabled: set[str]) -> None:
    machine.generate(SIBLING)
    machine.enabled = set(enabled)
    machine.take_over()
    assert machine.enabled == {WRAPPER}


@pytest.mark.parametrize(
    ("protected", "enabled", "is_warned"),
    [
        ([UNIT], {WRAPPER}, True),
        ([UNIT, SIBLING], {WRAPPER}, False),
        ([UNIT], {WRAPPER, SIBLING}, False),
        ([UNIT], set(), False),
    ],
)
def test_proposal_names_an_instance_that_would_no_longer_start_at_boot(
    machine: Systemd, protected: list[str], enabled: set[str], is_warned: bool
) -> None:
    machine.generate(UNIT, SIBLING)
    machine.enabled = set(enabled)
    warnings = inspection._describe_side_effects([machine.show(unit) for unit in protected], PathSelection())
    assert [has_message(text, "protect.wrapper_disabled") and SIBLING in text for text in warnings] == [
        True
    ] * is_warned
