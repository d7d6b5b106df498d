/* The modes majority - leases - tokens with an absent member, for one group on two nodes. Safety only.
   The log is one register and a lease ends at an arbitrary moment: Raft, deposed leaders and clocks are not modeled.
   Any step can be delayed forever, which covers crashes and partitions.

   BREAK=1: a node takes a token by a local timer
   BREAK=2: the log does not record a former holder
   BREAK=3: the leader forgets a former holder when its lease expires
   BREAK=4: the absent member changes on the way
   BREAK=5: the leader returns to the majority without confirmations
*/
#define MAJORITY 0
#define LEASES 1
#define TOKENS 2
#define NOBODY 3
#define other (1 - _pid)
#define done(n) (absent == n || confirmed[n])
#define ready (previous == NOBODY || (done(0) && done(1)))
byte mode, previous = NOBODY, absent = NOBODY, assigned, follows[2], seen[2];
bool confirmed[2], current[2], lease[2], token[2], former[2];

inline enter(next) { previous = mode; mode = next; confirmed[0] = 0; confirmed[1] = 0; current[0] = 0; current[1] = 0 }

active [2] proctype node() {
  do
  :: d_step { seen[_pid] = (absent == _pid -> MAJORITY : mode); current[_pid] = 1 }
  :: d_step { follows[_pid] = seen[_pid]; token[_pid] = token[_pid] && follows[_pid] == TOKENS }
  :: d_step { current[_pid] && follows[_pid] == mode -> confirmed[_pid] = 1 }
  :: d_step { lease[_pid] && (follows[_pid] == TOKENS || BREAK == 1) -> token[_pid] = 1 }
  :: lease[_pid] = 0
  :: d_step { assigned != _pid -> lease[_pid] = 0; token[_pid] = 0 }
  /* The leader's steps for this node: assign, forget a former holder, grant. */
  :: d_step { assigned != _pid -> assigned = _pid; former[_pid] = 0; former[other] = (BREAK != 2) }
  :: d_step { !lease[_pid] && (!token[_pid] || mode == MAJORITY || absent == _pid || BREAK == 3) -> former[_pid] = 0 }
  :: d_step { assigned == _pid && !lease[other] && (mode == MAJORITY || (absent != _pid && !former[other])) -> lease[_pid] = 1 }
  :: d_step { BREAK == 4 && absent != NOBODY -> absent = _pid }
  :: assert(!((lease[0] || token[0]) && (lease[1] || token[1])))
  od
}

active proctype leader() {
  do
  :: atomic { absent == NOBODY -> if :: absent = 0 :: absent = 1 :: absent = 2 fi }
  :: d_step { absent != NOBODY && mode < TOKENS && (ready || previous == mode + 1) -> enter(mode + 1) }
  :: d_step { mode > MAJORITY && (ready || previous == mode - 1 || BREAK == 5) -> enter(mode - 1) }
  :: d_step { ready && mode != LEASES -> previous = NOBODY; absent = (mode == MAJORITY -> NOBODY : absent) }
  od
}
