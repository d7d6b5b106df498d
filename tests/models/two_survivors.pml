/* Two survivors, each the only voter of its own generation (docs/development/decisions/0077).
 *
 * The link may fail and a store may restart at any time. An operator may stop a service, or make one of the two yield.
 *
 * BREAK=1: a survivor that knows of the other one starts groups
 * BREAK=2: a survivor forgets the other one when the link fails
 * BREAK=3: an idle survivor forgets the other one when its store restarts
 */
bool holds[2], served[2], yielded[2], knows[2];
bool warned[2]; /* It met the other one before it had served. */

active [2] proctype survivor() {
  bit me = _pid, peer = 1 - _pid;
  do
  :: atomic { !yielded[me] && (served[me] || !knows[me] || BREAK == 1) ->
       holds[me] = true; served[me] = true; assert(!(warned[me] && holds[peer])) }
  :: holds[me] = false
  :: atomic { knows[me] = knows[me] && !served[me] && BREAK != 3; served[me] = holds[me] }  /* a restart */
  :: atomic { !yielded[peer] -> knows[me] = true; warned[me] = !served[me] }
  :: atomic { yielded[peer] || BREAK == 2 -> knows[me] = false }
  :: atomic { knows[me] && !holds[me] -> yielded[me] = true }
  od
}
