"""Install RPM packages with dnf, from the repositories or from this node's copy of the Active's newer files."""

import re
import shutil
from collections.abc import Collection, Sequence
from pathlib import Path

from hasys.features.protect.steps.preparation.apt import explain_unresolvable
from hasys.features.protect.steps.preparation.blueprint import Package, list_names
from hasys.features.protect.steps.preparation.package_units import quiet_environment
from hasys.features.protect.steps.services.prerequisites import describe_missing_packages
from hasys.model.coded_messages import msg
from hasys.model.service_protection import Findings
from hasys.reconciler.upgrades.rpm_files import find_copies
from hasys.util import commands
from hasys.util.install_hints import DNF, ZYPPER, format_command

_QUERY_TIMEOUT_SECONDS = 900.0
_INSTALL = ("dnf", "install", "--setopt=install_weak_deps=False", "--setopt=obsoletes=False", "--setopt=strict=True")


def check(packages: Sequence[Package], principal: Collection[str], copies: Path) -> Findings:
    """Resolve the installation. Only packages that are not ``principal`` may have another version."""
    if not shutil.which("dnf"):
        return describe_missing_packages(format_command(ZYPPER), (package.name for package in packages))
    try:
        selection, unlisted = _select(packages, copies, "--refresh")
    except commands.CommandError as error:
        return Findings((explain_unresolvable(str(error)),))
    if essential := [_pin(package) for package in unlisted if package.name in principal]:
        obstacle = msg(
            "preparation.rpm_unavailable",
            "no repository has {names}, and this node has no copy from the Active; enable the repository or module "
            "stream, run '{command}' there, or upgrade the other node first",
            names=list_names(essential),
            command=format_command(DNF, "./FILE.rpm"),
        )
        return Findings((obstacle,))
    if problem := _find_problem(selection):
        return Findings((explain_unresolvable(problem),))
    warning = msg(
        "preparation.other_versions",
        "the repositories lack the same versions of {names}, so these get the latest ones",
        names=list_names(package.name for package in unlisted),
    )
    return Findings(warnings=(warning,) if unlisted else ())


def install(packages: Sequence[Package], copies: Path) -> bool:
    """Return whether the installation has succeeded. dnf waits for its lock, and downloads everything first."""
    command = [*_INSTALL, "--assumeyes", *_select(packages, copies)[0]]
    options = commands.Options(environment=quiet_environment(), capture=False)
    return not commands.run(command, timeout=commands.UNTIL_STALLED, check=False, **options).status


def _find_unlisted(packages: Sequence[Package], *options: str) -> list[Package]:
    command = ["dnf", "--quiet", *options, "repoquery", "--queryformat=%{name}-%{evr}.%{arch}\n"]
    result = commands.run([*command, *(package.name for package in packages)], timeout=_QUERY_TIMEOUT_SECONDS)
    listed = set(result.stdout.split())
    return [package for package in packages if _pin(package) not in listed]


def _select(packages: Sequence[Package], copies: Path, *options: str) -> tuple[list[str], list[Package]]:
    """Return the arguments for dnf, and the packages whose version neither a repository nor the copy has."""
    unlisted = _find_unlisted(packages, *options)
    copied, choices = find_copies({package.name: package.version for package in unlisted}, copies)
    names = [item.name if item in unlisted else _pin(item) for item in packages if item.name not in copied]
    *smaller, largest = [[*files, *names] for files in choices] or [names]
    selection = next((choice for choice in smaller if not _find_problem(choice)), largest)
    return selection, [package for package in unlisted if package.name not in copied]


def _find_problem(selection: Sequence[str]) -> str:
    result = commands.run([*_INSTALL, "--assumeno", *selection], timeout=_QUERY_TIMEOUT_SECONDS, check=False)
    if harm := re.search(r"^(?:Removing|Downgrading).*\n.*|^ +replacing .*", result.stdout, re.MULTILINE):
        return " ".join(harm[0].split())
    if result.status and not re.search(r"^(Installing|Upgrading):", result.stdout, re.MULTILINE):
        return " ".join(result.stderr.split())[:600] or f"dnf: {result.status}"
    return ""


def _pin(package: Package) -> str:
    return f"{package.name}-{package.version}.{package.architecture}"
