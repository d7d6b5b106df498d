"""The AppArmor checks of ``hasys doctor``: profiles that keep a service from its replicated directory, and denials.

AppArmor decides by path, so a replicated directory needs the same rules as the directory underneath. The profiles are
not replicated, however, and a Standby may lack a rule that was added on the Active.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from hasys.config import NodeConfig
from hasys.linux.procfs import read_value
from hasys.model.coded_messages import msg
from hasys.node.doctor.confined_services import RECENT_HOURS, ProtectedGroup, protected_groups, recent_denials
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache

APPARMORFS = Path("/sys/kernel/security/apparmor")
_FILE_CLASS = b"\x02"
_MAY_READ = 0x4
_MAX_SAMPLES = 20


def check_apparmor(config: NodeConfig) -> Iterator[Finding]:
    """Yield the findings about the profiles that confine this node's protected services."""
    if not (profiles := enforced_profiles()):
        return
    groups = protected_groups(persistent_object_cache.read_objects(config), config.name)
    denials = recent_denials() if groups else []
    for group in groups:
        confining = profiles_of(group, profiles)
        yield from check_paths(group, confining)
        yield from check_denials(group, confining, denials)


def enforced_profiles() -> dict[str, str]:
    """Return the loaded profiles in enforce mode, each with the pattern of the programs to which it attaches."""
    return {
        read_value(profile / "name"): read_value(profile / "attach")
        for profile in APPARMORFS.glob("policy/profiles/*")
        if read_value(profile / "mode") == "enforce"
    }


def profiles_of(group: ProtectedGroup, profiles: Mapping[str, str]) -> list[str]:
    """Return the profiles that confine a group's services, or that will confine them when they start."""
    running = {label.rpartition(" ")[0] for label in group.process_labels}  # The mode follows the name.
    return sorted(
        name
        for name, attachment in profiles.items()
        if name in running
        or any(
            fnmatchcase(program, pattern)
            for pattern in (*_expand_braces(attachment), *_expand_braces(name))
            for program in group.programs
            if pattern.startswith("/")
        )
    )


def _expand_braces(pattern: str) -> list[str]:
    """Return the alternatives of a pattern such as ``/usr/{bin,sbin}/named``."""
    if (group := re.search(r"\{([^{}]*)\}", pattern)) is None:
        return [pattern]
    before, after = pattern[: group.start()], pattern[group.end() :]
    return [expanded for choice in group[1].split(",") for expanded in _expand_braces(before + choice + after)]


def check_paths(group: ProtectedGroup, profiles: Sequence[str]) -> Iterator[Finding]:
    """Check that one of a group's profiles can read something in each of its directories.

    A service may need only a part of a directory, and may only read it, so a stricter check would raise false alarms.
    """
    for path in group.directories if profiles else ():
        samples = _sample_paths(path)
        answers = [may_read(profile, sample) for profile in profiles for sample in samples]
        names = ", ".join(profiles)
        if any(answers):
            detail = msg("apparmor.allowed", "profile {profile} allows {path}", profile=names, path=path)
            yield Finding(GOOD, "AppArmor", detail)
        elif None not in answers:
            detail = msg("apparmor.not_allowed", "profile {profile} does not allow {path}", profile=names, path=path)
            fix = msg(
                "apparmor.add_rules",
                t"on every node, add '{path}/ r,' and '{path}/** rwk,' to the profile, and reload it",
            )
            yield Finding(WARN, "AppArmor", detail, fix)


def _sample_paths(path: str) -> list[str]:
    """Return a name for a new file in a directory and some of its entries. AppArmor ends a directory with a slash."""
    try:
        names = sorted(os.listdir(path))[:_MAX_SAMPLES]
    except OSError:
        names = []
    return [f"{path}/{name}" + "/" * Path(path, name).is_dir() for name in ("file", *names)]


def may_read(profile: str, path: str) -> bool | None:
    """Ask the kernel whether a profile may read a path. Return None if it does not answer."""
    try:
        with (APPARMORFS / ".access").open("r+b", buffering=0) as query:
            query.write(b"label\0" + os.fsencode(profile) + b"\0" + _FILE_CLASS + os.fsencode(path))
            masks = dict(line.split() for line in query.read(4096).decode().splitlines())
        return bool(int(masks["allow"], 16) & ~int(masks["deny"], 16) & _MAY_READ)
    except OSError, ValueError, KeyError:
        return None


def check_denials(
    group: ProtectedGroup, profiles: Sequence[str], denials: Iterable[Mapping[str, str]]
) -> Iterator[Finding]:
    """Yield a warning with the latest denial if a group's services were denied an access."""
    if found := [d for d in denials if "apparmor" in d and (group.owns(d) or d.get("profile") in profiles)]:
        last = found[-1]
        detail = msg(
            "selinux.denied",
            "group {group}, last {hours} hours: {domain} was denied '{access}' on {target}",
            group=group.name,
            hours=RECENT_HOURS,
            domain=last.get("profile", ""),
            access=last["denied"],
            target=last.get("name") or last.get("capname") or last.get("operation", ""),
        )
        fix = msg("apparmor.explain_denials", "run 'aa-logprof', and copy the changed profile to every node")
        yield Finding(WARN, "AppArmor", detail, fix)
