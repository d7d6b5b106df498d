# The listener outlives a crashed instance and keeps the port open, so this asks the instance itself.
said=$(printf 'set heading off feedback off pagesize 0\nselect status from v$instance;\nexit\n' |
  "$ORACLE_HOME/bin/sqlplus" -S -L / as sysdba 2>&1)
state=$(echo "$said" | grep -oE '^(OPEN MIGRATE|OPEN|MOUNTED|STARTED)')
case $state in
  OPEN) exit 0 ;;
  ?*) echo "the instance is $state, not OPEN"; exit 75 ;;
esac
echo "$said" | grep -m 1 ORA- || echo "$said"
# An instance that is starting, or has no room for a session or an audit record, is alive.
case $said in *ORA-01033*|*ORA-00018*|*ORA-00020*|*ORA-09817*|*ORA-09925*) exit 75 ;; esac
exit 1
