/* Thawing a frozen group (docs/development/architecture/fencing.md).

   Node A ran the group at epoch 1 and is frozen. Its programs must never continue after node B has run the group. The
   lease rules, which keep both from running at once, are assumed: B starts nothing while a grant or a lock of A is
   valid. The model has no clocks. "B's override age covers the freeze" is the flag b_clean.
   FENCED includes a stop in order, which frozen_stop.pml lets begin at any time.

   BREAK=1: a grant of the same epoch is taken as proof
   BREAK=2: a restarted guard of B claims to have had no override
   BREAK=3: a grant of a later epoch thaws the group
   BREAK=4: a valid lock is taken as proof, whatever ballots B has used
   BREAK=5: an expired grant thaws the group
   BREAK=6: a restarted guard of A keeps the group frozen, and takes a new mark of the lock
*/
mtype = { FROZEN, RUNNING, FENCED };
mtype a = FROZEN;
byte epoch = 1;                 /* Odd epochs are assigned to A. */
bool b_runs, b_has_run, b_claims, b_clean = true;
byte b_ballot, mark;
bool report_fresh, report_clean; /* B's last keep-alive */
bool grant_valid, grant_clean;
byte grant_epoch;

inline thaw() { assert(!b_has_run); a = RUNNING }
inline start_on_b() { b_runs = true; b_has_run = true; b_claims = true; b_ballot++ }

active proctype node_a() {
  do
  :: atomic { a == FROZEN && grant_epoch && (grant_valid || BREAK == 5) ->
       if
       :: (grant_epoch == 1 || BREAK == 3) && (grant_clean || BREAK == 1) -> thaw()
       :: else -> a = FENCED
       fi }
  :: atomic { a == FROZEN ->    /* reads the arbiter */
       if
       :: !b_claims && (b_ballot == mark || BREAK == 4) -> thaw()
       :: else -> a = FENCED
       fi }
  :: atomic { a == FROZEN ->    /* The guard restarts. */
       if
       :: BREAK == 6 -> mark = b_ballot
       :: else -> a = FENCED
       fi }
  od
}

active proctype node_b() {
  do
  :: atomic { a != RUNNING && !grant_valid && !report_fresh && b_ballot < 3 -> start_on_b(); b_clean = false }
  :: atomic { a != RUNNING && !grant_valid && epoch == 2 && b_ballot < 3 -> start_on_b(); report_fresh = false }
  :: atomic { b_runs = false; b_clean = (BREAK == 2) }  /* reboots */
  :: atomic { b_runs = false; b_claims = false }        /* gives the group up */
  :: atomic { !b_claims -> report_fresh = true; report_clean = b_clean }
  :: report_fresh = false
  od
}

active proctype leader() {
  do
  :: atomic { epoch < 3 -> epoch++ }
  :: atomic { epoch != 2 && report_fresh -> grant_valid = true; grant_epoch = epoch; grant_clean = report_clean }
  :: grant_valid = false
  od
}
