"""Write the objects of the planned groups."""

import copy
import itertools
import re
from typing import Any

from hasys.features.migration.importing.pacemaker.members import Member, Mode
from hasys.features.migration.importing.pacemaker.plan import PlannedGroup, reachable
from hasys.features.migration.importing.pacemaker.reader import no_equivalent
from hasys.features.migration.importing.pacemaker.report import Omission, PacemakerImport, Severity, Target
from hasys.features.migration.importing.pacemaker.resources import merge_volume
from hasys.features.migration.importing.pacemaker.values import INFINITY, PROMOTED, add_scores, format_seconds
from hasys.features.migration.importing.result import to_dns_label
from hasys.model.coded_messages import msg

_DEFAULT_STOP_SECONDS = 120
_STOP_MARGIN_SECONDS = 10
_MAX_GATES = 16
_DRBD_AGENTS = ("ocf:linbit:drbd", "ocf:heartbeat:drbd")


def write_groups(groups: list[PlannedGroup], result: PacemakerImport) -> None:
    """Add each group with its resources and monitors to the result."""
    names: dict[PlannedGroup, str] = {}
    for group in groups:
        names[group] = _unique(_preferred_name(group), {*names.values(), *result.nodes.values()})
    needs = {group: group.needs for group in groups}
    for group in groups:
        waiting_farms = {farm for farm in group.local_farms if group in reachable(needs, farm)}
        _GroupWriter(group, names, waiting_farms, result).write()


def _unique(name: str, taken: set[str]) -> str:
    candidates = (name if index == 1 else f"{name[:56]}-{index}" for index in range(1, len(taken) + 2))
    return next(candidate for candidate in candidates if candidate not in taken)


def _preferred_name(group: PlannedGroup) -> str:
    """Return the id of the largest Pacemaker group among the members, or else of a clone or a primitive."""
    owners = [member.primitive.lineage()[-1] for member in group.members]
    owner = max(owners, key=lambda item: (item.tag == "group", len(item.leaves()), item.tag != "primitive"))
    return to_dns_label(owner.id, "group")


class _GroupWriter:
    def __init__(
        self,
        group: PlannedGroup,
        names: dict[PlannedGroup, str],
        waiting_farms: set[PlannedGroup],
        result: PacemakerImport,
    ) -> None:
        self._group, self._names, self._result = group, names, result
        self._waiting_farms = waiting_farms
        """The local farms that start only after this group."""
        self._name = names[group]
        self._line = group.members[0].primitive.lineage()[-1].line

    def write(self) -> None:
        group, result = self._group, self._result
        volumes = self._merge_volumes()
        members = [member for member in group.members if member not in volumes]
        names: dict[Member, str] = {}
        for member in members:
            names[member] = _unique(to_dns_label(member.primitive.id, "resource"), set(names.values()))
        names |= {drbd: names[file_system] for drbd, file_system in volumes.items()}
        monitors, gates = self._monitors(set(names.values()))
        result.add_object("Group", self._name, self._group_spec(gates))
        for member in members:
            translation = member.translation
            spec = dict(translation.spec)
            if translation.secrets:
                name = f"{self._name}-{names[member]}"
                spec["secretFile"] = result.add_secret_file(name, translation.secrets, member.primitive.line)
            parts = [member, *(drbd for drbd, file_system in volumes.items() if file_system is member)]
            after = dict.fromkeys(names[first] for part in parts for first in group.after[part] if first not in parts)
            result.add_object(
                translation.kind, names[member], spec | ({"after": list(after)} if after else {}), self._name
            )
            result.merge(translation.report)
            for part in parts:
                result.resources[part.primitive.id] = Target(self._name, names[member], translation.kind)
                result.merge(part.report)
            if spec.get("promotable") and len(result.nodes) == 2:
                text = msg(
                    "pacemaker_import.promotable_witness",
                    "a promotable resource needs three voting members, so a two-node policy cannot replace the witness",
                )
                self._note(text, member.primitive.line)
        for name, spec in monitors.items():
            result.add_object("Monitor", name, copy.deepcopy(spec), self._name)
        if len({member.primitive.lineage()[-1] for member in members}) > 1:
            self._note(
                msg(
                    "pacemaker_import.merged",
                    "colocated resources form one group, which fails over or stays down as a whole if one fails",
                )
            )

    def _note(self, text: str, line: int = 0) -> None:
        self._result.record_behavior_difference(text, line or self._line)

    def _merge_volumes(self) -> dict[Member, Member]:
        """Turn each file system that is alone on its DRBD resource into a ReplicatedVolume.

        Return the file system for each DRBD resource that has thereby become redundant.
        """
        members, after = self._group.members, self._group.after
        drbds = [item for item in members if item.primitive.agent in _DRBD_AGENTS and item.mode is Mode.PROMOTABLE]
        users = [item for item in members if any("/dev/drbd" in text for text in _parameters(item).values())]
        if any(item.primitive.type in ("LVM", "LVM-activate", "ZFS", "VirtualDomain", "Xen") for item in members):
            return {}  # These find their devices by themselves, so the DRBD resource may have further volumes.
        volumes: dict[Member, Member] = {}
        for drbd in drbds:
            by_name = rf"/dev/drbd/by-res/{re.escape(_parameters(drbd).get('drbd_resource', ''))}(/\d+)?"
            found = [
                item
                for item in users
                if len(drbds) == 1
                or re.fullmatch(by_name, _parameters(item).get("device", ""))
                or [first for first in after[item] if first in drbds] == [drbd]
            ]
            if len(found) == 1 and found[0].primitive.agent == "ocf:heartbeat:Filesystem":
                volumes[drbd] = found[0]
        if len(set(volumes.values())) != len(volumes) or len(users) != len(volumes):
            return {}
        merged = {drbd: merge_volume(drbd.translation, item.translation) for drbd, item in volumes.items()}
        points = sorted(f"{item.spec['mountPoint']}/" for item in merged.values() if item)
        if None in merged.values() or any(b.startswith(a) for a, b in itertools.pairwise(points)):
            return {}
        for drbd, item in volumes.items():
            between = [first for first in reachable(after, item) if drbd in reachable(after, first)]
            if between or item in reachable(after, drbd) or not _parameters(item)["device"].startswith("/dev/drbd"):
                return {}
        for drbd, item in volumes.items():
            item.translation = merged[drbd] or item.translation
            self._note(
                msg(
                    "pacemaker_import.replicated_volume",
                    "DRBD and its file system become a ReplicatedVolume with its own checks and timeouts; bring DRBD "
                    "up at boot with the unit from the reference of ReplicatedVolume, and replace the crm-fence-peer "
                    "handlers in its configuration with the handler of hasys",
                ),
                drbd.primitive.line,
            )
        return volumes

    def _monitors(self, taken: set[str]) -> tuple[dict[str, dict[str, Any]], list[str]]:
        """Return the monitors of the group by name, and the names of those that are preconditions."""
        monitors: dict[str, dict[str, Any]] = {}
        gates = []
        for member in self._group.members:
            for sensor, spec in member.placement.monitors:
                if spec in monitors.values():
                    continue
                if self._group.is_farm and spec["action"] == "Prefer":
                    spec = spec | {"action": "Alert"}
                name = _unique(to_dns_label(sensor.primitive.id, "check"), {*taken, *monitors})
                monitors[name] = spec
                gates += [name] if spec["action"] == "Failover" and not self._group.is_farm else []
                self._result.resources.setdefault(sensor.primitive.id, Target(self._name, name, "Monitor"))
                self._note(
                    msg(
                        "pacemaker_import.sensor",
                        "becomes a monitor with its own timeouts; if it fails on every node, the group keeps running",
                    ),
                    sensor.primitive.line,
                )
        for farm, is_mandatory in self._group.local_farms.items():
            name = _unique(f"with-{self._names[farm][:55].rstrip('-')}", {*taken, *monitors})
            check = {"group": {"name": self._names[farm], "sameNode": True}, "interval": "2s", "on": "All"}
            monitors[name] = check | {"action": "Failover" if is_mandatory else "Prefer"}
            # A farm that waits for this group cannot also be its precondition.
            gates += [name] if is_mandatory and farm not in self._waiting_farms else []
            self._note(
                msg(
                    "pacemaker_import.with_farm",
                    "a colocation with a clone becomes a monitor; if the clone runs nowhere, the group keeps running",
                )
            )
        for name in gates[_MAX_GATES:]:
            self._result.omit(self._line, name, no_equivalent(), Severity.CONSTRAINT)
        return monitors, gates[:_MAX_GATES]

    def _group_spec(self, gates: list[str]) -> dict[str, Any]:
        group = self._group
        spec: dict[str, Any] = {}
        failover: dict[str, Any] = {}
        if group.is_farm:
            spec = {"mode": "Farm", "nodes": [{"name": self._result.nodes[node]} for node in group.nodes]}
            spec |= self._farm_settings()
        else:
            scores = {node: add_scores(item.placement.scores[node] for item in group.members) for node in group.nodes}
            manual = [node for node in scores if any(node in item.placement.unpromotable for item in group.members)]
            scores = {node: score for node, score in scores.items() if node not in manual}
            spec["nodes"] = self._ranked_nodes(scores | self._first_primary(scores))
            spec["nodes"] += [
                {"name": self._result.nodes[node], "priority": 0, "takeover": "Manual"} for node in manual
            ]
            failover |= self._failback(scores)
        if (seconds := self._stop_seconds() + _STOP_MARGIN_SECONDS) > _DEFAULT_STOP_SECONDS:
            failover["stopTimeout"] = format_seconds(min(3600, seconds))
        failover |= {"gates": gates} if gates else {}
        placement: dict[str, Any] = {
            rule: self._names[others[0]] if rule == "with" else [self._names[other] for other in others]
            for rule, others in group.placement.items()
            if others
        }
        optional = {
            "failover": failover,
            "needs": [self._names[other] for other in group.needs],
            "placement": placement,
        }
        return spec | {name: value for name, value in optional.items() if value}

    def _farm_settings(self) -> dict[str, Any]:
        addresses = [member for member in self._group.members if member.translation.kind == "VirtualIP"]
        if not addresses:
            return {}
        self._note(
            msg(
                "pacemaker_import.farm_address",
                "a cloned address becomes the address of a farm, which needs a network that forwards multicast frames",
            )
        )
        method = addresses[0].primitive.parameters.value("clusterip_hash")
        return {"farm": {"sticky": True}} if method == "sourceip" else {}

    def _replicating_members(self) -> list[Member]:
        """Return the promotable members, except DRBD, which knows by itself which replica is up to date."""
        members = self._group.members
        return [item for item in members if item.mode is Mode.PROMOTABLE and item.primitive.agent not in _DRBD_AGENTS]

    def _first_primary(self, scores: dict[str, int]) -> dict[str, int]:
        """Return a score that puts the current primary first, because the first start decides whose data is kept."""
        for member in self._replicating_members():
            promoted = self._result.status.nodes_of(member.primitive.id, PROMOTED) if self._result.status else []
            if len(promoted) == 1 and promoted[0] in scores:
                text = msg(
                    "pacemaker_import.primary_first",
                    "{node} has the highest priority because it is promoted; the first start keeps only its data",
                    node=self._result.nodes[promoted[0]],
                )
                self._note(text, member.primitive.line)
                return {promoted[0]: INFINITY + 1}
            text = msg(
                "pacemaker_import.primary_unknown",
                "give the current primary the highest priority, because the first start keeps only that node's data",
            )
            self._note(text, member.primitive.line)
            reason = msg(
                "pacemaker_import.primary_needed",
                "the promoted node is unknown, and the first start overwrites the data of the others; import the "
                "output of 'cibadmin --query' while the resource runs",
            )
            self._result.hazards.append(Omission(member.primitive.line, member.primitive.id, reason, Severity.RESOURCE))
        return {}

    def _ranked_nodes(self, scores: dict[str, int]) -> list[dict[str, Any]]:
        ranks = sorted(set(scores.values()))
        return [
            {"name": self._result.nodes[node], "priority": min(1000, 50 + 50 * ranks.index(scores[node]))}
            for node in sorted(scores, key=lambda node: -scores[node])
        ]

    def _failback(self, scores: dict[str, int]) -> dict[str, Any]:
        """Return the failback policy. Pacemaker fails back if the preference outweighs the stickiness."""
        members = self._group.members
        preference = max(scores.values()) - min(scores.values())
        stickiness = add_scores(member.stickiness for member in members)
        if self._replicating_members():
            self._note(
                msg(
                    "pacemaker_import.no_failback",
                    "the promoted instance stays on its node until a failure; Pacemaker follows the promotion scores",
                )
            )
        elif preference > stickiness and stickiness < INFINITY:
            self._note(
                msg(
                    "pacemaker_import.failback",
                    "the preference outweighs the stickiness, so the group fails back, but only after one quiet minute",
                )
            )
            return {"failback": {"quiet": "1m"}}
        elif stickiness <= 0:
            self._note(
                msg(
                    "pacemaker_import.no_rebalancing",
                    "without stickiness Pacemaker may rebalance groups, but hasys never does",
                )
            )
        return {}

    def _stop_seconds(self) -> float:
        """Return the sum of the stop timeouts along the longest chain of the start order."""
        after = self._group.after
        totals: dict[Member, float] = {}
        pending = list(after)
        while pending:
            if missing := [first for first in after[pending[-1]] if first not in totals]:
                pending += missing
                continue
            member = pending.pop()
            totals[member] = member.translation.stop_seconds + max(
                (totals[first] for first in after[member]), default=0
            )
        return max(totals.values())


def _parameters(member: Member) -> dict[str, str]:
    parameters: dict[str, str] = member.translation.spec.get("parameters", {})
    return parameters
