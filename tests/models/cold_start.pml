/* n2 and a witness boot while n1 may serve in standalone mode (docs/development/architecture/recovery.md).
 *
 * Standalone mode begins only while n2 is off, and n1 then runs no store. The leader grants the group to n2 at any time.
 *
 * BREAK=1: a grant is enough
 * BREAK=2: a guard remembers from before its boot that the store of n1 has answered
 * BREAK=3: the group starts while the probe is still on its way
 * BREAK=4: a probe into a link without a carrier counts
 */
bool carrier, standalone, n2_on, store_answered, probing, silent;

active proctype n1() {
  do
  :: atomic { !n2_on -> standalone = true }
  :: standalone = false
  od
}

active proctype n2() {
  do
  :: n2_on = true
  :: atomic { n2_on = false; probing = false; silent = false; store_answered = store_answered && BREAK == 2 }
  :: atomic { n2_on && !standalone -> store_answered = true }
  :: atomic { n2_on -> probing = true }
  :: atomic { probing -> silent = (carrier -> !standalone : BREAK == 4); probing = false }
  :: carrier = !carrier
  :: atomic { n2_on && (store_answered || silent || BREAK == 1 || (probing && BREAK == 3)) -> assert(!standalone) }
  od
}
