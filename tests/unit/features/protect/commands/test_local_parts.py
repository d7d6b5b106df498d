"""Test that a new group records what ``--skip`` leaves on each node."""

from types import SimpleNamespace

import pytest

from hasys.api.schema.manifest import load
from hasys.features.protect.commands import local_parts
from hasys.model.cluster_level import APPLICATIONS

MANIFEST = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: shop}\nspec: {nodes: [{name: n1}]}\n"


@pytest.mark.parametrize(("level", "expected"), [(APPLICATIONS, ["/data/a", "php.service"]), (APPLICATIONS - 1, [])])
def test_paths_and_units_are_recorded_if_supported(
    monkeypatch: pytest.MonkeyPatch, level: int, expected: list[str]
) -> None:
    monkeypatch.setattr(local_parts, "run_with_client", lambda _: SimpleNamespace(level=level))
    monkeypatch.setattr(local_parts, "find_skipped_units", lambda _: {"php.service"})
    manifest = local_parts.with_local_parts(MANIFEST, ["/data/a", "php", "/etc/cron.d/shop"])
    spec = load([("manifest", manifest)]).objects[0].group.spec
    assert [*spec.local_paths, *spec.local_units] == expected


def test_linked_units_are_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_parts, "run_with_client", lambda _: SimpleNamespace(level=APPLICATIONS))
    units = ["mariadb.service", "php8.2-fpm.service", "redis-server@sessions.service"]
    group = load([("manifest", local_parts.with_local_parts(MANIFEST, [], units))]).objects[0].group
    assert group.metadata.labels["linked-units"].split() == units
