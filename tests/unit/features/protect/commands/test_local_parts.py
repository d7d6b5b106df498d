"""Test that a new group records what ``--skip`` leaves on each node."""

import pytest

from hasys.api.schema.manifest import load
from hasys.features.protect.commands import local_parts

MANIFEST = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: shop}\nspec: {nodes: [{name: n1}]}\n"


def test_paths_and_units_are_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_parts, "find_skipped_units", lambda _: {"php.service"})
    manifest = local_parts.with_local_parts(MANIFEST, ["/data/a", "php", "/etc/cron.d/shop"])
    spec = load([("manifest", manifest)]).objects[0].group.spec
    assert [*spec.local_paths, *spec.local_units] == ["/data/a", "php.service"]


def test_linked_units_are_recorded() -> None:
    units = ["mariadb.service", "php8.2-fpm.service", "redis-server@sessions.service"]
    group = load([("manifest", local_parts.with_local_parts(MANIFEST, [], units))]).objects[0].group
    assert group.metadata.labels["linked-units"].split() == units
