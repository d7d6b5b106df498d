"""Convert between hasys errors and gRPC statuses. The status text has one line per fault."""

import dataclasses
from collections.abc import Sequence
from string import punctuation
from typing import Any
from urllib.parse import quote, unquote

import grpc
from google.protobuf.message import DecodeError

from hasys.api.schema.kinds import Ref
from hasys.model.coded_messages import concat, encode_codes, join_texts, msg, restore_codes, transform_keeping_codes
from hasys.model.errors import (
    CodedRefusal,
    Conflict,
    HasysError,
    NoMajority,
    NotFound,
    Refused,
    TimedOut,
    Unavailable,
    Unknown,
    code_of,
)
from hasys.model.log_format import escape_to_one_line
from hasys.model.message_codes import Code
from hasys.model.terms import standard_path
from hasys.model.value_class import value_class
from hasys.v1 import api_pb2

FAULTS = "hasys-faults-bin"
"""The trailing metadata key for the faults of a refused input, encoded as ``hasys.v1.Faults``."""
NOTHING_CHANGED = "hasys-nothing-changed"
"""The trailing metadata key with which an UNAVAILABLE status guarantees that the request was not applied."""
NO_MAJORITY = "hasys-no-majority"
"""The trailing metadata key with which an UNAVAILABLE status says that there has been no leader for a while.

An immediate retry will not help.
"""
REASON = "hasys-reason"
"""The trailing metadata key for the :class:`Code` of a refusal. A percent-encoded argument may follow after a slash."""

CODES = "hasys-codes"
"""The trailing metadata key for the codes of the status text (see :mod:`hasys.model.coded_messages`)."""

_MAX_DETAILS_BYTES = 4_000
"""The size limit of the percent-encoded status text. gRPC clients limit the trailers to 8 KiB by default."""
_UNESCAPED_CHARACTERS = punctuation.replace("%", "") + " "
_MAX_FAULTS_BYTES = 2_500
_MAX_TRAILERS_BYTES = 7_000
"""Codes are added only while the text, the faults and the codes together stay below this size."""


@value_class
class Fault:
    """One validation error in an input."""

    ref: Ref
    field: str
    """The path of the field as written in a manifest, such as ``spec.nodes[1].name``."""
    message: str
    """The problem and how to fix it."""
    code: str = ""
    """A :class:`Code` for the faults that programs must recognize, or ""."""
    missing_group: str = dataclasses.field(default="", compare=False)
    """The group that is missing, or that lacks a resource, if that is the fault. It is not sent to clients."""
    is_self_contained: bool = dataclasses.field(default=False, compare=False)
    """Whether no further resource of the group can resolve the fault. It is not sent to clients."""

    def to_proto(self) -> api_pb2.Fault:
        codes = encode_codes(self.message)
        return api_pb2.Fault(key=self.ref.key(), field=self.field, message=self.message, code=self.code, codes=codes)

    def __str__(self) -> str:
        return escape_to_one_line(
            join_texts(": ", filter(None, (str(self.ref), standard_path(self.field), self.message)))
        )


class Invalid(Refused):
    """The input is invalid, and nothing was changed. ``faults`` lists the problems."""

    def __init__(self, faults: Sequence[Fault], text: str = "") -> None:
        super().__init__(text or join_texts("\n", faults))
        self.faults = tuple(faults)


class UnknownKind(Invalid):
    """The server does not know the object kind ``kind``, possibly because it runs an older version."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__((), text)
        self.kind = kind


class Denied(Refused):
    """The caller is not permitted to make this request."""


class NotAMember(Denied):
    """The calling node has a valid certificate but has been removed from the cluster."""


class ElevationRequired(Denied):
    """The call of a manager's user needs the Administrator role, which applies only if the call is elevated."""


class TooLarge(Refused):
    """A limit was exceeded. The message says which."""


class Relist(Refused):
    """The watch cannot resume from the requested version. The client must list again."""


_STATUS_CODES: tuple[tuple[type[HasysError], grpc.StatusCode], ...] = (
    (Invalid, grpc.StatusCode.INVALID_ARGUMENT),
    (Denied, grpc.StatusCode.PERMISSION_DENIED),
    (TooLarge, grpc.StatusCode.RESOURCE_EXHAUSTED),
    (Relist, grpc.StatusCode.OUT_OF_RANGE),
    (Conflict, grpc.StatusCode.ABORTED),
    (NotFound, grpc.StatusCode.NOT_FOUND),
    (Refused, grpc.StatusCode.FAILED_PRECONDITION),
    (Unavailable, grpc.StatusCode.UNAVAILABLE),
    (TimedOut, grpc.StatusCode.DEADLINE_EXCEEDED),
    (Unknown, grpc.StatusCode.UNKNOWN),
)
"""The status code of each error class, with subclasses before their base classes."""

Trailing = tuple[tuple[str, str | bytes], ...]


def to_status(error: HasysError) -> tuple[grpc.StatusCode, str, Trailing]:
    """Return the status code, text and trailing metadata that report the error to a client."""
    code = next((code for kind, code in _STATUS_CODES if isinstance(error, kind)), grpc.StatusCode.INTERNAL)
    trailing: list[tuple[str, str | bytes]] = []
    if isinstance(error, Unavailable):
        trailing.append((NOTHING_CHANGED, "1"))
    if isinstance(error, NoMajority):
        trailing.append((NO_MAJORITY, "1"))
    text = _truncate_error_details(str(error))
    faults = _faults_that_fit_trailer(error.faults if isinstance(error, Invalid) else ())
    free = _MAX_TRAILERS_BYTES - len(_percent_encode(text)) - faults.ByteSize() * 4 // 3
    if 0 < len(codes := encode_codes(text)) <= free:
        trailing.append((CODES, codes))
        free -= len(codes)
    if isinstance(error, Invalid) and error.faults:
        for entry, fault in zip(faults.faults, error.faults, strict=False):
            codes = encode_codes(fault.message)
            if (free := free - (len(codes) + 4) * 4 // 3) >= 0:  # Binary metadata is sent in base64.
                entry.codes = codes
        trailing.append((FAULTS, faults.SerializeToString()))
    if isinstance(error, UnknownKind):
        trailing.append((REASON, f"{Code.UNKNOWN_KIND}/{quote(error.kind)}"))
    if isinstance(error, NotAMember):
        trailing.append((REASON, Code.NOT_A_MEMBER.value))
    if isinstance(error, ElevationRequired):
        trailing.append((REASON, Code.ELEVATION_REQUIRED.value))
    if reason := code_of(error):
        trailing.append((REASON, str(reason)))
    return code, str.__str__(text), tuple(trailing)  # gRPC rejects a subclass of ``str`` as the status text.


def from_status(error: grpc.aio.AioRpcError) -> HasysError:
    """Convert a gRPC error to a hasys error.

    A broken connection becomes :class:`Unknown`, because the request may have been applied.
    """
    code, text = error.code(), error.details() or msg("api.no_details", "no reason given")
    pairs: Any = error.trailing_metadata() or ()
    trailing: dict[str, str | bytes] = dict(pairs)
    text = restore_codes(text, str(trailing.get(CODES, "")))
    reason, _, argument = str(trailing.get(REASON, "")).partition("/")
    match code:
        case grpc.StatusCode.PERMISSION_DENIED if reason == Code.NOT_A_MEMBER:
            return NotAMember(text)
        case grpc.StatusCode.PERMISSION_DENIED if reason == Code.ELEVATION_REQUIRED:
            return ElevationRequired(text)
        case grpc.StatusCode.INVALID_ARGUMENT if reason == Code.UNKNOWN_KIND and FAULTS not in trailing:
            return UnknownKind(unquote(argument), text)
        case grpc.StatusCode.INVALID_ARGUMENT:
            return Invalid(decode_faults(trailing.get(FAULTS)), text)
        case grpc.StatusCode.UNAVAILABLE:
            if NO_MAJORITY in trailing:
                return NoMajority(text)
            return Unavailable(text) if NOTHING_CHANGED in trailing else Unknown(text)
        case grpc.StatusCode.FAILED_PRECONDITION if REASON in trailing:
            return CodedRefusal(text, str(trailing[REASON]))
        case grpc.StatusCode.UNAUTHENTICATED:
            return Denied(text)
        case grpc.StatusCode.UNIMPLEMENTED:
            return Refused(
                msg("api.unimplemented", "this server's version does not support the request: finish the upgrade first")
            )
        case grpc.StatusCode.ALREADY_EXISTS:
            return Refused(text)
    kind = next((kind for kind, mapped in _STATUS_CODES if mapped is code), Unknown)
    return kind(text)


def _percent_encode(text: str) -> str:
    """Return a status text as gRPC sends it, with three bytes for each byte that is not printable ASCII."""
    return quote(text, safe=_UNESCAPED_CHARACTERS, errors="replace")


def _truncate_error_details(text: str) -> str:
    encoded = _percent_encode(text)
    if len(encoded) <= _MAX_DETAILS_BYTES:
        return transform_keeping_codes(text, lambda piece: piece.encode("utf-8", "replace").decode("utf-8"))
    split_escape = encoded.find("%", _MAX_DETAILS_BYTES - 2, _MAX_DETAILS_BYTES)
    prefix = unquote(encoded[: split_escape if split_escape >= 0 else _MAX_DETAILS_BYTES], errors="ignore")
    head = prefix.rpartition("\n")[0] or prefix
    omitted = text.count("\n") - head.count("\n")
    return (
        concat(head, "\n", msg("validation.more_faults", "... and {count} more", count=omitted))
        if omitted
        else f"{head} ..."
    )


def _faults_that_fit_trailer(faults: Sequence[Fault]) -> api_pb2.Faults:
    """Return as many validation errors as fit into gRPC's trailing metadata, without their translation codes."""
    message, size = api_pb2.Faults(), 0
    for fault in faults:
        entry = fault.to_proto()
        entry.ClearField("codes")
        size += entry.ByteSize() + 4
        if size > _MAX_FAULTS_BYTES:
            break
        message.faults.append(entry)
    return message


def decode_faults(data: str | bytes | None) -> list[Fault]:
    """Decode the faults attached to a refusal. Return none if they are unreadable, since the status text suffices."""
    if not isinstance(data, bytes):
        return []
    try:
        message = api_pb2.Faults.FromString(data)
    except DecodeError:
        return []
    return [
        Fault(
            Ref.of_key(entry.key),
            entry.field,
            restore_codes(entry.message, entry.codes),
            entry.code,
        )
        for entry in message.faults
    ]
