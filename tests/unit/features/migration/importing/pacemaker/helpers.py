"""Translate short configurations, and inspect the result."""

from typing import Any

from hasys.api.schema.manifest import load
from hasys.api.schema.offline_validation import check_offline
from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import PacemakerImport, Severity
from hasys.model.coded_messages import iter_coded_messages


def faults(result: PacemakerImport) -> list[str]:
    """Return what ``hasys apply --dry-run`` would refuse without a cluster."""
    objects = load([("made", result.render_manifest("x"))]).objects if result.objects else []
    return [str(fault) for fault in check_offline(objects).faults]


def crm(text: str, dummies: str = "", **options: Any) -> PacemakerImport:
    """Translate crm statements for three nodes, with a Dummy primitive for each word of ``dummies``.

    The lines of ``text`` keep their numbers. The result must be valid.
    """
    primitives = "".join(f"primitive {name} Dummy\n" for name in dummies.split())
    result = pacemaker.translate(f"{text}\n{primitives}node n1\nnode n2\nnode n3\n", **options)
    assert faults(result) == []
    return result


def cib(resources: str, constraints: str = "", status: str = "", rest: str = "") -> str:
    nodes = "".join(f'<node id="{number}" uname="n{number}"/>' for number in (1, 2, 3))
    return (
        f"<cib><configuration><crm_config/><nodes>{nodes}</nodes>\n<resources>{resources}</resources>\n"
        f"<constraints>{constraints}</constraints>{rest}</configuration>\n<status>{status}</status></cib>"
    )


def codes(texts: list[str]) -> set[str]:
    """Return the codes of the importer's messages in the texts, without their prefix."""
    found = (message.code for text in texts for message in iter_coded_messages(text))
    return {code.removeprefix("pacemaker_import.") for code in found if code.startswith("pacemaker_import.")}


def omitted(result: PacemakerImport, *severities: Severity) -> dict[str, str]:
    """Return the code of the reason for each subject. The default is the losses."""
    items = [item for item in result.omissions if item.severity in severities] if severities else result.losses
    return {item.subject: min(codes([item.reason]), default="") for item in items}


def groups(result: PacemakerImport) -> dict[str, set[str]]:
    """Return the ids of the primitives in each group."""
    found: dict[str, set[str]] = {}
    for primitive, target in result.resources.items():
        if target.kind not in ("Monitor", "Fencing"):
            found.setdefault(target.group, set()).add(primitive)
    return found
