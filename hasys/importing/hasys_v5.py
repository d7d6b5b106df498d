"""HA_SYS V5: ``hasys_variable_opt.sh``. Its settings are shell variables; addresses and programs are elsewhere."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from hasys.api.schema import formats
from hasys.importing import shellvars
from hasys.importing.result import Imported, label, nodes_of
from hasys.importing.shellvars import Assignment

_SECONDS = re.compile(r"\d{1,5}(\.\d{1,3})?")
_OFF = ("", "0", "n", "no", "off", "none", "false", "disable", "disabled")
_INTERVAL = re.compile(r"HB_\w*(INTERVAL|TIME|PERIOD|CYCLE)\w*")
_MISSES = re.compile(r"HB_\w*(COUNT|CNT|RETRY|MISS|FAIL|LIMIT)\w*")
_MEMBERS = ("HB_GRPN", "HB_SYSN", "HB_TCPG", "HB_TCPH", "HB_TCPG1", "HB_TCPH1")
"""Group, this server, and the addresses of both: public, then heartbeat."""
_PREFIXES = ("HA_", "HB_", "HM_", "DSYNC_", "SHARED_DISK_", "FAILOVER_", "FCONDITION_")
LONGEST_FAST, LONGEST_DEFAULT = 0.8, 3.0
"""Seconds of silence until HA_SYS acted, up to which the profile fast, and default, is the nearest one."""
GATE, EVERY = "failover-condition", "5s"
SHORTEST = 0.2
"""Seconds: the least interval of a monitor."""
_ELSEWHERE = {
    "HB_GATEWAYIP": "default gateways are watched by themselves, another one by a Monitor 'ping'",
    "HB_SCK": "hasys has ports of its own: 7411 to 7413, see 'hasys doctor'",
    "HM_SCK": "hasys has ports of its own: 7411 to 7413, see 'hasys doctor'",
    "HB_WEB_": "no manager has to be reached: 'hasys status' and 'hasys events' ask any node",
    "HB_LOG_": "node.yaml has it: log: {size: 10MiB, keep: 3}; events are always kept",
    "HA_APP_COMSRT": "node.yaml has it: commonStart: {command: [...], wait: 60s}",
    "HA_APP_COMSHT": "node.yaml has it: commonStop: {command: [...]}",
    "HA_APP_FCONDITION": "name the script in a Monitor, and that one in spec.failover.gates of the group",
    "DSYNC_": "DRBD's own setting: keep it in drbd.conf, a ReplicatedVolume is what uses it",
}
"""Beginning of a name -> what does its work."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What the file does not say, from the command line."""

    group: str
    nodes: Sequence[str]
    cluster: str = ""
    device: str = ""
    mount_point: str = ""


def translate(text: str, wanted: Wanted) -> Imported:
    """The manifests for these settings. Never raises for a strange file: what is not understood is left and named."""
    made = Imported()
    assignments, other = shellvars.read(text)
    for line in other:
        made.leave(line, "no assignment")
    known: dict[str, Assignment] = {}
    for one in assignments:
        earlier = known.pop(one.name, None)
        if earlier is not None:  # as in a shell
            made.leave(f"line {earlier.line}: {one.name}={earlier.value}", f"line {one.line} sets it again")
        if one.trouble:
            made.leave(f"line {one.line}: {one.name}", one.trouble)
        else:
            known[one.name] = one
    gate = _condition(made, known)
    policy = {"failover": {"gates": [GATE]}} if gate else {}
    made.add("Group", wanted.group, {"nodes": nodes_of(wanted.nodes), **policy})
    if gate:
        made.add("Monitor", GATE, gate, wanted.group)
    _disk(made, known, wanted)
    _heartbeat(made, known, wanted)
    _members(made, known, wanted)
    for name, one in known.items():
        why = next(
            (why for beginning, why in _ELSEWHERE.items() if name.startswith(beginning)),
            "there is no setting like it: 'hasys get -o yaml' shows what there is",
        )
        made.leave(f"line {one.line}: {name}={one.value}", why)
    return made


def is_settings_file(text: str) -> bool:
    """Return whether the text assigns at least one variable of HA_SYS."""
    return any(one.name.startswith(_PREFIXES) for one in shellvars.read(text)[0])


def _disk(made: Imported, known: dict[str, Assignment], wanted: Wanted) -> None:
    wait = _seconds(made, known, "SHARED_DISK_MANAGEMENT_WAIT_TIME")
    if wanted.device and wanted.mount_point:
        spec: dict[str, object] = {"device": wanted.device, "mountPoint": wanted.mount_point}
        if wait is not None:
            spec["unmountTimeout"] = wait
        made.add("SharedDisk", "shared-disk", spec, wanted.group)
    elif wait is not None:
        made.leave(
            "SHARED_DISK_MANAGEMENT_WAIT_TIME",
            f"name the disk: --device and --mount-point; or set spec.unmountTimeout: {wait} of your SharedDisk",
        )


def _condition(made: Imported, known: dict[str, Assignment]) -> dict[str, object]:
    """The monitor of a script that decides whether a failover may proceed: a gate. Empty: there is none.

    HA_SYS says only whether there is one, Y or N: its script has a fixed name, which is not in this file.
    """
    condition = known.pop("FAILOVER_CONDITION_MANAGEMENT", None)
    period = _seconds(made, known, "FCONDITION_WTIME")
    if period is not None and float(period.removesuffix("s")) < SHORTEST:
        made.leave(f"FCONDITION_WTIME={period}", f"a monitor looks every {SHORTEST:g} s at most; {EVERY} counts")
        period = None
    if condition is None or condition.value.lower() in _OFF:
        if period is not None:
            made.leave("FCONDITION_WTIME", "no failover condition is switched on")
        return {}
    if not condition.value.startswith("/"):
        made.leave(
            f"line {condition.line}: FAILOVER_CONDITION_MANAGEMENT={condition.value}",
            "name your condition script in a Monitor, and that one in spec.failover.gates of the group:"
            f" script: {{command: [PATH]}}, on: Standby, interval: {period or EVERY}, failures: 1;"
            " its exit status tells, 0 for yes",
        )
        return {}
    every = period or EVERY
    made.note(
        f"{condition.value}: asked every {every} on each node that does not run the group, not at the failover; it must"
        " tell there, with exit status 0, that the group may come"
    )
    return {"script": {"command": condition.value.split()}, "on": "Standby", "interval": every, "failures": 1}


def _members(made: Imported, known: dict[str, Assignment], wanted: Wanted) -> None:
    """Names and addresses of the two servers are what ``hasys init`` asks for."""
    lines = sorted((known[name] for name in _MEMBERS if name in known), key=lambda one: one.line)
    if not lines:
        return
    own, peer = ([_address(made, known, f"HB_TCP{network}{whose}") for network in "GH"] for whose in ("", "1"))
    if own[0] == own[1] != "ADDRESS" and peer[0] == peer[1]:  # there is no separate heartbeat network
        own, peer = own[:1], peer[:1]
    group, server = (known.pop(name, None) for name in ("HB_GRPN", "HB_SYSN"))
    names = [node.partition("=")[0] for node in wanted.nodes]
    here = label(server.value, "") if server is not None else ""
    first = here if here in names else names[0]
    second = next((name for name in names if name != first), "PEER")
    cluster = wanted.cluster or (label(group.value, "") if group is not None else "") or "NAME"
    called = f" ({server.value} is {first} here)" if server is not None and server.value != first else ""
    made.leave(
        f"line {', '.join(str(one.line) for one in lines)}: {', '.join(one.name for one in lines)}",
        f"they make the cluster{called}: hasys init --cluster {cluster} --node {first}={','.join(own)}"
        f" --node {second}={','.join(peer)} --witness w=ADDRESS --out {cluster}",
    )


def _address(made: Imported, known: dict[str, Assignment], name: str) -> str:
    one = known.pop(name, None)
    if one is None:
        return "ADDRESS"
    if formats.ip_address(one.value):
        made.leave(f"line {one.line}: {name}={one.value}", "is no IP address")
        return "ADDRESS"
    return one.value


def _heartbeat(made: Imported, known: dict[str, Assignment], wanted: Wanted) -> None:
    """Interval x misses is the silence after which HA_SYS acted; hasys has profiles for that."""
    interval = _one(known, _INTERVAL)
    misses = _one(known, _MISSES)
    if interval is None or misses is None or interval is misses:  # HB_FAIL_TIME might be either
        return  # whatever there is of HB_ is named by the caller
    silence = float(interval.value) * float(misses.value)
    profile = "fast" if silence <= LONGEST_FAST else "default" if silence <= LONGEST_DEFAULT else "wan"
    del known[interval.name], known[misses.name]
    told = f"{interval.name}={interval.value} x {misses.name}={misses.value} is {silence:g} s: profile {profile}"
    if wanted.cluster:
        made.add("Cluster", wanted.cluster, {"profile": profile})
    else:
        made.leave(told, "name the cluster to change its profile: --cluster")


def _one(known: dict[str, Assignment], pattern: re.Pattern[str]) -> Assignment | None:
    """The one setting with such a name and a number above zero; None when there are several or none."""
    found = [one for name, one in known.items() if pattern.fullmatch(name) and _SECONDS.fullmatch(one.value)]
    return found[0] if len(found) == 1 and float(found[0].value) > 0 else None


def _seconds(made: Imported, known: dict[str, Assignment], name: str) -> str | None:
    """A setting in seconds as a duration, taken out of ``known``."""
    one = known.pop(name, None)
    if one is None:
        return None
    if not _SECONDS.fullmatch(one.value) or float(one.value) > 3600:
        made.leave(f"line {one.line}: {name}={one.value}", "expected seconds, at most 3600")
        return None
    return f"{one.value}s"
