"""Does a firewall of this machine keep the other members out? firewalld (Red Hat and its kin) lets in what it was told
to and nothing else; ufw (Ubuntu) the same once it is on. Both are asked, and nothing is changed."""

from __future__ import annotations

import subprocess

from hasys.cli.machine import GOOD, WARN, Finding
from hasys.config import Member
from hasys.joining.token import JOIN_PORT

_TIMEOUT_SECONDS = 10.0
"""Seconds for an answer of the firewall's own program."""


def check_firewall(member: Member, *extra_ports: str) -> Finding | None:
    """What is found, with the line to type; None: neither runs here. ``extra_ports``: ports that this node needs too."""
    ports = [f"{member.api_port}/tcp", f"{member.raft_port}/tcp", f"{member.lease_port}/udp"]
    ports += [f"{member.lease_port}/tcp"] if member.runs_groups else []  # replicated directories
    ports = list(dict.fromkeys([*ports, *extra_ports]))
    if _command_output("firewall-cmd", "--state") == "running":
        closed = [port for port in ports if _command_output("firewall-cmd", f"--query-port={port}") != "yes"]
        open_ports = " ".join(f"--add-port={port}" for port in [f"{JOIN_PORT}/tcp", *ports])
        return _make_finding("firewalld", closed, f"firewall-cmd --permanent {open_ports} && firewall-cmd --reload")
    rules = _command_output("ufw", "status")
    if rules.startswith("Status: active"):
        allowed = [line.split()[0] for line in rules.splitlines() if " ALLOW " in line]
        closed = [port for port in ports if not any(_rule_allows(rule, port) for rule in allowed)]
        open_ports = "; ".join(f"ufw allow {port}" for port in [f"{JOIN_PORT}/tcp", *ports])
        return _make_finding("ufw", closed, open_ports)
    return None


def _rule_allows(rule: str, port: str) -> bool:
    """``7411``, ``7411/tcp``, ``7410:7412/tcp``, or ``Anywhere``: all ports, for some addresses."""
    numbers, _, protocol = rule.partition("/")
    first, _, last = numbers.partition(":")
    number, _, port_protocol = port.partition("/")
    if not first.isdecimal():
        return rule == "Anywhere"
    return int(first) <= int(number) <= int(last or first) and protocol in ("", port_protocol)


def _make_finding(name: str, closed: list[str], fix: str) -> Finding:
    if not closed:
        return Finding(GOOD, "firewall", f"{name} lets the other members in")
    return Finding(WARN, "firewall", f"{name} may keep the other members out: {', '.join(closed)}", fix)


def _command_output(*command: str) -> str:
    """Empty where there is no such program, or it does not answer."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_TIMEOUT_SECONDS, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return result.stdout.strip()
