"""Generate the reference pages that derive from tables in the code. ``--check`` fails if a page is stale."""

from __future__ import annotations

import sys
from pathlib import Path

from google.protobuf.descriptor import Descriptor, FieldDescriptor

from hasys.api.schema.field_rules import FieldInfo, exclusive_field_sets, fields_of, shorthand_of
from hasys.api.schema.kinds import KINDS
from hasys.api.schema.user_roles import Role
from hasys.api.server.editor_permissions import EDITABLE_FIELDS
from hasys.api.server.permissions import PERMISSION_TABLE as API_PERMISSIONS
from hasys.lease.group_hold_rules import EXTENSION_DESCRIPTIONS
from hasys.lease.group_hold_rules import RULES_BY_POLICY as RIGHTS
from hasys.model.event_catalog import CATALOG
from hasys.node.telemetry.metrics import ALL_METRICS as METRICS
from hasys.placement.role_table import ROLE_TABLE, AutomationPolicy, GroupSituation

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))  # makes the tools package importable in a script
from tools import decisions, limits  # noqa: E402
from tools.proto_comments import read_comments  # noqa: E402

PAGES_DIR = ROOT / "docs" / "reference"
PROTO_COMMENTS = read_comments()
GENERATED_NOTICE = "<!-- made by tools/reference.py: change the table in the code, then run it -->\n"


def render_placement() -> str:
    """Return the page with the role table."""
    lines = [
        "# Automatic placement",
        "",
        GENERATED_NOTICE,
        "This table shows what happens to a group, given the state of its node and its failover policy",
        "(`hasys/placement/role_table.py`). The first matching row applies.",
        "Operator commands are independent of this table. Neither Manual mode nor a pause blocks them.",
        "",
        "| situation | " + " | ".join(f"{policy}" for policy in AutomationPolicy) + " |",
        "|---|" + "---|" * len(AutomationPolicy),
    ]
    for situation in GroupSituation:
        outcomes = " | ".join(str(ROLE_TABLE[situation, policy]) for policy in AutomationPolicy)
        lines.append(f"| {situation} | {outcomes} |")
    return "\n".join(lines) + "\n"


def render_events() -> str:
    """Return the page with the catalog of event reasons."""
    lines = [
        "# Events",
        "",
        GENERATED_NOTICE,
        "Every event records its cause, its initiator (`actor`), the group's epoch and the node. Timestamps come from the",
        "leader's clock (`clock` names the leader). Other nodes report the age of an event instead of its time.",
        "A duration that began before the current leader was elected is measured from that election.",
        "A Normal event requires no action. A Warning reports a fault that hasys handled or that reduces redundancy.",
        "A Critical event requires an operator.",
        "",
        "| reason | severity | text | meaning | what to do | duration |",
        "|---|---|---|---|---|---|",
    ]
    lines += [
        f"| {r.name} | {r.severity} | `{r.template}` | {r.meaning} | {r.advice or r.no_advice} | {r.measures} |"
        for r in CATALOG.values()
    ]
    return "\n".join(lines) + "\n"


def render_rights() -> str:
    """Return the page with the table of lease rights."""
    lines = [
        "# Rights to run a group",
        "",
        GENERATED_NOTICE,
        "The guards and the leader apply these rules (`hasys/lease/group_hold_rules.py`). The policies are for [two nodes](../guides/two-nodes.md)",
        "without a witness. A cluster of three or more voters needs no policy.",
        "A *probe* is the response of a leader that has not yet received a keep-alive from every node.",
        "",
        "| policy | right | granted by | extended by | on expiry | on a probe | another node may run the group when |",
        "|---|---|---|---|---|---|---|",
    ]
    for policy, rules in RIGHTS.items():
        for right, rule in rules.items():
            extended = "; ".join(EXTENSION_DESCRIPTIONS[extension] for extension in rule.extended_by)
            cells = (rule.given_by, extended, rule.on_expiry.value, rule.on_probe.value, rule.freed_by.value)
            lines.append(f"| {policy or 'none (a majority)'} | {right.value} | " + " | ".join(cells) + " |")
    return "\n".join(lines) + "\n"


def render_access() -> str:
    """Return the page that lists which roles may make each API call.

    The text above the table exists only in the page, and is preserved.
    """
    roles = [role for role in Role if role > Role.NOBODY]
    lines = [
        (PAGES_DIR / "access.md").read_text().partition(GENERATED_NOTICE)[0] + GENERATED_NOTICE,
        "| call | applies to | " + " | ".join(map(str, roles)) + " | node certificate |",
        "|---|---|" + "---|" * (len(roles) + 1),
    ]
    for (call, subject), rule in API_PERMISSIONS.items():
        cells = [rule.scope.value if role >= rule.role else "-" for role in roles]
        lines.append(f"| `{call}` | {subject} | {' | '.join(cells)} | {rule.node.value} |")
    lines += [
        "",
        "## Fields that an editor may change",
        "",
        "An editor may change these fields of `spec`, including their nested fields, and may delete these objects.",
        "All other fields require an administrator.",
        "",
        "| kind | fields |",
        "|---|---|",
    ]
    lines += [
        f"| {kind} | {', '.join(f'`{field}`' for field in sorted(fields))} |"
        for kind, fields in EDITABLE_FIELDS.items()
    ]
    return "\n".join(lines) + "\n"


def render_metrics() -> str:
    """Return the page with the table of metrics."""
    lines = [
        "# Metrics",
        "",
        GENERATED_NOTICE,
        "`hasys telemetry` exports these metrics to Prometheus and over OTLP under the same names. See [Monitoring](../guides/monitoring.md).",
        "Every exporter reports the whole cluster. If you scrape several exporters, take the maximum over `instance`.",
        "Histograms have `_bucket`, `_sum` and `_count` in Prometheus.",
        "",
        "| metric | kind | labels | meaning |",
        "|---|---|---|---|",
    ]
    lines += [f"| {m.name} | {m.kind} | {', '.join(m.labels)} | {m.description} |" for m in METRICS]
    return "\n".join(lines) + "\n"


def render_manifests() -> str:
    """Return the page that lists the fields of every user-writable kind, from the schema."""
    lines = [
        "# Manifest fields",
        "",
        GENERATED_NOTICE,
        "This page is generated from the schema in `proto/hasys/v1/objects.proto`. Every object also has `apiVersion: hasys/v1`,",
        "`kind`, `metadata.name`, for resources `metadata.group`, and optional `metadata.labels`. Durations are written",
        "`500ms`, `1.5s`, `2m`, `1h`. With `metadata.resourceVersion` an object is written only if it still has that",
        "version. Unknown fields, wrong types, aliases and repeated keys are refused with the file, line and field.",
        "",
        "Every resource accepts `after`, which names the steps that must be running before it starts. With",
        "`onStartFailure: Continue`, the later steps start even if the resource fails, and the group is `Degraded`.",
        "",
    ]
    for kind in KINDS.values():
        if kind.user_writable:
            spec = kind.message.DESCRIPTOR.fields_by_name["spec"].message_type
            assert isinstance(spec, Descriptor), f"{kind.name} has no spec"
            description = PROTO_COMMENTS[kind.message.DESCRIPTOR.name].text
            lines += [f"## {kind.name}", "", *([description, ""] if description else [])]
            lines += ["| field | value | default | rule | meaning |", "|---|---|---|---|---|"]
            lines += [*_field_rows(spec, "spec"), ""]
            lines += [f"{text}\n" for text in _describe_unions(spec, "spec")]
    return "\n".join(lines).rstrip("\n") + "\n"


def _field_rows(message: Descriptor, path: str) -> list[str]:
    rows = []
    for field in fields_of(message):
        field_path = f"{path}.{field.json_name}" + ("[]" if field.repeated and not field.map else "")
        default = field.rule.default_value if field.rule.default_value != "{}" else ""
        meaning = PROTO_COMMENTS[message.name].fields.get(field.name, "").replace("|", "\\|")
        cells = (
            f"`{field_path}`",
            _describe_type(field),
            f"`{default}`" if default else "",
            _describe_rule(field),
            meaning,
        )
        rows.append(f"| {' | '.join(cells)} |")
        if field.message is not None and not shorthand_of(field.message)[0]:
            rows += _field_rows(field.message, field_path)
    return rows


def _describe_type(field: FieldInfo) -> str:
    if field.message is not None and shorthand_of(field.message)[0]:
        return "text, or a mapping from node to text"
    if field.duration:
        return "duration"
    if field.message is not None:
        return "mapping"
    if field.descriptor.enum_type is not None:
        return " or ".join(value.name for value in field.descriptor.enum_type.values)
    type_names = {FieldDescriptor.TYPE_STRING: "text", FieldDescriptor.TYPE_BOOL: "true or false"}
    return "mapping of text" if field.map else type_names.get(field.descriptor.type, "integer")


def _describe_rule(field: FieldInfo) -> str:
    rule, parts = field.rule, []
    if rule.required or rule.min_items:
        parts.append("required")
    if rule.immutable:
        parts.append("never changes")
    if rule.restarts:
        parts.append("a change restarts the resource")
    if field.check_format is not None:
        parts.append((field.check_format.__doc__ or "").rstrip("."))
    if field.check_key_format is not None:
        parts.append("keys: " + (field.check_key_format.__doc__ or "").rstrip("."))
    if rule.has_minimum or rule.has_maximum:
        parts.append(f"{rule.minimum} to {rule.maximum}")
    if rule.min_duration or rule.max_duration:
        parts.append(f"{rule.min_duration} to {rule.max_duration}")
    if rule.max_length:
        parts.append(f"at most {rule.max_length}")
    return "; ".join(parts)


def _describe_unions(message: Descriptor, path: str) -> list[str]:
    json_names = {field.name: field.json_name for field in fields_of(message)}
    return [
        f"{'Exactly' if required else 'At most'} one of "
        + ", ".join(f"`{path}.{json_names[name]}`" for name in names)
        + "."
        for names, required in exclusive_field_sets(message)
    ]


def render_levels() -> str:
    """Return the page of cluster levels, with a row appended for each kind whose level it does not list yet.

    The existing rows are preserved, because they also name releases and features that are not kinds.
    """
    page = (PAGES_DIR / "levels.md").read_text()
    kinds = sorted(KINDS.values(), key=lambda kind: kind.level)
    return page + "".join(
        f"| later | {kind.level} | kind {kind.name} |\n" for kind in kinds if f" | {kind.level} | " not in page
    )


def main() -> int:
    """Write every page or, with ``--check``, return 1 if any page is stale."""
    stale = []
    pages = {
        "placement.md": render_placement(),
        "decisions.md": decisions.render_page(GENERATED_NOTICE),
        "events.md": render_events(),
        "metrics.md": render_metrics(),
        "manifests.md": render_manifests(),
        "rights.md": render_rights(),
        "access.md": render_access(),
        "levels.md": render_levels(),
        "limits.md": limits.render_page(GENERATED_NOTICE),
    }
    for name, text in pages.items():
        page = PAGES_DIR / name
        if "--check" in sys.argv:
            if not page.exists() or page.read_text() != text:
                stale.append(name)
        else:
            PAGES_DIR.mkdir(parents=True, exist_ok=True)
            page.write_text(text)
    for name in stale:
        print(f"docs/reference/{name} is stale: run python tools/reference.py", file=sys.stderr)
    return 1 if stale else 0


if __name__ == "__main__":
    raise SystemExit(main())
