ask_agent() {
  virsh qemu-agent-command --timeout 5 "$1" "$2" 2>&1
}

# Prints the registry value with which the agent of a Windows guest chooses the type of its VSS backup.
read_vss_option() {
  key='HKLM\\SYSTEM\\CurrentControlSet\\Services\\QEMU Guest Agent VSS Provider'
  query='"path": "reg.exe", "arg": ["query", "'$key'", "/v", "VssOption"], "capture-output": true'
  pid=$(ask_agent "$1" '{"execute": "guest-exec", "arguments": {'"$query"'}}' | sed -n 's/.*"pid":\([0-9]*\).*/\1/p')
  [ -n "$pid" ] || return
  for _ in $(seq 50); do
    reply=$(ask_agent "$1" '{"execute": "guest-exec-status", "arguments": {"pid": '"$pid"'}}') || return
    case $reply in *'"exited":true'*) break ;; esac
    sleep 0.2
  done
  echo "$reply" | sed -n 's/.*"out-data":"\([^"]*\)".*/\1/p' | base64 -d | sed -n 's/.*REG_DWORD *\(0x[0-9a-f]*\).*/\1/p'
}

# Fails, with the reason, unless a freeze leaves the guest's own backups valid. By default, the Windows agent reports each
# freeze as a full backup, on which SQL Server then bases its differential backups. An update of the agent can reset the
# option, so it is read before every freeze.
check_freeze_is_harmless() {
  system=$(ask_agent "$1" '{"execute": "guest-get-osinfo"}') ||
    { echo "the guest's agent does not name its operating system; update it, or allow guest-get-osinfo"; return 1; }
  case $system in *'"mswindows"'*) ;; *) return 0 ;; esac
  # QEMU 8.0 added the option. The builds of virtio-win have their own version numbers, from 100 on.
  case $(ask_agent "$1" '{"execute": "guest-info"}' | sed -n 's/.*"version":"\([0-9]*\).*/\1/p') in
    [89] | [1-9][0-9] | 10[7-9] | 1[1-9][0-9]) ;;
    *) echo "a freeze would invalidate SQL Server's own backups; update the guest's agent, and see 'hasys help backup'"; return 1 ;;
  esac
  [ "$(read_vss_option "$1")" = 0x5 ] ||
    { echo "a freeze would invalidate SQL Server's own backups; set VssOption to 5 in the guest, see 'hasys help backup'"; return 1; }
}
