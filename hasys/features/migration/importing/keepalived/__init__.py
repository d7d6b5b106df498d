"""Import ``keepalived.conf``. VRRP instances become groups with their addresses, scripts and monitors."""

from collections.abc import Sequence
from pathlib import Path

from hasys.features.migration.importing.keepalived import preprocessor, standalone_load_balancer
from hasys.features.migration.importing.keepalived.groups import GroupTranslator, find_failover_units
from hasys.features.migration.importing.keepalived.includes import IncludeReader
from hasys.features.migration.importing.keepalived.parser import parse
from hasys.features.migration.importing.keepalived.result import (
    KeepalivedImport,
    find_essential_settings,
    find_script_lines,
)
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.keepalived.stop_script_detection import ScriptReader, null_script_reader
from hasys.features.migration.importing.keepalived.virtual_servers import VirtualServerTranslator
from hasys.features.migration.importing.result import Topic
from hasys.model.coded_messages import msg

__all__ = ["has_service", "translate"]

MAX_QUOTED_CHARS = 160
"""How much of an untranslated line is quoted in the report."""


def translate(
    text: str,
    nodes: Sequence[str],
    read_script: ScriptReader = null_script_reader,
    *,
    path: Path | None = None,
    default_user: str = "",
) -> KeepalivedImport:
    """Translate the ``keepalived.conf`` of the first node into manifests.

    Every line is either translated or reported as not translated. If ``path``, the location of the file, is given, the
    files that it includes are read from this machine. ``Refused`` is raised only if one of those cannot be read.
    ``default_user`` runs the scripts if the file names no user.
    """
    result = KeepalivedImport()
    names = [node.partition("=")[0] for node in nodes]
    includes = IncludeReader(path) if path else None
    preprocessed = preprocessor.preprocess(text, names[0], includes)
    entries, faults = parse(preprocessed.effective)
    settings = SettingTracker(entries)
    other_settings = {
        name: SettingTracker(parse(preprocessor.preprocess(text, name, includes).effective)[0])
        for name in names[1:]
        if preprocessed.has_conditions
    }
    groups = GroupTranslator(result, settings, other_settings, nodes, read_script, default_user)
    failover_units = find_failover_units(settings)
    for item in failover_units:
        groups.add_group(item, [unit.instances[0] for unit in failover_units])
    if settings.top_level_blocks("virtual_server") and not settings.top_level_blocks("vrrp_instance"):
        standalone_load_balancer.add_group(result, settings, nodes, groups.default_interface)
    if settings.top_level_blocks("virtual_server"):
        VirtualServerTranslator(result, settings, groups.script_user, read_script).translate()
    if includes and includes.files:
        result.record_behavior_difference(
            msg(
                "keepalived.included_files",
                "these included files were read too: {paths}",
                paths=", ".join(map(str, includes.files)),
            )
        )
    if result.objects:
        result.record_behavior_difference(
            msg(
                "keepalived.disable_first",
                "keepalived must not run alongside hasys; run 'systemctl disable --now keepalived' on every node first",
            ),
            topic=Topic.PREPARATION,
        )

    skipped = [
        (number, msg("importer.message_at_line", "line {line}: {message}", line=number, message=message))
        for number, message in faults
    ]
    untranslated = [
        *settings.untranslated(),
        *((line.number, line.text, reason) for line, reason in preprocessed.skipped),
    ]
    essential = {setting.line for setting in find_essential_settings(entries)}
    for number, _, reason in untranslated:
        if number in essential:
            result.block_untranslated(number, reason)
    for other in other_settings.values():
        for number, _ in find_script_lines(entries) ^ find_script_lines(other.entries):
            result.blockers[number] = msg(
                "keepalived.host_specific_script",
                "this line does not apply to every node; move what differs into a script that has the same path on "
                "every node",
            )
    if len(names) > 1 and any(obj["kind"] in ("Command", "Monitor") for obj in result.objects):
        result.record_behavior_difference(
            msg(
                "keepalived.compare_nodes",
                "EVERY node gets the scripts, arguments, checks and routes of this file; if another node's differ, "
                "such as in a peer's address, move that into a script. 'hasys protect --from keepalived --dry-run' "
                "compares the nodes",
            ),
            topic=Topic.PREPARATION,
        )
    used_by_others = {number for other in other_settings.values() for number in other.used_lines}
    untranslated += [
        (line.number, line.text, _host_specific_skip_reason(host, names))
        for line, host in preprocessed.for_other_hosts
        if line.number not in used_by_others
    ]
    skipped += [
        (
            number,
            msg(
                "keepalived.skipped_line",
                "line {line}: {text}: {reason}",
                line=number,
                text=" ".join(message.split())[:MAX_QUOTED_CHARS],
                reason=reason,
            ),
        )
        for number, message, reason in untranslated
    ]
    result.skipped = [text for _, text in sorted(skipped, key=lambda item: item[0])]
    return result


def has_service(result: KeepalivedImport) -> bool:
    """Return whether the result has an address, or else the commands of a file that has no address to lose."""
    kinds = {item["kind"] for item in result.objects}
    return "VirtualIP" in kinds or ("Command" in kinds and not result.lacks_address)


def _host_specific_skip_reason(host: str, names: Sequence[str]) -> str:
    if host in names:
        return msg("keepalived.host_specific", t"applies only to {host}, but a group is the same on every node")
    return msg(
        "keepalived.unknown_host",
        "applies to a host that keepalived calls {host}; if that is {node}, write @{node} instead",
        host=host,
        node=names[0],
    )
