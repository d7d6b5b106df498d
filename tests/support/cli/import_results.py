"""Helpers that inspect the result of an import and validate it as a cluster would."""

from typing import Any

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_objects
from hasys.features.migration.importing.result import ImportResult
from hasys.v1 import objects_pb2 as pb
from tests.support.store.builders import CommandLog


def specs(result: ImportResult) -> dict[str, dict[str, Any]]:
    """Return the specs of the imported objects, keyed by ``Kind/name``."""
    return {f"{o['kind']}/{o['metadata']['name']}": o["spec"] for o in result.objects}


def validation_errors(result: ImportResult) -> list[str]:
    """Return the errors that ``hasys apply --dry-run`` would report for the imported objects."""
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
        if obj.HasField("virtual_ip") and not obj.virtual_ip.spec.HasField("interface"):
            obj.virtual_ip.spec.interface.name = "eth0"  # The server chooses one from the nodes' reports.
    return [f"{fault.ref} {fault.field}: {fault.message}" for fault in check_objects(objects, log.machine)]
