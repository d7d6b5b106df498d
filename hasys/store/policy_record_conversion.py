"""Convert the record of a cluster's policy between its protobuf form and :mod:`hasys.lease.policy_change`."""

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.config.policy_mode import Mode
from hasys.lease.policy_change import PolicyRecord
from hasys.v1 import objects_pb2 as pb

_OPTIONAL_MODES = ("previous", "target", "origin")


def mode_of(message: pb.PolicyMode) -> Mode:
    return Mode(message.policy, message.stage, dict(message.settings), message.sealed_files, seconds(message.ttl))


def mode_message(mode: Mode) -> pb.PolicyMode:
    return pb.PolicyMode(
        policy=mode.policy,
        stage=mode.stage,
        settings=mode.settings,
        sealed_files=mode.sealed_files,
        ttl=duration(mode.ttl) if mode.ttl else None,
    )


def policy_record_of(cluster: pb.Cluster | None) -> PolicyRecord | None:
    """Return the record in a Cluster object, or None if the policy has never been changed."""
    if cluster is None or not cluster.status.HasField("policy"):
        return None
    message = cluster.status.policy
    previous, target, origin = (
        mode_of(getattr(message, name)) if message.HasField(name) else None  # type: ignore[arg-type]
        for name in _OPTIONAL_MODES
    )
    return PolicyRecord(
        mode_of(message.mode), message.step, previous, target, origin, message.member, frozenset(message.confirmed),
        get_prose(message, "obstacles"), message.absent, frozenset(message.pair),
    )  # fmt: skip


def policy_record_message(record: PolicyRecord) -> pb.PolicyRecord:
    message = pb.PolicyRecord(
        mode=mode_message(record.mode), step=record.step, member=record.member, confirmed=sorted(record.confirmed),
        absent=record.absent, pair=sorted(record.pair),
    )  # fmt: skip
    for name in _OPTIONAL_MODES:
        if (mode := getattr(record, name)) is not None:
            getattr(message, name).MergeFrom(mode_message(mode))
    set_prose(message, obstacles=record.obstacles)
    return message
