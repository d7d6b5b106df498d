export OCF_RESKEY_secondary_private_ip="${1%/*}" OCF_RESKEY_awscli=aws
exec "$OCF_ROOT/resource.d/heartbeat/awsvip" start
