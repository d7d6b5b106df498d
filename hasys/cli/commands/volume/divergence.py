"""The part of ``hasys data quarantine resolve`` for the split brain of a DRBD volume."""

from collections.abc import Iterable
from functools import partial

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.volumes.repair import keep_serving_side


def select(diverged: Iterable[pb.DivergedWrites]) -> list[pb.DivergedWrites]:
    return [writes for writes in diverged if writes.kind == "ReplicatedVolume"]


def describe_choices(group: str, writes: pb.DivergedWrites) -> str:
    return msg(
        "cli_quarantine.volume_choices",
        "They are on the DRBD disk of {node}. To save that disk in an image and keep the data that serves now, run "
        "'hasys data quarantine resolve {group} --keep current'. To keep the data of {node} instead, run 'hasys "
        "recover {group} --to {node}'.",
        group=group,
        node=writes.node,
    )


def keep_current(group: str, writes: pb.DivergedWrites) -> None:
    """Save the disk that has these writes in an image, and overwrite it with the data that serves."""
    name, node = writes.resources[0], writes.node
    run_with_client(partial(keep_serving_side, group=group, name=name, victim=node, on_progress=print_message))
