# A server that refuses this login, or that has reached its connection limit, is working.
ping_server() {
  output=$($(command -v mariadb-admin || command -v mysqladmin) --no-defaults "$@" ping 2>&1) && return 0
  case "$output" in
    *"Access denied"*|*"Too many connections"*|*"not allowed to connect"*|*"is blocked"*|*"insecure transport"*) return 0 ;;
  esac
  echo "$output" | tail -n 1
  return 1
}
ping_server --connect-timeout=5 -S "$1" || exit 1
[ -n "$HASYS_ADDRESS" ] || exit 0

# The server logs each refused login. After a success, the address is therefore checked only once a minute, and again
# whenever a start has created a new socket.
stamp=/run/hasys-mariadb-$HASYS_GROUP-$HASYS_ADDRESS-$2
[ -z "$(find "$stamp" -newer "$1" -mmin -1 2>/dev/null)" ] || exit 0
if ping_server --connect-timeout=2 --protocol=tcp -h "$HASYS_ADDRESS" -P "$2"; then
  touch "$stamp"
  exit 0
fi
# The server resolves the name of each client before it responds, so any other error may be caused by slow DNS.
case "$output" in *"Can't connect"*) exit 1 ;; esac
exit 75
