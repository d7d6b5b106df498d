"""Combinations of parameter values for the built-in modules."""

import itertools

from hasys.modules.definition import Module, is_condition_met

SAMPLE_VALUES = {
    "address": "192.0.2.9/24", "unit": "some.service", "folder": "/srv/some", "cluster": "15/main", "port": "4000",
    "clients": "192.0.2.0/24", "settings": "/etc/some.conf", "device": "/dev/drbd0", "resource": "r0",
    "home": "/opt/some", "config-folder": "/etc/some", "config-file": "/etc/some.cnf",
    "tpm-folder": "/var/lib/libvirt/swtpm/some",
}  # fmt: skip


def parameter_combinations(module: Module) -> list[dict[str, str]]:
    """Return a set of parameter values for every combination of the module's choices."""
    options = [
        [(parameter.name, value) for value in (*parameter.choices, *([""] if parameter.optional else []))]
        for parameter in module.parameters
        if parameter.type == "choice"
    ]
    combinations: list[dict[str, str]] = []
    for chosen in itertools.product(*options):
        choices, values = dict(chosen), dict[str, str]()
        for parameter in module.parameters:
            if is_condition_met(parameter.when, values):
                sample = SAMPLE_VALUES.get(parameter.name) or parameter.default or "some"
                values[parameter.name] = choices.get(parameter.name, sample)
        if values not in combinations:
            combinations.append(values)
    return combinations
