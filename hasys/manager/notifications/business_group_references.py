"""Keep notification rules in effect when a business group is renamed or dissolved.

A business group exists only in the labels of its groups, which anyone can change by any route, also while the manager
is down. The manager therefore stores the labels that it saw last, and recognizes a new name by the members.
"""

import json
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.database import Database
from hasys.manager.database.settings import read_setting, write_setting
from hasys.manager.notifications.state import NotificationState
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.business_groups import LABEL, is_selected, parse_paths
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError

log = logging.getLogger("hasys.manager")

Labels = Mapping[str, str]
"""The business group label of each group of a cluster, which may be empty."""

_SETTING = "business_groups"
_LABEL_PREFIX = f"{LABEL}="


def list_members(path: str, labels: Labels) -> list[str]:
    return sorted(group for group, label in labels.items() if is_selected(label, path))


def find_new_name(path: str, before: Labels, after: Labels) -> str:
    """Return the new business group that most members of ``path`` have entered with the same levels below it, or ""."""
    (old,), votes = parse_paths(path), Counter[str]()
    for group in before.keys() & after.keys():
        below = [own[len(old) :] for own in parse_paths(before[group]) if own[: len(old)] == old]
        gained = parse_paths(after[group]) - parse_paths(before[group])
        votes.update({
            "/".join(new[:depth]) for new in gained for depth in range(1, len(new) + 1) if new[depth:] in below
        })  # fmt: skip
    names = sorted(name for name in votes if not list_members(name, before))
    return max(names, key=votes.__getitem__, default="")


def follow_labels(rule: pb.Rule, before: Labels, after: Labels, is_used_elsewhere: Callable[[str], bool]) -> list[str]:
    """Edit a rule for the business groups that have vanished from one cluster. Return a description of each edit.

    One that has no new name is replaced by its former groups, because a missing alert goes unnoticed.
    """
    edits = []

    def follow(selector: str) -> list[str]:
        paths = []
        for path in sorted(map("/".join, parse_paths(selector))):
            members = [group for group in list_members(path, before) if group in after]
            if not members or list_members(path, after):
                paths.append(path)
            elif name := find_new_name(path, before, after):
                paths += [path, name] if is_used_elsewhere(path) else [name]
                edits.append(
                    msg(
                        "audit.rule_follows_rename",
                        "changed a rule, because the business group {old} is now named {new}",
                        old=path,
                        new=name,
                    )
                )
            else:
                paths.append(path)
                rule.groups.extend([group for group in members if group not in rule.groups])
                edits.append(
                    msg(
                        "audit.rule_keeps_groups",
                        "added {groups} to a rule, because their business group {name} no longer exists",
                        groups=", ".join(members),
                        name=path,
                    )
                )
        return paths

    rule.business_groups[:] = dict.fromkeys(path for item in list(rule.business_groups) for path in follow(item))
    for index, label in enumerate(list(rule.labels)):
        if label.startswith(_LABEL_PREFIX):
            rule.labels[index] = _LABEL_PREFIX + ", ".join(follow(label.removeprefix(_LABEL_PREFIX)))
    return edits


class BusinessGroupReferences:
    """Compares each cluster's labels with the last ones, and updates the rules."""

    def __init__(
        self,
        database: Database,
        store: NotificationState,
        clusters: Iterable[WatchedCluster],
        audit: Callable[[str, str, str], Awaitable[None]],
    ) -> None:
        self._database, self._store, self._clusters, self._audit = database, store, clusters, audit
        self._labels: dict[str, Labels] = {}

    async def load(self) -> None:
        stored = await self._database.transact(lambda link: read_setting(link, _SETTING))
        self._labels = json.loads(stored or "{}")

    async def on_groups(self, cluster: WatchedCluster) -> None:
        """Call this when all groups of the cluster are known, before its events are matched against the rules."""
        before, after = self._labels.get(cluster.id, {}), cluster.state.label_of_groups(LABEL)
        if after == self._labels.get(cluster.id):
            return
        self._labels[cluster.id] = after
        edits = [edit for rule in list(self._store.rules.values()) for edit in self._follow(rule, cluster.id, before)]
        if edits:
            self._relabel_queued(cluster.id, before, after)
        if not any((*before.values(), *after.values())):
            return
        try:
            await self._store.flush()  # First, so that a crash in between only repeats the comparison.
            await self._database.transact(lambda link: write_setting(link, _SETTING, json.dumps(dict(self._labels))))
            for edit in edits:
                await self._audit("hasys manager", edit, "")
        except HasysError as error:  # The rules are in effect, and the dispatcher stores them as soon as it can.
            log.warning("cannot store the business groups of %s: %s", cluster.name, error)

    def _follow(self, stored: pb.Rule, cluster: str, before: Labels) -> list[str]:
        covered = set(stored.clusters or (other.id for other in self._clusters))
        if cluster not in covered:
            return []

        def is_used_elsewhere(path: str) -> bool:
            known = self._labels
            return any(other not in known or list_members(path, known[other]) for other in covered - {cluster})

        rule = pb.Rule()
        rule.CopyFrom(stored)
        if edits := follow_labels(rule, before, self._labels[cluster], is_used_elsewhere):
            self._store.put_rule(rule)
        return edits

    def _relabel_queued(self, cluster: str, before: Labels, after: Labels) -> None:
        """A queued message is dropped when no rule matches the labels that its group had."""
        for entry in list(self._store.outbox.entries.values()):
            incident = entry.incident
            if incident.cluster == cluster and before.get(incident.group) != after.get(incident.group):
                paths = parse_paths(f"{incident.labels.get(LABEL, '')},{after.get(incident.group, '')}")
                incident.labels[LABEL] = ", ".join(sorted(map("/".join, paths)))
                self._store.save_outbox_entry(entry)
