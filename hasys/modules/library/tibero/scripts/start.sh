PATH="$TB_HOME/bin:$TB_HOME/client/bin:$PATH"
export LD_LIBRARY_PATH="$TB_HOME/lib:$TB_HOME/client/lib"
# A killed instance leaves shared memory and a process list behind, which prevent the next boot.
pgrep -u "$(id -u)" -f "^([^ ]*/)?tbsvr[^ ]* .*-SVR_SID $TB_SID( |\$)" >/dev/null || echo y | tbdown clean
exec tbboot
