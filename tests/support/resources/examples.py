"""The resources of the example manifests."""

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Resource
from hasys.api.schema.manifest import load
from tests import ROOT


def example_resource(kind: str) -> Resource:
    """Return the first resource of the given kind in the example manifests. A BGP address needs a daemon."""
    paths = sorted(path for path in (ROOT / "examples").glob("*.yaml") if path.stem != "bgp")
    sources = [(path.name, path.read_text("utf-8")) for path in paths]
    resources = (kinds.unwrap_resource(obj) for source in sources for obj in load([source]).objects)
    return next(resource for resource in resources if resource is not None and kinds.kind_name(resource) == kind)
