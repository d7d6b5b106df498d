# The listener can outlive a crashed instance and keep the port open, so this looks for the instance's processes.
pgrep -u "$(id -u)" -f "^([^ ]*/)?tbsvr[^ ]* .*-SVR_SID $TB_SID( |\$)" >/dev/null && exit 0
echo "no process of the instance $TB_SID is running"
exit 1
