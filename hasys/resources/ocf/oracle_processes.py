"""Recognize the processes of the agents oracle and oralsnr by their command lines.

These agents write no PID file, and they start Oracle through ``su -``, which clears the environment.
"""

from __future__ import annotations

import re

from hasys.v1 import objects_pb2 as pb


def find_command_line_pattern(spec: pb.OcfResourceSpec) -> re.Pattern[str] | None:
    """Return a pattern for the start of ``/proc/PID/cmdline`` of the resource's processes, or None for other agents."""
    if spec.agent == "ocf:heartbeat:oracle" and (sid := spec.parameters.get("sid")):
        return re.compile(rf"(ora|xe|db)_[a-z0-9]{{3,4}}_{re.escape(sid)}[ \0]*\Z")
    if spec.agent == "ocf:heartbeat:oralsnr":
        home = spec.parameters.get("home", "").rstrip("/")
        listener = re.escape(spec.parameters.get("listener") or "LISTENER")
        directory = re.escape(home) if home else r"[^\0]*"
        return re.compile(rf"{directory}/bin/tnslsnr\0(?:[^\0]*\0)*?(?i:{listener})\0")
    return None
