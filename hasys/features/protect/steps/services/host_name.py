"""Find the identities and the data that a service derives from the host name, which another node does not have."""

import os
import re
import socket
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from itertools import pairwise

from hasys.comparison import sasl
from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.features.protect.steps.services.processes import ProcessFacts
from hasys.linux import namespaces
from hasys.model.coded_messages import concat, msg
from hasys.model.sasl_realm import REALM_KEY, describe_host_realm
from hasys.model.service_protection import Findings
from hasys.util import commands

_OTHER_HOST = "hasys-probe"
_TIMEOUT_SECONDS = 30.0


def check_samba(unit: str, facts: ProcessFacts) -> Findings:
    """Ask Samba which name it would have on another host. That covers included files and variables such as ``%h``."""
    if {"smbd", "samba"}.isdisjoint(facts.names):
        return Findings()
    words = [part for word in facts.arguments for part in word.split("=", 1)]
    files = [path for option, path in pairwise(words) if option in ("-s", "--configfile")]
    command, output = ["testparm", "--suppress-prompt", "--verbose", "--skip-logic-checks", *files[:1]], ""
    with suppress(subprocess.SubprocessError):  # This process may not create a namespace.
        output = commands.output_or_empty(command, timeout=_TIMEOUT_SECONDS, before_exec=_rename_host)
    rows = (line.partition("=") for line in reversed(output.splitlines()))
    return judge_samba(unit, {name.strip(): value.strip() for name, _, value in rows}, socket.gethostname())


def _rename_host() -> None:
    namespaces.unshare(namespaces.NEWUTS)
    socket.sethostname(_OTHER_HOST)


def judge_samba(unit: str, settings: Mapping[str, str], host: str) -> Findings:
    """Judge the settings that Samba has on another host. It stores its SID and its machine account under its name."""
    if _OTHER_HOST not in settings.get("netbios name", "").lower():
        return Findings()
    fix = msg(
        "protect.samba_name_fix",
        "add 'netbios name = {name}' to the section [global] of smb.conf, which keeps the name that it has here",
        name=host.partition(".")[0].upper()[:15],
    )
    mode = " ".join(settings.get(name, "") for name in ("passdb backend", "security", "server role")).lower()
    if any(word in mode for word in ("ldapsam", "ipasam", "ads", "domain", "member")):
        problem = msg(
            "protect.samba_logins_need_name",
            t"{unit} takes its identity from the host name, so nobody could log in on another node",
        )
        return Findings((concat(problem, "; ", fix),))
    problem = msg(
        "protect.samba_sid_needs_name",
        t"{unit} takes its SID from the host name, so Windows permissions would not match its users on another node",
    )
    return Findings(warnings=(concat(problem, "; ", fix),))


def check_sasl_realm(machine: Machine, units: Iterable[str], settings: Iterable[str] = ()) -> list[str]:
    """Return an obstacle for each server that finds its SASL users by the host name.

    The comparison decides, so that it does not object later to a group that was accepted here.
    """
    machine.begin_pass(())
    if not sasl.has_users(machine, "\n".join(settings)):
        return []
    request = GroupRequest(Requirements(units=tuple(units)))
    with closing(Collector(machine, ())) as collector:
        keys = collector.collect({"": request}, b"")[""].discovered
    realms = (key for key in keys if key.startswith(REALM_KEY))
    return [describe_host_realm(key) for key in realms if sasl.is_host_name(key.partition("/")[2])]


def check_named_data(unit: str, paths: Iterable[str], settings: Iterable[str], host: str) -> Iterator[str]:
    """Yield a warning if data is named after the host, unless one of the lines in ``settings`` chooses that name."""
    short = host.partition(".")[0]
    pattern = re.compile(rf"(?:{re.escape(host)}|{re.escape(short)})(-(relay-)?bin)?(\.(?!(pid|log|err)$)\w+)?")
    # Only for directories: the files that merely mention the host are logs, or the messages in a Maildir.
    word = re.compile(rf"(?<![^\W_]){re.escape(short)}(?![^\W_])", re.IGNORECASE)
    candidates: dict[str, str] = {}
    for path in paths:
        parent, name = os.path.split(path)
        if short in f"{unit} {parent}":  # A host is often named after its service.
            continue
        if pattern.fullmatch(name):
            candidates.setdefault(name.partition(".")[0], path)
        elif word.search(name) and os.path.isdir(path):
            candidates.setdefault(name, path)
    text = "\n".join(settings)
    if path := next((path for name, path in candidates.items() if name not in text), ""):
        yield msg(
            "protect.path_named_after_host",
            t"{path} is named after this host, so {unit} may not find it on another node; if the service "
            t"derives that name from the host name, set it in the service's configuration",
        )
