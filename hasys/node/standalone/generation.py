"""Decide whose data prevails after standalone mode, in the log of the stopped store. The functions block.

If hasys started in its old cluster generation, returning members would replace the newest data as a modified replica.
"""

import os
from collections.abc import Collection
from contextlib import closing

from hasys.config import NodeConfig
from hasys.model.errors import Refused
from hasys.store.backup_restore import list_groups
from hasys.store.log.file_operations import LogDirectory
from hasys.store.sites import generations
from hasys.store.survivor import Survivor
from hasys.util.files import ensure_private_directory
from hasys.v1 import store_pb2


def schedule(config: NodeConfig, groups: Collection[str]) -> bool:
    """Make the store start a generation in which ``groups`` run here, and return whether that is possible.

    Without groups, only withdraw the decision of an interrupted command. Raises ``Refused`` or ``OSError``.
    """
    if config.etcd is not None or not config.me.has_store or not config.data_dir.is_dir():
        return False
    with closing(LogDirectory(config.data_dir)) as directory:
        generations.cancel_transition(directory)
        try:
            return bool(groups) and _schedule(config, directory, frozenset(groups))
        except Refused:  # The log is unusable, so the groups need a quorum override.
            return False


def _schedule(config: NodeConfig, directory: LogDirectory, groups: frozenset[str]) -> bool:
    machine, journal, members = generations.replay_log(directory, config)
    membership, me = members.current, members.current.get(config.name)
    if me is None or machine.cluster() is None or config.replaced_marker.exists():
        return False
    if me.site != machine.primary_site or machine.next_generation_starter:
        ensure_private_directory(config.run_dir)
        names = {group.name for _, group, _ in list_groups(store_pb2.Snapshot.FromString(machine.snapshot()))}
        generations.schedule_takeover(directory, config, unusable_groups=names - groups)
        return True
    has_state = journal.voting or config.name in membership.left_behind
    if not (me.is_voter and has_state):
        return False
    absent = frozenset(member.name for member in membership.members if member.is_voter) - {config.name}
    survivor = Survivor(config, machine, membership, absent, {}, frozenset(), frozenset(), standalone=groups)
    actor = os.environ.get("SUDO_USER") or "root"
    beginning = survivor.build_generation(journal.term, journal.last_index, actor)
    generations.schedule_generation(directory, membership, beginning)
    return True
