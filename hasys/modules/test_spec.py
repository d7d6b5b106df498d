"""Parse a module's ``test.yaml``: the commands that set up a server, and a client that records acknowledged writes.

``hasys/lab/played.py`` runs the test on a lab cluster.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from typing import Any

import yaml

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules.definition import TEST_FILE, Module, scalar_to_text


@dataclass(frozen=True, slots=True)
class ModuleTest:
    """The test of a module with one program. ``<name>`` in its commands stands for a parameter.

    The field names are the keys of ``test.yaml``.
    """

    write: str
    """The command that the client runs with a new number in ``$n`` each time. Success acknowledges that number."""
    kill: str
    """The name of the process to kill."""
    title: str = ""
    """The name of the program, if the module is tested with several."""
    packages: tuple[str, ...] = ()
    """The Debian packages of the program and of the client's tools."""
    set: Mapping[str, str] = field(default_factory=dict)
    """The parameter values, except for addresses, which the lab assigns."""
    server: str = ""
    """The command that runs on every server before hasys manages the service."""
    client: str = ""
    """A command that runs on the client throughout the test, for example a backend behind a proxy."""
    read: str = ""
    """The command with which the client prints all stored numbers, or "" if the service stores nothing."""


def parse_tests(module: Module) -> tuple[ModuleTest, ...]:
    """Return the tests of a module, which may have none. Raises ``Refused``."""
    source = f"{module.name}/{TEST_FILE}"
    try:
        return tuple(_parse_test(document, module, source) for document in _load_test_documents(module))
    except yaml.YAMLError as e:
        raise Refused(f"{source}: {' '.join(str(e).split())}") from None


def values_for_test(module: Module, test: ModuleTest) -> dict[str, str]:
    """Return the parameter values with which a test installs the module.

    These are the values in the test and a free lab address for each required address. Optional parameters that would be
    detected on this host are left empty, because the lab does not run in a cloud.
    """
    address_names = [
        parameter.name for parameter in module.parameters if parameter.type == "address" and not parameter.optional
    ]
    blanks = {parameter.name: "" for parameter in module.parameters if parameter.optional and parameter.find}
    return blanks | dict(test.set) | {name: f"10.77.0.{host}/24" for host, name in enumerate(address_names, 100)}


def _load_test_documents(module: Module) -> Iterator[Any]:
    return filter(None, yaml.safe_load_all(module.files.get(TEST_FILE, "")))


def _parse_test(raw: object, module: Module, source: str) -> ModuleTest:
    if not isinstance(raw, dict):
        raise Refused(msg("module_test_spec.expected_mapping", t"{source}: expected a mapping"))
    field_names = [item.name for item in fields(ModuleTest)]
    for name in raw:
        if name not in field_names:
            raise Refused(
                msg(
                    "module_test_spec.unknown_field",
                    "{source}: unknown field {name!r}{advice}",
                    source=source,
                    name=str(name)[:40],
                    advice=did_you_mean_suffix(str(name), field_names),
                )
            )
    for name in ("write", "kill"):
        if not raw.get(name):
            raise Refused(
                msg(
                    "module_test_spec.field_missing",
                    t"{source}: {name} is required; see 'hasys help reference/modules'",
                )
            )
    raw_values, packages = raw.get("set") or {}, raw.get("packages") or []
    if not isinstance(raw_values, dict) or not isinstance(packages, list):
        raise Refused(
            msg(
                "module_test_spec.invalid_types",
                t"{source}: 'set' must map parameter names to values, and 'packages' must be a list of names",
            )
        )
    parameters = [item.name for item in module.parameters]
    for name in raw_values:
        if name not in parameters:
            raise Refused(
                msg(
                    "module_test_spec.unknown_parameter",
                    "{source}: set: unknown parameter {name!r}{advice}",
                    source=source,
                    name=name,
                    advice=did_you_mean_suffix(str(name), parameters),
                )
            )
    texts = {name: str(value) for name, value in raw.items() if name not in ("set", "packages")}
    values = {str(name): scalar_to_text(value) for name, value in raw_values.items()}
    return ModuleTest(**texts, set=values, packages=tuple(map(str, packages)))
