"""Install Debian packages at given versions.

The archives are collected first. apt then runs without repositories, so it installs exactly what the plan has named.
"""

import os
import re
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from hasys.comparison.packages import hash_file
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Package, list_names
from hasys.features.protect.steps.preparation.inventory import DPKG_DIR, read_stanzas
from hasys.features.protect.steps.preparation.package_units import MARKER_VARIABLE, quiet_environment
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings
from hasys.reconciler.upgrades.installer import WITHOUT_REPOSITORIES
from hasys.util import commands
from hasys.util.files import read_or_empty, replace_file
from hasys.util.package_holds import find_frontend
from hasys.util.waiting import wait_until

LOCK_TIMEOUT_SECONDS = 900
_QUERY_TIMEOUT_SECONDS = 600.0
_DEBCONF_DIR = Path("/var/cache/debconf")
_POLICY_FILE = Path("/usr/sbin/policy-rc.d")
_POLICY = f'#!/bin/sh\n# Written by hasys while it prepares a Standby.\n[ -z "${MARKER_VARIABLE}" ] || exit 101\n'
_SEARCH_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_ACCOUNT_WRAPPER = f"""#!/bin/sh
output=$(PATH={_SEARCH_PATH} "${{0##*/}}" "$@" 2>&1) && exit 0
status=$?
echo "$output" >&2
case $output in *" already exists"*) exit 0 ;; esac
exit $status
"""
"""Some packages create their account without a check, and fail because the preparation has created it first."""
_NETWORK_OPTIONS = ("-oAcquire::Retries=1", "-oAcquire::http::Timeout=20", "-oAcquire::https::Timeout=20")
_INSTALL = (
    "apt-get", "install", "--yes", "--quiet", "--no-install-recommends", *WITHOUT_REPOSITORIES,
    "-oAPT::Get::AutomaticRemove=false",
)  # fmt: skip


def archive_name(package: Package) -> str:
    return f"{package.name}_{package.version.replace(':', '%3a')}_{package.architecture}.deb"


def read_answers(packages: Collection[str], configured: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the debconf selections of the ``configured`` packages. All ``packages`` decline to set up a database."""
    types = {fields.get("Name"): fields.get("Type", "") for fields in read_stanzas(_DEBCONF_DIR / "templates.dat")}
    answers: dict[str, tuple[str, ...]] = {}
    for fields in read_stanzas(_DEBCONF_DIR / "config.dat"):
        question, kind, value = fields.get("Name", ""), types.get(fields.get("Template")), fields.get("Value", "")
        is_database = question.endswith("/dbconfig-install") and not question.startswith("dbconfig-common/")
        if is_database:
            kind, value = "boolean", "false"
        if value and "\\" not in value and kind in ("boolean", "string", "select", "multiselect"):
            for owner in (name.partition(":")[0] for name in fields.get("Owners", "").split(", ")):
                if owner in (packages if is_database else configured):
                    answers[owner] = (*answers.get(owner, ()), f"{owner} {question} {kind} {value}\n")
    return answers


def check(packages: Sequence[Package]) -> Findings:
    """Simulate the installation. This needs neither the network nor current lists."""
    with tempfile.TemporaryDirectory() as directory:
        index = Path(directory, "Packages")
        index.write_text("".join(f"{item.control}Filename: {archive_name(item)}\nSize: 1\n\n" for item in packages))
        command = [*_INSTALL, "--simulate", f"--with-source={index}", "--", *map(_pin, packages)]
        result = commands.run(command, timeout=_QUERY_TIMEOUT_SECONDS, check=False, merge_stderr=True)
    if removed := re.findall(r"^Remv (\S+)", result.stdout, re.MULTILINE):
        obstacle = msg(
            "preparation.package_conflict",
            "installed packages conflict with the needed ones, and hasys removes none; if this node can do without "
            "them, run 'apt-get remove {names}' there",
            names=" ".join(removed),
        )
        return Findings((obstacle,))
    if result.status:
        lines = [line.strip() for line in result.stdout.splitlines() if re.match(r"E: | .*: ", line)]
        return Findings((explain_unresolvable("; ".join(lines[:6])),))
    if unlisted := sorted(package.name for package in set(packages) - set(_find_listed(packages))):
        warning = msg(
            "preparation.packages_unlisted",
            "the package lists lack the needed versions of {names}; what cannot be downloaded after an update is "
            "copied from the other node, and gets later upgrades only if this node has its repository",
            names=list_names(unlisted, 5),
        )
        return Findings(warnings=(warning,))
    return Findings()


def explain_unresolvable(output: str) -> str:
    return msg(
        "preparation.packages_unresolvable",
        t"the packages cannot be installed ({output}); give both nodes the same repositories and updates",
    )


def download(packages: Sequence[Package], directory: Path) -> list[Package]:
    """Download the archives, and return the packages for which that has failed."""
    if missing := _download_listed(packages, directory):
        commands.output_or_empty(["apt-get", "update", *_NETWORK_OPTIONS], timeout=_QUERY_TIMEOUT_SECONDS)
        missing = _download_listed(missing, directory)
    return missing


def _download_listed(packages: Sequence[Package], directory: Path) -> list[Package]:
    complete = set()
    if listed := _find_listed(packages):
        command = ["apt-get", "download", *_NETWORK_OPTIONS, *map(_pin, listed)]
        index = commands.output_or_empty([*command, "--print-uris"], timeout=_QUERY_TIMEOUT_SECONDS, cwd="/proc")
        commands.run(command, timeout=commands.UNTIL_STALLED, check=False, cwd=str(directory))
        for name, algorithm, digest in re.findall(r"^'.*' (\S+) \d+ (SHA\d+):(\w+)", index, re.MULTILINE):
            if hash_file(str(directory / name), algorithm.lower()) == digest:
                complete.add(name)
    missing = [package for package in packages if archive_name(package) not in complete]
    for package in missing:
        (directory / archive_name(package)).unlink(missing_ok=True)
    return missing


def _find_listed(packages: Sequence[Package]) -> list[Package]:
    command = ["apt-cache", "-oAPT::Cmd::Pattern-Only=true", "madison", *(package.name for package in packages)]
    output = commands.output_or_empty(command, timeout=_QUERY_TIMEOUT_SECONDS, check=False)
    listed = set(re.findall(r"^ *(\S+) \| +(\S+) \|.*Packages$", output, re.MULTILINE))
    return [package for package in packages if (package.name, package.version) in listed]


def _pin(package: Package) -> str:
    return f"{package.name}={package.version}"


def wait_for_lock(on_progress: Callable[[str], None]) -> None:
    """Wait until no other program installs packages. It would hold debconf's lock too, and may create accounts."""
    if find_frontend():
        reason = msg("preparation.dpkg_locked", "another program is installing packages")
        on_progress(msg("member_workflow.waiting", t"waiting: {reason}"))
        if not wait_until(lambda: not find_frontend(), LOCK_TIMEOUT_SECONDS, 1.0):
            raise Refused(reason)


def install(
    packages: Sequence[Package],
    new: Collection[str],
    blueprint: Blueprint,
    directory: Path,
    on_progress: Callable[[str], None],
) -> bool:
    """Install the archives in ``directory``, and return whether that has succeeded. The output goes to the log."""
    software, search_path = blueprint.software, f"{directory}:{_SEARCH_PATH}"
    for program in ("useradd", "groupadd", "adduser", "addgroup"):
        replace_file(directory / program, _ACCOUNT_WRAPPER.encode(), 0o700, durable=False)

    def run(*argv: str, stdin: bytes = b"") -> bool:
        options = commands.Options(environment={**quiet_environment(), "PATH": search_path}, capture=False, stdin=stdin)
        return not commands.run(argv, timeout=commands.UNTIL_STALLED, check=False, **options).status

    answers = "".join(line for name in new for line in software.answers.get(name, ()))
    if answers and shutil.which("debconf-set-selections") and not run("debconf-set-selections", stdin=answers.encode()):
        return False
    with _refusing_starts():
        if any(DPKG_DIR.glob("updates/[0-9]*")):  # apt refuses to work after dpkg was interrupted.
            run("dpkg", "--force-confold", "--configure", "--pending")
        options = ("--no-remove", "-oDpkg::Options::=--force-confold", f"-oDPkg::Lock::Timeout={LOCK_TIMEOUT_SECONDS}")
        archives = (str(directory / archive_name(package)) for package in packages)
        settings = (f"-oDPkg::Path={search_path}", "-oDpkg::Use-Pty=false", "-oAPT::Sandbox::User=root")
        command = (*_INSTALL, *options, *settings, *archives)
        if not run(*command):
            # Passwords are never copied, and a package with a user name may insist on one. The defaults are complete.
            if not (texts := re.findall(r"(?m)^(\S+) (\S+) string ", answers)):
                return False
            on_progress(
                msg(
                    "preparation.answers_dropped",
                    "apt has failed with the debconf answers of the Active; trying again with the default text answers "
                    "for {names}; 'debconf-show PACKAGE' lists a package's answers on each node",
                    names=", ".join(sorted({owner for owner, _ in texts})),
                )
            )
            resets = "".join(f"RESET {question}\n" for _, question in texts)
            if not (run("debconf-communicate", stdin=resets.encode()) and run(*command)):
                return False
    # Only what another package depends on becomes automatic, because 'apt autoremove' would take away the rest.
    depended_on = {choices[0].partition(" ")[0] for item in packages for choices in item.depends if len(choices) == 1}
    automatic = {item.name for item in packages if item.is_automatic and item.name in new} - set(software.used)
    if names := sorted(automatic & depended_on):
        run("apt-mark", "auto", *names)
    return True


@contextmanager
def _refusing_starts() -> Iterator[None]:
    """An administrator's own policy stays. ``SYSTEMD_OFFLINE`` then prevents the starts alone."""
    if not os.path.lexists(_POLICY_FILE):
        replace_file(_POLICY_FILE, _POLICY.encode(), 0o755)
    try:
        yield
    finally:
        if read_or_empty(_POLICY_FILE) == _POLICY.encode():
            _POLICY_FILE.unlink()
