"""Does a firewall of this machine keep the other members out? firewalld (Red Hat and its kin) lets in what it was told
to and nothing else; ufw (Ubuntu) the same once it is on. Both are asked, and nothing is changed."""

from __future__ import annotations

import subprocess

from hasys.cli.machine import GOOD, WARN, Finding
from hasys.config import Member
from hasys.joining.token import DOOR_PORT

_PATIENCE = 10.0
"""Seconds for an answer of the firewall's own program."""


def firewall(me: Member, *more: str) -> Finding | None:
    """What is found, with the line to type; None: neither runs here. ``more``: ports that this node needs too."""
    ports = [f"{me.api_port}/tcp", f"{me.raft_port}/tcp", f"{me.lease_port}/udp"]
    ports += [f"{me.lease_port}/tcp"] if me.runs_groups else []  # replicated directories
    ports = list(dict.fromkeys([*ports, *more]))
    if _said("firewall-cmd", "--state") == "running":
        closed = [port for port in ports if _said("firewall-cmd", f"--query-port={port}") != "yes"]
        wanted = " ".join(f"--add-port={port}" for port in [f"{DOOR_PORT}/tcp", *ports])
        return _finding("firewalld", closed, f"firewall-cmd --permanent {wanted} && firewall-cmd --reload")
    rules = _said("ufw", "status")
    if rules.startswith("Status: active"):
        allowed = [line.split()[0] for line in rules.splitlines() if " ALLOW " in line]
        closed = [port for port in ports if not any(_covers(rule, port) for rule in allowed)]
        wanted = "; ".join(f"ufw allow {port}" for port in [f"{DOOR_PORT}/tcp", *ports])
        return _finding("ufw", closed, wanted)
    return None


def _covers(rule: str, port: str) -> bool:
    """``7411``, ``7411/tcp``, ``7410:7412/tcp``, or ``Anywhere``: all ports, for some addresses."""
    numbers, _, protocol = rule.partition("/")
    first, _, last = numbers.partition(":")
    number, _, wanted = port.partition("/")
    if not first.isdecimal():
        return rule == "Anywhere"
    return int(first) <= int(number) <= int(last or first) and protocol in ("", wanted)


def _finding(name: str, closed: list[str], mend: str) -> Finding:
    if not closed:
        return Finding(GOOD, "firewall", f"{name} lets the other members in")
    return Finding(WARN, "firewall", f"{name} may keep the other members out: {', '.join(closed)}", mend)


def _said(*command: str) -> str:
    """Empty where there is no such program, or it does not answer."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=_PATIENCE, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.strip()
