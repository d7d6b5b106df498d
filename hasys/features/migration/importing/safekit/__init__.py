"""Import a module of SafeKit: its ``userconfig.xml``, and the scripts in its ``bin`` directory if they are available.

A module becomes a group. Its directories and addresses start first, as in SafeKit, and then its services.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from hasys.features.migration.importing.result import ImportResult, parse_nodes, to_dns_label
from hasys.features.migration.importing.safekit import document
from hasys.features.migration.importing.safekit.addresses import add_addresses, find_address_macros
from hasys.features.migration.importing.safekit.directories import add_directories
from hasys.features.migration.importing.safekit.document import Element
from hasys.features.migration.importing.safekit.monitors import MonitorTranslator
from hasys.features.migration.importing.safekit.scripts import ScriptContext, add_services
from hasys.features.migration.importing.safekit.untranslated import report_remaining
from hasys.features.migration.importing.sources import Files, find_file
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

CONFIG_FILE = "userconfig.xml"
_WINDOWS_VALUE = re.compile(r"^[A-Za-z]:\\|\.(exe|cmd|bat|ps1|vbs)$", re.IGNORECASE)
_STOP_MARGIN_SECONDS, _MAX_STOP_SECONDS = 30, 3600


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The information that a module does not contain."""

    nodes: Sequence[str]
    module: str = "module"
    """The name of the module in SafeKit."""
    group: str = ""
    primary: str = ""
    """The node whose files are used."""
    addresses: Sequence[str] = ()
    """Virtual IPs with their prefix lengths."""
    macros: Mapping[str, str] = field(default_factory=dict)
    script_dir: str = ""
    """The directory of the scripts on the nodes, if it is not the one of SafeKit."""


def is_configuration(text: str) -> bool:
    """Return whether the text looks like a ``userconfig.xml``."""
    return re.search(r"<safe[\s>]", text) is not None


def translate_module(files: Files, options: ImportOptions) -> ImportResult:
    """Translate the files of a module's directory or archive. Raise ``Refused`` as :func:`translate` does."""
    paths = find_file(files, CONFIG_FILE)
    text = files[paths[0]] if len(paths) == 1 else None
    if text is None:
        raise Refused(
            msg(
                "import_safekit.no_module",
                "expected one readable conf/userconfig.xml; name the directory of one module",
            )
        )
    prefix = paths[0].removesuffix(CONFIG_FILE).removesuffix("conf/") + "bin/"
    scripts = {path.removeprefix(prefix): content for path, content in files.items() if path.startswith(prefix)}
    result = translate(text, options, scripts or None)
    for path in (path for path in files if path != paths[0] and not path.startswith(prefix)):
        result.record_untranslated(path, msg("import_safekit.other_file", "not a part of the configuration"))
    return result


def translate(text: str, options: ImportOptions, scripts: Files | None = None) -> ImportResult:
    """Translate a ``userconfig.xml``. ``scripts`` holds the files in ``bin``, if they are available.

    Raise ``Refused`` for invalid XML, a module for Windows, an empty template, and data that cannot be replicated.
    """
    address_macros = find_address_macros(document.parse(text, options.macros), options.addresses)
    result, root = ImportResult(), document.parse(text, {**options.macros, **address_macros})
    services = root.take_all("service")
    if len(services) != 1 or (mode := services[0].take("mode")) not in ("mirror", "farm", "light"):
        raise Refused(msg("import_safekit.no_service", "expected one <service> with the mode mirror, farm or light"))
    service = services[0]
    _refuse_windows(root, scripts or {})
    group = result.add_object("Group", options.group or to_dns_label(options.module, "module"), {})
    group_spec = result.objects[0]["spec"]
    group_spec |= _translate_service(result, service, mode, options.nodes)
    retries = service.take_integer("maxloop", 3, 0, 99)
    directories = add_directories(result, service, group, options.primary) if mode != "farm" else []
    addresses = add_addresses(result, service, group, group_spec, options.addresses)
    script_dir = options.script_dir.rstrip("/") or f"/opt/safekit/modules/{options.module}/bin"
    context = ScriptContext(options.module, group, mode, retries, scripts, script_dir)
    programs = add_services(result, service, context, [*directories, *addresses.values()])
    if programs.stop_seconds:
        seconds = min(_MAX_STOP_SECONDS, programs.stop_seconds + _STOP_MARGIN_SECONDS)
        group_spec.setdefault("failover", {})["stopTimeout"] = f"{seconds:g}s"
    if len(result.objects) == 1:
        raise Refused(
            msg(
                "import_safekit.empty",
                "the module has no service, address or directory; fill in a template with --set and --address",
            )
        )
    MonitorTranslator(result, group, group_spec, programs, addresses, retries).translate(service)
    _report_unset_macros(result, root)
    report_remaining(result, root)
    return result


def _report_unset_macros(result: ImportResult, element: Element) -> None:
    """Report each macro without a value that has gone into the manifest."""
    if not element.is_used or element.skip_reason:
        return
    for attribute, names in element.unset_macros.items():
        for name in names if attribute not in element.attributes else ():
            text = msg(
                "import_safekit.unset_macro",
                "the macro {name} has no value; give it one with --set {name}=VALUE",
                name=name[:64],
            )
            result.record_behavior_difference(text, element.line)
    for child in element.children:
        _report_unset_macros(result, child)


def _refuse_windows(root: Element, scripts: Files) -> None:
    values = [value for element in root.walk() for value in element.attributes.values()]
    if any(
        _WINDOWS_VALUE.search(value) for value in (*values, *(name for name in scripts if name.startswith("start_")))
    ):
        raise Refused(
            msg("import_safekit.windows", "this module is for Windows, and hasys runs services only on Linux")
        )


def _translate_service(result: ImportResult, service: Element, mode: str, arguments: Sequence[str]) -> dict[str, Any]:
    """Return the spec of the group, as far as the attributes of ``<service>`` determine it."""
    nodes = parse_nodes(arguments)
    service.take_choice("boot", "on", "auto")
    service.take_choice("automatic_reboot", "off")
    service.take_choice("defaultprim", "alone")
    if mode == "farm":
        return {"mode": "Farm", "nodes": nodes}
    if mode == "light":
        result.record_behavior_difference(
            msg(
                "import_safekit.light",
                "a light module does not fail over, so it runs only on {node}",
                node=nodes[0]["name"],
            ),
            service.line,
        )
        return {"nodes": nodes[:1]}
    failover: dict[str, Any] = {"mode": "Manual"} if service.take_choice("failover", "on", "off") == "off" else {}
    preferred = to_dns_label(service.attributes.get("defaultprim", ""), "")
    if preferred in (node["name"] for node in nodes):
        service.take("defaultprim")
        if not any("=" in argument for argument in arguments):
            nodes = parse_nodes(sorted(arguments, key=lambda name: name != preferred))
        failover["failback"] = {"quiet": "1m"}
        result.record_behavior_difference(
            msg("import_safekit.failback", "the group returns to the node with the highest priority after a minute"),
            service.line,
        )
    return {"nodes": nodes, **({"failover": failover} if failover else {})}
