"""Prepare servers for a group as ``hasys protect`` prepares a Standby, but from a kit that this node offers."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.api.client import Client
from hasys.api.schema.node_steps import kit_steps
from hasys.api.schema.node_steps import preparation_steps as steps
from hasys.api.schema.node_steps.job_steps import new_job_id
from hasys.config import NodeConfig
from hasys.features.backups.steps.kit import layout
from hasys.features.backups.steps.kit.download import Kit
from hasys.features.protect.steps.preparation.apt import archive_name
from hasys.features.protect.steps.preparation.blueprint import FILE, Blueprint, Software, list_names
from hasys.features.protect.steps.preparation.steps import list_objects
from hasys.features.protect.workflow.preparation import follow_job, list_replicated_paths, plan_node
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.preparation import StandbyPlan
from hasys.util.offers import Offer
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback


@dataclass(frozen=True, slots=True)
class Provisioning:
    """The preparation of some nodes for one group."""

    config: NodeConfig
    kit: Kit
    group: str
    nodes: Sequence[str]
    skipped: Sequence[str]

    @property
    def source_name(self) -> str:
        """What messages name in place of the node that a Standby is prepared from."""
        return msg("bare_restore.source", "backup {id}", id=self.kit.snapshot_id[:8])

    async def plan(self, cluster: Client) -> list[StandbyPlan]:
        """Return what each node lacks."""
        if not self.kit.read_blueprint(self.group).software.platform:  # The old node had no systemd.
            return []
        async with self._offering() as (offer, _):
            return await asyncio.gather(*(plan_node(cluster, node, offer, self.config.name) for node in self.nodes))

    async def run(self, cluster: Client, plans: Sequence[StandbyPlan], on_progress: ProgressCallback) -> None:
        """Carry out the plans on all nodes at once. The whole kit must have been fetched."""
        async with self._offering() as (offer, blueprint):
            jobs = (self._prepare(cluster, plan, offer, blueprint, on_progress) for plan in plans if plan.has_work)
            # The other nodes still read the offer when one has failed.
            for failure in filter(None, await asyncio.gather(*jobs, return_exceptions=True)):
                raise failure
            setup = kit_steps.install_setup(self.group, offer, self.config.name, str(self.kit.directory / layout.INDEX))
            await asyncio.gather(*(call_step(cluster, node, setup) for node in self.nodes))

    async def _prepare(
        self, cluster: Client, plan: StandbyPlan, offer: str, blueprint: Blueprint, on_progress: ProgressCallback
    ) -> None:
        node, source = plan.node, self.config.name
        missing = await call_step(cluster, node, steps.download(offer, source))
        if lacking := [name for name in missing if name not in self.kit.index.archives]:
            raise Refused(
                msg(
                    "bare_restore.packages_gone",
                    "{node} cannot download {names} in the backup's version; install these packages there yourself",
                    node=node,
                    names=list_names(lacking),
                )
            )
        if missing:
            on_progress(
                msg(
                    "preparation.packages_from_source",
                    "{node} cannot download {count} of the packages, and gets them from {source}",
                    node=node,
                    count=len(missing),
                    source=blueprint.needs.source,
                )
            )
        archives = str(self.kit.directory / layout.PACKAGES)
        await call_step(cluster, node, steps.start(offer, source, plan.fingerprint, archives))
        await follow_job(cluster, node, offer, on_progress)
        for image in (image for image in plan.images if self._image_file(blueprint, image).exists()):
            line = msg("preparation.copying_image", "copying the Docker image {name}", name=image)
            on_progress(concat(node, ": ", line))
            await call_step(
                cluster, node, steps.load_image(offer, source, image, str(self._image_file(blueprint, image)))
            )

    def _image_file(self, blueprint: Blueprint, image: str) -> Path:
        return self.kit.directory / layout.IMAGES / layout.image_name(image, blueprint.images[image])

    @asynccontextmanager
    async def _offering(self) -> AsyncIterator[tuple[str, Blueprint]]:
        blueprint, directory = await self._read_blueprint(), self.kit.directory
        files = [
            directory / layout.INDEX,
            *(f"{blueprint.copies}{entry.path}" for entry in blueprint.entries if entry.type == FILE),
            *(directory / layout.PACKAGES / archive_name(package) for package in blueprint.software.packages),
            *(self._image_file(blueprint, image) for image in blueprint.images),
        ]
        offer = Offer(self.config.run_dir, name := new_job_id())
        try:
            offer.publish(self.nodes, blueprint.encode())
            offer.add_files(dict.fromkeys(map(str, files), os.geteuid()))
            yield name, blueprint
        finally:
            offer.withdraw()

    async def _read_blueprint(self) -> Blueprint:
        """Return the kit's blueprint with the groups of this cluster in place of the old one's."""
        saved, objects = self.kit.read_blueprint(self.group), await list_objects(self.config)
        if "/" in self.skipped:  # The data still needs its owners.
            saved = replace(saved, software=Software(saved.software.platform), entries=(), mirrored=(), programs=())
        others = (path for path in saved.managed_paths if path not in saved.needs.replicated)
        return replace(
            saved,
            needs=replace(saved.needs, source=self.source_name, skipped=(*saved.needs.skipped, *others, *self.skipped)),
            managed_paths=list_replicated_paths(objects),
            managed_units=tuple(obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")),
            busy_nodes=tuple({obj.group.status.assignment.node for obj in objects}),
            copies=str(self.kit.directory / layout.FILES),
        )
