"""Check whether a firewall on this machine blocks the other members.

firewalld (Red Hat and its derivatives) admits only the ports that it was configured for, and so does ufw (Ubuntu) once
it is enabled. This module queries both and changes nothing.
"""

from __future__ import annotations

import subprocess

from hasys.api.join.token import JOIN_PORT
from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, WARN, Finding

_TIMEOUT_SECONDS = 10.0
"""Time limit for one firewall command."""


def check_firewall(member: Member, *extra_ports: str) -> Finding | None:
    """Return a finding with the command that opens the node's ports, or None if neither firewall is active.

    ``extra_ports`` are further ports that this node needs, in the form ``5432/tcp``.
    """
    ports = [f"{member.api_port}/tcp", f"{member.raft_port}/tcp", f"{member.lease_port}/udp"]
    ports += [f"{member.lease_port}/tcp"] if member.runs_groups else []  # For the agents.
    ports = list(dict.fromkeys([*ports, *extra_ports]))
    if _command_output("firewall-cmd", "--state") == "running":
        closed = [port for port in ports if _command_output("firewall-cmd", f"--query-port={port}") != "yes"]
        open_ports = " ".join(f"--add-port={port}" for port in [f"{JOIN_PORT}/tcp", *ports])
        return _make_finding("firewalld", closed, f"firewall-cmd --permanent {open_ports} && firewall-cmd --reload")
    rules = _command_output("ufw", "status")
    if rules.startswith("Status: active"):
        allowed = [line.split()[0] for line in rules.splitlines() if " ALLOW " in line]
        closed = [port for port in ports if not any(_ufw_rule_allows_port(rule, port) for rule in allowed)]
        open_ports = "; ".join(f"ufw allow {port}" for port in [f"{JOIN_PORT}/tcp", *ports])
        return _make_finding("ufw", closed, open_ports)
    return None


def _ufw_rule_allows_port(rule: str, port: str) -> bool:
    """Return whether a ufw rule admits ``port``.

    A rule has the form ``7411``, ``7411/tcp``, ``7410:7412/tcp``, or ``Anywhere``, which opens all ports to some
    addresses.
    """
    numbers, _, protocol = rule.partition("/")
    first, _, last = numbers.partition(":")
    number, _, port_protocol = port.partition("/")
    if not first.isdecimal():
        return rule == "Anywhere"
    return int(first) <= int(number) <= int(last or first) and protocol in ("", port_protocol)


def _make_finding(name: str, closed: list[str], fix: str) -> Finding:
    if not closed:
        return Finding(
            GOOD, "firewall", msg("doctor.firewall_open", "{name} allows connections from the other members", name=name)
        )
    return Finding(
        WARN,
        "firewall",
        msg(
            "doctor.firewall_closed", "{name} may block the other members: {ports}", name=name, ports=", ".join(closed)
        ),
        fix,
    )


def _command_output(*command: str) -> str:
    """Return the output of a command, or "" if the program is missing or times out."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_TIMEOUT_SECONDS, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return result.stdout.strip()
