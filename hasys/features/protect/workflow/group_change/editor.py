"""Derive the layout that results from adding, removing and merging. Nothing here does I/O."""

import glob
import shlex
from collections.abc import Collection, Iterable, Mapping
from itertools import count

from hasys.api.schema.kinds import RESOURCES, Ref, metadata, ref_of, unwrap_resource
from hasys.api.schema.linked_units import get_linked_units, update_linked_units
from hasys.api.schema.local_paths import add_local_paths, add_local_units, remove_local_units
from hasys.features.protect.workflow.jobs import build_resource
from hasys.features.protect.workflow.service_manifest import MAX_GROUP_STOP_SECONDS, MAX_NAME_LENGTH, default_group_name
from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.compose import LAYER_PATH
from hasys.model.directory_exclusions import Excluded, directory_exclusion, is_pattern, parse_exclusions
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.scheduled_jobs import JobPlan
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from hasys.workflows.installation.rollback import SERVICE_KINDS
from hasys.workflows.installation.upgrade import CHANGED_KEY

_STORAGE_KINDS = ("ConfigFile", *(kind.name for kind in RESOURCES.values() if kind.mount_point))


class GroupEditor:
    """Edits one group of a layout. The layout's other groups are the ones to merge into it."""

    def __init__(self, before: Layout, group: str, reserved: Collection[str] = ()) -> None:
        """``reserved`` are names that no new member may get."""
        self.layout = layouts.layout_of(before.values())
        self._before, self._group = before, group
        self._taken = {*reserved, *(ref.name for ref in before if ref.group == group)}
        self._taken.update(self.spec.module.answers.get(CHANGED_KEY, "").split())
        self._origins = {ref: group for ref in before if ref.group == group}
        """The group from which each member came, or "" for a new one."""

    @property
    def spec(self) -> pb.GroupSpec:
        return self.layout[group_ref(self._group)].group.spec

    @property
    def has_address(self) -> bool:
        return any(obj.HasField("virtual_ip") for obj in self.layout.values())

    def ignore(self, name: str) -> None:
        """Stop reporting a path or a unit. Raises :class:`Refused` if it is part of the group."""
        if LAYER_PATH.match(name):  # The project records it.
            return
        is_path = name.startswith("/")
        if name in layouts.units(self.layout) or (is_path and self.covers(name) and not self._is_excluded(name)):
            raise part_skipped_error(self._group, "--path" if is_path else "--unit", name)
        (add_local_paths if is_path else add_local_units)(self.spec, [name])

    def link(self, units: Iterable[str]) -> None:
        """Report these units of other groups until they are merged or ignored."""
        update_linked_units(self.layout[group_ref(self._group)].group, units)

    def add(self, objects: Iterable[pb.Object]) -> None:
        """Add the members of a proposed group, except the paths that are already replicated."""
        proposed = layouts.layout_of(objects)
        paths = {ref: spec.path for ref, spec in layouts.directories(proposed).items()}
        paths |= {ref: spec.path for ref, spec in layouts.files(proposed).items()}
        proposed = layouts.without(proposed, [ref for ref, path in paths.items() if self.covers(path)])
        # Names such as GROUP-data belong to the modules, whose upgrade would replace or delete these resources.
        names = {ref.name: f"{self._group}-{default_group_name(path) or 'path'}-files" for ref, path in paths.items()}
        for ref in self._adopt(proposed, names, ""):
            if ref.kind == "ReplicatedDirectory":
                self._absorb_contents(ref)

    def merge(self, other: str) -> None:
        """Move the members of another group into this one, and delete that group."""
        moved = {ref: obj for ref, obj in self.layout.items() if other == (ref.group or ref.name)}
        theirs, ours = moved[group_ref(other)].group.spec, self.spec
        proofs = [ref for ref, obj in moved.items() if obj.monitor.spec.HasField("proof")]
        schedules = [ref for ref, obj in moved.items() if obj.HasField("scheduled_jobs")]
        self._adopt(layouts.without(moved, [*proofs, *schedules]), {}, other)
        for ref in schedules:
            jobs, inherited = self.add_jobs(JobPlan()), moved[ref].scheduled_jobs.spec
            for field in ("timers", "files", "crontabs", "ignored"):
                getattr(jobs, field)[:] = list(dict.fromkeys((*getattr(jobs, field), *getattr(inherited, field))))
        add_local_paths(ours, theirs.local_paths)
        add_local_units(ours, theirs.local_units)
        self.link(get_linked_units(moved[group_ref(other)].group))
        ours.needs.extend(name for name in theirs.needs if name not in (self._group, *ours.needs))
        self.layout = layouts.without(self.layout, moved)
        watchers = [ref for ref, obj in self.layout.items() if obj.monitor.spec.group.name == self._group]
        self.remove([ref for ref in watchers if self._origins.get(ref) == other])

    def add_jobs(self, plan: JobPlan) -> pb.ScheduledJobsSpec:
        """Create or extend the group's ScheduledJobs, let it start last, and return its spec."""
        obj = build_resource(self._group, [o for ref, o in self.layout.items() if ref.group == self._group], plan)
        self.layout[ref_of(obj)] = obj
        return obj.scheduled_jobs.spec

    def remove(self, refs: Collection[Ref]) -> None:
        self.layout = layouts.without(self.layout, refs)

    def covers(self, path: str) -> bool:
        """Return whether the path lies in storage of the group, even if it is excluded there."""
        roots = (*layouts.mount_points(self.layout), *(spec.path for spec in layouts.files(self.layout).values()))
        return any(is_within(path, root) for root in roots)

    def include(self, path: str) -> None:
        """Remove the exclusion of a path within a replicated directory. Raises :class:`Refused`."""
        if (parent := self._find_parent(path)) is None or parent.path == path:
            return
        relative = path.removeprefix(f"{parent.path}/")
        parent.exclude[:] = [item for item in parent.exclude if not is_within(item, relative)]
        if self._is_excluded(path):
            raise Refused(
                msg(
                    "group_change.wider_exclusion",
                    "{path} falls under a wider exclusion of {directory} ({names}); name the whole excluded "
                    "directory, or change the field 'exclude'",
                    path=path,
                    directory=parent.path,
                    names=", ".join(parent.exclude),
                )
            )

    def remove_path(self, path: str) -> None:
        """Stop replicating a path and everything below it. Raises :class:`Refused` if none of it is replicated."""
        refs = [ref for ref, spec in layouts.directories(self.layout).items() if is_within(spec.path, path)]
        refs += (ref for ref, spec in layouts.files(self.layout).items() if is_within(spec.path, path))
        self.remove(refs)
        parent = self._find_parent(path)
        if parent is not None and (relative := path.removeprefix(f"{parent.path}/")) not in parent.exclude:
            parent.exclude.append(f"./{glob.escape(relative)}" if is_pattern(relative) else relative)
        elif not refs:
            raise Refused(
                msg(
                    "group_change.path_not_replicated",
                    "{path} is in no replicated directory of {group}; see 'hasys config get directories -g {group}'",
                    path=path,
                    group=self._group,
                )
            )

    def finish(self, uses: Mapping[str, Collection[str]]) -> Layout:
        """Return the layout with its start order. ``uses`` has, for each unit, the units that it is a client of."""
        origins = {ref: origin for ref, origin in self._origins.items() if ref in self.layout}
        services, units = [ref for ref in origins if ref.kind in SERVICE_KINDS], layouts.units(self.layout)
        pairs = [(ref, other) for ref in services for other in origins if origins[ref] != origins[other]]
        for ref, other in pairs:
            # Any service may use any path. A database with replicas of its own uses none.
            if other.kind in _STORAGE_KINDS and ref.kind != "PostgreSQL":
                self._start_after(ref, other)
        for ref, other in pairs:
            needs = self._before.get(group_ref(origins[ref]), pb.Object()).group.spec.needs
            if origins[other] in needs and other.kind in (*SERVICE_KINDS, "VirtualIP"):
                self._start_after(ref, other)
        for unit, servers in uses.items():
            for server in servers:
                if (units.get(unit), units.get(server)) in pairs:
                    self._start_after(units[unit], units[server])
        for ref, other in pairs:
            # A service may listen on the group's address, or reach a merged service at that service's address.
            if other.kind in ("PostgreSQL", "VirtualIP") and ref.kind != "PostgreSQL":
                self._start_after(ref, other)
        if self.layout.keys() != self._before.keys() and any(
            o.HasField("scheduled_jobs") for o in self.layout.values()
        ):
            self.add_jobs(JobPlan())
        remove_local_units(self.spec, units)
        update_linked_units(self.layout[group_ref(self._group)].group, removed=units)
        self._record_for_module()
        return self.layout

    def _start_after(self, ref: Ref, earlier: Ref) -> None:
        """Order two resources, unless they already have an order."""
        resource = unwrap_resource(self.layout[ref])
        is_reversed = ref.name in layouts.predecessors(self.layout, earlier)
        if resource is not None and not is_reversed and earlier.name not in layouts.predecessors(self.layout, ref):
            resource.spec.after.append(earlier.name)

    def _adopt(self, source: Layout, wanted_names: Mapping[str, str], origin: str) -> list[Ref]:
        """Move the members of ``source``, which has one group, into this group under unused names."""
        names = {ref.name: self._claim(wanted_names.get(ref.name, ref.name)) for ref in source if ref.group}
        adopted = []
        for ref, obj in source.items():
            if ref.group:
                _rename(obj, self._group, names)
                adopted.append(new := ref_of(obj))
                self.layout[new], self._origins[new] = obj, origin
            elif origin or layouts.units(source):
                ours, theirs = self.spec.failover, obj.group.spec.failover
                total = ours.stop_timeout.seconds + theirs.stop_timeout.seconds  # The services stop one after another.
                ours.stop_timeout.FromSeconds(min(total, MAX_GROUP_STOP_SECONDS))
                ours.gates.extend(names[name] for name in theirs.gates)
        return adopted

    def _claim(self, wanted: str) -> str:
        stem = wanted[: MAX_NAME_LENGTH - len("-999")].rstrip("-")
        candidates = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
        self._taken.add(name := next(name for name in candidates if name not in self._taken))
        return name

    def _find_parent(self, path: str) -> pb.ReplicatedDirectorySpec | None:
        return next((spec for spec in layouts.directories(self.layout).values() if is_within(path, spec.path)), None)

    def _is_excluded(self, path: str) -> bool:
        parent = self._find_parent(path) or pb.ReplicatedDirectorySpec()
        return isinstance(
            directory_exclusion(parse_exclusions(parent.exclude), path.removeprefix(parent.path)), Excluded
        )

    def _absorb_contents(self, ref: Ref) -> None:
        """Let a new directory replace the replicated directories within it, and start before the files within it."""
        outer = self.layout[ref].replicated_directory.spec
        directories = layouts.directories(self.layout).items()
        inner = {other: spec for other, spec in directories if other != ref and is_within(spec.path, outer.path)}
        for other, spec in inner.items():
            prefix = spec.path.removeprefix(f"{outer.path}/")
            outer.exclude.extend(_rebase_exclusion(item, prefix) for item in spec.exclude)
            outer.standby, outer.join_limit = max(outer.standby, spec.standby), outer.join_limit or spec.join_limit
            for member, obj in self.layout.items():
                if (resource := unwrap_resource(obj)) is not None and other.name in resource.spec.after:
                    self._start_after(member, ref)
        for other, file in layouts.files(self.layout).items():
            if is_within(file.path, outer.path):
                self._start_after(other, ref)
        self.remove(inner)

    def _record_for_module(self) -> None:
        """Name the members that an upgrade of the group's module must neither restore nor reset."""
        if not self.spec.module.name or self.layout == self._before:
            return
        changed = {
            ref.name
            for ref, obj in self._before.items()
            if ref.group == self._group
            and (ref not in self.layout or layouts.exclusions(obj) != layouts.exclusions(self.layout[ref]))
        }
        answers = self.spec.module.answers
        answers[CHANGED_KEY] = " ".join(sorted({*answers.get(CHANGED_KEY, "").split(), *changed}))


def part_skipped_error(group: str, option: str, name: str) -> Refused:
    problem = msg("group_change.skips_part", t"{name} is part of {group}; to remove it, run:")
    return Refused(concat(problem, "\n  ", verbatim(shlex.join(["hasys", "unprotect", group, option, name]))))


def _rebase_exclusion(item: str, prefix: str) -> str:
    """Return the exclusion that matches the same files from a directory further up."""
    is_at_any_depth = is_pattern(item) and "/" not in item
    return f"{prefix}/{'**/' if is_at_any_depth else ''}{item.removeprefix('./')}"


def _rename(obj: pb.Object, group: str, names: Mapping[str, str]) -> None:
    """Move an object to another group, in which it and the members that it refers to have the given names."""
    meta, monitor = metadata(obj), obj.monitor.spec
    if monitor.copy.group == meta.group:
        monitor.copy.group, monitor.copy.database = group, names[monitor.copy.database]
    if monitor.restart.resource:
        monitor.restart.resource = names[monitor.restart.resource]
    resource = unwrap_resource(obj)
    lists = [monitor.virtual_ip.resources, obj.dns_name.spec.addresses, *([resource.spec.after] if resource else [])]
    for references in filter(None, lists):
        references[:] = [names[name] for name in references]
    meta.name, meta.group = names[meta.name], group
