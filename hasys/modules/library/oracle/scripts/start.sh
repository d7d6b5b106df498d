run() { printf 'whenever sqlerror exit failure\n%s\nexit\n' "$1" | "$ORACLE_HOME/bin/sqlplus" -S / as sysdba 2>&1; }

# The listener first: the database registers there.
"$ORACLE_HOME/bin/lsnrctl" start
said=$(run startup)
result=$?
# A killed instance leaves its shared memory behind, and Oracle then takes it for a running one.
case $said in *ORA-01081*) said=$(run 'startup force'); result=$? ;; esac
[ "$result" = 0 ] && exit 0
echo "$said" | grep ORA- | head -n 1
exit 1
