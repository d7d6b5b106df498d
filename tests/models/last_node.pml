/* The last-node mode (docs/development/architecture/pairs.md), for one group with replicated data on two nodes.

   The log is one register, and a lease ends at an arbitrary moment: Raft, deposed leaders and clocks are left to
   tests/sim. Any step can be delayed forever, which covers crashes and partitions. A node that an operator has
   confirmed to be off keeps its token and its mode on disk, and counts as off until a leader answers it.

   BREAK=1: a node takes a token by a local timer
   BREAK=2: the log does not record a former holder
   BREAK=3: the leader forgets a former holder when its lease expires
   BREAK=4: a node leaves the pair although it is not confirmed to be off
   BREAK=5: the leader returns to the majority without confirmations
   BREAK=6: the leader does not answer a guard that returns in an outdated mode
   BREAK=7: the leader grants a group to a guard in an outdated mode
   BREAK=8: the leader believes the replica record of an owner that has left the pair
   BREAK=9: a node that was confirmed to be off uses its token before a leader has answered
*/
#define MAJORITY 0
#define LEASES 1
#define TOKENS 2
#define NONE 3
#define me _pid
#define other (1 - _pid)
#define done(n) (outside[n] || confirmed[n])
#define ready (previous == NONE || (done(0) && done(1)))
#define outdated (mode != MAJORITY && outside[me] -> follows[me] != MAJORITY : follows[me] != mode && follows[me] != previous)
#define serves(n) (!off[n] && (lease[n] || token[n]))
#define abandoned (owner != NONE && outside[owner] && (mode == TOKENS || previous == TOKENS))

byte mode, previous = NONE, assigned, owner = NONE, follows[2];
bool outside[2], confirmed[2], lease[2], token[2], former[2], off[2];
bool behind[2];   /* The replica lacks an acknowledged write. */
bool dropped[2];  /* The store knows that it may. */

inline enter(next) { previous = mode; mode = next; confirmed[0] = 0; confirmed[1] = 0 }

active [2] proctype node() {
  do
  :: d_step { !off[me] -> follows[me] = (outside[me] -> MAJORITY : mode); token[me] = token[me] && follows[me] == TOKENS }
  :: d_step { !off[me] && follows[me] == mode && (!behind[other] || dropped[other]) -> confirmed[me] = 1 }
  :: d_step { lease[me] && (follows[me] == TOKENS || BREAK == 1) -> token[me] = 1 }
  :: lease[me] = 0
  :: d_step { !off[me] && assigned != me -> lease[me] = 0; token[me] = 0 }

  /* The data: begin to own the record, write alone, report and give it back, resync. */
  :: d_step { lease[me] && mode != MAJORITY && !outside[me] && owner == NONE && !dropped[me] -> owner = me }
  :: d_step { serves(me) && follows[me] == TOKENS && owner == me -> behind[other] = 1 }
  :: d_step { !off[me] && !outside[me] && owner == me -> dropped[other] = behind[other]; owner = NONE }
  :: d_step { lease[me] && !off[other] && !dropped[me] && owner != other -> behind[other] = 0; dropped[other] = 0 }

  /* The operator's confirmation, and the next boot. */
  :: d_step { off[me] = 1; lease[me] = 0 }
  :: d_step { off[me] -> off[me] = 0; token[me] = token[me] && (outdated -> BREAK == 6 : assigned == me) }
  :: d_step { off[me] && BREAK == 9 -> off[me] = 0 }

  /* The leader's steps for this node: assign, forget a former holder, grant, drop from the pair. */
  :: d_step { assigned != me && !off[me] -> assigned = me; former[me] = 0; former[other] = (BREAK != 2) }
  :: d_step { !lease[me] && (!token[me] || off[me] || mode == MAJORITY || outside[me] || BREAK == 3) -> former[me] = 0 }
  :: d_step {
       assigned == me && !off[me] && !lease[other] && (!outdated || BREAK == 7) &&
       (mode == MAJORITY || (!outside[me] && !former[other])) -> lease[me] = 1
     }
  :: d_step { mode != MAJORITY && (off[me] || BREAK == 4) -> outside[me] = 1 }

  :: assert(!(serves(0) && serves(1)))
  :: assert(!(serves(me) && behind[me] && !dropped[me] && owner != other))
  od
}

active proctype leader() {
  do
  :: atomic { mode == MAJORITY && previous == NONE -> if :: outside[0] = 1 :: outside[1] = 1 :: skip fi; enter(LEASES) }
  :: d_step { abandoned -> dropped[1 - owner] = dropped[1 - owner] || BREAK != 8; owner = NONE }
  :: d_step { mode == LEASES && (ready || previous == TOKENS) -> enter(TOKENS) }
  :: d_step { mode > MAJORITY && !abandoned && (ready || previous == mode - 1 || BREAK == 5) -> enter(mode - 1) }
  :: d_step { mode == TOKENS && ready -> previous = NONE }
  :: d_step { mode == MAJORITY -> previous = NONE; outside[0] = 0; outside[1] = 0; owner = NONE }
  od
}
