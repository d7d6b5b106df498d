"""A module's own test, ``test.yaml``: what one types on a new server, and a client that is told what is safe.

``hasys/lab/played.py`` plays it on a cluster of the lab.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from typing import Any

import yaml

from hasys.api.schema.hints import suggest_name
from hasys.model.errors import Refused
from hasys.modules.module import TEST_FILE, Module, scalar_to_text


@dataclass(frozen=True, slots=True)
class ModuleTest:
    """One program with which the module is tried. ``<name>`` in its commands stands for an answer."""

    write: str
    """At the client, with a new number in ``$n`` each time: ends well when that number is safe."""
    kill: str
    """Name of the program's process."""
    title: str = ""
    """Which program, if there are several."""
    packages: tuple[str, ...] = ()
    """Debian's, of the program and of what the client uses."""
    set: Mapping[str, str] = field(default_factory=dict)
    """Answers, but for addresses: those are the lab's."""
    server: str = ""
    """On every server, before hasys has anything to do with the service."""
    client: str = ""
    """Runs at the client all the time, as a server behind a proxy."""
    read: str = ""
    """At the client: prints every number that is there. Empty: the service keeps nothing."""


def parse_tests(module: Module) -> tuple[ModuleTest, ...]:
    """Of a module; none if it has no test. Raises ``Refused``."""
    source = f"{module.name}/{TEST_FILE}"
    try:
        return tuple(_parse_test(document, module, source) for document in _documents(module))
    except yaml.YAMLError as e:
        raise Refused(f"{source}: {' '.join(str(e).split())}") from None


def values_for_test(module: Module, test: ModuleTest) -> dict[str, str]:
    """Those that the test gives, free addresses of the lab for those that the module asks for, and none where one would
    be found on this computer that is not needed: the lab is in no cloud."""
    address_names = [
        parameter.name for parameter in module.parameters if parameter.type == "address" and not parameter.optional
    ]
    blanks = {parameter.name: "" for parameter in module.parameters if parameter.optional and parameter.find}
    return blanks | dict(test.set) | {name: f"10.77.0.{host}/24" for host, name in enumerate(address_names, 100)}


def _documents(module: Module) -> Iterator[Any]:
    return filter(None, yaml.safe_load_all(module.files.get(TEST_FILE, "")))


def _parse_test(raw: object, module: Module, source: str) -> ModuleTest:
    if not isinstance(raw, dict):
        raise Refused(f"{source}: fields with values are expected")
    field_names = [item.name for item in fields(ModuleTest)]
    for name in raw:
        if name not in field_names:
            raise Refused(f"{source}: {str(name)[:40]!r} is unknown{suggest_name(str(name), field_names)}")
    for name in ("write", "kill"):
        if not raw.get(name):
            raise Refused(f"{source}: {name} is missing: 'hasys docs reference/modules' says what it is")
    raw_values, packages = raw.get("set") or {}, raw.get("packages") or []
    if not isinstance(raw_values, dict) or not isinstance(packages, list):
        raise Refused(f"{source}: set: name: answer; packages: [name, name]")
    parameters = [item.name for item in module.parameters]
    for name in raw_values:
        if name not in parameters:
            raise Refused(f"{source}: set: there is no parameter {name!r}{suggest_name(str(name), parameters)}")
    texts = {name: str(value) for name, value in raw.items() if name not in ("set", "packages")}
    values = {str(name): scalar_to_text(value) for name, value in raw_values.items()}
    return ModuleTest(**texts, set=values, packages=tuple(map(str, packages)))
