"""Generate the reference pages that derive from tables in the code. ``--check`` fails if a page is stale."""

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
from hasys.model.terms import standard_path, standard_term
from hasys.node.telemetry.metrics import ALL_METRICS as METRICS
from hasys.placement.role_table import ROLE_TABLE, AutomationPolicy, GroupSituation

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))  # makes the tools package importable in a script
from tools import command_reference, decisions, limits, rpc_reference  # noqa: E402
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
        "This table shows what hasys does with a group in each situation. The first matching row applies. Choose the",
        "column by the group's [failover policy](../guides/change-settings.md): its failover mode is Auto or Manual,",
        "it has reached its failover limit, or an operator has paused it or put it in maintenance mode.",
        "",
        "The table does not apply to operator commands. They also work in Manual mode and during a pause.",
        "",
        "[Placement rules](../advanced/group-placement.md) restrict the nodes in every row, and that page lists the order in",
        "which the remaining nodes are preferred. For a paused group, the row about a placement rule applies last.",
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
        "`hasys events` lists the events of a cluster. This page describes each reason that an event can have.",
        "",
        "| severity | meaning |",
        "|---|---|",
        "| Normal | No action is required. |",
        "| Warning | hasys handled a fault, or redundancy is reduced. |",
        "| Critical | An operator must act. |",
        "",
        "Every event records its cause, its initiator (`actor`), the group's epoch and the node. All timestamps come",
        "from the leader's clock, so the clocks of other nodes do not affect them. The field `clock` names that leader.",
        "",
        "In the table, *text* is the message of the event, and *duration* says what its field `duration` measures.",
        "A duration that began before the current leader was elected is measured from that election.",
        "",
        "| reason | severity | text | meaning | what to do | duration |",
        "|---|---|---|---|---|---|",
    ]
    lines += [
        f"| {_with_api_name(standard_term(r.name), r.name)} | {r.severity} | `{r.template}` | {r.meaning} "
        f"| {r.advice or r.no_advice} | {r.measures} |"
        for r in CATALOG.values()
    ]
    return "\n".join(lines) + "\n"


def _with_api_name(term: str, name: str) -> str:
    """Return a standard term with its name in JSON, if that differs. The plugins in web/plugins read both."""
    return term if term == name else f"{term} (JSON: {name})"


def render_rights() -> str:
    """Return the page with the table of lease rights."""
    lines = [
        "# Rights to run a group",
        "",
        GENERATED_NOTICE,
        "A node may run a group only while it holds a *right* to it. This page lists how each right begins and ends.",
        "You need it only to analyze a failure in detail. The guards and the leader apply exactly these rules.",
        "",
        "| right | meaning |",
        "|---|---|",
        "| grant | The normal right, which the leader renews with the node's lease |",
        "| override | A [quorum override](../guides/service-down.md) that an operator has confirmed |",
        "| token | The ownership token, with which the last Active of two nodes continues without quorum |",
        "| takeover | The right that one of two nodes takes when the other is unreachable |",
        "",
        "The policies apply to [two nodes](../guides/two-servers.md) without a witness. A cluster with three or more",
        "voting members has no policy. A *probe* is the response of a leader that has not yet received a keep-alive from",
        "every node. The [glossary](../concepts/glossary.md) defines the other terms.",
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
        f"| {kind} | {', '.join(sorted(map(_format_spec_field, fields)))} |" for kind, fields in EDITABLE_FIELDS.items()
    ]
    return "\n".join(lines) + "\n"


def _format_spec_field(field: str) -> str:
    return f"`{standard_path(f'spec.{field}').removeprefix('spec.')}`"


def render_metrics() -> str:
    """Return the page with the table of metrics."""
    lines = [
        "# Metrics",
        "",
        GENERATED_NOTICE,
        "hasys exports these metrics to Prometheus and over OTLP under the same names. To enable the export, see",
        "[Monitoring](../advanced/monitoring.md).",
        "",
        "Every exporter reports the whole cluster. If you scrape several exporters, take the maximum over `instance`.",
        "A member without a majority omits the nodes and groups that it cannot observe.",
        "In Prometheus, a histogram appears as three series with the suffixes `_bucket`, `_sum` and `_count`.",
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
        "This page lists the `spec` fields of each kind. For an introduction, see the",
        "[guide to manifests](../guides/own-program.md). Every object also has these fields:",
        "",
        "| field | meaning |",
        "|---|---|",
        "| `apiVersion` | Always `hasys/v1` |",
        "| `kind` | One of the kinds below |",
        "| `metadata.name` | The name of the object |",
        "| `metadata.group` | For a resource or a monitor, the group to which it belongs |",
        "| `metadata.labels` | Optional labels |",
        "| `metadata.resourceVersion` | Optional. The object is written only if it still has this version. |",
        "",
        "Every resource accepts `after`, which names the resources that must be running before it starts. If a resource",
        "with `onStartFailure: Continue` fails to start, the later ones start anyway, and the group is `Degraded`.",
        "",
        "In the tables, `[]` marks a list. The rule *at most* limits the number of items in a list or mapping, or the",
        "length of a text. Write durations as `500ms`, `1.5s`, `2m` or `1h`. hasys refuses unknown fields, wrong types,",
        "YAML aliases and repeated keys. The error message names the file, the line and the field.",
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
            _with_api_name(f"`{standard_path(field_path)}`", f"`{field_path}`"),
            _describe_type(field),
            f"`{standard_term(default)}`" if default else "",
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
        return " or ".join(standard_term(value.name) for value in field.descriptor.enum_type.values)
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
    spellings = {field.name: field.standard_name for field in fields_of(message)}
    return [
        f"{'Exactly' if required else 'At most'} one of "
        + ", ".join(f"`{path}.{spellings[name]}`" for name in names)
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
        f"| unreleased | {kind.level} | kind {kind.name} |\n" for kind in kinds if f" | {kind.level} | " not in page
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
        "commands.md": command_reference.render_page(GENERATED_NOTICE),
        "rpcs.md": rpc_reference.render_page(GENERATED_NOTICE),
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
