"""The check of ``hasys doctor`` for groups that an earlier version adopted from keepalived."""

from collections.abc import Iterator, Sequence

from hasys.config import NodeConfig
from hasys.model.adoption import NODES_COMPARED_SETTING, AdoptionPhase
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import objects_pb2 as pb


def check_keepalived_adoptions(config: NodeConfig) -> Iterator[Finding]:
    """Yield a warning for each such group in the agent's disk cache."""
    return check_groups([obj.group for obj in persistent_object_cache.read_objects(config)])


def check_groups(groups: Sequence[pb.Group]) -> Iterator[Finding]:
    for group in groups:
        record = group.status.adoption
        is_adopted = (record.product, record.phase) == ("keepalived", AdoptionPhase.ADOPTED)
        if is_adopted and NODES_COMPARED_SETTING not in record.settings:
            yield Finding(
                WARN,
                msg("doctor.check_keepalived", "adoption of {group}", group=group.metadata.name),
                msg(
                    "doctor.keepalived_outdated",
                    "version 0.3.0 took the scripts and checks of only one node, and notify_backup does not run at "
                    "boot or after a fence",
                ),
                msg(
                    "doctor.fix_keepalived",
                    "if keepalived had scripts, checks or routes, revert and adopt again; see 'hasys help "
                    "migrate-from-keepalived'",
                ),
            )
