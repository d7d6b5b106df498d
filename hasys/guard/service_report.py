"""The file in which the agent of a pair tells its guard which groups have failed here, and which could start here."""

import json
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from hasys.model.coded_messages import encode_codes, restore_codes
from hasys.model.value_class import value_class
from hasys.util.files import replace_file

_FILE = "service-report.json"


@value_class
class ServiceReport:
    """What the agent would report to a leader."""

    failures: Mapping[str, str] = field(default_factory=dict)
    """Why each group needs another node."""
    companions: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The groups that must move together with each failed group."""
    ready: frozenset[str] = frozenset()
    """The groups for which nothing is missing on this node."""
    stopped: frozenset[str] = frozenset()
    """The groups that an operator has stopped without a leader, which the peer does not know."""
    unreplicated: frozenset[str] = frozenset()
    """The groups without replicated data."""
    vital: frozenset[str] = frozenset()
    """The resources without which their group has failed, as ``GROUP/NAME``."""

    def write(self, run_dir: Path) -> None:
        """Replace the file. May raise ``OSError``."""
        content = {
            "failures": self.failures,
            "codes": encode_codes(*self.failures.values()),
            "companions": {group: sorted(others) for group, others in self.companions.items()},
            "ready": sorted(self.ready),
            "stopped": sorted(self.stopped),
            "unreplicated": sorted(self.unreplicated),
            "vital": sorted(self.vital),
        }
        replace_file(run_dir / _FILE, json.dumps(content).encode(), durable=False)

    @classmethod
    def read(cls, run_dir: Path) -> ServiceReport:
        """Return the last report, or an empty one if there is none."""
        try:
            content = json.loads((run_dir / _FILE).read_bytes())
            return cls(
                {group: restore_codes(str(cause), content["codes"]) for group, cause in content["failures"].items()},
                {group: frozenset(others) for group, others in content["companions"].items()},
                *(frozenset(content[key]) for key in ("ready", "stopped", "unreplicated", "vital")),
            )
        except OSError, ValueError, KeyError, TypeError, AttributeError:
            return cls()
