"""Query the libvirt of this machine, and edit the definitions of its guests."""

import re
from collections.abc import Iterable
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from hasys.model.guests import Edit
from hasys.util import commands

TIMEOUT_SECONDS = 120.0
"""After a change of QEMU, libvirt probes it before it answers."""
_LIST_TIMEOUT_SECONDS = 15.0
_COMMAND = ("virsh", "--quiet", "--connect", "qemu:///system")
_PREFIX = re.compile(r"xmlns:(?!ns\d)([\w.-]{1,40})=['\"]([^'\"]{1,200})")


def virsh(*arguments: str, stdin: str = "") -> str:
    """Return the output of ``virsh``. Raises ``CommandError``."""
    return commands.run((*_COMMAND, *arguments), timeout=TIMEOUT_SECONDS, stdin=stdin.encode()).exact_stdout.strip()


def ask(*arguments: str, stdin: str = "", timeout: float = TIMEOUT_SECONDS) -> str | None:
    """Return the output of ``virsh``, or None if it fails, takes too long or is not installed."""
    try:
        return commands.run((*_COMMAND, *arguments), timeout=timeout, stdin=stdin.encode()).exact_stdout.strip()
    except OSError:
        return None


def list_guests(*filters: str) -> list[str]:
    """Return the names of the active guests, or with ``--all`` of all. A machine without libvirt has none."""
    return (ask("list", "--name", *filters, timeout=_LIST_TIMEOUT_SECONDS) or "").splitlines()


def is_active(name: str) -> bool:
    """Return whether a guest has a process. Raises ``CommandError`` if libvirt does not say."""
    return name in virsh("list", "--name").splitlines()


def parse(text: str) -> Element:
    """Parse the output of libvirt."""
    for prefix, uri in _PREFIX.findall(text):  # Other programs look for their metadata under its prefix.
        ElementTree.register_namespace(prefix, uri)
    return ElementTree.fromstring(text)  # noqa: S314 - libvirt has generated it.


def render(element: Element) -> str:
    return ElementTree.tostring(element, encoding="unicode").strip()


def attribute(element: Element, path: str, name: str) -> str:
    """Return an attribute of the first element at ``path``, or ""."""
    found = element.find(path)
    return "" if found is None else found.get(name, "")


def dump_definition(name: str) -> str:
    """Return the definition with which a guest next boots, including the passwords of its consoles."""
    return virsh("dumpxml", "--inactive", "--security-info", "--domain", name)


def read_definition(name: str) -> Element:
    return parse(dump_definition(name))


def define(definition: Element) -> None:
    virsh("define", "/dev/stdin", stdin=render(definition))


def matches(definition: Element, edits: Iterable[Edit]) -> bool:
    """Return whether the definition is still the one for which the edits were made."""
    return all((found := definition.find(edit.path)) is not None and render(found) == edit.before for edit in edits)


def replace_element(definition: Element, path: str, text: str) -> None:
    element, replacement = definition.find(path), parse(text)
    if element is not None:
        element.attrib, element.text, element[:] = replacement.attrib, replacement.text, list(replacement)
