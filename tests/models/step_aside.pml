/* A broken Active, X, yields a group to its Standby, Y, under the gateway policy (docs/development/architecture/pairs.md).
 *
 * Heartbeats are lost and delayed, and a node applies only those that are newer than the last one. X's pair lease never
 * expires, which is the worst case. A leader can come and go, X can restart its guard or boot, and X can exclude Y.
 *
 * BREAK=1: X announces the yield before its fence has completed
 * BREAK=2: X uses its pair lease or writes a record before Y has answered a heartbeat without the yield
 * BREAK=3: X announces the yield although it has a sole-owner record
 * BREAK=4: Y takes the group while a leader's grant to X may be valid
 * BREAK=5: X deletes its record although it has acknowledged writes alone
 */
#define HEARTBEATS 4

bool x_holds = true, x_runs = true, x_aside, x_record, x_has_lease = true, x_sees_record, is_granted;
bool y_record, y_is_excluded, y_is_stale;
byte sent, applied, answered, last_yield, first_of_boot = 1;
bool says_yielded[HEARTBEATS + 1], answer_exists[HEARTBEATS + 1], answer_has_record[HEARTBEATS + 1];

#define IS_YIELD_OPEN (x_aside || (BREAK != 2 && last_yield > 0 && answered <= last_yield))
#define MAY_USE_LEASE (x_has_lease && !x_sees_record && !IS_YIELD_OPEN)

active proctype pair() {
  byte n;
  do
  :: atomic {
    if
    :: x_holds -> x_aside = true; x_holds = false
    :: !x_holds && x_runs -> x_runs = false                       /* The fence completes. */
    :: x_aside -> x_aside = false                                 /* X withdraws the yield. */
    :: sent < HEARTBEATS ->
       sent++;
       says_yielded[sent] = x_aside && (!x_runs || BREAK == 1) && (!x_record || BREAK == 3);
       last_yield = (says_yielded[sent] -> sent : last_yield)
    :: applied < sent && !y_is_excluded ->                        /* Y applies a heartbeat and answers it. */
       select(n : (applied + 1) .. sent);
       applied = n;
       y_record = y_record || (says_yielded[n] && (!is_granted || BREAK == 4));
       answer_exists[n] = true; answer_has_record[n] = y_record
    :: answered < applied ->
       select(n : (answered + 1) .. applied);
       if
       :: answer_exists[n] && n >= first_of_boot ->
          answered = n; x_has_lease = true; x_sees_record = answer_has_record[n]
       :: else
       fi
    :: !y_record && !is_granted && (x_holds || !x_runs) ->        /* A grant rests on Y's report that it has nothing. */
       is_granted = true; x_holds = true; x_runs = true; x_aside = false
    :: is_granted ->                                              /* Y's fencing wait covers the expiry. */
       is_granted = false; x_holds = x_holds && (MAY_USE_LEASE || x_record); x_runs = x_holds
    :: MAY_USE_LEASE -> x_record = true
    :: x_record && MAY_USE_LEASE && (!y_is_stale || BREAK == 5) -> x_record = false
    :: x_record && x_holds -> y_is_stale = true                   /* X acknowledges a write alone. */
    :: !x_runs && (MAY_USE_LEASE || x_record) -> x_holds = true; x_runs = true; x_aside = false
    :: y_is_excluded = true
    :: x_holds = false; x_runs = false; x_aside = false;          /* Only the record survives a restart. */
       x_has_lease = false; x_sees_record = false; last_yield = 0; first_of_boot = sent + 1
    fi;
    n = 0;
    assert(!(y_record && (x_runs || y_is_stale)))
  }
  od
}
