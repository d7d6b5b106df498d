# Fails if the database is running here and would reject the name of the monitoring account.
user=$1 home=$2 sid=$3 account=$4
pgrep -f "^(ora|xe|db)_pmon_$sid *\$" >/dev/null || exit 0
is_container=$(printf 'set heading off feedback off pagesize 0\nselect cdb from v$database;\nexit\n' |
  ORACLE_HOME=$home ORACLE_SID=$sid runuser -u "$user" -- "$home/bin/sqlplus" -S -L / as sysdba | grep -oE '^(YES|NO)\b')
case $account in
  [Cc]'##'*) [ "$is_container" != NO ] ;;
  *) [ "$is_container" != YES ] ;;
esac
