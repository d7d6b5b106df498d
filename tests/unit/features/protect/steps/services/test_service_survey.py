"""The choice of the units that can be part of an application."""

from types import SimpleNamespace

import pytest

from hasys.features.protect.steps.services import processes, service_survey
from hasys.model.unit_status import UnitStatus
from hasys.util import systemd


def simulate_unit(monkeypatch: pytest.MonkeyPatch, properties: dict[str, str]) -> None:
    values = {"Id": "billing.service", "Type": "simple", "UnitFileState": "enabled"} | properties
    shown = SimpleNamespace(stdout="", exact_stdout="".join(f"{key}={value}\n" for key, value in values.items()))
    monkeypatch.setattr(systemd, "is_running", lambda: True)
    monkeypatch.setattr(systemd, "control", lambda *_, **__: shown)
    monkeypatch.setattr(systemd, "list_active_services", lambda **_: [values["Id"]])
    monkeypatch.setattr(service_survey, "show_unit", lambda _: UnitStatus(values))
    monkeypatch.setattr(processes, "list_unit_processes", lambda _: [100])


@pytest.mark.parametrize(("trigger", "count"), [("billing.socket", 1), ("billing.timer", 0)])
def test_running_job_is_not_a_service(monkeypatch: pytest.MonkeyPatch, trigger: str, count: int) -> None:
    simulate_unit(monkeypatch, {"TriggeredBy": trigger})
    assert len(list(service_survey._list_services())) == count


@pytest.mark.parametrize(
    ("properties", "is_listed"),
    [
        ({}, True),
        ({"ConditionResult": "no", "ConditionTimestampMonotonic": "0"}, True),
        ({"ConditionResult": "no", "ConditionTimestampMonotonic": "5"}, False),
        ({"UnitFileState": "disabled"}, False),
        ({"Type": "oneshot"}, False),
        ({"TriggeredBy": "billing.timer"}, False),
        ({"Id": "smartd.service"}, False),
    ],
)
def test_stopped_service_is_listed_if_it_should_run(
    monkeypatch: pytest.MonkeyPatch, properties: dict[str, str], is_listed: bool
) -> None:
    simulate_unit(monkeypatch, properties)
    assert bool(service_survey._list_stopped_services()) is is_listed
