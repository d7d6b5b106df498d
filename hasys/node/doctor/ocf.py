"""The check of ``hasys doctor`` that this node has the agents of its OCF resources, and can be fenced with them."""

from collections.abc import Iterator, Sequence

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.node_fencing import explain_missing_fencing
from hasys.config import NodeConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.model.farm_names import is_instance
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding
from hasys.ocf.agents import load_metadata
from hasys.ocf.metadata import AgentError, Metadata
from hasys.ocf.parameters import check_parameters, find_warnings, unique_values
from hasys.ocf.secrets import read_secret_file
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import objects_pb2 as pb


def check_ocf_resources(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each OCF resource that this node may run, according to the agent's disk cache."""
    return check_resources(config.name, persistent_object_cache.read_objects(config))


def check_resources(node: str, objects: Sequence[pb.Object]) -> Iterator[Finding]:
    known = {ref_of(obj): obj for obj in objects}
    groups = {
        ref.name: obj.group
        for ref, obj in known.items()
        if ref.kind == "Group" and not is_instance(ref.name) and node in (n.name for n in obj.group.spec.nodes)
    }
    resources = [obj.ocf_resource for obj in objects if obj.ocf_resource.metadata.group in groups]
    fix = msg("doctor.fix_ocf", "fix this before the group fails over; see 'hasys help --manual ocf'")
    for resource in resources:
        spec, meta = resource.spec, resource.metadata
        title = msg("doctor.check_ocf", "OCF resource {name}", name=f"{meta.group}/{meta.name}")
        try:
            metadata = load_metadata(spec.agent)
            errors = [
                p.message for p in check_parameters(metadata, spec.parameters, read_secret_file(spec.secret_file))
            ]
        except AgentError as error:
            yield Finding(BAD, title, error.args[0], fix)
            continue
        warnings = [
            *(warning.message for warning in find_warnings(metadata, spec.parameters)),
            *_find_duplicates(resource, metadata, resources),
            explain_missing_fencing(resource, groups[meta.group], known.get),
        ]
        if detail := join_texts("; ", filter(None, (*errors, *warnings))):
            yield Finding(BAD if errors else WARN, title, detail, fix)
        else:
            yield Finding(GOOD, title, spec.agent, "")


def _find_duplicates(resource: pb.OcfResource, metadata: Metadata, others: Sequence[pb.OcfResource]) -> Iterator[str]:
    """Yield a warning for each other resource of the same agent that has the values of unique parameters too."""
    ours = unique_values(metadata, resource.spec.parameters)
    for other in others:
        if other is not resource and other.spec.agent == resource.spec.agent:
            for pairs in sorted(ours & unique_values(metadata, other.spec.parameters)):
                yield msg(
                    "ocf.duplicate_parameters",
                    "{other} has the same {names}, which must be unique",
                    other=f"{other.metadata.group}/{other.metadata.name}",
                    names=", ".join(name for name, _ in pairs),
                )
