"""What the steps of an adoption need to know about the Pacemaker cluster that was inspected."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields


@dataclass(frozen=True, slots=True)
class Settings:
    """The content of ``AdoptionPlan.settings``. It is stored, so a field cannot be renamed."""

    digest: str
    """The hash of the configuration that was translated."""
    maintenance: str
    """The user's value of the property ``maintenance-mode``, or "" if the property was absent."""
    names: dict[str, str]
    """Pacemaker's name for each member."""
    groups: dict[str, str]
    """The hasys group of each adopted Pacemaker resource."""
    attributes: dict[str, dict[str, str]]
    """The transient attributes that constraints refer to, by Pacemaker's name for the node."""
    units: dict[str, list[str]]
    """The units of the cluster stack on each member, in start order."""

    def encode(self) -> dict[str, str]:
        return {name: json.dumps(value, sort_keys=True) for name, value in asdict(self).items()}

    @classmethod
    def decode(cls, settings: Mapping[str, str]) -> Settings:
        return cls(**{field.name: json.loads(settings[field.name]) for field in fields(cls)})
