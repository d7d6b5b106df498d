"""Test that ``hasys apply`` accepts the manifests in examples/."""

from pathlib import Path

import pytest

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import KINDS
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_objects
from hasys.api.server.address_conflicts import infer_interfaces
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests import ROOT
from tests.support.store.builders import CommandLog

EXAMPLES = sorted([*(ROOT / "examples").glob("*.yaml"), *(ROOT / "examples/promotable").glob("*.yaml")])


@pytest.fixture(scope="module")
def log() -> CommandLog:
    """Return a store with the nodes that the examples refer to."""
    log, objects = CommandLog(), []
    for number, name in enumerate(("n1", "n2", "n3"), start=1):
        node = pb.Object()
        node.node.metadata.name = name
        node.node.spec.addresses.append(f"10.77.0.{number}")
        objects.append(node)
    cluster = pb.Object()
    cluster.cluster.metadata.name = "demo"
    log.must_put(*objects, cluster)
    return log


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.name)
def test_example_is_valid_unchanged(path: Path, log: CommandLog) -> None:
    objects = load([(path.name, path.read_text())]).objects
    for obj in objects:
        fill_defaults(obj)
    metrics = StoreMetrics(lambda: 0.0)
    for number, name in enumerate(("n1", "n2", "n3"), start=1):
        metrics.put(name, mpb.NodeFigures(addresses={f"192.0.2.{number}": "eth0"}))
    assert list(infer_interfaces(objects, log.machine, metrics)) == []
    assert [f"{f.ref}: {f.field}: {f.message}" for f in check_objects(objects, log.machine)] == []


def test_every_group_resource_kind_has_an_example() -> None:
    text = "".join(path.read_text() for path in EXAMPLES)
    missing = [kind.name for kind in KINDS.values() if kind.grouped and f"kind: {kind.name}\n" not in text]
    assert missing == [], "add one to examples/steps.yaml"
