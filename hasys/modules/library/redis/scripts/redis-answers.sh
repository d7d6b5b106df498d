output=$(timeout 5 $(command -v redis-cli || command -v valkey-cli) -h "${HASYS_ADDRESS:-127.0.0.1}" -p "$1" ping 2>&1)
case "$output" in
  PONG|*LOADING*|*NOAUTH*|*"max number of clients"*) exit 0 ;;
  NOPERM*|"ERR unknown command"*) exit 0 ;;  # An ACL or rename-command forbids PING.
esac
echo "$output" | tail -n 1
exit 1
