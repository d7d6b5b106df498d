/* Restarting a group whose pair lease has expired, without a leader (docs/development/architecture/fencing.md).

   Node A has the token and had offered the group, so node B is armed and may exclude A at any time. Each direction
   carries the newest heartbeat, for any length of time. No leader deletes a record.

   BREAK=1: A becomes the sole owner before B has answered a heartbeat without the offer
   BREAK=2: A ignores the record in B's heartbeat
   BREAK=3: B starts the group before its record is durable
*/
bool a_offers = true, a_runs;
bool b_armed = true, b_knows_withdrawal, b_record, b_durable, b_has_run;
bool sent_offer = true, sent_answer, sent_record;

active proctype node_a() {
  do
  :: a_offers = false
  :: sent_offer = a_offers
  :: atomic { !a_offers && (sent_answer || BREAK == 1) && (!sent_record || BREAK == 2) -> a_runs = true }
  :: assert(!(a_runs && b_has_run))
  od
}

active proctype node_b() {
  do
  :: atomic { b_armed = sent_offer; b_knows_withdrawal = !sent_offer }
  :: atomic { sent_answer = b_knows_withdrawal; sent_record = b_record }
  :: atomic { b_armed -> b_record = true }
  :: b_durable = b_record
  :: atomic { b_durable || (b_record && BREAK == 3) -> b_has_run = true }
  :: atomic { b_armed = false; b_knows_withdrawal = false; b_record = b_durable }  /* reboots */
  od
}
