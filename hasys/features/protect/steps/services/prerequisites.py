"""Check whether this machine has what a service needs, and name the command that adds each missing thing."""

import grp
import hashlib
import os
import pwd
import shlex
import stat
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from hasys.directories.kernel_support import check_kernel
from hasys.features.protect.steps.services.packages import PackageDatabase
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import FIRST_LOGIN_ID, Account, Findings, Fix, Prerequisites
from hasys.util.files import read_regular


def fingerprint(path: str) -> str:
    """Return a value by which two nodes can compare a file, or "" if the file does not exist.

    The value appears in the operation history, where a digest would let a viewer guess a password in the file. A file
    that is not world-readable is therefore represented by its size and modification time, which ``scp -p`` preserves.
    """
    try:
        info = os.stat(path)
        if info.st_mode & stat.S_IROTH:
            return hashlib.sha256(read_regular(Path(path), None)).hexdigest()[:16]
    except OSError:
        return ""
    return f"{info.st_size}@{int(info.st_mtime)}"


def check_prerequisites(needed: Prerequisites, packages: PackageDatabase, *, has_unit: bool) -> Findings:
    """Compare this machine with ``needed``."""
    groups = {entry.gr_name: entry.gr_gid for entry in grp.getgrall()}
    users = {entry.pw_name: entry.pw_uid for entry in pwd.getpwall()}
    blockers = check_accounts(needed, users, groups)
    versions = {name: packages.version(name) for name in needed.packages}
    missing = [name for name, version in versions.items() if not version]
    # The service's own packages bring most libraries and files, so listing those too would only be noise.
    missing = missing or [name for name in needed.libraries if not packages.version(name)]
    if missing:
        blockers += describe_missing_packages(packages.install_command, missing)
    else:
        blockers += Findings(tuple(_check_files(needed)))
    obstacles = list(blockers.obstacles)
    if not has_unit and not obstacles:
        obstacles.append(
            msg(
                "protect.unit_missing",
                t"{needed.unit} is missing or masked; install or unmask it, and run 'systemctl daemon-reload'",
            )
        )
    if needed.directories and os.geteuid() == 0:
        try:
            check_kernel()
        except Refused as error:
            obstacles.append(str(error))
    warnings = (
        msg(
            "protect.version_differs",
            "{package} has version {version}, but {node} has {other}",
            package=name,
            version=version,
            node=needed.source,
            other=needed.packages[name],
        )
        for name, version in versions.items()
        if version not in ("", needed.packages[name])
    )
    return Findings(tuple(obstacles), tuple(warnings), blockers.fixes)


def describe_missing_packages(install_command: str, names: Iterable[str]) -> Findings:
    command = " ".join((install_command, *names))
    obstacle = msg("protect.packages_missing", t"packages are missing or not completely installed; run: {command}")
    return Findings((obstacle,), fixes=(Fix(f"{command} -y"),))


def check_accounts(needed: Prerequisites, users: Mapping[str, int], groups: Mapping[str, int]) -> Findings:
    """Return an obstacle for each user or group whose numeric ID is not the same here. Replicas store only the ID."""
    source = needed.source
    return _check_ids(source, needed.groups, groups, "group") + _check_ids(source, needed.users, users, "user")


def _check_ids(source: str, accounts: Sequence[Account], existing: Mapping[str, int], kind: str) -> Findings:
    option = "--uid" if kind == "user" else "--gid"
    obstacles, fixes = [], []
    for account in accounts:
        current = existing.get(account.name)
        if current == account.id:
            continue
        label = (
            msg("protect.user", t"user {account.name}")
            if kind == "user"
            else msg("protect.group", t"group {account.name}")
        )
        if holder := next((name for name, number in existing.items() if number == account.id), ""):
            obstacle = msg(
                "protect.id_taken",
                "{account} needs the ID {id} as on {node}, but {other} has that ID; see 'hasys help protect-a-service'",
                account=label,
                id=account.id,
                node=source,
                other=holder,
            )
        elif current is None:
            is_system = account.id < FIRST_LOGIN_ID
            command = [f"{kind}add", *(["--system"] if is_system else []), option, str(account.id)]
            if kind == "user":
                command += ("--gid", account.primary_group, "--home-dir", account.home)
                command += ("--shell", account.shell or "/usr/sbin/nologin", *([] if is_system else ["--create-home"]))
            fixes.append(fix := Fix(shlex.join([*command, account.name])))
            obstacle = msg(
                "protect.account_missing", "{account} is missing; run: {command}", account=label, command=fix.command
            )
        else:
            owner = account.name if kind == "user" else f":{account.name}"
            previous = current if kind == "user" else f":{current}"
            obstacle = msg(
                "protect.id_differs",
                "{account} has the ID {current}, but {id} on {node}; stop the service and run: {command}",
                account=label,
                current=current,
                id=account.id,
                node=source,
                command=f"{kind}mod {option} {account.id} {account.name} && "
                f"chown -Rh --from={previous} {owner} /etc /run /srv /var",
            )
        obstacles.append(obstacle)
    return Findings(tuple(obstacles), fixes=tuple(fixes))


def _check_files(needed: Prerequisites) -> Iterator[str]:
    for path, expected in needed.identical_files.items():
        if fingerprint(path) != expected:
            command = f"scp -p {shlex.quote(f'{needed.source}:{path}')} {shlex.quote(path)}"
            if not os.path.isdir(directory := os.path.dirname(path)):
                command = f"mkdir -p {shlex.quote(directory)} && {command}"
            if "/systemd/" in path or "/init.d/" in path:
                command += " && systemctl daemon-reload"
            yield msg(
                "protect.file_differs",
                "{path} is missing or differs from the file on {node}; run: {command}",
                path=path,
                node=needed.source,
                command=command,
            )
    for path in needed.existing_paths:
        # The target of a link to the data arrives only with the replication.
        if not (os.path.exists(path) or is_within(os.path.realpath(path), needed.directories)):
            yield msg(
                "protect.path_missing",
                "{path} is missing; copy it from {node}, or add '--path {path}' or '--skip {path}'",
                path=path,
                node=needed.source,
            )
