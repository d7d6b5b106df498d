"""Measure how many Pacemaker configurations import into manifests that apply.

Usage: python -m tools.pacemaker_import_rate [--include-inactive] [--verbose] FILE|DIR...

A manifest applies if it passes the API's validation without a cluster, and if each OCF agent that is installed here
accepts its parameters. Only the meta-data action of an agent is run. A file that lists no nodes gets two.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from hasys.api.schema.manifest import load
from hasys.api.schema.offline_validation import check_offline
from hasys.importing import pacemaker
from hasys.importing.pacemaker import PacemakerImport, Severity
from hasys.model.coded_messages import iter_coded_messages
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode
from hasys.ocf.agents import agent_path, load_metadata
from hasys.ocf.parameters import check_parameters
from hasys.v1 import objects_pb2 as pb

OUTCOMES = {
    "complete": "applies with every resource, fence device and mandatory constraint",
    "weakened": "applies with every resource, but without a fence device or a mandatory constraint",
    "partial": "applies without some resources, each with a reason",
    "refused": "is refused with a reason",
    "invalid": "is imported, but does not apply",
}


def translate(text: str, include_inactive: bool) -> PacemakerImport:
    """Translate a file, with the nodes that a user would have to name."""
    run = partial(
        pacemaker.translate, text, include_inactive=include_inactive, read_agent=pacemaker.read_installed_agent
    )
    try:
        return run()
    except Refused as error:
        asked = [item for item in iter_coded_messages(error.args[0]) if item.code == "pacemaker_import.nodes_needed"]
        if not asked:
            raise
    known = asked[0].arguments["names"].split(", ")
    return run([*filter(None, known), "node-a", "node-b"][:2])


def check_agents(objects: list[pb.Object], result: PacemakerImport, absent: set[str]) -> Iterator[str]:
    """Yield what the installed agents reject, and add the agents that are not installed to ``absent``."""
    for resource in (obj.ocf_resource for obj in objects if obj.HasField("ocf_resource")):
        spec = resource.spec
        if not agent_path(spec.agent).is_file():
            absent.add(spec.agent)
            continue
        metadata = load_metadata(spec.agent)
        for problem in check_parameters(metadata, spec.parameters, result.secrets.get(spec.secret_file, ())):
            yield f"{spec.instance}: {problem.message}"
        if spec.promotable and not metadata.is_promotable:
            yield f"{spec.instance}: the agent cannot promote"


def measure(path: Path, include_inactive: bool = False) -> tuple[str, list[str], set[str]]:
    """Return the outcome for a file, the reasons for it, and the agents that could not be checked."""
    absent: set[str] = set()
    try:
        result = translate(decode(str(path), path.read_bytes()), include_inactive)
    except Refused as error:
        return "refused", [str(error)], absent
    reasons = [item.describe() for item in result.losses]
    if not result.has_groups:
        return "refused", reasons or ["it has no resources"], absent
    objects = load([(path.name, result.render_manifest(path.name))]).objects
    if faults := [*map(str, check_offline(objects).faults), *check_agents(objects, result, absent)]:
        return "invalid", faults, absent
    severities = {item.severity for item in result.losses}
    is_partial = severities & {Severity.RESOURCE, Severity.STOPPED}
    return "partial" if is_partial else "weakened" if severities else "complete", reasons, absent


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("paths", nargs="+", type=Path, metavar="FILE|DIR")
    parser.add_argument("--include-inactive", action="store_true", help="also import stopped and unmanaged resources")
    parser.add_argument("--verbose", action="store_true", help="print every reason, not only the first")
    arguments = parser.parse_args()
    found = (file for path in arguments.paths for file in (sorted(path.iterdir()) if path.is_dir() else [path]))
    files = [file for file in found if not file.is_dir() and file.suffix != ".md"]
    counts: Counter[str] = Counter()
    unchecked = 0
    for file in files:
        outcome, reasons, absent = measure(file, arguments.include_inactive)
        counts[outcome] += 1
        unchecked += bool(absent) and outcome != "invalid"
        print(f"{outcome:9}{file}" + (f" (not installed: {', '.join(sorted(absent))})" if absent else ""))
        for reason in reasons if arguments.verbose else reasons[:1]:
            print(f"{'':11}{reason}")
    for outcome, meaning in OUTCOMES.items():
        print(f"{counts[outcome]:4} {outcome}: {meaning}")
    whole = counts["complete"] + counts["weakened"]
    for label, count in (("apply", whole + counts["partial"]), ("apply with no resource dropped", whole)):
        print(f"{count} of {len(files)} {label} ({count / max(1, len(files)):.0%})")
    print(f"{unchecked} of those that apply use an agent that is not installed, whose parameters were not checked")
    return 1 if counts["invalid"] else 0


if __name__ == "__main__":
    sys.exit(main())
