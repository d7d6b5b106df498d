agent=$OCF_ROOT/resource.d/heartbeat/gcp-vpc-move-vip
case $1 in *:*) length=128 ;; *) length=32 ;; esac
export OCF_RESKEY_alias_ip="${1%/*}/$length"
# Without a list, the agent queries every instance of the project. With one, it fails if a listed instance was
# deleted, or has a name that contains the name of this instance.
instances=$(echo "$2" | tr , '\n' | sed -n 's|.*/||p' | xargs)
[ -n "$instances" ] && OCF_RESKEY_hostlist=$instances "$agent" start || exec "$agent" start
