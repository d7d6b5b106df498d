"""Configurations of other products, written for the tests of the importers."""

from collections.abc import Mapping
from pathlib import Path

KEEPALIVED = """\
vrrp_instance portal {
    interface eth0
    virtual_router_id 51
    use_vmac
    virtual_ipaddress {
        192.0.2.105/24
    }
}
"""
PATRONI = """\
scope: shop
name: n1
restapi: {listen: "0.0.0.0:8008", authentication: {username: api, password: s3cr3t}}
bootstrap:
  dcs:
    ttl: 30
    synchronous_mode: true
    primary_stop_timeout: 20
postgresql:
  data_dir: /srv/pg/data
  pre_promote: /opt/fence
  before_stop: /opt/drain
  callbacks: {on_role_change: /opt/role}
  authentication:
    superuser:
      password: s3cr3t
tags: {failover_priority: 2, nofailover: false}
"""
USERCONFIG = """\
<!DOCTYPE safe>
<safe>
<macro name="DATA" value="/srv/shop"/>
<macro name="SERVICES" value="shop-db, shop"/>
<service mode="mirror" boot="on" maxloop="2">
  <heart><heartbeat name="default"/></heart>
  <vip><interface_list><interface check="on" name="eth0"><real_interface>
    <virtual_addr addr="192.0.2.107" netmask="255.255.255.0" where="one_side_alias"/>
  </real_interface></interface></interface_list></vip>
  <rfs reiallowedbw="20000">
    <replicated dir="%DATA%/files/" mode="read_only">
      <notreplicated path="cache"/>
      <notreplicated regexpath=".*\\.tmp$"/>
    </replicated>
  </rfs>
  <user nicestoptimeout="40"><var name="SERVICES" value="%SERVICES%"/></user>
  <errd polltimer="10s"><proc name="shopd" action="restart" class="prim"/></errd>
  <check>
    <tcp ident="web" when="prim" action="noaction"><to addr="192.0.2.107" port="80"/></tcp>
    <ping ident="router"><to addr="192.0.2.1" interval="5"/></ping>
  </check>
  <failover><![CDATA[
    web_failure: if (tcp.web == down) then stopstart();
  ]]></failover>
</service>
</safe>
"""
SAFEKIT_MODULE = {
    "conf/userconfig.xml": USERCONFIG,
    "bin/start_prim": '#!/bin/sh\n"$SAFE/safekit" printi starting\n/opt/shop/shopd --daemon\nsystemctl start cache\n',
    "bin/stop_prim": "#!/bin/sh\n/opt/shop/shopd --stop\nsystemctl stop cache\n",
    "bin/prestart": "#!/bin/sh\n$SAFEUSERBIN/stop_prim\n",
}
HA_SYS_INSTALLATION = {
    "hasys_variable_opt.sh": "export HB_GRPN=ERP\nexport SHARED_DISK_MANAGEMENT_WAIT_TIME=60\nERP_IP=192.0.2.106\n",
    "scripts/a_start.sh": """\
#!/bin/sh
. /usr/local/hasys/hasys_variable_opt.sh
DISK=/dev/disk/by-id/wwn-1
ifconfig eth0:1 $ERP_IP netmask 255.255.255.0 up
mount -t xfs -o noatime "$DISK" /erp || exit 1
drbdadm primary r0
mount /dev/drbd1 /replica
systemctl start erp-db
""",
    "scripts/a_stop.sh": """\
#!/bin/sh
systemctl stop erp-db
umount /replica /erp
drbdadm secondary r0
ifconfig eth0:1 down
""",
    "scripts/erp_start.sh": "#!/bin/bash\nsu - erp -c /erp/bin/run\n",
    "scripts/erp_stop.sh": "#!/bin/bash\n/erp/bin/halt\n",
    "scripts/check.sh": "#!/bin/sh\npidof erpd >/dev/null && ps -ef | grep -v grep | grep ora_pmon\n",
    "drbd/r0.res": "resource r0 {\n  device /dev/drbd1;\n}\n",
}


def write_files(directory: Path, files: Mapping[str, str]) -> Path:
    """Write the files below the directory, and return it."""
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory
