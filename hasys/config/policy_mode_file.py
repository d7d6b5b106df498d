"""The file in a node's data directory that overrides the policy in node.yaml once that policy has been changed."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from hasys.config import Member
from hasys.config.policy_mode import SETTING_KEYS, STAGES, TOKENS, Mode, StepNumber
from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class
from hasys.util.files import ensure_private_directory


@value_class
class SavedMode:
    """The mode that a node has entered, and follows after a reboot."""

    number: StepNumber
    mode: Mode
    peer: Mapping[str, Any] | None = None
    """Under a two-node policy, the other node as an entry of ``members``. node.yaml may predate that node."""
    absent: str = ""
    """In the last-node mode, the voter whose absence began it."""

    @staticmethod
    def describe_peer(peer: Member) -> Mapping[str, Any]:
        """Return the value of :attr:`peer` for a member."""
        ports = {"apiPort": peer.api_port, "raftPort": peer.raft_port, "leasePort": peer.lease_port}
        return {"name": peer.name, "addresses": list(peer.addresses), **ports}

    def apply_to(self, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields of a node.yaml, whose ``members`` must be valid, with this mode in place of its policy."""
        policy, settings = self.mode.policy, self.mode.settings
        keeps_settings = not settings and policy == raw.get("policy")
        fields = {key: value for key, value in raw.items() if keeps_settings or key not in ("policy", *SETTING_KEYS)}
        if self.mode.stage == TOKENS:
            # Raft starts from the members in node.yaml if its log has no change of them, so the third voter must stay.
            # Such a list cannot have a policy, which the caller adds.
            fields.pop("policy", None)
            name = self.peer["name"] if self.peer else ""
            return fields | {"members": [self.peer if entry["name"] == name else entry for entry in raw["members"]]}
        if policy:
            own = [member for member in raw["members"] if member["name"] == raw.get("node")]
            fields |= {"policy": policy, **settings, "members": [*own, self.peer] if self.peer else raw["members"]}
        return fields

    def write(self, path: Path) -> None:
        """Replace the file durably. Raise ``OSError``, or ``Refused`` if other users control its directory."""
        mode = {"policy": self.mode.policy, "stage": self.mode.stage, "settings": dict(self.mode.settings)}
        mode |= {"sealedFiles": self.mode.sealed_files} | ({"absent": self.absent} if self.absent else {})
        mode |= {"ttl": repr(self.mode.ttl)} if self.mode.ttl else {}
        ensure_private_directory(path.parent)
        records.write(path, json.dumps({**self.number._asdict(), **mode, "peer": self.peer}).encode() + b"\n")

    @classmethod
    def read(cls, path: Path) -> SavedMode | None:
        """Return the content of the file, or None if there is none. Raise :class:`ConfigRefused` if it is unusable."""
        try:
            return records.read(path, cls._parse)
        except (OSError, records.Damaged) as e:
            raise ConfigRefused(
                msg(
                    "node_config.mode_file_unreadable",
                    "cannot read {path}, which holds the policy of this node ({error}); remove it and the file "
                    "'tokens' beside it, and start hasys while the other members are running",
                    path=path,
                    error=e,
                )
            ) from None

    @classmethod
    def _parse(cls, content: bytes) -> SavedMode:
        raw = json.loads(content)
        settings = {key: str(value) for key, value in raw["settings"].items() if key in SETTING_KEYS}
        stage, ttl = STAGES[STAGES.index(raw["stage"])], float(raw.get("ttl", 0))
        if not 0 <= ttl < float("inf"):
            raise ValueError(f"ttl: {ttl}")
        mode = Mode(str(raw["policy"]), stage, settings, str(raw["sealedFiles"]), ttl)
        number = StepNumber(int(raw["generation"]), int(raw["step"]))
        return cls(number, mode, raw["peer"], str(raw.get("absent", "")))
