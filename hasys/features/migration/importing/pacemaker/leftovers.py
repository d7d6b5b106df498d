"""Report the properties, defaults and attributes that no manifest reflects."""

from hasys.features.migration.importing.pacemaker.model import Configuration, Settings
from hasys.features.migration.importing.pacemaker.reader import no_equivalent
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity
from hasys.features.migration.importing.pacemaker.resources import depends_on_rule
from hasys.features.migration.importing.pacemaker.values import parse_boolean, parse_seconds
from hasys.features.migration.importing.result import Topic
from hasys.model.coded_messages import msg

_INTERNAL = frozenset(
    {"dc-version", "cluster-infrastructure", "cluster-name", "last-lrm-refresh", "expected-quorum-votes",
     "cluster-recheck-interval", "dc-deadtime", "cluster-delay", "election-timeout", "crmd-transition-delay",
     "transition-delay", "batch-limit", "pe-warn-series-max", "pe-input-series-max", "pe-error-series-max",
     "crmd-integration-timeout", "crmd-finalization-timeout", "shutdown-escalation", "stop-orphan-resources",
     "stop-orphan-actions", "remove-after-stop", "concurrent-fencing", "cluster-ipc-limit", "record-pending",
     "load-threshold", "description", "interleave", "migration-threshold", "timeout",
     "resource-stickiness", "default-resource-stickiness", "default-action-timeout", "target-role", "is-managed",
     "clone-max", "clone-node-max", "globally-unique"}
)  # fmt: skip
"""The settings that concern only Pacemaker's own operation, or that are left over only if nothing uses them."""
_DEFAULTS = {
    "have-watchdog": "false", "start-failure-is-fatal": "true", "startup-fencing": "true", "enable-acl": "false",
    "placement-strategy": "default", "node-health-strategy": "none", "stonith-watchdog-timeout": "0",
    "allow-migrate": "false", "multiple-active": "stop_start", "ordered": "false", "maintenance": "false",
    "standby": "false", "maintenance-mode": "false", "failure-timeout": "0", "notify": "false",
    "priority": "0",
}  # fmt: skip
"""Pacemaker's default of each setting for which hasys behaves like that default."""
_DECISIVE = ("clone-min", "maintenance", "node-health-strategy", "shutdown-lock", "start-delay")
"""The settings that decide what runs where, unless they are off."""


def report_leftovers(config: Configuration, result: PacemakerImport) -> None:
    """Report every setting that has not been used, except those of resources that are not imported."""
    _note_defaults(config, result)
    _report(config.properties, "property", result)
    _report(config.resource_defaults, "rsc_defaults", result)
    _report(config.operation_defaults, "op_defaults", result)
    for node in config.nodes:
        _report(node.attributes, f"node {node.name}", result, is_label=True)
    for resource in config.resources.values():
        if any(leaf.id in result.resources for leaf in resource.leaves()):
            _report(resource.meta, resource.id, result)


def _note_defaults(config: Configuration, result: PacemakerImport) -> None:
    setting = config.properties.use("no-quorum-policy")
    if not result.objects:
        return
    if len(config.nodes) == 2 or (setting and setting.value.lower() != "stop"):
        result.record_behavior_difference(
            msg(
                "pacemaker_import.quorum",
                "hasys stops the groups without a majority, whatever no-quorum-policy says; two nodes need a witness "
                "or a two-node policy (see 'hasys help two-servers')",
            ),
            setting.line if setting else 0,
            topic=Topic.QUORUM,
        )
    result.record_behavior_difference(
        msg(
            "pacemaker_import.recovery",
            "hasys restarts only the resource that failed, not those after it, and forgets failures by itself",
        )
    )
    if any(item["kind"] == "OcfResource" for item in result.objects):
        result.record_behavior_difference(
            msg(
                "pacemaker_import.second_instance",
                "hasys reports an OCF resource that also runs on a Standby, but does not stop it; keep the services "
                "from starting at boot",
            )
        )
    result.record_behavior_difference(
        msg(
            "pacemaker_import.stop_first",
            "Pacemaker must not manage these resources alongside hasys; stop it first, or use 'hasys protect --from "
            "pacemaker'",
        ),
        topic=Topic.PREPARATION,
    )


def _report(settings: Settings, owner: str, result: PacemakerImport, *, is_label: bool = False) -> None:
    for line in settings.conditional_lines:
        result.omit(line, owner, depends_on_rule(), Severity.CONSTRAINT)
    for name, setting in settings.unused():
        value = setting.value.lower()
        value = "false" if value in ("off", "no") else "true" if value in ("on", "yes") else value
        reason, severity = no_equivalent(), Severity.SETTING
        if name in ("standby", "maintenance", "maintenance-mode") and parse_boolean(value, False):
            reason = msg(
                "pacemaker_import.state",
                "is a state, not a field; use 'hasys maintenance on --evacuate' or 'hasys maintenance'",
            )
        elif name == "failure-timeout":
            reason = msg(
                "pacemaker_import.failure_timeout", "hasys retries a node ten minutes after the group failed there"
            )
        elif name in _INTERNAL or _DEFAULTS.get(name) == value or is_label:
            reason, severity = msg("pacemaker_import.not_needed", "is not needed in hasys"), Severity.HARMLESS
        if name in _DECISIVE and parse_boolean(value, True) and value not in ("", "none") and parse_seconds(value) != 0:
            severity = Severity.CONSTRAINT
        result.omit(setting.line, f"{owner} {name}", reason, severity)
