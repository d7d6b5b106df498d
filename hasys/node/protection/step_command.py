"""Run the steps of ``hasys protect`` and ``hasys unprotect`` that must run on a particular node."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings, Handback, Prerequisites, Takeover
from hasys.node.protection.handback import hand_back
from hasys.node.protection.manager_steps import MANAGER_STEPS, run_manager_step
from hasys.node.protection.metadata_removal import remove_metadata_of
from hasys.node.protection.obstacles import check_other_writers
from hasys.node.protection.packages import open_package_database
from hasys.node.protection.prerequisites import check_prerequisites
from hasys.node.protection.programs import show_unit
from hasys.node.protection.takeover import read_socket_units, take_over
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, read_or_empty, replace_file

MAX_REPLY_BYTES = 3500
"""An operation returns only the last 4 KiB of a command's output."""
RECORD_DIRECTORY = "unprotect"
"""The directory, next to node.yaml, with the handbacks that are not finished."""


def run_step(step: str, argument: str, node: str, config_directory: Path) -> str:
    """Run a step on this machine, which is the cluster's ``node``. The argument and the reply are JSON."""
    if os.geteuid() != 0:
        raise Refused(msg("volume_step.root_required", "this command requires root; run it as root or with sudo"))
    records, data = config_directory / RECORD_DIRECTORY, argument.encode()
    reply: object = None
    if step == "check":
        reply = _check(dataclass_json.decode(Prerequisites, data))
    elif step in MANAGER_STEPS:
        reply = run_manager_step(step, data, node)
    elif step == "sockets":
        reply = read_socket_units(dataclass_json.decode(str, data))
    elif step == "take-over":
        take_over(dataclass_json.decode(Takeover, data))
    elif step == "hand-back":
        reply = hand_back(dataclass_json.decode(Handback, data), node)
    elif step == "remove-metadata":
        remove_metadata_of(dataclass_json.decode(Handback, data))
    elif step == "save":
        ensure_private_directory(records)
        replace_file(_record_file(records, dataclass_json.decode(Handback, data).group), data)
    elif step == "load":
        saved = read_or_empty(_record_file(records, dataclass_json.decode(str, data)))
        reply = dataclass_json.decode(Handback, saved) if saved else None
    elif step == "forget":
        _record_file(records, dataclass_json.decode(str, data)).unlink(missing_ok=True)
        with suppress(OSError):  # Another group has a record.
            records.rmdir()
    else:
        raise Refused(
            msg(
                "volume_step.version_mismatch",
                "{step}: this node runs a different version of hasys; install the same version on all nodes",
                step=step,
            )
        )
    return dataclass_json.encode(reply).decode()


def _check(needed: Prerequisites) -> Findings:
    unit = show_unit(needed.unit)
    findings = check_prerequisites(needed, open_package_database(), has_unit=unit["LoadState"] == "loaded")
    writers = check_other_writers(needed.directories, needed.excluded, unit)
    return _shorten(replace(findings, obstacles=(*findings.obstacles, *writers)))


def _record_file(records: Path, group: str) -> Path:
    return records / f"{Path(group).name}.json"


def _shorten(findings: Findings) -> Findings:
    """Drop the last findings until the reply fits. They are reported once the first ones are fixed."""
    while len(dataclass_json.encode(findings)) > MAX_REPLY_BYTES and (findings.warnings or findings.obstacles[1:]):
        if findings.warnings:
            findings = replace(findings, warnings=findings.warnings[:-1])
        else:
            findings = replace(findings, obstacles=findings.obstacles[:-1])
    return findings
