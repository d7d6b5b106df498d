"""The codes that identify a message to a program in another process, so that the program need not read its text."""

from __future__ import annotations

from enum import StrEnum


class Code(StrEnum):
    """A code that accompanies a message. The values are part of the API, and readers ignore those they do not know."""

    CERTIFICATE_EXPIRING = "CertificateExpiring"
    """In ``NodeView.message_code``: the member's certificate expires soon."""
    PATH_FAULT = "PathFault"
    """In ``NodeView.message_code``: some network path to the member loses traffic."""
    NO_LEADER = "NoLeader"
    """In ``NodeView.message_code``: the member responds, and lacks nothing but a leader."""
    CUT_OFF = "CutOff"
    """In ``NodeView.message_code``: the node's own network is down, so the silence of the others means nothing."""
    ADMINISTRATOR_ONLY = "AdministratorOnly"
    """In ``Fault.code``: the value may be valid, but only an administrator can write it."""
    NOT_A_MEMBER = "NotAMember"
    """In the trailer ``hasys-reason``: the calling node has been removed from the cluster."""
    ELEVATION_REQUIRED = "ElevationRequired"
    """In the trailer ``hasys-reason``: the call would be allowed if the manager marked it as elevated."""
    UNKNOWN_KIND = "UnknownKind"
    """In the trailer ``hasys-reason``, followed by ``/KIND``: the server does not know this kind of object."""


SAME, DIFFERENT = "same", "different"
"""A directory worker's verdicts on a replica."""
