"""The check of ``hasys doctor`` that user and group IDs match across nodes.

Replicated directories transfer the owners of files as numeric IDs.
"""

import grp
import pwd
from collections.abc import Iterator

from hasys.config import NodeConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.node.doctor.host_checks import BAD, GOOD, Finding
from hasys.reconciler.cluster import persistent_object_cache


def check_file_owners(config: NodeConfig) -> Finding | None:
    """Check that the IDs of the owners of replicated files have the same names here as on the other nodes.

    Returns None if no other node has such files.
    """
    remote_names = dict(_remote_owner_names(config))
    mismatches = {
        owner: local_name for owner, name in remote_names.items() if (local_name := _local_owner_name(owner)) != name
    }
    if not remote_names:
        return None
    if not mismatches:
        return Finding(
            GOOD,
            "owners of files",
            msg(
                "doctor.owners_match",
                "{names}: same IDs as on the other nodes",
                names=", ".join(sorted(set(remote_names.values()))),
            ),
        )
    detail = join_texts(
        "; ",
        (
            msg(
                "doctor.owner_mismatch",
                "files of {remote_name} ({owner}) would belong to {local_name}",
                remote_name=remote_names[owner],
                owner=owner,
                local_name=local_name,
            )
            for owner, local_name in mismatches.items()
        ),
    )
    return Finding(
        BAD,
        "owners of files",
        detail,
        msg("doctor.align_owner_ids", "use the same user and group IDs on all nodes: usermod -u, groupmod -g"),
    )


def _remote_owner_names(config: NodeConfig) -> Iterator[tuple[str, str]]:
    """Yield each owner, such as ``user 112``, with its name on another node, according to the agent's disk cache."""
    for obj in persistent_object_cache.read_objects(config):
        for node, replica in obj.replicated_directory.status.copies.items():
            if node != config.name:
                yield from ((owner, name) for owner, name in replica.directory.owners.items() if name != "nobody")


def _local_owner_name(owner: str) -> str:
    kind, _, number = owner.partition(" ")
    try:
        return pwd.getpwuid(int(number)).pw_name if kind == "user" else grp.getgrgid(int(number)).gr_name
    except KeyError:
        return "nobody"
