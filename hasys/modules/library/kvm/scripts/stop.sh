# An interrupted migration or save would block the shutdown. One call does both, because a migrated guest is waiting.
error=$(virsh "domjobabort --domain $1; shutdown --domain $1" 2>&1) || is_active "$1" ||
  { echo "$error" | tail -n 1; exit 0; }

# A guest that does not answer the power button is switched off after four minutes. If its agent was silent before this
# stop, 45 s more without an answer and without use of its disks are enough. So are 45 idle seconds in which its
# agent keeps reporting that the guest's shutdown program has failed, as it does after the disk has been overwritten.
was_silent=$(grep -cs "^$(virsh domid "$1" | head -n 1) " "$silence")
deadline=$(($(cut -d . -f 1 /proc/uptime) + 240)) idle=0 failures=0
for n in $(seq 240); do
  is_active "$1" || exit 0
  sleep 1
  [ $((n % 15)) = 0 ] || continue
  ! describe_halt "$1" || break
  before=$activity activity=$(disk_activity "$1")
  if [ "$was_silent" = 1 ] && [ "$activity" = "$before" ] && is_agent_silent "$1"; then idle=$((idle + 1)); else idle=0; fi
  [ "$idle" -lt 3 ] && [ "$(cut -d . -f 1 /proc/uptime)" -lt "$deadline" ] || break
  # A guest misses the button while it boots, and Windows may only wake its display.
  error=$(virsh shutdown --mode agent --domain "$1" 2>&1) || virsh shutdown --mode acpi --domain "$1" >/dev/null 2>&1
  case $error in *"failed to shutdown"*) failures=$((failures + 1)) ;; *) failures=0 ;; esac
  [ "$activity" = "${before:-$activity}" ] || failures=0  # The power button may have worked instead.
  [ "$failures" -lt 3 ] || break
done
virsh destroy "$1" >/dev/null || exit
echo "the guest did not shut down, so its power was cut"
exit 137
