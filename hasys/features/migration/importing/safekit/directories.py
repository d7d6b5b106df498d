"""Translate ``<rfs>``, the replicated directories of a module."""

import re
from pathlib import PurePosixPath
from typing import Any

from hasys.api.schema import string_formats
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.features.migration.importing.safekit.document import Element, has_macro
from hasys.features.migration.importing.safekit.untranslated import locate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_SUFFIX_REGEX = re.compile(r"\^?\.\*((?:\\\.|[\w~-])+)\$")
"""Matches the only regular expressions that are certain to have an equivalent pattern, such as ``.*\\.tmp$``."""
_MAX_EXCLUSIONS = 64


def add_directories(result: ImportResult, service: Element, group: str, primary: str) -> list[str]:
    """Add the replicated directories and return their names.

    Raise ``Refused`` if one cannot be replicated, because the service would then fail over without its data.
    """
    names, paths = [], list[PurePosixPath]()
    for rfs in service.take_all("rfs"):
        rfs.take_choice("acl", "on")
        common: dict[str, Any] = {"firstCopy": primary} if primary else {}
        rate = f"{rfs.attributes.get('reiallowedbw')}kiB/s"
        if not string_formats.check_byte_rate(rate):
            common["joinLimit"] = f"{rfs.take('reiallowedbw')}kiB/s"
        for element in rfs.take_all("replicated"):
            path = re.sub("/+", "/", element.take("dir"))
            path = path.rstrip("/") or path
            element.take_choice("mode", "read_only")
            if error := _path_error(path, paths):
                raise Refused(
                    msg(
                        "import_safekit.directory_refused",
                        "{location}: the service would fail over without its data; {error}",
                        location=locate(element),
                        error=error,
                    )
                )
            paths.append(PurePosixPath(path))
            exclusions = list(dict.fromkeys(_translate_exclusions(element)))
            spec = {"path": path, **({"exclude": exclusions} if exclusions else {}), **common}
            names.append(result.add_object("ReplicatedDirectory", to_dns_label(path, "data"), spec, group))
    if names:
        result.record_behavior_difference(
            msg(
                "import_safekit.deconfigure",
                "SafeKit keeps the files in DIRECTORY_For_SafeKit_Replication; run 'safekit deconfig' on every node, "
                "and check that they are back in DIRECTORY",
            )
        )
    if names and not primary:
        result.record_behavior_difference(
            msg(
                "import_safekit.primary_required",
                "several nodes have files, so spec.initialPrimary must name SafeKit's last primary; "
                "set it with --primary",
            )
        )
    return names


def _path_error(path: str, others: list[PurePosixPath]) -> str:
    if not path or has_macro(path) or "\ufffd" in path:
        return msg("import_safekit.directory_unknown", "fill in the directory, or set its macro with --set NAME=VALUE")
    if any(other.is_relative_to(path) or PurePosixPath(path).is_relative_to(other) for other in others):
        return msg("import_safekit.directory_overlaps", t"{path} overlaps another replicated directory")
    return string_formats.check_directory(path)


def _translate_exclusions(directory: Element) -> list[str]:
    """Return the exclusions that mean exactly the same. Any other is left out, so that its files are replicated."""
    elements = directory.take_all("notreplicated")
    has_negation = any(element.attributes.get("regexpath", "").startswith("!") for element in elements)
    exclusions: list[str] = []
    for element in elements:
        path, suffix = element.take("path").strip("/"), _SUFFIX_REGEX.fullmatch(element.take("regexpath"))
        if suffix and not has_negation:
            path = "*" + suffix[1].replace("\\", "")
        elif re.search(r"[*?\[\ufffd]", path) or has_macro(path):
            path = ""
        if path and not string_formats.check_exclusion(path) and len(exclusions) < _MAX_EXCLUSIONS:
            exclusions.append(path)
        else:
            element.skip_reason = msg(
                "import_safekit.exclusion", "these files will be replicated; add a path or a pattern to spec.exclude"
            )
    return exclusions
