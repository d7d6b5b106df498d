"""The example alerts and dashboards, and the expressions in them."""

from tests import ROOT

DASHBOARDS = sorted((ROOT / "examples" / "grafana").glob("*.json"))
ALERTS = ROOT / "examples/prometheus/hasys.rules.yaml"


def expressions(value: object) -> list[str]:
    """Return every query in a dashboard, from both panels and variables."""
    if isinstance(value, dict):
        own = [v for k, v in value.items() if k in ("expr", "query", "definition") and isinstance(v, str)]
        return own + [e for v in value.values() for e in expressions(v)]
    return [e for v in value for e in expressions(v)] if isinstance(value, list) else []
