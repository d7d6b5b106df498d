"""Find the unpackaged program that a service is, and read which release of it is installed.

A program is named by a unit, whose command each node follows for itself, or by a path if only a running process shows
it. Its release is the version that it declares, or the digest of compiled code. An edit of a script changes neither.
A program in a Git checkout has a second name, whose release is the commit, because a pull need not change the version.
"""

import hashlib
import json
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from hasys.comparison.launchers import LAUNCHER, PYTHON, RUNTIME
from hasys.comparison.machine import Machine, is_below
from hasys.comparison.requirements import Invocation
from hasys.comparison.software import checkouts, listing, wrappers
from hasys.comparison.software.digests import hash_file
from hasys.comparison.software.listing import DIST_INFO
from hasys.comparison.software.search import MAX_PARTS, NO_PROJECT, NPM_PACKAGE
from hasys.comparison.software.wrappers import MAX_WORDS
from hasys.comparison.units import PROGRAM_PATH, read_unit, split_words
from hasys.model.difference_rules import COMMIT_SUFFIX
from hasys.model.package_versions import BUILD_PREFIX

MAX_MODULES = 3
MAX_WRAPPERS = 2
"""The number of scripts in a row that are followed to the program."""
_SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/run", "/snap")
_VERSION = r"v?(\d[\w.+-]{0,40})"
_DECLARATIONS = {
    "package.json": re.compile(rf'"version"[ \t]*:[ \t]*"{_VERSION}"'),
    "pyproject.toml": re.compile(rf"""^version[ \t]*=[ \t]*["']{_VERSION}["']""", re.MULTILINE),
    "VERSION": re.compile(rf"\A{_VERSION}$", re.MULTILINE),
}
_VERSIONED_NAME = re.compile(r"(?:^|[_-])v?(\d{1,9}\.\d[\w.+-]{0,40})$")
_APPLICATION = re.compile(r"([A-Za-z_]\w{0,99})[\w.]{0,200}:[A-Za-z_][\w.()]{0,200}")
"""The argument of a server such as gunicorn, for example ``shop.wsgi:application``."""
_ARCHIVES = (".jar", ".war", ".ear")


class Release(NamedTuple):
    version: str = ""
    """It is empty if the program is missing, or declares no version."""
    sources: tuple[str, ...] = ()
    """The files from which it was read."""
    tree: str = ""
    """The real directory of the sources, if the program runs from them and not from an installed or built copy."""


def read_release(machine: Machine, name: str) -> Release:
    """Return the release of the program with this name, which is a unit or an absolute path."""
    if name.endswith(COMMIT_SUFFIX):
        root = _find_checkout(machine, name.removesuffix(COMMIT_SUFFIX))
        commit = checkouts.read_commit(machine, root) if root else ""
        return Release(_name_build(commit), (f"{root}/.git/HEAD",), root) if commit else Release()
    return next((release for release in _list_releases(machine, name) if release.version), Release())


def is_wrapped(machine: Machine, unit: str) -> bool:
    """Return whether the program that a unit names has no release, so that it may only lead to the real one."""
    paths = (find_program(machine, command) for command in _list_commands(machine, unit))
    return not any(_read_path(machine, path).version for path in paths if path)


def find_program(machine: Machine, command: Invocation) -> str:
    """Return the file, the project or the Python distribution that a command runs outside the system, or ""."""
    words, directory = command.argv, command.directory or "/"
    if "-c" in words[:-1] and LAUNCHER.fullmatch(os.path.basename(words[0])):
        words = (*words[: words.index("-c")], *split_words(" ".join(words[words.index("-c") + 1 :])))
    words = words[:MAX_WORDS]
    environment = dict(command.environment) | dict(word.split("=", 1) for word in words if "=" in word)
    runtime, modules, has_program = "", list[str](), False
    for previous, word in zip(("", *words), words, strict=False):
        path, name = _look_up(machine, word, environment.get("PATH", PROGRAM_PATH), directory), word.split("/")[-1]
        if previous == "-m" and PYTHON.fullmatch(os.path.basename(runtime)):
            modules += [] if RUNTIME.fullmatch(module := word.partition(".")[0]) else [module]
        elif runtime and (match := _APPLICATION.fullmatch(word)):
            modules.append(match[1])
        elif previous in ("-cp", "-classpath", "--class-path"):
            entries = (os.path.join(directory, entry) for entry in word.split(":") if entry.endswith(("*", ".jar")))
            if found := next((entry for entry in map(os.path.dirname, entries) if _is_own(machine, entry)), ""):
                return os.path.normpath(found)
        elif path and not modules:
            if RUNTIME.fullmatch(name) or LAUNCHER.fullmatch(name):
                runtime = path
            elif not _is_own(machine, path):
                has_program = True  # It may interpret a file of code, but an executable is only one of its tools.
            elif listing.is_code(name) or not has_program:
                return path
    prefixes = (runtime.rsplit("/", 2)[0], "/usr/local", f"{environment.get('HOME', '')}/.local")
    for module in modules[:MAX_MODULES]:
        if found := _find_distribution(machine, prefixes, module, (f"\n{module}/", f"\n{module}.py,")):
            return found
    return directory if runtime and not has_program and _is_own(machine, directory) else ""


def _find_checkout(machine: Machine, name: str) -> str:
    roots = (checkouts.find_checkout(machine, release.tree) for release in _list_releases(machine, name))
    return next(filter(None, roots), "")


def _list_releases(machine: Machine, name: str) -> Iterator[Release]:
    if name.startswith("/"):
        return iter([_read_path(machine, name)])
    return _follow(machine, _list_commands(machine, name), MAX_WRAPPERS)


def _follow(machine: Machine, commands: Iterable[Invocation], depth: int) -> Iterator[Release]:
    """Yield what each command runs. A script without a release comes after the programs that it starts."""
    for command in commands:
        if path := find_program(machine, command):
            release = _read_path(machine, path)
            if depth and not release.version:
                yield from _follow(machine, wrappers.list_started(machine, path, command), depth - 1)
            yield release


def _list_commands(machine: Machine, name: str) -> Iterator[Invocation]:
    settings = read_unit(machine, name).settings
    directory = "".join(settings.get("WorkingDirectory", ())).lstrip("-")
    assignments = (word.partition("=") for value in settings.get("Environment", ()) for word in split_words(value))
    variables = {variable: value for variable, _, value in assignments}
    for path in settings.get("EnvironmentFile", ()):
        wrappers.read_variables(machine, path.lstrip("-"), variables)
    for value in settings.get("ExecStart", ()):
        argv = Invocation(tuple(split_words(value.lstrip("-@+!:")))).final_argv
        yield Invocation(argv, "", directory if directory.startswith("/") else "", tuple(variables.items()))


def _look_up(machine: Machine, word: str, search_path: str, directory: str) -> str:
    """Return the executable or the file of code that a word names, or ""."""
    is_code = listing.is_code(os.path.basename(word)) and not word.endswith("package.json")
    if word.startswith("-") or "=" in word:
        return ""
    for base in [directory] if is_code or "/" in word else search_path.split(":")[:MAX_WORDS]:
        path = os.path.normpath(os.path.join(base, word))
        location = machine.locate(path)
        if path.startswith("/") and location.is_file and location.entry and (is_code or location.entry.mode & 0o111):
            return path
    return ""


def _is_own(machine: Machine, path: str) -> bool:
    """Return whether a path leads to a place where an administrator installs programs."""
    real = machine.locate(path).path
    is_system = is_below(real, *_SYSTEM) and not is_below(real, "/usr/local", "/usr/lib/node_modules")
    return real != "/" and not is_system


def _find_distribution(machine: Machine, prefixes: Iterable[str], name: str, rows: Sequence[str]) -> str:
    """Return the distribution that has this name, or else one of the rows in its list of files."""
    libraries = (path for prefix in prefixes for path in machine.expand(f"{prefix}/lib/python*"))
    for site in (f"{path}/{kind}-packages" for path in libraries for kind in ("site", "dist")):
        if not _is_own(machine, site):
            continue
        found = [item for item in machine.list_directory(site) if item.endswith(DIST_INFO)][:MAX_PARTS]
        if (wanted := listing.name_distribution(name.replace("-", "_"))) in map(listing.name_distribution, found):
            return f"{site}/{wanted}"
        real = machine.locate(site).path
        for item in found:  # Only an unfinished list is observed, because checking all of them would be slow.
            text = "\n" + os.fsdecode(machine.read_bytes(record := f"{real}/{item}/RECORD"))
            if any(row in text for row in rows):
                return f"{site}/{listing.name_distribution(item)}"
            if f"{item}/RECORD," not in text:
                machine.signature(record)
    return ""


def _read_path(machine: Machine, path: str) -> Release:
    if "hasys" in os.path.basename(path):  # Its versions differ during an upgrade of the cluster.
        return Release()
    if path.endswith(DIST_INFO):
        site, name = os.path.split(path)
        found = (item for item in machine.list_directory(site) if item.endswith(DIST_INFO))
        own = [item for item in found if listing.name_distribution(item) == name]
        versions = [item.removesuffix(DIST_INFO).partition("-")[2] for item in own]
        # A restore leaves the newer directory behind, and pip sometimes the older one, so several tell no order.
        version = _hash_names(versions) if len(versions) > 1 else "".join(versions)
        sources = tuple(f"{site}/{item}" for item in own)
        return Release(version, sources, _find_editable_source(machine, sources[-1]) if sources else "")
    location = machine.locate(path)
    real, (parent, name) = location.path, os.path.split(location.path)
    if location.is_directory:
        return _read_tree(machine, real, [real])
    if not location.is_file:
        return Release()
    machine.signature(real)
    if real.endswith(_ARCHIVES) or machine.read_bytes(real, 4) == b"\x7fELF":
        return Release(machine.derive("release", real, partial(_hash_program, machine.root + real)), (real,))
    if not parent.endswith("/bin"):
        return _read_tree(machine, parent, [])
    prefix = os.path.dirname(parent)
    if b"python" in machine.read_bytes(real, 512) and (
        distribution := _find_distribution(machine, [prefix], name, [f"/bin/{name},"])
    ):
        return _read_path(machine, distribution)
    libraries = () if NO_PROJECT.fullmatch(prefix) else ("lib", "libs", "webapps")
    return _read_tree(machine, parent, [f"{prefix}/{part}" for part in libraries])


def _find_editable_source(machine: Machine, metadata: str) -> str:
    """Return the real directory to which ``pip install -e`` has pointed a distribution, or ""."""
    with suppress(ValueError, LookupError, TypeError, RecursionError):
        origin = json.loads(machine.read_text(f"{metadata}/direct_url.json"))
        if origin["dir_info"]["editable"]:
            return machine.locate(unquote(urlsplit(str(origin["url"])).path)).path
    return ""


def _read_tree(machine: Machine, directory: str, libraries: Iterable[str]) -> Release:
    """Return what a directory and its parents declare, or else what Java's archives or their own names tell."""
    parts, package = directory.split("/"), NPM_PACKAGE.match(directory)
    parents = ["/".join(parts[:end]) for end in range(2, len(parts) + 1)]
    parents = [package[0]] if package else [parent for parent in parents if not NO_PROJECT.fullmatch(parent)]
    # A project can run a program from its node_modules, and either of them can be the application.
    declared = {
        path: match[1]
        for parent in parents
        for name, pattern in _DECLARATIONS.items()
        if (match := pattern.search(machine.read_text(path := f"{parent}/{name}")))
    }
    if declared:
        return Release("+".join(dict.fromkeys(declared.values())), tuple(declared), directory)
    archives = {
        f"{name} {signature[1]}": location.path
        for library in libraries
        for name in machine.list_directory(library)[:MAX_PARTS]
        if name.endswith(_ARCHIVES) and (location := machine.locate(f"{library}/{name}")).is_file
        if (signature := machine.signature(location.path))
    }
    if archives:
        return Release(_hash_names(archives), (*archives.values(),))
    named = ((match[1], parent) for parent in parents[::-1] if (match := _VERSIONED_NAME.search(parent.split("/")[-1])))
    return next((Release(version, (parent,), directory) for version, parent in named), Release(tree=directory))


def _hash_program(path: str) -> str:
    digests = [hash_file(file) for file in listing.list_files(path)]
    return "".join(_name_build(digest) for digest in digests if digest != "unreadable")


def _hash_names(names: Iterable[str]) -> str:
    return _name_build(hashlib.sha256("\0".join(names).encode()).hexdigest())


def _name_build(digest: str) -> str:
    return BUILD_PREFIX + digest[:10]
