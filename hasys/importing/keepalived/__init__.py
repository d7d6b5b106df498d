"""Import ``keepalived.conf``. VRRP instances become groups with their addresses, scripts and monitors."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.importing.keepalived import preprocessor, standalone_load_balancer
from hasys.importing.keepalived.groups import GroupTranslator, find_failover_units
from hasys.importing.keepalived.parser import parse
from hasys.importing.keepalived.setting_tracker import SettingTracker
from hasys.importing.keepalived.stop_script_detection import ScriptReader, read_nothing
from hasys.importing.keepalived.virtual_servers import VirtualServerTranslator
from hasys.importing.result import ImportResult

__all__ = ["translate"]

MAX_QUOTED_CHARS = 160
"""How much of an untranslated line is quoted in the report."""


def translate(text: str, nodes: Sequence[str], read_script: ScriptReader = read_nothing) -> ImportResult:
    """Translate the ``keepalived.conf`` of the first node into manifests.

    Unrecognized input never raises. Every line is either translated or reported as not translated.
    """
    result = ImportResult()
    names = [node.partition("=")[0] for node in nodes]
    preprocessed = preprocessor.preprocess(text, names[0])
    entries, faults = parse(preprocessed.effective)
    settings = SettingTracker(entries)
    other_settings = {
        name: SettingTracker(parse(preprocessor.preprocess(text, name).effective)[0])
        for name in names[1:]
        if preprocessed.has_conditions
    }
    groups = GroupTranslator(result, settings, other_settings, nodes, read_script)
    failover_units = find_failover_units(settings)
    for item in failover_units:
        groups.add(item, [unit.instances[0] for unit in failover_units])
    if settings.blocks("virtual_server") and not settings.blocks("vrrp_instance"):
        standalone_load_balancer.add_group(result, settings, nodes, groups.default_interface)
    if settings.blocks("virtual_server"):
        VirtualServerTranslator(result, settings, groups.script_user, read_script).translate()
    if result.objects:
        result.note("keepalived must not run beside it: 'systemctl disable --now keepalived' on every node first")

    skipped = [(number, f"line {number}: {message}") for number, message in faults]
    untranslated = [
        *settings.untranslated(),
        *((line.number, line.text, reason) for line, reason in preprocessed.skipped),
    ]
    used_by_others = {number for other in other_settings.values() for number in other.used_lines}
    untranslated += [
        (line.number, line.text, _other_host_reason(host, names))
        for line, host in preprocessed.for_other_hosts
        if line.number not in used_by_others
    ]
    skipped += [
        (number, f"line {number}: {' '.join(message.split())[:MAX_QUOTED_CHARS]}: {reason}")
        for number, message, reason in untranslated
    ]
    result.skipped = [text for _, text in sorted(skipped, key=lambda item: item[0])]
    return result


def _other_host_reason(host: str, names: Sequence[str]) -> str:
    if host in names:
        return f"it is for {host} alone, and a group is the same on every node"
    return f"it is for a machine that keepalived calls {host}: write @{names[0]} there if {names[0]} is meant"
