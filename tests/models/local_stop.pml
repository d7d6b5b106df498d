/* n1 has the token of a group and has stopped it without a leader (docs/development/architecture/recovery.md).
 *
 * An operator may force the group onto n2 before the link returns. The leader hears the two guards in any order.
 *
 * BREAK=1: n1 reports the stopped group as held
 * BREAK=2: n1 does not report its token either
 */
bool forced, heard1, heard2, granted1, granted2;
bool token1 = true;

active proctype cluster() {
  do
  :: atomic { !heard1 && !heard2 -> forced = true }
  :: heard1 = true
  :: heard2 = true
  :: atomic { heard1 && token1 && (BREAK == 1 || (heard2 && !forced)) -> granted1 = true; assert(!forced) }
  :: atomic { heard1 && heard2 && !granted1 -> token1 = false }  /* reassigned, or the override is adopted */
  :: atomic { heard1 && heard2 && !granted1 && (!token1 || BREAK == 2) -> granted2 = true; assert(!token1) }
  od
}
