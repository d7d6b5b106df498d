"""The check of ``hasys doctor`` that the running groups could save their state at a shutdown without a majority."""

from collections.abc import Iterator
from contextlib import suppress

from hasys.config import NodeConfig
from hasys.guard.state_file import PersistentState
from hasys.lease.frozen_groups import FreezeScope
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.groups.firewall_bypasses import find_bypass, list_own_locations


def check_orderly_stop(config: NodeConfig, state: PersistentState) -> Iterator[Finding]:
    """Yield a warning for each group that would be frozen, and then killed instead of stopped."""
    plans = {name: each for name, each in state.plans.items() if each.plan.freeze is FreezeScope.ALWAYS}
    objects = persistent_object_cache.read_objects(config) if plans else ()
    own_locations = list_own_locations(config, (obj.group for obj in objects))
    for name, stored in sorted(plans.items()):
        with suppress(OSError):  # The kernel lacks a feature, or the group is stopping.
            if stored.permitted and (bypass := find_bypass(stored.cgroups, own_locations)):
                yield Finding(
                    WARN,
                    msg("doctor.check_orderly_stop", "orderly stop"),
                    msg(
                        "doctor.killed_at_shutdown",
                        "a shutdown without a majority would kill the programs of {group}: {cause}",
                        group=name,
                        cause=bypass,
                    ),
                    msg(
                        "doctor.fix_orderly_stop",
                        "put the switch on the UPS, and stop the group before the servers; see 'hasys help --manual "
                        "planned-work'",
                    ),
                )
