/* A pair under a takeover policy, whose survivor is the only voter (docs/development/decisions/0077).
 *
 * The peer is off when the operator confirms it. It may then boot, the link may fail, and the survivor's store may
 * restart at any time. The peer takes over only after a leader has answered it and the survivor's lease has run out.
 *
 * BREAK=1: the leader answers the returning node before the withdrawal of the confirmation is committed
 * BREAK=2: the only voter needs no report from its peer, even without a confirmation
 * BREAK=3: the withdrawal is not durable
 */
bool confirmed = true;  /* in the log */
bool applied = true;    /* the confirmation as the running leader sees it */
bool peer_on, heard, armed, fresh_report, survivor_holds, peer_holds;
bool link = true;

active proctype leader() {
  do
  :: atomic { heard && applied -> applied = false; confirmed = (BREAK == 3) }
  :: atomic { applied = confirmed; heard = false; fresh_report = false }  /* restart */
  :: atomic { applied || fresh_report || BREAK == 2 -> survivor_holds = true; assert(!peer_holds) }
  od
}

active proctype peer() {
  do
  :: peer_on = true
  :: atomic { peer_on = false; armed = false; peer_holds = false }
  :: atomic { peer_on && link ->  /* keep-alive */
       heard = true;
       if
       :: !applied || BREAK == 1 -> armed = true; fresh_report = !peer_holds
       :: else
       fi }
  :: atomic { armed && !link && !fresh_report && !survivor_holds -> peer_holds = true }
  od
}

active proctype environment() {
  do
  :: link = !link
  :: fresh_report = false
  :: survivor_holds = false
  od
}
