/* A pair under a takeover policy, whose survivor is the only voter (docs/development/architecture/recovery.md).
 *
 * The peer is off when the operator confirms it. It may then boot, the link may fail, and the survivor's store may
 * restart at any time. The peer takes over only after a leader has answered it and the survivor's lease has run out.
 *
 * BREAK=1: the leader answers the returning node before the withdrawal of the confirmation is committed
 * BREAK=2: the only voter needs no report from its peer, even without a confirmation
 * BREAK=3: the withdrawal is not durable
 * BREAK=4: a dismissal arms the returning node
 * BREAK=5: a node that has missed a change of the policy is refused instead of dismissed
 */
bool confirmed = true;  /* in the log */
bool applied = true;    /* the confirmation as the running leader sees it */
bool peer_on, heard, armed, fresh_report, survivor_holds, peer_holds;
bool link = true;
bool old_token = true, old_policy, store_ready, reached;

active proctype leader() {
  do
  :: atomic { applied && !heard -> old_policy = true }
  :: atomic { heard && applied -> applied = false; confirmed = (BREAK == 3) }
  :: atomic { applied = confirmed; heard = false; fresh_report = false }  /* restart */
  :: atomic { applied || fresh_report || BREAK == 2 -> survivor_holds = true; assert(!peer_holds) }
  od
}

active proctype peer() {
  do
  :: peer_on = true
  :: atomic { peer_on = false; armed = false; peer_holds = false }
  :: store_ready = !store_ready
  :: atomic { peer_on && link -> old_policy = false }
  :: atomic { peer_on && link && applied && (old_policy || !store_ready) ->  /* dismissed keep-alive */
       reached = true; armed = (BREAK == 4); old_token = old_token && old_policy && BREAK == 5 }
  :: atomic { peer_on && reached && old_token -> peer_holds = true }
  :: atomic { peer_on && link && !old_policy ->  /* keep-alive */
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
