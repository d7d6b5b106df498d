"""Tests for the ``telemetry`` section of node.yaml. Each error names the field and the fix."""

from collections.abc import Callable
from typing import Any

import pytest

from hasys.model.telemetry_config import PROMETHEUS_PORT, TelemetryConfig, parse_telemetry
from tests.support.messages import english, pattern


class Refused(Exception):
    """An invalid setting. The message has the form ``field: reason``."""


def refuse(field: str, reason: str) -> Any:
    raise Refused(f"{field}: {reason}")


def parse(raw: dict[str, Any], seconds: Callable[[Any], float] = lambda _: 15.0) -> TelemetryConfig:
    return parse_telemetry(raw, refuse, seconds, "10.0.0.1")


def test_prometheus_listens_on_first_node_address_by_default() -> None:
    assert parse({"prometheus": None}) == TelemetryConfig("10.0.0.1", PROMETHEUS_PORT)
    assert parse({"prometheus": {"address": "::1", "port": 9100}}) == TelemetryConfig("::1", 9100)


def test_otlp_exports_metrics_and_traces_by_default() -> None:
    assert parse({"otlp": {"endpoint": "http://10.0.0.9:4317"}}) == TelemetryConfig(endpoint="http://10.0.0.9:4317")
    assert not parse({"otlp": {"endpoint": "https://c:4317", "metrics": False}}).metrics


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        ({}, "telemetry: " + english("telemetry_config.empty")),
        ({"prometheus": 9100}, "telemetry.prometheus: " + english("telemetry_config.not_mapping")),
        (
            {"prometheus": {"adress": "::1"}},
            "telemetry.prometheus.adress: " + english("telemetry_config.unknown_field", names="address, port"),
        ),
        (
            {"prometheus": {"address": "localhost"}},
            "telemetry.prometheus.address: " + english("telemetry_config.invalid_address", address="'localhost'"),
        ),
        (
            {"prometheus": {"port": True}},
            "telemetry.prometheus.port: " + english("telemetry_config.invalid_port", port=True),
        ),
        ({"otlp": {}}, "telemetry.otlp.endpoint: " + english("telemetry_config.invalid_endpoint", endpoint=None)),
        ({"otlp": {"endpoint": "10.0.0.9:4317"}}, "telemetry.otlp.endpoint"),
        ({"otlp": {"endpoint": "http://c:x"}}, "telemetry.otlp.endpoint"),
        (
            {"otlp": {"endpoint": "http://c:1", "traces": "no"}},
            "telemetry.otlp.traces: " + english("telemetry_config.not_boolean", value="'no'"),
        ),
        (
            {"otlp": {"endpoint": "http://c:1", "traces": False, "metrics": False}},
            "telemetry.otlp: " + english("telemetry_config.no_signals"),
        ),
    ],
)
def test_invalid_settings_are_refused_with_field_and_fix(raw: dict[str, Any], message: str) -> None:
    with pytest.raises(Refused) as error:
        parse(raw)
    assert str(error.value).startswith(message)


def test_out_of_range_interval_is_refused() -> None:
    with pytest.raises(
        Refused, match="interval: " + pattern("telemetry_config.interval_out_of_range", minimum=1, maximum=3600)
    ):
        parse({"otlp": {"endpoint": "http://c:1"}}, lambda _: 0.1)
