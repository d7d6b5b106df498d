run() { printf 'whenever sqlerror exit failure\n%s\nexit\n' "$1" | "$ORACLE_HOME/bin/sqlplus" -S / as sysdba 2>&1; }

# The listener first: the database registers there.
"$ORACLE_HOME/bin/lsnrctl" start
said=$(run startup)
result=$?
# A killed instance leaves its shared memory behind, and Oracle then takes it for a running one.
# 'startup force' would abort a live instance, so pgrep must have found none.
case $said in *ORA-01081*)
  pgrep -f "^(ora|xe|db)_pmon_$ORACLE_SID *\$" >/dev/null
  if [ $? = 1 ]; then said=$(run 'startup force'); result=$?; fi ;;
esac
[ "$result" = 0 ] && exit 0
echo "$said" | grep ORA- | head -n 1
exit 1
