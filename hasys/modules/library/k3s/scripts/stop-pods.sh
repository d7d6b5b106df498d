# Pods outlive k3s.service. This does not call k3s-killall.sh: some versions of it unmount the data directory and delete
# what lies below the mount point.
root=$(findmnt -n -t cgroup2 -o TARGET | head -n 1)
[ -n "$root" ] || root=/sys/fs/cgroup/systemd
pods() { find "$root/kubepods.slice" "$root/kubepods" -name cgroup.procs -exec cat {} + 2>/dev/null; }
end_pods() {
  pods | xargs -r kill -s "$1" 2>/dev/null
  for n in $(seq "$2"); do
    [ -n "$(pods)" ] || return 0
    sleep 1
  done
  return 1
}
end_pods TERM 30 || end_pods KILL 10

# The mounts of the containers keep the data volume busy.
findmnt -rn -o TARGET | grep -E '^(/run/k3s/|/var/lib/kubelet/(pods|plugins)/)' | sort -r | xargs -r -n 1 umount
