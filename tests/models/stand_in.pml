/*
 * The return of an in-sync set for a node whose agent cannot run (docs/development/architecture/pairs.md).
 *
 * The Standby must never become the primary without a write that the Active has acknowledged. The Active may start
 * again at any time, as if it never lost its token.
 *
 * BREAK=1: the stand-in ignores whether the store knows the set
 * BREAK=2: the agent removes that marker only after the worker has decided alone
 * BREAK=3: the stand-in acts before the guard has fenced the group
 * BREAK=4: the stand-in does not exclude the agent
 * BREAK=5: the stand-in does not record the return on the node
 */
bool is_locked, is_held = true, is_kept = true, is_reported = true, is_given;
bool has_written_alone, is_standby_listed = true, is_standby_primary;

active proctype agent() {
    do
    :: atomic { !is_locked -> is_locked = true }
       if
       :: is_held ->
          if :: BREAK != 2 -> is_reported = false :: else fi;
          has_written_alone = true;
          if :: is_reported = false :: skip /* It crashes. */ fi
       :: atomic { is_kept -> is_standby_listed = !has_written_alone } is_reported = true
       :: !is_given -> is_held = true
       :: skip
       fi;
       is_locked = false
    od
}

active proctype stand_in() {
    if :: BREAK != 4 -> atomic { !is_locked -> is_locked = true } :: else fi;
    (!is_held || BREAK == 3) && (is_reported || BREAK == 1);
    is_given = BREAK != 5;
    if :: BREAK != 4 -> is_locked = false :: else fi;
    is_kept = false  /* The request can arrive after the process has ended. */
}

active proctype others() {
    do
    :: is_held = false
    :: !is_kept && is_standby_listed -> is_standby_primary = true
    :: assert(!(is_standby_primary && has_written_alone))
    od
}
