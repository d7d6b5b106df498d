/* A member that a survivor has left behind, and one group with replicated data (docs/development/architecture/recovery.md).
 *
 * The member wrote last. The operator confirms that it is off, perhaps wrongly. From then on, both machines boot in any
 * order, and the link may fail. Nobody chooses a side, so no write since the confirmation may leave the service, and a
 * side that has learned of the other one must start neither beside it nor in its place.
 *
 * BREAK=1: the member gives up its log for any later generation
 * BREAK=2: the member competes only while it serves
 * BREAK=3: a survivor that has never served prevails
 * BREAK=4: the member starts its generation before the survivor has seen its greeting
 * BREAK=5: the survivor answers the guard of a member that serves
 * BREAK=6: the generation of the member may start a group that it did not run
 * BREAK=7: the member ignores that its data is newer than the confirmation
 * BREAK=8: the replica of the member follows the survivor before the member has given up its log
 */
bool link = true;
bool member_started;  /* since its boot, even if it has been revoked */
bool dated;           /* Its data is newer than the confirmation, which takes clocks that agree. */
bool survivor_on = true, survivor_serves, survivor_served, survivor_used, survivor_waits, survivor_warned;
bool member_on, member_serves, member_wrote, recorded, member_competes, member_allowed, member_warned, yielded;

#define CONNECTED (link && survivor_on && member_on && !yielded)

inline tell_survivor() {
  survivor_waits = survivor_waits || BREAK != 4; survivor_warned = survivor_warned || !survivor_served
}

bool confirmed;

active proctype survivor() {
  confirmed;
  do
  :: survivor_on = true
  :: atomic { survivor_on = false; survivor_serves = false; survivor_served = false }
  :: atomic { survivor_on && (!survivor_waits || survivor_served) ->
       survivor_serves = true; survivor_served = true; survivor_used = true; assert(!(survivor_warned && member_started)) }
  :: atomic { CONNECTED && member_serves && !member_competes ->  /* a keep-alive that holds the group */
       survivor_warned = survivor_warned || !survivor_served;
       if
       :: BREAK == 5 -> member_serves = false  /* The answer revokes the group. */
       :: else -> survivor_waits = true
       fi }
  od
}

active proctype member() {
  if
  :: atomic { member_on = true; member_serves = true; member_started = true; member_wrote = true; dated = BREAK != 7 }
  :: skip
  fi;
  confirmed = true;
  do
  :: member_on = true
  :: atomic { member_on = false; member_serves = false; member_started = false }
  :: atomic { member_on && !yielded && (!member_competes || member_allowed) ->
       member_serves = true; member_started = true; member_wrote = true; recorded = (BREAK != 2);
       assert(!(member_warned && survivor_serves)) }
  :: atomic { link && survivor_serves && member_on && !member_serves && (yielded || BREAK == 8) ->  /* a resync */
       assert(!member_wrote) }
  :: atomic { CONNECTED && !member_competes ->  /* Its dial is refused. */
       if
       :: BREAK != 1 && (member_serves || recorded || dated || (!survivor_used && BREAK != 3)) ->
            if
            :: member_serves || recorded -> tell_survivor()
            :: else
            fi;
            member_competes = true; member_warned = !member_serves; member_allowed = member_serves || BREAK == 6
       :: else -> yielded = true; assert(!member_wrote && survivor_used)
       fi }
  od
}

active proctype network() {
  do
  :: link = !link
  od
}
