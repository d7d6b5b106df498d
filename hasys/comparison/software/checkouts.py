"""Read which commit a Git checkout has. Git itself may be missing, and would run commands from the user's settings."""

import os
import re
from pathlib import PurePosixPath

from hasys.comparison.machine import Machine
from hasys.comparison.software.search import NO_PROJECT, NPM_PACKAGE

MAX_REFERENCES_BYTES = 1 << 20
"""The part of ``packed-refs`` that is read. It is sorted, so branches precede remotes and tags."""
_BRANCH = re.compile(r"ref: (refs(?:/[^\s/.\0][^\s/\0]*)+)\s*")
_COMMIT = re.compile(r"[0-9a-f]{40}")


def find_checkout(machine: Machine, directory: str) -> str:
    """Return the checkout that has a real directory, or "". That of a home or of nvm does not hold a program."""
    if not directory.startswith("/") or NPM_PACKAGE.match(directory):
        return ""
    parents = map(str, (PurePosixPath(directory), *PurePosixPath(directory).parents))
    projects = (parent for parent in parents if parent not in ("/", "/root") and not NO_PROJECT.fullmatch(parent))
    return next((parent for parent in projects if machine.locate(f"{parent}/.git").is_directory), "")


def read_commit(machine: Machine, root: str) -> str:
    """Return the commit of a checkout, or "". At most three files are read, so a poll for a change is cheap."""
    text = _read(machine, f"{root}/.git/HEAD")
    if branch := parse_branch(text):
        text = _read(machine, f"{root}/.git/{branch}")
        lines = () if text else _read(machine, f"{root}/.git/packed-refs").splitlines()
        text = next((line for line in lines if line.endswith(f" {branch}")), text)
    return match[0] if (match := _COMMIT.match(text)) else ""


def parse_branch(head: str) -> str:
    """Return the reference that the file ``HEAD`` names, or "" if it names a commit."""
    return match[1] if (match := _BRANCH.fullmatch(head)) else ""


def _read(machine: Machine, path: str) -> str:
    if not (location := machine.locate(path)).is_file:
        return ""
    machine.signature(location.path)
    return os.fsdecode(machine.read_bytes(location.path, MAX_REFERENCES_BYTES))
