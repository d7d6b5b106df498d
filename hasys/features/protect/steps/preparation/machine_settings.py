"""Plan the remaining changes, each of which is one command: locales, the time zone, alternatives and databases."""

import os
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from hasys.comparison.examination import Examiner
from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.features.protect.steps.preparation.databases import plan_database
from hasys.model.coded_messages import msg
from hasys.model.difference_rules import NodeFact, assess
from hasys.util import commands, systemd
from hasys.util.files import PUBLIC_MODE, read_or_empty, replace_file, replace_symlink

_ZONES = Path("/usr/share/zoneinfo")
_ZONE_LINK, _ZONE_NAME = Path("/etc/localtime"), Path("/etc/timezone")
_LOCALE_LIST = Path("/etc/locale.gen")
_CHARMAPS = Path("/usr/share/i18n/charmaps")


@dataclass(slots=True)
class SettingsPlan:
    """The action for each sentence of the plan, and the differences that stay."""

    actions: dict[str, Callable[[], None]] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    edited: list[str] = field(default_factory=list)
    """The files that the actions rewrite, of which the quarantine gets a copy."""


def is_setting(key: str) -> bool:
    """Return whether a key of the comparison concerns the whole machine."""
    is_kernel_limit = key.startswith("limit:") and "/" not in key
    return is_kernel_limit or key.startswith(("locale:", "system:", "sysctl:", "host:", "mount:"))


def plan_settings(
    blueprint: Blueprint, examiner: Examiner, node: str, *, installs_packages: bool, new_packages: Collection[str]
) -> SettingsPlan:
    """Plan the changes. One that affects every program is made only on a node that runs no group."""
    plan, is_idle = SettingsPlan(), node not in blueprint.busy_nodes
    for key, wanted in blueprint.settings.items():
        fact = examiner.examine(key, is_running=False)
        difference = fact and assess(key, NodeFact(blueprint.needs.source, wanted), NodeFact(node, fact.attributes))
        if not difference or not difference.is_breaking:
            continue
        (kind, _, name), value = key.partition(":"), wanted.get("value", "")
        if kind == "locale" and (installs_packages or _find_charmap(name)):
            plan.actions[msg("preparation.locale", t"generate the locale {name}")] = partial(_add_locale, name)
            plan.edited.append(str(_LOCALE_LIST))
        elif key == "system:timezone" and is_idle and (_ZONES / value).is_file():
            step = msg("preparation.timezone", "set the time zone to {name}", name=value)
            plan.actions[step] = partial(_set_timezone, value)
            plan.edited += map(str, (_ZONE_LINK, _ZONE_NAME))
        elif kind == "limit" and value.isdecimal() and name != "vm.nr_hugepages":  # That one takes memory away.
            step = msg("preparation.limit", t"raise the kernel parameter {name} to {value}")
            plan.actions[step] = partial(_raise_limit, name, value)
        else:
            text = msg(
                "preparation.left_alone",
                "hasys does not change {key} ({reason}); correct it yourself",
                key=key,
                reason=difference.message,
            )
            plan.warnings.append(text)
    for name, target in blueprint.alternatives.items():
        link = Path("/etc/alternatives", name)
        is_master = any(Path(base, "alternatives", name).exists() for base in ("/var/lib", "/var/lib/dpkg"))
        is_available = installs_packages or os.path.exists(target)
        if is_idle and is_master and is_available and link.is_symlink() and os.readlink(link) != target:
            step = msg("preparation.alternative", "select {path} as {name}", path=target, name=name)
            plan.actions[step] = partial(_select_alternative, name, target)
    for name, database in blueprint.databases.items():
        plan.actions.update(plan_database(name, database, new_packages))
    return plan


def _run(*argv: str) -> None:
    commands.run(argv, timeout=commands.UNTIL_STALLED, cwd="/")


def _select_alternative(name: str, target: str) -> None:
    """A choice that no package has registered fails here, and the comparison then reports the program."""
    commands.run(["update-alternatives", "--set", name, target], timeout=commands.UNTIL_STALLED, check=False)


def _find_charmap(locale: str) -> str:
    """Return the character set of a locale such as ``ko_KR.euckr``, or "" if it cannot be generated."""
    encoding = locale.partition(".")[2].partition("@")[0]
    supported = map(str.split, read_or_empty(_CHARMAPS.with_name("SUPPORTED")).decode().splitlines())
    names = [row[1] for row in supported if row[:1] == [locale]]
    names += (file.stem for file in _CHARMAPS.glob("*.gz") if file.stem.lower().replace("-", "") == encoding)
    return "".join(names[:1])


def _add_locale(locale: str) -> None:
    charmap = _find_charmap(locale)
    name = re.sub(r"\.[^@]*", f".{charmap}", locale)
    line, listed = f"{name} {charmap}".encode(), read_or_empty(_LOCALE_LIST).splitlines()
    if _LOCALE_LIST.exists() and line not in listed:  # An upgrade of the C library keeps only the listed locales.
        replace_file(_LOCALE_LIST, b"\n".join((*listed, line, b"")), PUBLIC_MODE)
    _run("localedef", "--inputfile", re.sub(r"\.[^@]*", "", locale), "--charmap", charmap, name)


def _set_timezone(name: str) -> None:
    replace_symlink(_ZONE_LINK, _ZONES / name)
    if _ZONE_NAME.exists():
        replace_file(_ZONE_NAME, f"{name}\n".encode(), PUBLIC_MODE)
    for unit in ("cron.service", "crond.service"):  # cron reads the time zone only when it starts.
        systemd.control("try-restart", unit, check=False)


def _raise_limit(name: str, value: str) -> None:
    file = Path(f"/etc/sysctl.d/90-hasys-{name}.conf")
    file.parent.mkdir(exist_ok=True)
    replace_file(file, f"{name} = {value}\n".encode(), PUBLIC_MODE, policy_label=True)
    Path("/proc/sys", name.replace(".", "/")).write_text(value)
