"""Parse and validate the ``telemetry`` section of node.yaml, which configures ``hasys telemetry``."""

import ipaddress
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import urlsplit

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

PROMETHEUS_PORT = 7414
"""The default port of the Prometheus endpoint."""
MIN_PUSH_SECONDS, MAX_PUSH_SECONDS = 1.0, 3600.0
"""The bounds of the interval between two pushes."""


@value_class
class TelemetryConfig:
    """The telemetry settings of a node. The Prometheus endpoint, the OTLP endpoint or both are set."""

    address: str = ""
    port: int = 0
    """The port of the Prometheus endpoint, or 0 if it is disabled."""
    endpoint: str = ""
    """The URL of the OTLP (gRPC) collector. If it is empty, nothing is pushed."""
    interval: float = 15.0
    """The interval between two pushes of metrics, in seconds."""
    metrics: bool = True
    traces: bool = True
    """Whether metrics and traces are pushed."""


RaiseInvalid = Callable[[str, str], Any]
"""A function that takes a field name and a reason, and raises an error."""


def parse_telemetry(
    raw: Mapping[str, Any],
    refuse: RaiseInvalid,
    parse_interval: Callable[[Mapping[str, Any]], float],
    default_address: str,
) -> TelemetryConfig:
    """Validate and return the ``telemetry`` section.

    ``parse_interval`` reads ``otlp.interval``. ``default_address`` is the node's first address.
    """
    sections = {}
    for name in ("prometheus", "otlp"):
        value = raw.get(name)
        if name in raw and value is not None and not isinstance(value, dict):
            refuse(f"telemetry.{name}", msg("telemetry_config.not_mapping", "expected a mapping"))
        if name in raw:
            sections[name] = value or {}
    if not sections:
        refuse("telemetry", msg("telemetry_config.empty", "set prometheus, otlp or both, or remove this section"))
    prometheus, otlp = sections.get("prometheus"), sections.get("otlp")
    return TelemetryConfig(
        **(
            parse_listener("telemetry.prometheus", prometheus, refuse, default_address, PROMETHEUS_PORT)
            if prometheus is not None
            else {}
        ),
        **(_parse_otlp(otlp, refuse, parse_interval) if otlp is not None else {}),
    )


def parse_listener(field: str, raw: Mapping[str, Any], refuse: RaiseInvalid, address: str, port: int) -> dict[str, Any]:
    """Return the ``address`` and ``port`` of an HTTP listener, using the given values as defaults."""
    check_known_fields(field, raw, ("address", "port"), refuse)
    address, port = raw.get("address", address), raw.get("port", port)
    try:
        if "address" in raw:
            ipaddress.ip_address(address)
    except ValueError:
        refuse(
            f"{field}.address",
            msg("telemetry_config.invalid_address", t"{address!r} is not an IP address"),
        )
    if not isinstance(port, int) or isinstance(port, bool) or not 1 <= port <= 65535:
        refuse(
            f"{field}.port",
            msg("telemetry_config.invalid_port", t"{port!r} is not a valid port; use 1 to 65535"),
        )
    return {"address": str(address), "port": port}


def _parse_otlp(
    raw: Mapping[str, Any], refuse: RaiseInvalid, parse_interval: Callable[[Mapping[str, Any]], float]
) -> dict[str, Any]:
    check_known_fields("telemetry.otlp", raw, ("endpoint", "interval", "metrics", "traces"), refuse)
    endpoint = raw.get("endpoint")
    try:
        parts = urlsplit(endpoint) if isinstance(endpoint, str) else None
        complete = parts is not None and parts.scheme in ("http", "https") and parts.hostname and parts.port
    except ValueError:
        complete = None
    if not complete:
        refuse(
            "telemetry.otlp.endpoint",
            msg(
                "telemetry_config.invalid_endpoint",
                t"{endpoint!r} is not a valid endpoint; use an http:// or https:// URL such as http://10.0.0.9:4317",
            ),
        )
    interval = parse_interval(raw)
    if not MIN_PUSH_SECONDS <= interval <= MAX_PUSH_SECONDS:
        refuse(
            "telemetry.otlp.interval",
            msg(
                "telemetry_config.interval_out_of_range",
                "must be between {minimum:g}s and {maximum:g}s",
                minimum=MIN_PUSH_SECONDS,
                maximum=MAX_PUSH_SECONDS,
            ),
        )
    for name in ("metrics", "traces"):
        if not isinstance(raw.get(name, True), bool):
            refuse(
                f"telemetry.otlp.{name}",
                msg("telemetry_config.not_boolean", "{value!r} is not a boolean; use true or false", value=raw[name]),
            )
    signals = {name: raw.get(name, True) for name in ("metrics", "traces")}
    if not any(signals.values()):
        refuse(
            "telemetry.otlp",
            msg(
                "telemetry_config.no_signals",
                "both metrics and traces are disabled; enable one, or remove this section",
            ),
        )
    return {"endpoint": endpoint, "interval": interval, **signals}


def check_known_fields(field: str, raw: Mapping[str, Any], known: tuple[str, ...], refuse: RaiseInvalid) -> None:
    """Refuse the first key of a section of node.yaml that is not one of ``known``."""
    for key in raw:
        if key not in known:
            refuse(
                f"{field}.{key}",
                msg("telemetry_config.unknown_field", "unknown field; valid fields: {names}", names=", ".join(known)),
            )
