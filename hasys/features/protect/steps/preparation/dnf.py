"""Install RPM packages with dnf. An installed RPM cannot be rebuilt with its signature, so it needs a repository."""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection, Sequence

from hasys.features.protect.steps.preparation.apt import explain_unresolvable
from hasys.features.protect.steps.preparation.blueprint import Package, list_names
from hasys.features.protect.steps.preparation.package_units import quiet_environment
from hasys.features.protect.steps.services.prerequisites import describe_missing_packages
from hasys.model.coded_messages import msg
from hasys.model.service_protection import Findings
from hasys.util import commands
from hasys.util.install_hints import ZYPPER, format_command

_QUERY_TIMEOUT_SECONDS = 900.0
_INSTALL = ("dnf", "install", "--setopt=install_weak_deps=False", "--setopt=obsoletes=False", "--setopt=strict=True")


def check(packages: Sequence[Package], principal: Collection[str]) -> Findings:
    """Resolve the installation. Only packages that are not ``principal`` may have another version."""
    if not shutil.which("dnf"):
        return describe_missing_packages(format_command(ZYPPER), (package.name for package in packages))
    try:
        unlisted = _find_unlisted(packages, "--refresh")
    except commands.CommandError as error:
        return Findings((explain_unresolvable(str(error)),))
    if essential := [_pin(package) for package in unlisted if package.name in principal]:
        obstacle = msg(
            "preparation.rpm_unavailable",
            "no repository has {names}; enable the repository or module stream, install these files yourself, or "
            "upgrade the other node first",
            names=list_names(essential),
        )
        return Findings((obstacle,))
    command = [*_INSTALL, "--assumeno", *_select(packages, unlisted)]
    result = commands.run(command, timeout=_QUERY_TIMEOUT_SECONDS, check=False)
    if harm := re.search(r"^(?:Removing|Downgrading).*\n.*|^ +replacing .*", result.stdout, re.MULTILINE):
        return Findings((explain_unresolvable(" ".join(harm[0].split())),))
    if result.status and not re.search(r"^(Installing|Upgrading):", result.stdout, re.MULTILINE):
        return Findings((explain_unresolvable(" ".join(result.stderr.split())[:600]),))
    warning = msg(
        "preparation.other_versions",
        "the repositories lack the same versions of {names}, so these get the latest ones",
        names=list_names(package.name for package in unlisted),
    )
    return Findings(warnings=(warning,) if unlisted else ())


def install(packages: Sequence[Package]) -> bool:
    """Return whether the installation has succeeded. dnf waits for its lock, and downloads everything first."""
    command = [*_INSTALL, "--assumeyes", *_select(packages, _find_unlisted(packages))]
    options = commands.Options(environment=quiet_environment(), capture=False)
    return not commands.run(command, timeout=commands.UNTIL_STALLED, check=False, **options).status


def _find_unlisted(packages: Sequence[Package], *options: str) -> list[Package]:
    command = ["dnf", "--quiet", *options, "repoquery", "--queryformat=%{name}-%{evr}.%{arch}\n"]
    result = commands.run([*command, *(package.name for package in packages)], timeout=_QUERY_TIMEOUT_SECONDS)
    listed = set(result.stdout.split())
    return [package for package in packages if _pin(package) not in listed]


def _select(packages: Sequence[Package], unlisted: Collection[Package]) -> list[str]:
    return [package.name if package in unlisted else _pin(package) for package in packages]


def _pin(package: Package) -> str:
    return f"{package.name}-{package.version}.{package.architecture}"
