/* Under the gateway policy, X excludes Y although it loses some echoes (docs/development/architecture/pairs.md, rule 4).
 *
 * A step is one heartbeat period. X hears Y in a period in which the echoes of both nodes return. The links fail in the
 * worst way: X loses its echo whenever Y's returns, and so never hears Y. Y starts with a full lease.
 *
 * BREAK=1: X needs only half of its echoes
 */
#define TTL 8
#define PERIODS (15 * TTL)  /* Five TTLs would pass too. The rest is a margin for heartbeats that are lost at random. */
#define MAX_LOST (BREAK == 1 -> PERIODS / 2 : PERIODS / 4)

byte period, x_lost, y_echoes = 255, y_returned = 8, y_lease = TTL;

inline step(returns) {
  y_returned = y_returned - (y_echoes >> 7) + returns;
  y_echoes = (y_echoes << 1 | returns) & 255;
  y_lease = (returns && y_returned >= 4 -> TTL : y_lease - 1);
  x_lost = x_lost + returns;
  period++
}

active proctype pair() {
  do
  :: atomic {
    y_lease > 0 && x_lost <= MAX_LOST ->  /* No echo revives an expired lease. */
    assert(period < PERIODS);
    if
    :: step(0)
    :: step(1)
    fi
  }
  od
}
