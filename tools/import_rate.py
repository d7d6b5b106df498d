"""Measure how many configurations of another product import into manifests that apply.

Usage: python -m tools.import_rate [--include-inactive] [--verbose] PRODUCT FILE|DIR...

A manifest applies if it passes the API's validation without a cluster, and if each OCF agent that is installed here
accepts its parameters. Only the meta-data action of an agent is run. A file that lists no nodes gets two, and a
patroni.yml without a data directory gets one, as from a user. Nothing else is filled in.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from hasys.api.schema.manifest import load
from hasys.api.schema.offline_validation import check_offline
from hasys.features.migration.importing import keepalived, pacemaker, patroni, safekit, sources
from hasys.features.migration.importing.pacemaker import PacemakerImport
from hasys.features.migration.importing.pacemaker.installed_agents import find_pacemaker_commands, read_installed_agent
from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import iter_coded_messages
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode
from hasys.ocf.agents import agent_path, load_metadata
from hasys.ocf.parameters import check_parameters
from hasys.v1 import objects_pb2 as pb

OUTCOMES = {
    "complete": "applies with every resource, fence device and mandatory constraint",
    "partial": "applies without some resources or addresses, each with a reason",
    "refused": "is refused with a reason",
    "invalid": "is imported, but does not apply",
}


NODES = ["node-a", "node-b"]


@dataclass
class Measurement:
    outcome: str
    reasons: list[str]
    absent_agents: set[str] = field(default_factory=set)
    """The OCF agents that are not installed, and whose parameters could not be checked."""
    manifest: str = ""


def translate(product: str, path: Path, include_inactive: bool) -> ImportResult:
    """Translate a file. Raise ``Refused`` where ``hasys config import`` fails."""
    if product == "safekit" and sources.is_archive(path):
        return safekit.translate_module(sources.read_archive(path), safekit.ImportOptions(NODES))
    text = decode(str(path), path.read_bytes())
    if product == "safekit":
        return safekit.translate(text, safekit.ImportOptions(NODES))
    if product == "patroni":
        try:
            return patroni.translate(text, NODES)
        except Refused as error:
            if not _find_messages(error, "import_patroni.data_dir_required"):
                raise
        return patroni.translate(text, NODES, data_dir="/srv/postgresql")
    if product == "keepalived":
        result = keepalived.translate(text, NODES)
        if not keepalived.has_service(result):
            raise Refused("it has no virtual address that can be imported")
        result.check_equivalent()
        return result
    cluster = translate_pacemaker(text, include_inactive)
    if not cluster.has_groups:
        raise Refused("; ".join(item.describe() for item in cluster.losses) or "it has no resources")
    cluster.check_equivalent()
    return cluster


def _find_messages(error: Refused, code: str) -> list[Mapping[str, str]]:
    """Return the arguments of each message in the error that has the code."""
    return [item.arguments for item in iter_coded_messages(error.args[0]) if item.code == code]


def translate_pacemaker(text: str, include_inactive: bool) -> PacemakerImport:
    """Translate a file, with the nodes that a user would have to name."""
    run = partial(
        pacemaker.translate,
        text,
        include_inactive=include_inactive,
        read_agent=read_installed_agent,
        find_commands=find_pacemaker_commands,
    )
    try:
        return run()
    except Refused as error:
        asked = _find_messages(error, "pacemaker_import.nodes_needed")
        if not asked:
            raise
    known = asked[0]["names"].split(", ")
    return run([*filter(None, known), *NODES][:2])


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


def measure(product: str, path: Path, include_inactive: bool = False) -> Measurement:
    try:
        result = translate(product, path, include_inactive)
    except Refused as error:
        return Measurement("refused", [str(error)])
    manifest = result.render_manifest(path.name)
    objects = load([(path.name, manifest)]).objects
    found = Measurement("complete", [], manifest=manifest)
    faults = [str(fault) for fault in check_offline(objects).faults]
    if isinstance(result, PacemakerImport):
        faults += check_agents(objects, result, found.absent_agents)
        found.reasons = [item.describe() for item in result.losses]
        if result.losses:
            found.outcome = "partial"
    elif result.lacks_address:
        found.outcome, found.reasons = "partial", ["a virtual address is not imported"]
    return Measurement("invalid", faults) if faults else found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("product", choices=["keepalived", "pacemaker", "patroni", "safekit"])
    parser.add_argument("paths", nargs="+", type=Path, metavar="FILE|DIR")
    parser.add_argument("--include-inactive", action="store_true", help="also import stopped and unmanaged resources")
    parser.add_argument("--verbose", action="store_true", help="print every reason, not only the first")
    arguments = parser.parse_args()
    found = (file for path in arguments.paths for file in (sorted(path.iterdir()) if path.is_dir() else [path]))
    files = [file for file in found if not file.is_dir() and file.suffix != ".md"]
    counts: Counter[str] = Counter()
    unchecked = 0
    for file in files:
        measurement = measure(arguments.product, file, arguments.include_inactive)
        outcome, reasons, absent = measurement.outcome, measurement.reasons, measurement.absent_agents
        counts[outcome] += 1
        unchecked += bool(absent)
        print(f"{outcome:9}{file}" + (f" (not installed: {', '.join(sorted(absent))})" if absent else ""))
        for reason in reasons if arguments.verbose else reasons[:1]:
            print(f"{'':11}{reason}")
    for outcome, meaning in OUTCOMES.items():
        print(f"{counts[outcome]:4} {outcome}: {meaning}")
    whole = counts["complete"]
    for label, count in (("apply", whole + counts["partial"]), ("apply with no resource dropped", whole)):
        print(f"{count} of {len(files)} {label} ({count / max(1, len(files)):.0%})")
    print(f"{unchecked} of those that apply use an agent that is not installed, whose parameters were not checked")
    return 1 if counts["invalid"] else 0


if __name__ == "__main__":
    sys.exit(main())
