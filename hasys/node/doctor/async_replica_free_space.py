"""The check of ``hasys doctor`` that a remote replica has enough free space to catch up after a WAN outage."""

import shutil
from collections.abc import Iterator

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import objects_pb2 as pb

MIN_BATCH_FRACTION = 0.1
"""The disk must have space for a batch of at least this fraction of its used space."""


def check_batch_space(config: NodeConfig) -> Iterator[Finding]:
    """Check that this node's asynchronous replicas have enough free space to catch up after a WAN outage.

    Yield a finding for each replicated directory of which this node has such a replica.

    The directories come from the agent's disk cache. A batch may fill half of the free space, because applying it needs
    the other half.
    """
    directories = [obj.replicated_directory for obj in persistent_object_cache.read_objects(config)]
    for path in sorted(directory.spec.path for directory in directories if _is_remote_replica(directory, config.name)):
        try:
            usage = shutil.disk_usage(path)
        except OSError as e:
            yield Finding(
                WARN,
                msg("doctor.check_free_space", t"room for {path}"),
                str(e.strerror),
                msg("doctor.create_directory", "create the directory, or mount its disk"),
            )
            continue
        max_batch_bytes = usage.free / 2
        is_low = max_batch_bytes < MIN_BATCH_FRACTION * usage.used
        fix = (
            msg("doctor.free_up_space", "free up space; otherwise this replica cannot catch up after a long WAN outage")
            if is_low
            else ""
        )
        yield Finding(
            WARN if is_low else GOOD,
            msg("doctor.check_free_space", t"room for {path}"),
            msg("doctor.max_batch_size", "enough for a batch of {size}", size=format_bytes(max_batch_bytes)),
            fix,
        )


def _is_remote_replica(directory: pb.ReplicatedDirectory, node: str) -> bool:
    return any(replica.directory.others[node].far for replica in directory.status.copies.values())
