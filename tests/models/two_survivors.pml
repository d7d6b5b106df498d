/* Two survivors, each the only voter of its own generation (docs/development/decisions/0077).
 *
 * The link may fail at any time, so what one knows of the other may be old. An operator may stop a service.
 *
 * BREAK=1: a survivor yields when it does not serve now, although it has served
 * BREAK=2: a survivor that knows of the other one starts groups
 * BREAK=3: a survivor forgets the other one when the link fails
 */
bool holds[2], served[2], yielded[2], knows[2], peer_served[2];
bool warned[2]; /* It met the other one before it had served. */

active [2] proctype survivor() {
  bit me = _pid, peer = 1 - _pid;
end:
  do
  :: atomic { !yielded[me] && (served[me] || !knows[me] || BREAK == 2) ->
       holds[me] = true; served[me] = true; assert(!(warned[me] && holds[peer])) }
  :: holds[me] = false
  :: atomic { !yielded[peer] -> knows[me] = true; peer_served[me] = served[peer]; warned[me] = !served[me] }
  :: atomic { yielded[peer] || BREAK == 3 -> knows[me] = false; peer_served[me] = false }
  :: atomic { peer_served[me] && (!served[me] || (BREAK == 1 && !holds[me])) ->
       yielded[me] = true; assert(!yielded[peer] && !holds[me]) }
  od
}
