"""Stands in for ``googleapiclient.discovery``, with a project that has the instances n1 and n2."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

HOLDER = Path("/run/cloud/holder")
"""The file that names the instance that has the alias."""
ALIASES = [{"ipCidrRange": "10.77.0.100/32"}]


def _respond(response: object) -> SimpleNamespace:
    return SimpleNamespace(execute=lambda: response)


def _get(instance: str, **_: str) -> SimpleNamespace:
    aliases = ALIASES if HOLDER.read_text().strip() == instance else []
    return _respond({"networkInterfaces": [{"fingerprint": "1", "aliasIpRanges": aliases}]})


def _update(instance: str, body: dict[str, Any], **_: str) -> SimpleNamespace:
    if body["aliasIpRanges"]:
        assert body["aliasIpRanges"] == ALIASES
        assert not HOLDER.read_text().strip(), "another instance has the alias"
    HOLDER.write_text(instance if body["aliasIpRanges"] else "")
    return _respond({"name": "operation"})


def build(*_: str, **__: object) -> SimpleNamespace:
    project = {"items": {"zone-b": {"instances": [{"name": name, "zone": "zone-b"} for name in ("n1", "n2")]}}}
    instances = SimpleNamespace(
        get=_get,
        updateNetworkInterface=_update,
        aggregatedList=lambda **_: _respond(project),
        aggregatedList_next=lambda **_: None,
    )
    operations = SimpleNamespace(get=lambda **_: _respond({"status": "DONE"}))
    return SimpleNamespace(instances=lambda: instances, zoneOperations=lambda: operations)
