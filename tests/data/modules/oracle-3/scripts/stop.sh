printf 'shutdown immediate\nexit\n' | "$ORACLE_HOME/bin/sqlplus" -S / as sysdba
"$ORACLE_HOME/bin/lsnrctl" stop
exit 0
