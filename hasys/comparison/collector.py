"""Collect the facts of all groups on this node."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from hasys.comparison import processes
from hasys.comparison.config_text import Digester, significant_lines
from hasys.comparison.discovery import Discovery
from hasys.comparison.examination import Examiner, Fact, References
from hasys.comparison.machine import MAX_TEXT_BYTES, Machine
from hasys.comparison.packages import open_database
from hasys.comparison.requirements import Requirements
from hasys.model.value_class import value_class
from hasys.util import commands

MAX_FACTS = 3000
"""The number of keys that are examined for one group, including those from other nodes."""
_READ_TIMEOUT_SECONDS = 5


@value_class
class GroupRequest:
    """The inputs of the collection for one group."""

    requirements: Requirements
    keys: tuple[str, ...] = ()
    """The keys that any node has discovered."""


@value_class
class GroupResult:
    """The facts of one group, and the keys that this node discovered itself."""

    facts: Mapping[str, Fact]
    discovered: Mapping[str, bool]


@dataclass(slots=True)
class _RuntimeFindings:
    """What was learned while a group last ran here. It is kept, so that a move does not hide a difference."""

    requirements: Requirements
    usage: processes.ProcessUsage = field(default_factory=processes.ProcessUsage)
    references: References = field(default_factory=References)


class Collector:
    """Discovers and examines the dependencies of groups. Only one thread may use it at a time."""

    def __init__(self, machine: Machine, identities: Collection[str]) -> None:
        """``identities`` are this node's name and addresses, which may appear in otherwise identical files."""
        self._machine = machine
        self._identities = identities
        self._findings: dict[str, _RuntimeFindings] = {}

    def has_changed(self) -> bool:
        """Return whether a file or a setting that the last collection read has changed."""
        return self._machine.has_changed()

    def collect(self, requests: Mapping[str, GroupRequest], digest_key: bytes) -> dict[str, GroupResult]:
        """Return the facts of each group. Raise ``OSError`` if ``rpm`` fails."""
        machine = self._machine
        machine.begin_pass({path for request in requests.values() for path in request.requirements.managed_paths})
        host = socket.gethostname()
        identities = {*self._identities, host, host.partition(".")[0], machine.read_text("/etc/machine-id").strip()}
        packages = open_database(machine)
        examiner = Examiner(machine, packages, Digester(digest_key, tuple(sorted(identities - {"", "localhost"}))))
        self._findings = {
            name: findings
            for name, findings in self._findings.items()
            if name in requests and findings.requirements == requests[name].requirements
        }
        try:
            return {name: self._collect_group(name, request, examiner) for name, request in requests.items()}
        finally:
            packages.end_pass()

    def _collect_group(self, name: str, request: GroupRequest, examiner: Examiner) -> GroupResult:
        if not request.requirements.runs_programs:
            return GroupResult({}, {})
        discovery = Discovery(examiner, request.requirements)
        discovery.add_requirements()
        findings = self._findings.setdefault(name, _RuntimeFindings(request.requirements))
        if pids := processes.find_processes(self._machine, discovery.cgroups):
            findings.usage = processes.inspect_processes(self._machine, pids)
            if discovery.managed_configuration:
                findings.references = self._read_managed_configuration(discovery.managed_configuration)
        discovery.add_usage(findings.usage)
        discovery.add_references(findings.references)
        keys = list(dict.fromkeys([*discovery.keys, *request.keys]))[:MAX_FACTS]
        examined = {key: examiner.examine(key, is_running=bool(pids)) for key in keys}
        facts = {key: fact for key, fact in examined.items() if fact is not None}
        return GroupResult(facts, {key: is_required for key, is_required in discovery.keys.items() if key in facts})

    def _read_managed_configuration(self, paths: Collection[str]) -> References:
        """Return what replicated configuration mentions, such as certificates that lie outside of it.

        A child process reads the files, because whoever holds one open can hang or be killed when the group stops.
        """
        command = [
            *("timeout", "--signal=KILL", str(_READ_TIMEOUT_SECONDS)),
            *("grep", "--recursive", "--no-filename", "--no-messages", "--binary-files=without-match"),
            *("--devices=skip", "--max-count=2000", "--exclude=*~", "--exclude=*.dpkg-*", "--exclude=*.bak"),
            *("--exclude=*.rpmnew", "--exclude=*.rpmsave"),
            *("--invert-match", "--regexp=^[[:space:]]*\\([#;]\\|$\\)", "--"),
            *(self._machine.root + path for path in sorted(paths)),
        ]
        output, timeout = b"", 2 * _READ_TIMEOUT_SECONDS  # timeout(1) ends grep first, which keeps partial output.
        with contextlib.suppress(OSError):
            output = commands.run(
                command, timeout=timeout, check=False, environment=commands.MINIMAL_ENVIRONMENT
            ).stdout_bytes
        return References.of(significant_lines(output[:MAX_TEXT_BYTES].decode("latin-1")))
