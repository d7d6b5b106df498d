"""Make a member that a survivor has left behind a survivor too, so that an operator chooses between their data.

Nobody has confirmed that the others are off. The new generation therefore awaits the survivor from its first moment,
and runs only the groups that already run here. See docs/development/architecture/recovery.md.
"""

from contextlib import closing

from hasys.config import NodeConfig
from hasys.model.errors import Refused
from hasys.placement.replicated_data import data_of
from hasys.store.backup_restore import list_groups
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import unpack_snapshot
from hasys.store.log.shutdown_reasons import CompeteWithSurvivor
from hasys.store.raft import awaited_survivor_file
from hasys.store.service_record import list_started_groups
from hasys.store.sites import generations
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck
from hasys.store.survivor import Survivor
from hasys.v1 import store_pb2


def schedule_competition(config: NodeConfig, meeting: CompeteWithSurvivor) -> bool:
    """Make the next start of the store begin a competing generation. Raises ``OSError``.

    Return False if this member has nothing to compete with. Only the whole log tells, because a store without a leader
    has not applied it.
    """
    with closing(LogDirectory(config.data_dir)) as directory:
        try:
            machine, journal, members = generations.replay_log(directory, config)
        except Refused:
            return False
        membership, me = members.current, members.current.get(config.name)
        started = list_started_groups(config.run_dir)
        held = {group: epoch for group, epoch in meeting.held.items() if group in started}
        has_writes = any(
            data_of(group) and group.find_candidate(config.name) and (meeting.has_writes or group.name in held)
            for _, group, _ in list_groups(store_pb2.Snapshot.FromString(machine.snapshot()))
        )
        if not has_writes or me is None or not me.is_voter or me.site != machine.primary_site:
            return False
        others = frozenset(member.name for member in membership.members if member.is_voter) - {config.name}
        survivor = Survivor(
            config, machine, membership, others, held, frozenset(held), frozenset(), competitor=meeting.survivor
        )
        generation = survivor.build_generation(journal.term, journal.last_index, "")
        following, _ = unpack_snapshot(generation.snapshot)
        assert following is not None
        wait = awaited_survivor_file.Wait(frozenset({meeting.survivor}), frozenset(held))
        awaited_survivor_file.write(config.data_dir, following.generation_id, wait)
        if held:  # Otherwise another site may have taken over, and the leader must ask it first.
            TakeoverCheck(config.takeover_check_file).record()
        generations.schedule_generation(directory, membership, generation)
        return True
