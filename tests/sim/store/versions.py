"""Simulate a mixed-version cluster, in which newer members add message fields and older members omit some."""

from enum import Enum

from hasys.v1 import raft_pb2 as pb

UNKNOWN_FIELDS = b"\x82\x3f\x05later" + b"\xf8\x3f\x01"
"""The fields 1008 (bytes) and 1023 (a number) of a future version."""


class WireVersion(Enum):
    """The version of the messages that a member sends."""

    CURRENT = "present"
    NEWER = "newer"
    OLDER = "older"

    def encode(self, message: pb.Message) -> bytes:
        if self is WireVersion.NEWER:
            return bytes(message.SerializeToString()) + UNKNOWN_FIELDS
        if self is WireVersion.OLDER:
            return _encode_as_older(message)
        return bytes(message.SerializeToString())


def _encode_as_older(message: pb.Message) -> bytes:
    """Encode ``message`` without the fields that the first version lacked. Their absence may only cost time."""
    body = message.WhichOneof("body")
    if body not in ("heartbeat", "heartbeat_answer", "vote_request", "vote"):
        return bytes(message.SerializeToString())
    older = pb.Message.FromString(message.SerializeToString())
    older.heartbeat.ClearField("quiet") if body == "heartbeat" else None
    older.heartbeat_answer.ClearField("received") if body == "heartbeat_answer" else None
    older.vote_request.ClearField("handed_over") if body == "vote_request" else None
    older.vote.ClearField("silence") if body == "vote" else None
    return bytes(older.SerializeToString())
