# A backup has only what is synced. The guest's own flushes do not cover its UEFI variables, or a disk with cache=unsafe.
sync_files() {
  find "$1" -type f -exec sync -- {} + && sync -- "$1"
}

if is_agent_silent "$1"; then
  echo "the guest's agent does not answer"
  exit 1
fi
check_freeze_is_harmless "$1" || exit 1
sync_files "$2" || exit 1  # This leaves little to do while the guest waits.
# virsh domfsfreeze has no timeout. If the guest hung now, libvirt would never pass on another request to its agent.
reply=$(virsh qemu-agent-command --timeout 50 "$1" '{"execute": "guest-fsfreeze-freeze"}' 2>&1) ||
  { echo "$reply"; exit 1; }
case $reply in *'"return":0}'*) echo "the guest has no file system that can be frozen"; exit 1 ;; esac
sync_files "$2"
