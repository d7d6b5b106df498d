/* Stopping a frozen group, and the use of what it saves (docs/development/architecture/fencing.md).

   Node A is the recorded primary and is frozen. B is in sync, and may run the group at any time, with or without the
   store. Both can reboot. A's final writes must reach no client, never displace B's writes, and never be discarded.

   BREAK=1: a grant lets a stopping group serve
   BREAK=2: the programs are thawed before their network is blocked
   BREAK=3: the note has a higher generation, as if A had dropped B
   BREAK=4: final writes are accepted before the note is stored
   BREAK=5: the leader uses the final writes without B's report
   BREAK=6: the leader uses a rebooted replica whose stop was incomplete
*/
mtype = { FROZEN, STOPPING, ENDED, RUNNING };
mtype a = FROZEN;
bool blocked, noted, complete, has_final_writes, a_lost_unsynced;
bool b_has_run, store_knows_b, b_rebooted, only_a_in_sync;

active proctype node_a() {
  do
  :: atomic { a == FROZEN -> blocked = true }
  :: atomic { a == FROZEN && (blocked || BREAK == 2) -> a = STOPPING }
  :: atomic { (a == FROZEN || (a == STOPPING && BREAK == 1)) && !b_has_run ->  /* freeze.pml checks the evidence. */
       a = RUNNING; blocked = false; assert(!noted) }
  :: atomic { a == STOPPING -> assert(blocked) }                               /* A program sends a packet. */
  :: atomic { a == STOPPING -> noted = true }
  :: atomic { a == STOPPING && (noted || BREAK == 4) -> has_final_writes = true }
  :: atomic { a == STOPPING && noted -> complete = true; a = ENDED }
  :: atomic { a == FROZEN || a == STOPPING -> a = ENDED }                      /* a fence */
  :: atomic { a == ENDED && !complete -> a_lost_unsynced = true }              /* a power failure */
  od
}

active proctype node_b() {
  do
  :: atomic { a != RUNNING && !only_a_in_sync -> b_has_run = true }
  :: b_rebooted = true
  :: atomic { b_has_run && a == ENDED -> assert(!has_final_writes || noted) }  /* Only the note makes a resync preserve. */
  od
}

active proctype leader() {
  do
  :: atomic { b_has_run && !b_rebooted -> store_knows_b = true }
  :: atomic { a == ENDED && !store_knows_b && noted && (complete || BREAK == 6) &&
              (!b_has_run || BREAK == 5) ->  /* B's metadata shows whether it has run the group. */
       only_a_in_sync = true; assert(!b_has_run && !a_lost_unsynced) }
  :: atomic { a == ENDED && !store_knows_b && noted && BREAK == 3 ->  /* Of two newer sets, the primary's wins. */
       only_a_in_sync = true; assert(!b_has_run) }
  od
}
