"""What an import made, and whether a cluster would take it."""

from __future__ import annotations

from typing import Any

from hasys.api.schema.manifest import load
from hasys.api.schema.rules import fill_defaults
from hasys.api.schema.validation import check_objects
from hasys.importing.result import ImportResult
from hasys.v1 import objects_pb2 as pb
from tests.unit.store.build import CommandLog


def specs(result: ImportResult) -> dict[str, dict[str, Any]]:
    return {f"{o['kind']}/{o['metadata']['name']}": o["spec"] for o in result.objects}


def validation_errors(result: ImportResult) -> list[str]:
    """What 'apply --dry-run' would say against what was made."""
    log = CommandLog()
    nodes = []
    for number, name in enumerate(("n1", "n2"), start=1):
        node = pb.Object()
        node.node.metadata.name = name
        node.node.spec.addresses.append(f"203.0.113.{number}")
        nodes.append(node)
    cluster = pb.Object()
    cluster.cluster.metadata.name = "demo"
    log.must_put(*nodes, cluster)
    objects = load([("made", result.render_manifest("x"))]).objects
    for obj in objects:
        fill_defaults(obj)
    return [f"{fault.ref} {fault.field}: {fault.message}" for fault in check_objects(objects, log.machine)]
