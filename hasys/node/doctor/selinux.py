"""The SELinux checks of ``hasys doctor``: the mode, the policy module, the labels of replicas, and recent denials."""

import os
import shlex
import stat
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from hasys.config import NodeConfig
from hasys.directories.fs.tree import RESERVED_NAMES
from hasys.directories.fuse import mount
from hasys.linux import selinux
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.doctor.confined_services import RECENT_HOURS, ProtectedGroup, protected_groups, recent_denials
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.node.recovery import replica_labels
from hasys.reconciler.cluster import persistent_object_cache

MODULE_FILE = "share/selinux/packages/hasys.cil"
"""The policy module, relative to the prefix of the installation."""
_MODULE_BOOLEAN = "hasys_connect_replicated_sockets"
"""The module declares this boolean, so its presence shows that the running policy contains the module."""
_GENERIC_TYPES = ("default_t", "unlabeled_t", "file_t")
"""The types of files for which the policy has no rule. No confined service can use them."""
_SHARED_DOMAINS = ("init_t", "initrc_t", "unconfined_t", "unconfined_service_t")
_MAX_FILES = 2000
"""The number of files in each replicated directory whose labels are looked up, those nearest to its root."""


def check_selinux(config: NodeConfig) -> Iterator[Finding]:
    """Yield the findings about SELinux, or none where it is not enabled."""
    if not (mode := selinux.mode()):
        return
    yield check_module(mode)
    groups = protected_groups(persistent_object_cache.read_objects(config), config.name)
    with selinux.FileContexts() as contexts:
        for group in groups:
            for path in group.directories:
                with suppress(Refused):  # The directory is missing or the user is not root; other checks report both.
                    yield from check_labels(group.name, path, contexts)
    yield from check_denials(groups, recent_denials() if groups else ())


def check_module(mode: str) -> Finding:
    """Report the mode, and whether the policy module of hasys is loaded."""
    if (selinux.SELINUXFS / "booleans" / _MODULE_BOOLEAN).exists():
        return Finding(GOOD, "SELinux", msg("selinux.module_loaded", t"{mode}, with the module of hasys"))
    file = Path(sys.prefix, MODULE_FILE) if Path(sys.prefix, MODULE_FILE).exists() else Path("/usr", MODULE_FILE)
    detail = msg("selinux.module_missing", t"{mode}, but the policy module of hasys is not loaded")
    return Finding(WARN, "SELinux", detail, shlex.join(["semodule", "-i", str(file)]))


def check_labels(group: str, path: str, contexts: selinux.FileContexts) -> Iterator[Finding]:
    """Compare the label of a replica with the policy, with its mount, and with the policy for the files in it."""
    actual = selinux.type_of(replica_labels.replica_label(path))
    expected = selinux.type_of(contexts.lookup(path, stat.S_IFDIR)) or actual
    mounted = selinux.type_of(selinux.label_of(path)) if path in mount.mount_points(path) else ""
    fcontext = f"semanage fcontext -a -t TYPE {shlex.quote(f'{path}(/.*)?')}"
    relabel = shlex.join(["hasys", "directory", "relabel", path])
    if actual != expected:
        detail = msg("selinux.label_differs", t"{path} is labeled {actual}, but the policy assigns {expected}")
        fix = msg(
            "selinux.choose_label",
            "run '{relabel}'; to keep the label instead, run on every node: {fcontext}",
            relabel=relabel,
            fcontext=fcontext.replace("TYPE", actual, 1),
        )
    elif mounted and mounted != actual:
        detail = msg("selinux.mount_differs", t"{path} is labeled {actual}, but it is mounted as {mounted}")
        fix = msg("selinux.remount", t"to mount it again, run 'hasys switchover {group}'")
    elif actual in _GENERIC_TYPES:
        detail = msg("selinux.generic_label", t"{path} is labeled {actual}, which no confined service can use")
        fix = f"{fcontext} && {relabel}"
    elif other := _first_with_other_type(path, actual, contexts):
        detail = msg(
            "selinux.mixed_labels",
            "the policy assigns {expected} to {file}, but the service sees every file in {path} as {actual}",
            expected=other[1],
            file=other[0],
            path=path,
            actual=actual,
        )
        fix = msg("selinux.split_directory", "if the service is denied access, see 'hasys help selinux'")
    else:
        yield Finding(GOOD, "SELinux", f"{path}: {actual}")
        return
    yield Finding(WARN, "SELinux", detail, fix)


def _first_with_other_type(root: str, root_type: str, contexts: selinux.FileContexts) -> tuple[str, str] | None:
    """Return a file to which the policy assigns another type than that of the root, together with that type."""
    for path, file_mode in islice(_walk(root), _MAX_FILES):
        if (expected := selinux.type_of(contexts.lookup(path, file_mode))) not in ("", root_type):
            return path, expected
    return None


def _walk(root: str) -> Iterator[tuple[str, int]]:
    """Yield the files and directories below ``root`` with their file types, breadth first."""
    directories = [root]
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                if entry.name == "lost+found" or os.fsencode(entry.name) in RESERVED_NAMES:
                    continue
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                    yield entry.path, stat.S_IFDIR
                elif entry.is_file(follow_symlinks=False):
                    yield entry.path, stat.S_IFREG


def check_denials(groups: Sequence[ProtectedGroup], denials: Iterable[Mapping[str, str]]) -> Iterator[Finding]:
    """Yield a warning for each group whose services were denied an access, with the latest denial."""
    candidates = [denial for denial in denials if "scontext" in denial]
    for group in groups:
        domains = {selinux.type_of(label) for label in group.process_labels}.difference(_SHARED_DOMAINS)
        if found := [d for d in candidates if group.owns(d) or selinux.type_of(d["scontext"]) in domains]:
            last = found[-1]
            detail = msg(
                "selinux.denied",
                "group {group}, last {hours} hours: {domain} was denied '{access}' on {target}",
                group=group.name,
                hours=RECENT_HOURS,
                domain=selinux.type_of(last["scontext"]),
                access=last["denied"],
                target=f"{last.get('path') or last.get('name') or last.get('tclass')} "
                f"({selinux.type_of(last.get('tcontext', ''))})",
            )
            fix = msg("selinux.explain_denials", "run 'ausearch -m avc -ts yesterday', and see 'hasys help selinux'")
            yield Finding(WARN, "SELinux", detail, fix)
