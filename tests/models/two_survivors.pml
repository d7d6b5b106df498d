/* Two survivors, each the only voter of its own generation, with two groups (docs/development/architecture/recovery.md).
 *
 * The link may fail and a machine may reboot at any time. An operator may stop a group, or make one of the two yield.
 *
 * BREAK=1: a survivor that knows of the other one starts groups
 * BREAK=2: a survivor forgets the other one when the link fails
 * BREAK=3: a survivor forgets the other one in a reboot
 * BREAK=4: a survivor that has served one group may start every group
 * BREAK=5: the groups from before a reboot may start although the other one has been seen since
 */
#define BOTH 3
byte holds[2], served[2], earlier[2]; /* sets of groups */
byte warned[2];                       /* the groups that it had not served when it met the other one */
bool yielded[2], knows[2];

inline start(group) {
  atomic { !yielded[me] && (((served[me] | earlier[me]) & group) || !knows[me] || BREAK == 1 || (BREAK == 4 && served[me])) ->
    holds[me] = holds[me] | group; served[me] = served[me] | group; assert(!(warned[me] & holds[peer] & group)) }
}

active [2] proctype survivor() {
  bit me = _pid, peer = 1 - _pid;
  do
  :: start(1)
  :: start(2)
  :: holds[me] = 0
  :: atomic { knows[me] = knows[me] && BREAK != 3;  /* a reboot */
       earlier[me] = (knows[me] -> earlier[me] | served[me] : 0); served[me] = 0; holds[me] = 0 }
  :: atomic { !yielded[peer] ->
       knows[me] = true; warned[me] = BOTH & ~served[me]; earlier[me] = (BREAK == 5 -> earlier[me] : 0) }
  :: atomic { yielded[peer] || BREAK == 2 -> knows[me] = false }
  :: atomic { knows[me] && !holds[me] -> yielded[me] = true }
  od
}
