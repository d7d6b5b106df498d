"""The node services of SystemdUnit resources, which keep their packages in step with the data and the Active."""

from __future__ import annotations

from hasys.reconciler.components import Components
from hasys.reconciler.upgrades.wiring import start_package_services


async def wire(agent: Components) -> None:
    start_package_services(agent)
