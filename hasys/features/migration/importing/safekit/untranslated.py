"""Report the elements and attributes of a ``userconfig.xml`` that were not translated, each with the reason."""

from hasys.features.migration.importing.result import ImportResult
from hasys.features.migration.importing.safekit.document import Element
from hasys.model.coded_messages import msg

_HEARTBEAT = msg(
    "import_safekit.heartbeat", "networks and failure detection are set for the whole cluster, with 'hasys init'"
)
_REASON_BY_TAG = {
    "heart": _HEARTBEAT,
    "farm": _HEARTBEAT,
    "flow": msg("import_safekit.flow", "replication uses the networks of the cluster"),
    "vhost": msg("import_safekit.vhost", "hasys does not change the host name; set the name in the application"),
    "tocheck": msg("import_safekit.tocheck", "hasys does not check that this path exists before it replicates"),
    "splitbrain": msg(
        "import_safekit.splitbrain", "hasys prevents a split brain with a witness, or with a policy for two nodes"
    ),
    "custom": msg(
        "import_safekit.custom",
        "this checker runs as a daemon and reports through 'safekit set'; rewrite it to check once and exit, and use "
        "it in a script Monitor",
    ),
    "intf": msg(
        "import_safekit.intf",
        "the interfaces of the virtual IPs are monitored automatically; name any other in a network Monitor",
    ),
}
_BOOT = msg("import_safekit.boot", "the group starts when it is applied, and after a boot unless it was stopped")
_LOSS = msg("import_safekit.lagging", "replication is synchronous, and only a replica that is in sync takes over")
_REASON_BY_ATTRIBUTE = {
    "boot": _BOOT,
    "boot_delay": _BOOT,
    "defaultprim": msg(
        "import_safekit.defaultprim", "the group stays on its node; see spec.failover.failback and the priorities"
    ),
    "loop_interval": msg(
        "import_safekit.loop_interval", "hasys resets the count of restarts when the service has been healthy a while"
    ),
    "automatic_reboot": msg(
        "import_safekit.reboot", "set spec.failover.rebootFailedNode, and run 'hasys config set cluster reboot=true'"
    ),
    "async": msg("import_safekit.async", "hasys writes through to every replica; see spec.writeMode"),
    "syncdelta": _LOSS,
    "syncat": _LOSS,
    "forcestoptimeout": msg("import_safekit.force", "hasys kills the remaining processes instead of a forced stop"),
}


def locate(element: Element, *attributes: str) -> str:
    """Return the line and the tag of an element, with the names of some attributes. Values could be passwords."""
    return msg("importer.text_at_line", "line {line}: {text}", line=element.line, text=_tag(element, *attributes))


def _tag(element: Element, *attributes: str) -> str:
    return f"<{' '.join((element.tag, *attributes))}>"


def report_remaining(result: ImportResult, element: Element) -> None:
    """Report what has not been translated of an element and its children."""
    other = msg("import_safekit.no_equivalent", "hasys has no such setting, or does not accept the value")
    if element.skip_reason or not element.is_used:
        result.record_untranslated(locate(element), element.skip_reason or _REASON_BY_TAG.get(element.tag, other))
        return
    names_by_reason: dict[str, list[str]] = {}
    for name in element.attributes:
        names_by_reason.setdefault(_REASON_BY_ATTRIBUTE.get(name, other), []).append(name)
    for reason, names in names_by_reason.items():
        result.record_untranslated(locate(element, *names), reason)
    if element.text.strip():
        result.record_untranslated(locate(element), msg("import_safekit.stray_text", "contains unexpected text"))
    for child in element.children:
        report_remaining(result, child)
