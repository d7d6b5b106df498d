# Succeeds if the metadata service responds and the list $1 has the primary interface, the only one that awsvip uses.
service=http://169.254.169.254/latest
token=$(curl -fsm 5 -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' $service/api/token) || exit
query() { curl -fsm 5 -H "X-aws-ec2-metadata-token: $token" "$service/meta-data/$1"; }
interface=$(query "network/interfaces/macs/$(query mac)/interface-id") || exit
[ "$1" = auto ] || echo "$1" | grep -qwF "$interface"
