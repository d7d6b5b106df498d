"""Tests for the validation of Pooler resources."""

import pytest

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.manifest import InvalidManifest, load
from hasys.api.schema.validation import check_objects
from hasys.v1 import objects_pb2 as pb
from tests.support.store.builders import CommandLog

MANIFEST = """
{apiVersion: hasys/v1, kind: Group, metadata: {name: db}, spec: {nodes: [{name: n1}, {name: n2}]}}
---
{apiVersion: hasys/v1, kind: PostgreSQL, metadata: {name: server, group: db}, spec: {cluster: 15/main}}
---
{apiVersion: hasys/v1, kind: Group, metadata: {name: front}, spec: {nodes: [{name: n2}]}}
---
apiVersion: hasys/v1
kind: Pooler
metadata: {name: pooler, group: front}
spec: {databaseGroup: db, database: server, settings: {default_pool_size: "40"}}
"""


def faulty_fields(manifest: str) -> list[str]:
    log = CommandLog()
    nodes = (
        pb.Node(metadata=pb.Metadata(name=f"n{number}"), spec=pb.NodeSpec(addresses=[f"192.0.2.{number}"]))
        for number in (1, 2, 3)
    )
    log.must_put(*(pb.Object(node=node) for node in nodes))
    try:
        objects = load([("pooler.yaml", manifest)]).objects
    except InvalidManifest as e:
        return [fault.field for fault in e.faults]
    for obj in objects:
        fill_defaults(obj)
    return [fault.field for fault in check_objects(objects, log.machine)]


def test_pooler_on_nodes_of_its_database_is_valid() -> None:
    assert faulty_fields(MANIFEST) == []


@pytest.mark.parametrize(
    ("old", "new", "field"),
    [
        ("group: front", "group: db", "spec.databaseGroup"),
        ("[{name: n2}]", "[{name: n3}]", "spec.databaseGroup"),
        ("database: server", "database: other", "spec.database"),
        ("databaseGroup: db", "databaseGroup: other", "spec.database"),
        ("default_pool_size", "auth_type", "spec.settings.auth_type"),
        ("default_pool_size", "Pool_Mode", "spec.settings.Pool_Mode"),
        ('"40"', r'"40\nauth_type = trust"', "spec.settings.default_pool_size"),
    ],
)
def test_invalid_pooler_is_refused(old: str, new: str, field: str) -> None:
    assert faulty_fields(MANIFEST.replace(old, new)) == [field]
