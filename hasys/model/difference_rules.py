"""Decide whether a dependency differs between two nodes, and whether the difference would break the service.

A dependency has a key of the form ``KIND:NAME``. Its state on one node is a set of attributes, which is empty if the
dependency is missing there. :mod:`hasys.comparison.examination` produces the attributes. The rules have a direction:
a newer package on the Standby is harmless unless the Active holds it back, and an older one may be unable to read the
data.
"""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import field
from datetime import UTC, datetime, timedelta

from hasys.model import coverage_advice, sasl_realm
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.package_versions import compare_versions, is_older_release
from hasys.model.value_class import value_class

PRIVATE_PREFIX = "#"
"""Marks the value of a setting as a digest."""
UNLIMITED, DEFAULT = "infinity", "default"
NO_PASSWORD = "none"  # noqa: S105  # It stands for the lack of one.
COVERAGE_PREFIXES = ("data:", "service:", "layer:", "compose:", "unprotected-job:", sasl_realm.REALM_KEY)
"""The keys of what an application has outside its group. The remedy changes the group, not a node."""
SOFTWARE_KEY = "software:"
"""The prefix of the keys for programs that no package provides."""
LINK_KEY = "link:"
"""The prefix of the keys for paths that lead to the group's data through a symbolic link."""
VERSION_KEY = "version:"
"""The prefix of the keys for the release of such a program, which the data records."""
COMMIT_SUFFIX = ":commit"
"""The end of such a key if the release is the commit of the program's Git checkout."""
USER_LOOKUP, LOOKUP_SEPARATOR = "lookup:users", "; "
"""The key for the way in which users are looked up, and the separator of the settings in its value."""
DIRECTORY_SERVER = re.compile(r"(slapd|dirsrv@.+)\.service")
"""The units of LDAP servers."""
VALIDITY = ("not_before", "not_after")
"""The attributes with the dates of a certificate, in seconds since 1970."""
SCRIPT_TEXT = "portable_names"
"""The attribute with the digests of a script's whole text, of which another node must share one.

Version 0.5.0 takes an unknown attribute for a difference, and a changed ``content`` would end stored acceptances. It
ignores this attribute in everything except certificates, so scripts borrow it.
"""
MINIMUM, REJECTED = VALIDITY
"""The attributes of a package with the oldest version that the data admits, and the one that it has gone back from.

Only the Active reports them. They borrow names that version 0.5.0 ignores in comparisons and acceptances.
"""
_RENEWAL_FRACTION = 0.1
"""Certificates whose ends are closer than this part of their lifetime were issued together, one for each node."""
MAX_NAMED_SETTINGS = 4
_CONTENT = ("content", "portable", "packaged", "names", "portable_names", *VALIDITY)
"""The attributes that describe a file's content. A ``portable`` digest leaves out the node's names and addresses."""
_SUFFIXES = {"K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_MEMORY_TOLERANCE = 0.9
"""Machines of the same size report slightly different amounts of memory."""


@value_class
class NodeFact:
    """The state of one dependency on one node."""

    node: str
    attributes: Mapping[str, str]
    settings: Mapping[str, str] = field(default_factory=dict)
    """The settings in a file, which only explain a difference. The value of a setting that is not set is empty."""

    def __getitem__(self, name: str) -> str:
        return self.attributes.get(name, "")


@value_class
class Assessment:
    """The description of one difference."""

    message: str
    is_breaking: bool
    """Whether the service would not work on the Standby as it does on the Active, if it needs the dependency."""
    is_needed: bool = False
    """Whether the difference itself shows that the service needs the dependency."""


def are_equivalent(key: str, first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether two nodes have the same dependency, apart from their own names and addresses."""
    if first == second:
        return True
    if key.startswith(("uid:", "gid:", "password:", VERSION_KEY)) and not (first and second):
        # The key of the user, the group or the program reports that it is missing. But nothing else shows that a
        # Standby lacks the commit, without which its code could not be recognized as too old.
        return not (key.startswith(VERSION_KEY) and key.endswith(COMMIT_SUFFIX))
    if key.startswith("password:"):
        return first.get("value") == second.get("value")
    if key.startswith("data:") and "files" in first:
        return first["files"] == second.get("files")
    if key.startswith(SOFTWARE_KEY):
        is_equal = all(first.get(name) == second.get(name) for name in ("value", "version"))
        return is_equal and not _compare_code(first, second)
    if key.startswith("image:") and "portable" in first and first["portable"] == second.get("portable"):
        return True  # The ID of an image depends on how Docker stores it.
    if key == "system:memory":
        low, high = sorted(_as_number(attributes.get("value", "")) or 0.0 for attributes in (first, second))
        return low >= high * _MEMORY_TOLERANCE
    return _has_same_content(first, second) and all(
        first.get(name) == second.get(name) for name in {*first, *second} if name not in _CONTENT
    )


def assess(key: str, active: NodeFact, standby: NodeFact, group: str = "GROUP") -> Assessment | None:
    """Describe how the Standby differs from the Active in one dependency, or return None if it does not."""
    if key.startswith(sasl_realm.REALM_KEY):
        # The key is stored only if it names some node. That may be a third one, and then logins fail on both of these.
        return Assessment(sasl_realm.describe_host_realm(key), is_breaking=True)
    if are_equivalent(key, active.attributes, standby.attributes):
        return None
    kind, _, name = key.partition(":")
    if kind == "data":
        return _assess_data(group, name, active, standby)
    if kind == "service":
        return _assess_service(group, name, active, standby)
    if kind in ("layer", "compose"):
        return Assessment(
            _describe_project_defect(kind, name, active.node if active.attributes else standby.node), True
        )
    if kind == "unprotected-job":
        # Unless hasys runs the group's other jobs, the administrator may have put one on a Standby on purpose.
        owner = active if active.attributes else standby
        is_breaking = bool(owner["group_has_jobs"]) or not standby.attributes
        return Assessment(coverage_advice.describe_outside_job(group, name, owner.node), is_breaking)
    if kind == "job":
        return _assess_job(group, active, standby)
    if kind == "link":
        return Assessment(_describe_link(active, standby), is_breaking=True)
    if not standby.attributes:
        return Assessment(msg("difference.missing", t"missing on {standby.node}"), not _is_empty(active))
    if not active.attributes:
        is_harmless = kind != "file" or _is_empty(standby) or any(standby[name] for name in ("packaged", "secret"))
        return Assessment(msg("difference.extra", t"exists only on {standby.node}"), not is_harmless)
    return _RULES.get(kind, _assess_value)(active, standby)


def _describe_project_defect(kind: str, name: str, node: str) -> str:
    if kind == "layer":
        return msg(
            "difference.layer",
            t"a container on {node} has written to {name}, which is in no volume and is not replicated; copy the "
            t"files with docker cp, and mount a volume there",
        )
    return msg(
        "difference.compose_invalid",
        "Compose rejects {path}, so no node could start the project; correct it on {node}",
        path=name,
        node=node,
    )


def _describe_link(active: NodeFact, standby: NodeFact) -> str:
    if active.attributes:
        return msg(
            "difference.link_missing",
            "does not lead to {target} on {node}, so the service would start there without its data",
            target=active["value"],
            node=standby.node,
        )
    return msg(
        "difference.link_missing_on_active",
        "leads to {target} on {standby} but not on {active}, where the service may be running without its data; "
        "switch over to {standby}, or remove the link there if nothing uses it",
        target=standby["value"],
        standby=standby.node,
        active=active.node,
    )


def _has_same_content(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    is_portable = "portable" in first and first["portable"] == second.get("portable")
    return (first.get("content") == second.get("content") or is_portable) and not is_other_script(first, second)


def get_script_text(attributes: Mapping[str, str]) -> str:
    """Return the digests of a script, or "" for another file and for the fact of a node that runs version 0.5.0."""
    return "" if "names" in attributes else attributes.get(SCRIPT_TEXT, "")


def is_other_script(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether both facts have the digests of a script, and its text differs."""
    ours, theirs = (set(get_script_text(attributes).split()) for attributes in (first, second))
    return bool(ours and theirs) and ours.isdisjoint(theirs)


def _is_empty(fact: NodeFact) -> bool:
    return fact["content"] == "empty"


def _contrast(active: NodeFact, standby: NodeFact, active_value: str, standby_value: str) -> str:
    unset = msg("difference.unset", "not set")
    return msg(
        "difference.contrast",
        "{standby_value} on {standby}, {active_value} on {active}",
        standby_value=standby_value or unset,
        standby=standby.node,
        active_value=active_value or unset,
        active=active.node,
    )


def _contrast_attribute(name: str, active: NodeFact, standby: NodeFact) -> str:
    return _contrast(active, standby, active[name], standby[name])


def _assess_value(active: NodeFact, standby: NodeFact) -> Assessment:
    return Assessment(_contrast_attribute("value", active, standby), is_breaking=True)


def _assess_limit(active: NodeFact, standby: NodeFact) -> Assessment:
    """Assess a number for which more is better."""
    ours, theirs = _as_number(active["value"]), _as_number(standby["value"])
    is_higher = standby["value"] == UNLIMITED or (ours is not None and theirs is not None and theirs >= ours)
    return Assessment(_contrast_attribute("value", active, standby), not is_higher)


def _as_number(text: str) -> float | None:
    """Parse a limit such as ``65536``, ``2G``, ``50%`` or ``1024:4096``, of which the soft limit counts."""
    text = text.partition(":")[0].removesuffix("%")
    factor = _SUFFIXES.get(text[-1:])
    try:
        return float(text[:-1]) * factor if factor else float(text)
    except ValueError:
        return None


def _is_abandoned(version: str, active: NodeFact) -> bool:
    """Return whether this is the version that the Active has gone back from, or a revision with the same migration."""
    is_rejected, is_current = (
        not compare_versions(version, active[name], upstream_only=True) for name in (REJECTED, "version")
    )
    return version == active[REJECTED] or (is_rejected and not is_current)


def _assess_package(active: NodeFact, standby: NodeFact) -> Assessment:
    versions = _contrast_attribute("version", active, standby)
    if active[MINIMUM] and compare_versions(standby["version"], active[MINIMUM]) < 0:
        return Assessment(_describe_too_old(versions), is_breaking=True, is_needed=True)
    if active[REJECTED] and _is_abandoned(standby["version"], active):
        message = msg(
            "difference.abandoned",
            "version {values}, which was downgraded; a failover would migrate the data again, so downgrade {node} too",
            values=versions,
            node=standby.node,
        )
        return Assessment(message, is_breaking=True, is_needed=True)
    for fact in (standby, active):
        if fact["state"]:
            message = msg(
                "difference.package_unfinished",
                "not completely installed on {node} ({output}); run 'dpkg --configure -a' there",
                node=fact.node,
                output=fact["state"],
            )
            return Assessment(message, fact is standby)
        if fact["unmet"] and active["unmet"] != standby["unmet"]:
            message = msg(
                "difference.package_unmet",
                "needs {name}, which is not installed on {node}",
                name=fact["unmet"],
                node=fact.node,
            )
            return Assessment(message, fact is standby)
    if active["version"] == standby["version"] and active["hold"] != standby["hold"]:
        node = active.node if active["hold"] else standby.node
        return Assessment(msg("difference.hold", t"held only on {node}"), is_breaking=False)
    if active["version"] == standby["version"] and active["pins"] != standby["pins"]:
        pins = _contrast_attribute("pins", active, standby)
        return Assessment(msg("difference.pins", "pins {values}", values=pins), is_breaking=False)
    is_older = compare_versions(standby["version"], active["version"], upstream_only=True) < 0
    is_frozen = active["hold"] or (active["pins"] and active["pins"] != standby["pins"])
    if is_frozen and compare_versions(standby["version"], active["version"]) > 0:
        message = msg("difference.version_held", "version {values}, where it is held back", values=versions)
        return Assessment(message, is_breaking=True)
    return Assessment(msg("difference.version", "version {values}", values=versions), is_older)


def _compare_code(first: Mapping[str, str], second: Mapping[str, str]) -> list[float]:
    """Return, for each bucket of program files that differs, how many more files the second node has in it.

    A bucket is written as ``NAME:FILES:DIGEST[:DIGEST...]``. Equal buckets have a digest in common.
    """
    ours, theirs = (
        {row[0]: row[1:] for word in attributes.get("code", "").split() if len(row := word.split(":")) > 2}
        for attributes in (first, second)
    )
    pairs = ((ours.get(name, ["0"]), theirs.get(name, ["0"])) for name in {*ours, *theirs})
    return [(_as_number(b[0]) or 0) - (_as_number(a[0]) or 0) for a, b in pairs if set(a[1:]).isdisjoint(b[1:])]


def _assess_software(active: NodeFact, standby: NodeFact) -> Assessment:
    """Additional code that no installer owns may belong to another program, so a repair keeps it."""
    surpluses = _compare_code(active.attributes, standby.attributes)
    is_breaking = any(active[name] != standby[name] for name in ("value", "version")) or min(surpluses, default=1) <= 0
    if active["version"] != standby["version"]:
        message = msg("difference.version", "version {values}", values=_contrast_attribute("version", active, standby))
    elif active["count"] != standby["count"]:
        counts = _contrast_attribute("count", active, standby)
        message = msg("difference.software_count", "other program files: {values}", values=counts)
    else:
        message = msg("difference.content", "the content differs")
    return Assessment(message, is_breaking)


def _assess_release(active: NodeFact, standby: NodeFact) -> Assessment:
    versions = _contrast_attribute("version", active, standby)
    if is_older_release(active["version"], standby["version"]):
        return Assessment(msg("difference.version", "version {values}", values=versions), is_breaking=False)
    return Assessment(_describe_too_old(versions), is_breaking=True)


def _describe_too_old(versions: str) -> str:
    return msg(
        "difference.too_old",
        "version {values}; a takeover must install the newer one first, or the service stays down. Accepting this lets "
        "the older one run",
        values=versions,
    )


def _assess_job(group: str, active: NodeFact, standby: NodeFact) -> Assessment:
    if active["content"] == standby["content"]:
        node = standby.node if standby["cron"] else active.node
        message = msg("difference.cron_disabled", t"cron does not start at boot on {node}; enable it there")
        return Assessment(message, node == standby.node)
    message = msg(
        "difference.job_differs",
        "the job on {standby} is not the one on {active}; 'hasys doctor diff {group} --fix' copies it from {active}",
        standby=standby.node,
        active=active.node,
        group=group,
    )
    return Assessment(message, is_breaking=True)


def _assess_user(active: NodeFact, standby: NodeFact) -> Assessment:
    lacks_group = bool(set(active["groups"].split(",")) - set(standby["groups"].split(",")))
    groups = _contrast_attribute("groups", active, standby)
    return Assessment(msg("difference.groups", "groups {values}", values=groups), lacks_group)


def _assess_lookup(active: NodeFact, standby: NodeFact) -> Assessment:
    ours, theirs = (fact["value"].split(LOOKUP_SEPARATOR) for fact in (active, standby))
    if lacking := [part for part in ours if part and part not in theirs]:
        return Assessment(describe_lookup_gap(lacking, standby.node, active.node), is_breaking=True)
    return Assessment(_contrast_attribute("value", active, standby), is_breaking=False)


def describe_lookup_gap(lacking: Collection[str], node: str, source: str) -> str:
    """Describe the settings of a directory service that ``node`` lacks."""
    if server := next(filter(DIRECTORY_SERVER.fullmatch, lacking), ""):
        return msg(
            "difference.local_directory",
            "{source} looks up users in its own {unit}, which {node} does not run; add that unit to the group, or run "
            "a replica of the directory on {node}",
            source=source, unit=server, node=node,
        )  # fmt: skip
    return msg(
        "difference.user_lookup",
        "{node} does not look up users as {source} does, because it lacks {settings}; {advice}",
        node=node, source=source, settings=", ".join(f'"{part}"' for part in lacking),
        advice=advise_connecting(node, source),
    )  # fmt: skip


def advise_connecting(node: str, source: str) -> str:
    return msg(
        "difference.connect_directory",
        t"connect {node} to the same directory service as {source}, and create no local copies of its users; see "
        t"'hasys help protect-a-service'",
    )


def _assess_password(active: NodeFact, standby: NodeFact) -> Assessment:
    """Assess different hashes. They may be those of the same password, if it was set on each node."""
    ours, theirs = (_as_number(fact["changed"]) or 0.0 for fact in (active, standby))
    if standby["value"] == NO_PASSWORD:
        return Assessment(msg("difference.no_password", t"no usable password on {standby.node}"), True)
    if ours == theirs:
        return Assessment(msg("difference.password_hash", "the password was set separately on each node"), False)
    node = active.node if ours > theirs else standby.node
    message = msg("difference.password_changed", t"the password was last changed on {node}")
    return Assessment(message, ours > theirs)


def _assess_service(group: str, unit: str, active: NodeFact, standby: NodeFact) -> Assessment | None:
    user = active if active["used"] else standby
    if not user["used"]:
        return None
    message = coverage_advice.describe_outside_service(group, unit, user.node, user["group"])
    return Assessment(message, not (active["available"] and standby["available"]))


def _assess_data(group: str, path: str, active: NodeFact, standby: NodeFact) -> Assessment:
    """Assess a path in which the group has ``written``, or which its configuration names and which has ``files``."""
    for fact in (active, standby):
        if fact["type"] == "file":
            return Assessment(coverage_advice.describe_single_file(group, path, fact.node), is_breaking=True)
    if not standby.attributes:
        return Assessment(coverage_advice.describe_unreplicated(group, path, active.node), is_breaking=True)
    if standby["written"] or not active.attributes:
        message = coverage_advice.describe_left_behind(group, path, active.node, standby.node)
        return Assessment(message, bool(standby["written"] or standby["named"]))
    # Software that was installed on each node before the protection differs in harmless ways.
    is_breaking = bool(active["written"]) or "later" in (active["named"], standby["named"])
    return Assessment(coverage_advice.describe_divided(group, path, active.node, standby.node), is_breaking)


def _assess_port(active: NodeFact, standby: NodeFact) -> Assessment:
    is_taken = standby["value"] != "available"
    node = standby.node if is_taken else active.node
    return Assessment(msg("difference.port_taken", t"another program listens on it on {node}"), is_taken)


def _assess_mount(active: NodeFact, standby: NodeFact) -> Assessment:
    for fact in (standby, active):
        if fact["type"] == "unmounted":
            message = msg("difference.unmounted", t"in /etc/fstab but not mounted on {fact.node}")
            return Assessment(message, fact is standby)
    return _assess_value(active, standby)


def _assess_file(active: NodeFact, standby: NodeFact) -> Assessment:
    """Assess a file, a directory or a unit, which can differ in several ways at once."""
    if active["type"] != standby["type"]:
        return Assessment(_contrast_attribute("type", active, standby), is_breaking=True)
    parts = [
        Assessment(message, fact is standby)
        for fact, other in ((standby, active), (active, standby))
        for name, message in _defects(fact).items()
        if fact[name] and fact[name] != other[name]
    ]
    if not _has_same_content(active.attributes, standby.attributes):
        parts.append(_assess_content(active, standby))
    if active["owner"] != standby["owner"]:
        is_public = standby["type"] == "file" and _mode(standby) & 0o005 == (_mode(active) >> 6) & 0o005
        owners = _contrast_attribute("owner", active, standby)
        parts.append(Assessment(msg("difference.owner", "owner {values}", values=owners), not is_public))
    if active["mode"] != standby["mode"]:
        modes = _contrast_attribute("mode", active, standby)
        parts.append(Assessment(msg("difference.mode", "mode {values}", values=modes), _is_mode_worse(active, standby)))
    message = join_texts("; ", (part.message for part in parts)) or msg("difference.other", "differs")
    return Assessment(message, any(part.is_breaking for part in parts))


def _defects(fact: NodeFact) -> dict[str, str]:
    """Return the description of each attribute that is present only if something is wrong."""
    node = fact.node
    return {
        "unresolved": msg(
            "difference.library_missing", "needs {name}, which is missing on {node}", name=fact["unresolved"], node=node
        ),
        "damaged": msg(
            "difference.library_damaged",
            "needs {path}, which differs from its package on {node}",
            path=fact["damaged"],
            node=node,
        ),
        "expired": msg(
            "difference.certificate_expired",
            "the certificate on {node} expired on {date}",
            node=node,
            date=fact["expired"],
        ),
        "restriction": msg(
            "difference.mount_restriction",
            "its file system is mounted with {option} on {node}",
            option=fact["restriction"],
            node=node,
        ),
    }


def _mode(fact: NodeFact) -> int:
    try:
        return int(fact["mode"], 8)
    except ValueError:
        return 0


def _is_mode_worse(active: NodeFact, standby: NodeFact) -> bool:
    lost, gained = _mode(active) & ~_mode(standby), _mode(standby) & ~_mode(active)
    if standby["type"] != "file":
        return bool(lost)
    # Many services refuse a private key that others can read, and configuration that others can write.
    return bool(lost & ~0o222 or gained & (0o007 if standby["secret"] else 0o002))


def _assess_content(active: NodeFact, standby: NodeFact) -> Assessment:
    if active["names"] and standby["names"]:
        if not any(active[name] and active[name] == standby[name] for name in ("names", "portable_names")):
            message = msg("difference.certificate_names", "the certificates have different names or types of issuer")
            return Assessment(message, is_breaking=True)
        return _assess_renewal(active, standby)
    if active["secret"] and standby["secret"]:
        return Assessment(msg("difference.private_key", "another private key"), is_breaking=False)
    if active["packaged"] and standby["packaged"]:
        return Assessment(msg("difference.packaged", "unmodified, from another package version"), is_breaking=False)
    names = sorted(name for name, value in active.settings.items() if standby.settings.get(name, value) != value)
    parts = [_describe_setting(name, active, standby) for name in names[:MAX_NAMED_SETTINGS]]
    if len(names) > MAX_NAMED_SETTINGS:
        parts.append(msg("difference.more_settings", "{count} more settings", count=len(names) - MAX_NAMED_SETTINGS))
    return Assessment(join_texts("; ", parts) or msg("difference.content", "the content differs"), is_breaking=True)


def _assess_renewal(active: NodeFact, standby: NodeFact) -> Assessment:
    """Assess two certificates for the same names. A certificate that names its node is renewed on each node."""
    for new, old in ((active, standby), (standby, active)) if active["names"] == standby["names"] else ():
        start, end, new_end = (_as_number(text) for text in (old["not_before"], old["not_after"], new["not_after"]))
        if start is not None and end and new_end and new_end - end > (end - start) * _RENEWAL_FRACTION:
            message = msg(
                "difference.certificate_renewed",
                "the certificate was renewed on {node}; the one on {other} is valid until {date}",
                node=new.node,
                other=old.node,
                date=_format_date(end),
            )
            return Assessment(message, new is active)
    return Assessment(msg("difference.certificate", "another certificate for the same names"), is_breaking=False)


def _format_date(seconds: float) -> str:
    try:
        return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)).date().isoformat()
    except OverflowError:
        return str(seconds)


def _describe_setting(name: str, active: NodeFact, standby: NodeFact) -> str:
    ours, theirs = active.settings[name], standby.settings[name]
    if not ours or not theirs:
        node = active.node if ours else standby.node
        return msg("difference.setting_one_node", t"{name} is set only on {node}")
    if ours.startswith(PRIVATE_PREFIX) or theirs.startswith(PRIVATE_PREFIX):
        return msg("difference.setting", t"{name} differs")
    return concat(name, " ", _contrast(active, standby, ours, theirs))


_RULES: Mapping[str, Callable[[NodeFact, NodeFact], Assessment]] = {
    "package": _assess_package,
    "software": _assess_software,
    "version": _assess_release,
    "user": _assess_user,
    "password": _assess_password,
    "lookup": _assess_lookup,
    "limit": _assess_limit,
    "port": _assess_port,
    "mount": _assess_mount,
    **dict.fromkeys(("unit", "file", "program", "library", "directory"), _assess_file),
}
