"""Collect the facts of all groups on this node."""

import contextlib
import itertools
import socket
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from hasys.comparison import containers, processes
from hasys.comparison.config_text import Digester, significant_lines
from hasys.comparison.coverage import Coverage, GroupState
from hasys.comparison.discovery import Discovery
from hasys.comparison.examination import Examiner, Fact, References
from hasys.comparison.group_records import RECORDS_FILE, GroupRecords
from hasys.comparison.job_facts import JobFacts
from hasys.comparison.machine import MAX_TEXT_BYTES, Machine
from hasys.comparison.packages import open_database
from hasys.comparison.requirements import Requirements
from hasys.comparison.software.digests import CACHE_DIRECTORY, SoftwareDigests
from hasys.comparison.software.listing import is_in_library
from hasys.comparison.write_watch import UNKNOWN_WRITER, WriteWatch
from hasys.model.coded_messages import msg
from hasys.model.difference_rules import SOFTWARE_KEY
from hasys.model.value_class import value_class
from hasys.util import commands

MAX_FACTS = 3000
"""The number of keys that are examined for one group, including those from other nodes."""
_READ_TIMEOUT_SECONDS = 5
_MAX_NAMED_FILES = 3


@value_class
class GroupRequest:
    """The inputs of the collection for one group."""

    requirements: Requirements
    keys: tuple[str, ...] = ()
    """The keys that any node has discovered."""
    state: GroupState | None = None
    """If set, the collection also looks for data, users and services outside the group."""
    reads_replicas: bool = False
    """Whether replicated configuration is read even if the group runs elsewhere."""
    finds_releases: bool = False
    """Whether the releases of programs are discovered even without ``state``."""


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
    service_users: set[str] = field(default_factory=set)


class Collector:
    """Discovers and examines the dependencies of groups. Only one thread may use it at a time."""

    def __init__(
        self,
        machine: Machine,
        identities: Collection[str],
        data_dir: Path | None = None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        """``identities`` are this node's name and addresses, which may appear in otherwise identical files.

        The findings that must survive a restart are kept in ``data_dir``.
        """
        self._machine = machine
        self._identities = identities
        self._findings: dict[str, _RuntimeFindings] = {}
        self._clock = clock
        self._own_paths = (str(data_dir),) if data_dir else ()
        self._records = GroupRecords(data_dir / RECORDS_FILE if data_dir else None)
        self._digest_cache = data_dir / CACHE_DIRECTORY if data_dir else None
        self._digests: SoftwareDigests | None = None
        self._sweeps_requested_at = 0.0
        self._coverages: dict[str, Coverage] = {}
        """The coverage of each group by its UID."""
        self._watch = WriteWatch(machine.root)
        self._configurations: list[tuple[Collection[str], int]] = []
        """The paths of each running group's replicated configuration, and the hash of its text."""
        self._checks = itertools.count()

    def close(self) -> None:
        """Stop watching writes until the next collection."""
        self._watch.close()

    def request_sweeps(self) -> None:
        """Have the next collections check each file of unpackaged software, even if no directory has changed."""
        self._sweeps_requested_at = self._clock()

    def is_unfinished(self) -> bool:
        """Return whether the last collection has left the reading of some software to the next one."""
        return self._digests is not None and self._digests.is_unfinished

    def has_changed(self) -> bool:
        """Return whether a file or a setting that the last collection read has changed, or new data was found."""
        if self.is_unfinished():
            return True
        return self._receive_writes() or self._machine.has_changed() or self._has_configuration_changed()

    def describe_omissions(self) -> str:
        """Return which text the last collection has left out, or ""."""
        if not self._machine.truncated:
            return ""
        return msg(
            "comparison.truncated",
            "only the first {limit} MiB of {names} were searched for jobs and dependencies",
            limit=MAX_TEXT_BYTES >> 20,
            names=", ".join(sorted(self._machine.truncated)[:_MAX_NAMED_FILES]),
        )

    def _has_configuration_changed(self) -> bool:
        """Reading replicated configuration takes a process, so the groups take turns, one in every second check."""
        turn, is_skipped = divmod(next(self._checks), 2)
        if is_skipped or not self._configurations:
            return False
        paths, digest = self._configurations[turn % len(self._configurations)]
        return hash(self._read_managed_configuration(paths)) != digest

    def _receive_writes(self) -> bool:
        files, has_lost = self._watch.take()
        unknown, has_findings = files.get(UNKNOWN_WRITER, {}), False
        for uid, coverage in self._coverages.items():
            has_findings |= coverage.receive_writes(files.get(uid, {}), unknown, has_lost, self._clock())
        return has_findings

    def collect(self, requests: Mapping[str, GroupRequest], digest_key: bytes) -> dict[str, GroupResult]:
        """Return the facts of each group. Raise ``OSError`` if ``rpm`` fails."""
        machine, self._configurations = self._machine, []
        machine.begin_pass({path for request in requests.values() for path in request.requirements.managed_paths})
        host = socket.gethostname()
        identities = {*self._identities, host, host.partition(".")[0], machine.read_text("/etc/machine-id").strip()}
        packages = open_database(machine)
        digester = Digester(digest_key, tuple(sorted(identities - {"", "localhost"})))
        states = {request.state.uid: request.state for request in requests.values() if request.state}
        examiner = Examiner(machine, packages, digester, reports_validity=bool(states))
        self._coverages = {
            uid: self._coverages.get(uid) or Coverage(machine, self._records.get(uid), state, self._own_paths)
            for uid, state in states.items()
        }
        self._receive_writes()
        for uid, coverage in self._coverages.items():
            coverage.begin_pass(states[uid])
        self._findings = {
            name: findings
            for name, findings in self._findings.items()
            if name in requests and findings.requirements == requests[name].requirements
        }
        if self._digest_cache:
            self._digests = SoftwareDigests(
                self._digest_cache, self._clock, digester.identities, self._sweeps_requested_at
            )
        try:
            results = {name: self._collect_group(name, request, examiner) for name, request in requests.items()}
            if self._digests is not None:
                self._digests.remove_unused()
            return results
        finally:
            packages.end_pass()
            self._records.save(states)
            watched = {uid: coverage.cgroups for uid, coverage in self._coverages.items() if coverage.cgroups}
            self._watch.watch(watched, machine.managed_paths)

    def _collect_group(self, name: str, request: GroupRequest, examiner: Examiner) -> GroupResult:
        if not request.requirements.runs_programs:
            return GroupResult({}, {})
        discovery = Discovery(examiner, request.requirements)
        discovery.add_requirements()
        findings = self._findings.setdefault(name, _RuntimeFindings(request.requirements))
        if pids := processes.find_processes(self._machine, discovery.cgroups):
            findings.usage = processes.inspect_processes(self._machine, pids)
        if discovery.managed_configuration and (pids or request.reads_replicas):
            text = self._read_managed_configuration(discovery.managed_configuration)
            self._configurations.append((tuple(discovery.managed_configuration), hash(text)))
            findings.references = References.of(significant_lines(text))
        if request.state and request.keys:
            self._records.get(request.state.uid).keys = request.keys
        discovery.add_usage(findings.usage)
        discovery.add_references(findings.references)
        discovery.add_built_in_files(findings.usage, is_running=bool(pids))
        coverage = self._coverages[request.state.uid] if request.state else None
        if coverage is not None:
            discovery.note_named_places(findings.references)
            coverage.discover(discovery, request.requirements, pids, self._clock())
        local_paths = request.state.local_paths if request.state else ()
        if (request.state or request.finds_releases) and request.requirements.keeps_data:
            discovery.add_releases(local_paths)
        defects = self._add_projects(discovery, request)
        jobs = None
        if request.state or request.requirements.jobs or request.requirements.has_jobs:
            jobs = JobFacts(name, request.requirements, examiner)
            jobs.add_own_jobs(discovery)
            if request.state:
                jobs.add_unprotected_jobs(discovery, findings.service_users)
        keys = list(dict.fromkeys([*discovery.keys, *request.keys]))[:MAX_FACTS]
        examined = {key: examiner.examine(key, is_running=bool(pids)) for key in keys}
        if software := [key for key in keys if key.startswith(SOFTWARE_KEY)]:
            # A file with a key of its own is compared only there, where the user may have accepted its difference.
            named = (key.partition(":")[2] for key in keys if key.startswith(("file:", "program:", "library:")))
            compared = {path for name in named if not is_in_library(path := self._machine.locate(name).path)}
            for key in software:
                path = key.removeprefix(SOFTWARE_KEY)
                examined[key] = examiner.examine_software(path, self._digests, local_paths, compared)
        if coverage is not None:
            examined |= {key: fact for key in keys if (fact := coverage.examine(key, examiner)) is not None}
        if jobs is not None and request.state:
            examined |= {key: fact for key in keys if (fact := jobs.examine(key, request.state.node)) is not None}
        facts = {key: fact for key, fact in (examined | defects).items() if fact is not None}
        return GroupResult(facts, {key: is_required for key, is_required in discovery.keys.items() if key in facts})

    def _add_projects(self, discovery: Discovery, request: GroupRequest) -> dict[str, Fact]:
        """Add the keys of the Compose projects that run here, and return the facts that only this node has."""
        defects: dict[str, Fact] = {}
        for report in containers.read_reports(self._machine, request.requirements.units):
            discovery.add_references(References(paths=report.read_paths))
            if state := request.state:
                covered = (*request.requirements.managed_paths, *state.local_paths)
                found = containers.describe_defects(report, covered, state.node)
                defects |= {key: Fact(attributes) for key, attributes in found.items() if key.isprintable()}
            settings = (f"docker:{name}" for name in containers.DOCKER_SETTINGS)
            discovery.keys |= dict.fromkeys((*(f"image:{name}" for name in report.images), *settings, *defects), True)
        return defects

    def _read_managed_configuration(self, paths: Collection[str]) -> str:
        """Return the text of replicated configuration, which can mention data and certificates outside the group.

        A child process reads the files, because whoever holds one open can hang or be killed when the group stops.
        """
        command = [
            *("timeout", "--signal=KILL", str(_READ_TIMEOUT_SECONDS)),
            *("find", "-H", *(self._machine.root + path for path in sorted(paths))),
            # A site or a module counts only through the link that enables it.
            *("(", "-name", "*-available", "-o", "-name", ".hasys", ")", "-prune", "-o", "-xtype", "f", "-exec"),
            *("grep", "--no-filename", "--no-messages", "--binary-files=without-match"),
            *("--devices=skip", "--max-count=2000", "--exclude=*~", "--exclude=*.dpkg-*", "--exclude=*.bak"),
            *("--exclude=*.rpmnew", "--exclude=*.rpmsave"),
            *("--invert-match", "--regexp=^[[:space:]]*\\([#;]\\|$\\)", "--", "{}", "+"),
        ]
        output, timeout = b"", 2 * _READ_TIMEOUT_SECONDS  # timeout(1) ends grep first, which keeps partial output.
        with contextlib.suppress(OSError):
            output = commands.run(
                command, timeout=timeout, check=False, environment=commands.MINIMAL_ENVIRONMENT
            ).stdout_bytes
        return output[:MAX_TEXT_BYTES].decode("latin-1")
