"""Find the snapshot and the kit of each group that a restore must bring back."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.features.backups.restic.repository import Repository
from hasys.features.backups.steps.bare_restore import selection
from hasys.features.backups.steps.kit.download import Kit, open_kit
from hasys.features.backups.steps.kit.relations import has_own_backups, list_needed, select_group
from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_time
from hasys.model.errors import NotFound, Refused
from hasys.model.snapshots import Snapshot, select_snapshot
from hasys.workflows.group_settings.layout import Layout, group_ref

MAX_KIT_SEARCH = 100
"""The number of snapshots in which a whole kit is looked for."""


@dataclass(frozen=True, slots=True)
class GroupSource:
    """Where one group comes from."""

    name: str
    kit: Kit
    snapshot: Snapshot
    """For a group without backups of its own, this is the snapshot of the group that needs it."""

    @property
    def objects(self) -> Layout:
        return select_group(self.kit.objects, self.name)

    @property
    def has_own_snapshot(self) -> bool:
        return self.snapshot.group == self.name


class SourceSearch:
    """Collects the sources of groups, each after those that it needs."""

    def __init__(
        self, repository: Repository, snapshots: Sequence[Snapshot], downloads: Path, present: Collection[str]
    ) -> None:
        """``present`` has the groups that this cluster already has completely."""
        self.found: list[GroupSource] = []
        self.warnings: list[str] = []
        self._repository, self._snapshots, self._downloads = repository, snapshots, downloads
        self._present, self._visited = present, set(present)
        self._time: float | None = None
        self._named: Snapshot | None = None

    async def run(self, group: str, backup_id: str, time: float | None) -> None:
        """Add a group, or all that are lost. Other groups follow the time of ``backup_id``. Raises ``HasysError``."""
        own = [item for item in self._snapshots if group in ("", item.group)]
        if not own:
            names = ", ".join(sorted({item.group for item in self._snapshots})) or "-"
            raise NotFound(msg("bare_restore.no_backups", t"the repository has no such backup; its groups: {names}"))
        chosen = select_snapshot(own, backup_id=backup_id, time=time)
        self._named, self._time = (chosen, chosen.time) if backup_id else (None, time)
        lost = [chosen] if group else selection.list_lost_groups(self._snapshots, self._present, self._time)
        if not lost:
            return
        newest = await self._open_kit(lost[0])
        for snapshot in lost:
            if group_ref(snapshot.group) in newest.objects:  # Otherwise it was deleted before the cluster was lost.
                await self._add(snapshot.group, None)
        known = {*(ref.name for ref in newest.objects if not ref.group), *(item.group for item in lost)}
        if others := ", ".join(sorted(known - self._visited)):
            self.warnings.append(
                msg("bare_restore.other_groups", "these groups are not restored: {names}", names=others)
            )

    async def _add(self, name: str, client: GroupSource | None) -> None:
        if name in self._visited:
            return
        self._visited.add(name)
        own = [item for item in self._snapshots if item.group == name]
        if client is not None:
            own = [item for item in own if item.cluster == client.snapshot.cluster] or own
        if client is not None and name in client.kit.index.groups:
            source = GroupSource(name, client.kit, client.snapshot)
        elif client is not None and not own:
            raise Refused(_describe_missing_group(name, client))
        else:
            named = self._named if self._named and self._named.group == name else None
            snapshot = named or select_snapshot(own, time=self._time)
            source = GroupSource(name, await self._open_kit(snapshot), snapshot)
        for needed in list_needed(source.kit.objects, name):
            await self._add(needed, source)
        self.found.append(source)

    async def _open_kit(self, snapshot: Snapshot) -> Kit:
        for item in selection.list_history(self._snapshots, snapshot)[:MAX_KIT_SEARCH]:
            if kit := await open_kit(self._repository, item.id, self._downloads):
                if item != snapshot:
                    self.warnings.append(
                        msg(
                            "bare_restore.earlier_kit",
                            "backup {id} has only the data, so the settings and the software are those of {time}",
                            id=snapshot.short_id,
                            time=describe_time(item.time),
                        )
                    )
                return kit
        raise Refused(
            msg(
                "bare_restore.no_kit",
                "backup {id} has only the data of {group}; choose another --backup, or fetch its files with restic",
                id=snapshot.short_id,
                group=snapshot.group,
            )
        )


def _describe_missing_group(name: str, client: GroupSource) -> str:
    if not has_own_backups(client.kit.objects, name):
        return msg(
            "bare_restore.needed_without_backups",
            "{group} needs the group {other}, which had no backups; create that group first",
            group=client.name,
            other=name,
        )
    return msg(
        "bare_restore.needed_elsewhere",
        "{group} needs the group {other}, whose backups went to {repository}; restore that group first",
        group=client.name,
        other=name,
        repository=client.kit.objects[group_ref(name)].group.spec.backup.repository,
    )
