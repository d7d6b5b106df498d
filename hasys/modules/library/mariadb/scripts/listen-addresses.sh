# Prints the addresses to which the option "bind" or "networking" restricts the server, and the files that set it.
# A unit that passes its own options overrides the files, so nothing is known then.
systemctl show -p ExecStart -p Environment "$1" 2>/dev/null | grep -qE -- '--(bind.address|defaults-)' && exit 0
options=$($(PATH=$PATH:/usr/sbin:/usr/libexec; command -v mariadbd || command -v mysqld) --print-defaults | tr ' _' '\n-')
if [ "$2" = bind ]; then
  name='bind[-_]address'
  echo "$options" | sed -n 's/^--bind-address=//p' | tail -n 1 | tr , '\n'
else
  name='skip[-_]networking'
  echo "$options" | grep '^--skip-networking' | tail -n 1 | grep -qiE '^[^=]*(=(1|on|true))?$' && echo localhost
fi
grep -rlsE "^[[:space:]]*$name" --include='*.cnf' /etc/mysql /etc/my.cnf /etc/my.cnf.d
exit 0
