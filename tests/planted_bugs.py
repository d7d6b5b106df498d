"""Check that the tests of CI detect one-line bugs: ``python -m tests.planted_bugs [NAME...]``, as root.

Each bug is planted in a copy of the sources. It counts as detected if a test fails with it and passes without it.

``PAST_FAULTS`` is the table of the data faults that hasys has had. Add a row with each fix of lost or damaged data.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tools.checks.results import STEP_VARIABLE


@dataclass(frozen=True, slots=True)
class Bug:
    """A replacement in a file below hasys/, and the tests below tests/ that must detect it."""

    file: str
    correct: str
    wrong: str
    tests: str


@dataclass(frozen=True, slots=True)
class Fault:
    """A data fault that hasys has had, and the bug that brings it back."""

    fixed_in: str
    effect: str
    bug: Bug


PAST_FAULTS = {
    "unreserved-disk-fails-over-on-silence": Fault(
        "0.7.0",
        "An unreserved shared disk was mounted elsewhere while the virtual machine that had it was only paused.",
        Bug(
            "lease/possible_holders.py",
            ".unbounded and self._may_be_active_on(node, group)",
            ".unbounded and False",
            "sim/test_grants_unbounded.py",
        ),
    ),
    "intel-watchdog-resets-late": Fault(
        "0.7.0",
        "A failover did not wait for a hung node whose watchdog resets after twice its timeout, or never.",
        Bug(
            "guard/watchdog.py",
            "self._arm_softdog_beside(device, held=held)",
            "pass",
            "integration/guard/test_softdog.py",
        ),
    ),
    "two-sides-merged-silently": Fault(
        "0.7.0",
        "After a split brain, the status said 'in sync' although acknowledged writes had left the service.",
        Bug(
            "directories/protocol/receiver_session.py",
            "self._owner.on_acknowledged_alone(since)",
            "pass",
            "sim/test_paused_active.py",
        ),
    ),
    "reverted-primary-rewinds-standby": Fault(
        "0.7.0",
        "A PostgreSQL primary that booted from a snapshot of its disks rewound the standby that had the later commits.",
        Bug(
            "resources/postgresql/boot_comparison.py",
            "for peer, history in histories.items() if history.extends(own)",
            "for peer, history in histories.items() if False",
            "unit/resources/postgresql/test_boot_comparison.py",
        ),
    ),
    "reverted-standby-drops-confirmed-commits": Fault(
        "0.7.0",
        "Commits that a PostgreSQL standby had lost by a revert to a snapshot were discarded as unacknowledged.",
        Bug(
            "resources/postgresql/divergence.py",
            "or marker.confirmed <= span.start",
            "or True",
            "integration/postgresql/test_divergence.py",
        ),
    ),
    "reverted-standby-drops-latest-commits": Fault(
        "0.7.0",
        "Only the WAL was kept of commits that a reverted standby lacked, if all were from the primary's last 2 s.",
        Bug(
            "resources/postgresql/divergence.py",
            "confirmed, segment_size, _count_records)",
            "confirmed, segment_size, count_waldump_commits)",
            "integration/postgresql/test_divergence.py",
        ),
    ),
    "reverted-directory-starts-after-blackout": Fault(
        "0.7.0",
        "After a blackout, a directory replica that was reverted to a snapshot replaced the newer files of the other.",
        Bug(
            "placement/directory_replica_eligibility.py",
            "if checkpoint < max(checkpoints.values())",
            "if False",
            "unit/placement/test_directory_replica_eligibility.py",
        ),
    ),
    "reverted-directory-passes-for-crashed": Fault(
        "0.7.0",
        "After a blackout, a reverted directory replica won while it was starting, or if no checkpoint had followed.",
        Bug(
            "placement/directory_replica_eligibility.py",
            "return {*reverted, *(node",
            "return {*(node",
            "unit/placement/test_directory_replica_eligibility.py",
        ),
    ),
    "reverted-directory-resyncs-silently": Fault(
        "0.7.0",
        "A reverted directory replica that had started alone replaced the newer writes, and the status said in sync.",
        Bug(
            "directories/protocol/receiver_session.py",
            "and is_reverted(counter.count, own.count)",
            "and False",
            "sim/test_directories_reverts.py",
        ),
    ),
    "redis-protected-without-journal": Fault(
        "0.7.0",
        "A failover lost all writes since the last snapshot of a Redis that 'hasys protect' had only warned about.",
        Bug(
            "features/protect/steps/proof/redis_durability.py",
            "        edit.apply()",
            "        pass",
            "integration/protect/test_durable_settings.py",
        ),
    ),
    "paused-node-writes-shared-disk": Fault(
        "0.6.0",
        "A virtual machine that was paused past a failover overwrote synced data on a shared disk when it resumed.",
        Bug(
            "resources/volume/reservation.py",
            "if (is_wanted and not obstacle) or self._is_ours(state)",
            "if False",
            "unit/resources/test_disk_reservation.py",
        ),
    ),
    "drbd-continues-before-record": Fault(
        "0.6.0",
        "A failover lost synced writes if the Active failed just after its DRBD connection had broken.",
        Bug(
            "resources/volume/in_sync_replicas.py",
            "if not self._may_name_peer:",
            "if not _is_peer_in_sync(volume):",
            "unit/resources/test_in_sync_replicas.py",
        ),
    ),
    "drbd-pair-continues-before-record": Fault(
        "0.6.0",
        "On two servers without a witness, a Standby took over without the writes that its DRBD replica had missed.",
        Bug(
            "resources/volume/in_sync_replicas.py",
            "self._volume_record.is_owned or self._needs_majority()",
            "self._needs_majority()",
            "integration/reconciler/test_volume_record_of_pair.py::test_writes_wait_only_once_the_record_has_an_owner",
        ),
    ),
    "drop-voided-by-takeover": Fault(
        "0.6.0",
        "A paused Active acknowledged its waiting writes although the store had just shown it a takeover.",
        Bug(
            "reconciler/replicas/two_node_record_keeper.py",
            "            self.check_is_owner()\n        return self._local.record",
            "        return self._local.record",
            "integration/reconciler/test_volume_record_of_pair.py",
        ),
    ),
    "drop-overtakes-takeover": Fault(
        "0.6.0",
        "A paused Active without its arbiter acknowledged writes because the Standby had not published its takeover.",
        Bug(
            "reconciler/replicas/two_node_record_keeper.py",
            "if not await self._ask_other_node(lambda reason: None, or_sets_flag=True):",
            "if False:",
            "integration/reconciler/test_volume_record_of_pair.py",
        ),
    ),
    "resumed-active-ends-takeover": Fault(
        "0.6.0",
        "A paused Active of a pair resumed as the leader, and sent all writes of the takeover to the quarantine.",
        Bug(
            "lease/grantor.py",
            "withheld += [takeover for takeover in disputed if takeover not in settled]",
            "pass",
            "sim/test_paused_active.py",
        ),
    ),
    "repair-overwrites-late-write": Fault(
        "0.6.0",
        "A repair destroyed what was written to a file after the quarantine had got its copy.",
        Bug(
            "features/protect/steps/preparation/file_copy.py",
            "if plan.signatures is not None and not",
            "if False and not",
            "integration/protect/test_local_data.py",
        ),
    ),
    "repair-replaces-data": Fault(
        "0.6.0",
        "A repair replaced the data in /opt/NAME on a former Active, and mixed the files of two databases.",
        Bug(
            "features/protect/steps/preparation/file_plan.py",
            "if not is_restore:",
            "if False:",
            "integration/protect/test_local_data.py",
        ),
    ),
    "location-acknowledges": Fault(
        "0.4.0",
        "A Standby acknowledged a write before it had arrived, and a failover lost it.",
        Bug(
            "directories/protocol/receiver_session.py",
            "if number > self.done and type(message) is not Located:",
            "if number > self.done:",
            "sim/test_directories_acknowledgments.py",
        ),
    ),
    "location-numbered-early": Fault(
        "0.4.0",
        "The Active's half of that fault, which a Standby of an earlier release still depends on.",
        Bug(
            "directories/protocol/change_stream.py",
            "self.send(Located(link_id, location.parent, location.name))",
            "self.number += 1; self.send(Located(link_id, location.parent, location.name)); self.number -= 1",
            "unit/directories/protocol/test_change_stream.py",
        ),
    ),
    "resync-misses-unlink": Fault(
        "0.4.0",
        "A replica stayed outdated if a file moved by a link and an unlink during its resync.",
        Bug(
            "directories/protocol/resync_sender.py",
            "self._on_name_lost(change.id, change.parent)",
            "pass",
            "sim/test_directories_moves.py",
        ),
    ),
    "remote-rebuild-misses-link": Fault(
        "0.4.0",
        "The same happened to the replica at a DR site while the Active worked out what it lacked.",
        Bug(
            "directories/protocol/dirty_set_recovery.py",
            "self._visit_moved_object(change.id, location.parent, location.name)",
            "pass",
            "sim/test_directories_scan_moves.py::test_no_move_hides_an_object",
        ),
    ),
    "unplugged-server-takes-over": Fault(
        "0.7.0",
        "A recovery on an unplugged server made its old data replace the writes of the server that had taken over.",
        Bug(
            "observation/own_links.py",
            "if not others or not all(faults):",
            "if True:",
            "unit/observation/test_own_links.py",
        ),
    ),
    "switchover-empties-unlogged-tables": Fault(
        "0.7.0",
        "A planned move emptied the unlogged tables of PostgreSQL.",
        Bug(
            "resources/postgresql/driver.py",
            "if not force and (successors := self._handle.successors()):",
            "if False:",
            "unit/reconciler/test_postgresql_replicas.py",
        ),
    ),
    "recreated-file-unlogged": Fault(
        "0.4.0",
        "An interrupted resync left zeros in a large file that had moved out of a removed directory.",
        Bug(
            "directories/protocol/resync_queue.py",
            "entry.id not in work or entry.name in self.missing or",
            "entry.id not in work or",
            "sim/test_directories_change_map.py::test_file_that_an_interrupted_resync_has_recreated_is_completed",
        ),
    ),
    "size-before-data": Fault(
        "0.4.0",
        "A failover just after a write had failed partway left zeros at the end of the file.",
        Bug(
            "directories/protocol/primary.py",
            "state = objects.get_state(id)\n        self.stream.locate(id)",
            "state = objects.get_state(id)\n        self.stream.locate(id)\n"
            "        self.stream.send(PutObject(location.parent, location.name, state))",
            "sim/test_directories_failed_writes.py",
        ),
    ),
    "quarantined-file-keeps-id": Fault(
        "0.4.0",
        "A resync omitted a file that had been moved from the quarantine into a replica.",
        Bug(
            "directories/storage/resync_backups.py",
            "_remove_id(os.path.join(backup_path, name))",
            "pass",
            "integration/directories/kernel/test_external_changes.py"
            "::test_a_modified_replica_serves_only_when_a_user_chooses_it",
        ),
    ),
    "duplicate-ids-stay": Fault(
        "0.4.0",
        "The same happened to any object that returned to a replica with the ID of its replacement.",
        Bug(
            "directories/storage/sole_writer_tracking.py",
            "return remove_duplicate_ids(directories, self._on_id_read)",
            "return False",
            "integration/directories/kernel/test_duplicate_ids.py",
        ),
    ),
    "diskless-primary-drops-peer": Fault(
        "0.4.0",
        "A DRBD Primary without a disk marked the only complete replica as outdated when it lost the connection.",
        Bug(
            "resources/volume/in_sync_replicas.py",
            "in_sync = self.relies_on_peer or (",
            "in_sync = (",
            "unit/resources/test_in_sync_replicas.py",
        ),
    ),
    "interrupted-comparison-passes": Fault(
        "0.4.0",
        "An interrupted comparison of a DRBD volume reported identical replicas.",
        Bug(
            "workflows/volumes/repair.py",
            'if _disconnected_nodes({node: state}) or {state["disk"], peer["disk"]} != {UP_TO_DATE}:',
            "if False:",
            "unit/workflows/test_replica_comparison.py",
        ),
    ),
    "damaged-log-trusted": Fault(
        "0.5.0",
        "A flipped bit in the write-intent log kept acknowledged writes from a Standby that counted as in sync.",
        Bug(
            "directories/storage/write_intent_log.py",
            "(not self._serial or _has_end_entry(raw, offset))",
            "not self._serial",
            "unit/directories/test_metadata_and_intent_log.py",
        ),
    ),
    "survivor-replaces-replica": Fault(
        "0.5.0",
        "A server on which a recovery once ran replaced the files of a server that had served without it since.",
        Bug(
            "reconciler/replicas/directory/message_conversion.py",
            "if cache.stale:\n        return False",
            "if cache.stale:\n        return True",
            "unit/reconciler/test_directory_conversion.py",
        ),
    ),
    "serving-member-yields": Fault(
        "0.5.0",
        "In the same case, the server that had served gave up its log, and the service went back to the older data.",
        Bug(
            "store/left_behind.py",
            "if not has_writes or me is None",
            "if True or me is None",
            "e2e/two_nodes/test_returning_member.py"
            "::test_server_of_an_abandoned_recovery_does_not_replace_the_one_that_serves",
        ),
    ),
    "outdated-state-file-trusted": Fault(
        "0.5.0",
        "An older version of a state file, such as a replica record, passed for the truth.",
        Bug(
            "config/state/records.py",
            "if copy is not None and copy.serial > version.serial:",
            "if False:",
            "unit/config/test_records.py",
        ),
    ),
    "copy-loses-setuid": Fault(
        "0.5.0",
        "A replica or another copy lost the setuid and setgid bits of a file when it got its owner.",
        Bug(
            "linux/file_attributes.py",
            "(is_changed or stat.S_IMODE(mode) != stat.S_IMODE(present.st_mode))",
            "not (is_changed and mode & 0o6000) and stat.S_IMODE(mode) != stat.S_IMODE(present.st_mode)",
            "integration/directories/kernel/test_same_file.py",
        ),
    ),
    "dirty-pages-are-a-hole": Fault(
        "0.5.0",
        "cp copied zeros from a replicated file that another program had mapped.",
        Bug(
            "directories/fs/file_io.py",
            "if is_hole and start != flushed:",
            "if is_hole and start != flushed and self._context.connection.write_back:",
            "integration/directories/kernel/test_dirty_pages.py::test_dirty_pages_are_no_hole",
        ),
    ),
    "refused-pages-shown": Fault(
        "0.5.0",
        "After a full disk had refused cached writes, a replicated file showed data that no replica had.",
        Bug(
            "directories/fs/replicated_write.py",
            "self._context.drop_cached_pages(self._node, self._offset, self._size)",
            "pass",
            "integration/directories/kernel/test_dirty_pages.py::test_pages_that_a_full_disk_has_refused_are_not_shown",
        ),
    ),
    "watermark-ahead-of-ctime": Fault(
        "0.5.0",
        "The inspection missed a file that changed within milliseconds after hasys had released the directory.",
        Bug(
            "directories/storage/ctime_watermark.py",
            "time.clock_gettime_ns(_CLOCK_REALTIME_COARSE) > now",
            "True",
            "integration/directories/kernel/test_external_changes.py"
            "::test_change_right_after_the_final_watermark_has_a_later_ctime",
        ),
    ),
    "foreign-mount-ignored": Fault(
        "0.5.0",
        "The inspection missed a change from a rescue system whose clock was behind.",
        Bug(
            "directories/storage/sole_writer_tracking.py",
            "count.has_skipped_mount(mark.mount_count)",
            "False",
            "integration/directories/kernel/test_external_changes.py"
            "::test_change_from_a_system_whose_clock_is_behind_is_repaired",
        ),
    ),
    "replica-without-marker": Fault(
        "0.5.0",
        "A power loss right after the first sync left a Standby's directory writable during the next boot.",
        Bug(
            "directories/storage/metadata_file.py",
            "if self._on_stored():",
            "if True:",
            "integration/directories/kernel/test_changed_groups.py"
            "::test_new_replica_is_recorded_on_its_node_before_it_is_in_sync",
        ),
    ),
    "damaged-copy-journal-trusted": Fault(
        "0.5.0",
        "A damaged journal made an interrupted copy onto a volume count as complete.",
        Bug(
            "node/volumes/tree_copy.py",
            " if journal == _with_checksum(entries) else {}",
            " if len(entries) % _RECORD.size == 0 else {}",
            "integration/damage/test_stored_files.py",
        ),
    ),
    "clone-archives": Fault(
        "0.5.0",
        "A clone of a whole cluster wrote to the pgBackRest stanza of production.",
        Bug(
            "resources/postgresql/backup/ownership.py",
            "own and recorded and own.isdisjoint(recorded)",
            "False",
            "unit/resources/postgresql/backup/test_ownership.py",
        ),
    ),
    "later-pass-drops-its-work": Fault(
        "0.5.0",
        "A resync left out the writes that it had postponed below a directory that was renamed before it began.",
        Bug(
            "directories/protocol/resync_sender.py",
            "work.hard_linked or not (self._first_pass or id in self._deleted or id in self._next.trees)",
            "work.hard_linked",
            "sim/test_directories_change_map.py",
        ),
    ),
    "rejected-batch-drops-ranges": Fault(
        "0.5.0",
        "A replica at another site never received the logged writes of a batch for which it had no space.",
        Bug(
            "directories/protocol/async_sender.py",
            "if self.phase == BatchPhase.COMPARING and self._base is not None:",
            "if False:",
            "sim/test_async_replication_regressions.py",
        ),
    ),
    "unreadable-counts-as-removed": Fault(
        "0.5.0",
        "A resync or a batch left out the files that the primary had failed to list or open.",
        Bug(
            "directories/storage/file_access_by_id.py",
            "_ERROR_TYPES.get(error.errno, AccessError)",
            "_ERROR_TYPES.get(error.errno, ApplyError)",
            "integration/directories/test_bulk_io.py",
        ),
    ),
    "subvolume-hides-its-neighbors": Fault(
        "0.5.0",
        "A resync left out other entries of a directory that contained a Btrfs subvolume.",
        Bug(
            "directories/storage/bulk_io.py",
            "in (errno.ENOENT, errno.EXDEV):",
            "== errno.ENOENT:",
            "integration/directories/test_bulk_io.py",
        ),
    ),
    "aborted-batch-forgets-listing": Fault(
        "0.5.0",
        "A replica at another site kept the files of an emptied directory after an aborted batch.",
        Bug(
            "directories/protocol/dirty_set.py",
            "self.names.setdefault(directory, {})",
            "pass",
            "sim/test_async_replication_regressions.py",
        ),
    ),
    "removed-link-drops-write": Fault(
        "0.5.0",
        "A replica at another site skipped the writes to a file that lost a hard link during the batch.",
        Bug(
            "directories/protocol/async_sender.py",
            "if is_spooled and not self._objects.is_deleted(lost_name):",
            "if False:",
            "sim/test_async_replication_regressions.py",
        ),
    ),
    "delayed-batch-is-discarded": Fault(
        "0.5.0",
        "A replica at another site discarded its half-applied batch after a restart, and had no consistent state.",
        Bug(
            "directories/protocol/async_receiver.py",
            "max(message.generation, floor)",
            "message.generation",
            "sim/test_async_replication_regressions.py",
        ),
    ),
    "recreated-link-stays-empty": Fault(
        "0.5.0",
        "A resync sent only the changed part of a file that the replica had lost with one of its hard links.",
        Bug(
            "directories/protocol/resync_sender.py",
            "if entry.id in self._blocks and is_new and entry.links == 1:",
            "if False:",
            "sim/test_directories_scan_moves.py",
        ),
    ),
    "memory-table-excuses-all": Fault(
        "0.5.0",
        "One MEMORY table made a replay of MariaDB's binary logs ignore missing rows in all tables.",
        Bug(
            "features/backups/mariadb/server.py",
            '_find_in_file(_SKIPPED_ROW, work / "server.log") - memory_tables:',
            'not memory_tables and _find_in_file(_SKIPPED_ROW, work / "server.log"):',
            "integration/drills/kernel/test_mariadb_replay.py::test_memory_table_excuses_no_row_of_another_table",
        ),
    ),
    "failed-disk-counts": Fault(
        "0.5.0",
        "A server whose DRBD disk had failed while it kept serving started from that disk after a reboot.",
        Bug("resources/volume/in_sync_replicas.py", "yield Seal()", "pass", "unit/resources/test_in_sync_replicas.py"),
    ),
    "drain-promotes-lagging": Fault(
        "0.5.0",
        "A drain of Redis or MariaDB promoted the destination although the last writes had not arrived.",
        Bug(
            "resources/ocf_promotable/follower.py",
            'if demotion.node not in group.lost_nodes and (required or group.holder == ""):',
            'if demotion.node not in group.lost_nodes and group.holder == "":',
            "unit/resources/test_promotable_positions.py",
        ),
    ),
    "unwatched-standby-counts": Fault(
        "0.5.0",
        "MariaDB lost commits if its replication link and then the Active failed while the agents were down.",
        Bug(
            "placement/promotable_eligibility.py",
            "builder.drop_standbys(name, resource, standbys)",
            "pass",
            "unit/placement/test_promotable_eligibility.py",
        ),
    ),
    "removal-searches": Fault(
        "0.5.0",
        "With a replica at another site, the removal of a hard link reached no replica if a lookup failed.",
        Bug(
            "directories/protocol/dirty_set.py",
            "self._objects.is_deleted(id)",
            "self._objects.location(id) is None",
            "integration/directories/test_bulk_io.py",
        ),
    ),
    "placeholder-flushed": Fault(
        "0.5.0",
        "A stop in write-back mode hung before it had written back open files, after a rename to an excluded name.",
        Bug(
            "directories/fs/filesystem.py",
            " and number > 0]",
            "]",
            "integration/directories/kernel/test_handover.py"
            "::test_stop_writes_back_open_files_after_a_file_has_left_replication",
        ),
    ),
}

BUGS = {
    **{name: fault.bug for name, fault in PAST_FAULTS.items()},
    "drbd-peer-recorded-from-status-before-hold": Bug(
        "resources/volume/in_sync_replicas.py",
        "volume = await read_status()  #",
        "pass  #",
        "unit/resources/test_in_sync_replicas.py",
    ),
    "drbd-mounted-before-record": Bug(
        "resources/volume/in_sync_replicas.py",
        "is_confirmed or not must_wait",
        "True",
        "unit/resources/test_in_sync_replicas.py",
    ),
    "no-drift-margin": Bug(
        "model/timing.py", "return ttl * (1 + RHO) / (1 - RHO)", "return ttl", "unit/model unit/lease"
    ),
    "gateway-lease-from-receipt": Bug(
        "lease/gateway_lease.py",
        ", sent_at + self.answered.ttl",
        ", now + self.answered.ttl",
        "unit/lease/test_gateway_lease.py",
    ),
    "takeover-before-stop": Bug(
        "guard/two_node_takeover.py",
        "else max(holder.isolation_timeout, self.standbys[group].outlives)",
        "else holder.isolation_timeout",
        "unit/guard/test_two_node_takeover.py",
    ),
    "token-gone-before-disk": Bug(
        "guard/ownership_tokens.py",
        "self._persist_tokens(lambda: self._finish_removal(effect))",
        "self._persist_tokens(lambda: None); self._finish_removal(effect)",
        "unit/guard/test_ownership_tokens.py",
    ),
    "small-read-quorum": Bug(
        "model/database_replica_record.py",
        "len(self.names) - self.acknowledgements + 1",
        "len(self.names) - self.acknowledgements",
        "unit/placement/test_database_eligibility.py unit/resources/postgresql/test_standby_selection.py",
    ),
    "epoch-ignored": Bug(
        "api/server/assignment_check.py",
        "(assignment.node, assignment.epoch) == (node, epoch)",
        "assignment.node == node",
        "integration/api/test_directory_replicas.py",
    ),
    "fastest-replica-acknowledges": Bug(
        "directories/protocol/pending_writes.py",
        "done = min([peer.done",
        "done = max([peer.done",
        "sim/test_directories_regressions.py",
    ),
    "override-keeps-timeline": Bug(
        "model/in_sync_set.py",
        "may_lack_changes = begin.on_oath or (",
        "may_lack_changes = (",
        "unit/model/test_in_sync_set.py",
    ),
    "intent-log-unsynced": Bug(
        "directories/storage/write_intent_log.py",
        "os.fdatasync(self._fd)\n        self._end +=",
        "self._end +=",
        "integration/directories/kernel/test_durability.py",
    ),
    "fast-path-unsynced": Bug(
        "directories/native/async_fsync.c",
        "(job->data_only ? fdatasync(job->fd) : fsync(job->fd)) < 0 ? errno : 0",
        "0",
        "integration/directories/kernel/test_disks.py::test_synced_data_survives_a_power_loss_of_both_nodes",
    ),
    "replaced-file-unsynced": Bug(
        "util/files.py", "os.fsync(descriptor)", "pass", "integration/directories/kernel/test_durability.py"
    ),
    "promotion-without-permit": Bug(
        "resources/postgresql/promotion.py",
        "await self._wait_for_permit()\n        await context.server.session.query(",
        "await context.server.session.query(",
        "integration/postgresql/kernel/test_permit.py",
    ),
    "one-power-supply": Bug(
        "resources/fence_sequence.py",
        "for device in devices:\n        if (await",
        "for device in devices[:1]:\n        if (await",
        "integration/resources/test_fence_levels.py",
    ),
    "no-epoch-jump": Bug(
        "store/backup_restore.py",
        "assignment.epoch + jump",
        "assignment.epoch + 1",
        "integration/store/test_generations.py integration/store/test_restore.py",
    ),
    "unprotect-outdated-node": Bug(
        "features/protect/workflow/unprotect.py",
        "if len(primaries) > 1 or is_outdated:",
        "if len(primaries) > 1:",
        "unit/features/protect/workflow/test_protection.py",
    ),
    "in-sync-set-overwrites": Bug(
        "api/server/in_sync_set_updates.py",
        "put_status=new, expect_version=stored.group.metadata.resource_version",
        "put_status=new",
        "integration/api/test_directory_replicas.py",
    ),
}


def _python(copy: Path, *args: str) -> subprocess.CompletedProcess[str]:
    # Bytecode is validated by size and whole seconds, so that of a bug could outlive the bug.
    environment = {**os.environ, "PYTHONPATH": str(copy), "PYTHONDONTWRITEBYTECODE": "1", STEP_VARIABLE: ""}
    return subprocess.run(
        [sys.executable, *args], cwd=copy, env=environment, capture_output=True, text=True, timeout=900, check=False
    )


def _test(copy: Path, file: Path, source: str, tests: list[str]) -> subprocess.CompletedProcess[str]:
    file.write_text(source, "utf-8")
    if file.suffix == ".c":
        _python(copy, "setup.py", "-q", "build_ext", "--inplace", "--force").check_returncode()
    return _python(copy, "-m", "pytest", "-qx", "--tb=line", "-m", "smoke or not (deep or long)", *tests)


def _is_detected(name: str, copy: Path) -> bool:
    bug, file = BUGS[name], copy / "hasys" / BUGS[name].file
    source, tests = file.read_text("utf-8"), [f"tests/{test}" for test in bug.tests.split()]
    planted = _test(copy, file, source.replace(bug.correct, bug.wrong), tests)
    failed = re.findall(r"^FAILED ([^\s\[]+)", planted.stdout, re.M)
    control = _test(copy, file, source, failed or tests)
    if control.returncode:
        print(f"UNDECIDED {name}: the tests fail without the bug\n{control.stdout}{control.stderr}", flush=True)
    else:
        print(f"detected  {name}: {failed[0]}" if failed else f"SURVIVED  {name}\n{planted.stdout}", flush=True)
    return bool(failed) and not control.returncode


def main() -> int:
    parser = argparse.ArgumentParser(description="Check that the tests detect one-line bugs.")
    parser.add_argument("names", nargs="*", help=f"default: {', '.join(BUGS)}")
    names = parser.parse_args().names or list(BUGS)
    if unknown := set(names) - set(BUGS):
        parser.error(f"unknown bug {min(unknown)}")
    with tempfile.TemporaryDirectory(prefix="hasys-planted-") as directory:
        os.chmod(directory, 0o755)
        sources = [path for path in ROOT.glob("[!.]*") if path.name not in ("web", "sdk", "out", "build", "dist")]
        subprocess.run(["cp", "-a", *sources, directory], check=True)
        detected = sum(_is_detected(name, Path(directory)) for name in names)
    print(f"{detected} of {len(names)} planted bugs were detected")
    return 0 if detected == len(names) else 1


if __name__ == "__main__":
    sys.exit(main())
