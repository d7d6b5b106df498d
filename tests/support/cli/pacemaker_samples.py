"""Pacemaker configurations that were written for the tests. ``SHOP_CRM`` and ``SHOP_XML`` describe the same cluster."""

SECRET = "hunter2-secret"

SHOP_CRM = rf"""node 1: n1
node 2: n2
primitive ip IPaddr2 params ip=192.0.2.10 cidr_netmask=24 nic=eth0 op monitor interval=10s
primitive web systemd:nginx \
    op monitor interval=30 op start timeout=2min interval=0
primitive db mysql params datadir="/srv/my sql" replication_passwd={SECRET} \
    op monitor interval=20 role=Slave \
    op monitor interval=5 timeout=30 role=Master OCF_CHECK_LEVEL=10
primitive fence-n1 stonith:fence_ipmilan params ip=192.0.2.21 password={SECRET} pcmk_host_list=n1
group front ip web
ms db-clone db meta notify=true
location home front 50: n2
colocation together inf: front db-clone:Master
order first Mandatory: db-clone:promote front:start
property cluster-name=shop
rsc_defaults resource-stickiness=100 migration-threshold=2
"""

SHOP_XML = f"""<?xml version="1.0" encoding="UTF-8"?>
<cib validate-with="pacemaker-3.9" epoch="7" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="name" name="cluster-name" value="shop"/>
      </cluster_property_set>
    </crm_config>
    <nodes><node id="1" uname="n1"/><node id="2" uname="n2"/></nodes>
    <resources>
      <primitive id="fence-n1" class="stonith" type="fence_ipmilan">
        <instance_attributes id="f">
          <nvpair id="f1" name="ip" value="192.0.2.21"/>
          <nvpair id="f2" name="password" value="{SECRET}"/>
          <nvpair id="f3" name="pcmk_host_list" value="n1"/>
        </instance_attributes>
      </primitive>
      <group id="front">
        <primitive id="ip" class="ocf" provider="heartbeat" type="IPaddr2">
          <instance_attributes id="i">
            <nvpair id="i1" name="ip" value="192.0.2.10"/>
            <nvpair id="i2" name="cidr_netmask" value="24"/>
            <nvpair id="i3" name="nic" value="eth0"/>
          </instance_attributes>
          <operations><op id="i4" name="monitor" interval="10s"/></operations>
        </primitive>
        <primitive id="web" class="systemd" type="nginx">
          <operations>
            <op id="w1" name="monitor" interval="30"/>
            <op id="w2" name="start" interval="0" timeout="PT2M"/>
          </operations>
        </primitive>
      </group>
      <clone id="db-clone">
        <primitive id="db" class="ocf" provider="heartbeat" type="mysql">
          <instance_attributes id="d">
            <nvpair id="d1" name="datadir" value="/srv/my sql"/>
            <nvpair id="d2" name="replication_passwd" value="{SECRET}"/>
          </instance_attributes>
          <operations>
            <op id="d3" name="monitor" interval="20" role="Unpromoted"/>
            <op id="d4" name="monitor" interval="5" timeout="30" role="Promoted">
              <instance_attributes id="d5"><nvpair id="d6" name="OCF_CHECK_LEVEL" value="10"/></instance_attributes>
            </op>
          </operations>
        </primitive>
        <meta_attributes id="c">
          <nvpair id="c1" name="promotable" value="true"/>
          <nvpair id="c2" name="notify" value="true"/>
        </meta_attributes>
      </clone>
    </resources>
    <constraints>
      <rsc_location id="home" rsc="front" node="n2" score="50"/>
      <rsc_colocation id="together" rsc="front" with-rsc="db-clone" with-rsc-role="Promoted" score="INFINITY"/>
      <rsc_order id="first" first="db-clone" first-action="promote" then="front" then-action="start"/>
    </constraints>
    <rsc_defaults>
      <meta_attributes id="r">
        <nvpair id="r1" name="resource-stickiness" value="100"/>
        <nvpair id="r2" name="migration-threshold" value="2"/>
      </meta_attributes>
    </rsc_defaults>
  </configuration>
  <status/>
</cib>
"""

SYNTAX_CRM = r"""# Every form of the syntax that the importer interprets.
node $id=11 n1 attributes rack=1 site='east wing'
node 12: n2 attributes rack=2
node n3
rsc_template dummy ocf:pacemaker:Dummy op monitor interval=7s timeout=9s meta migration-threshold=4
primitive a @dummy params $id=shared fake="say \"hi\"" op_sleep=1
primitive b @dummy params $id-ref=shared
primitive c ocf:pacemaker:Dummy description=x fake=bare
primitive d Dummy params 1: fake=low params 2: fake=high
primitive e ocf:pacemaker:Dummy op monitor interval=10 OCF_CHECK_LEVEL=10 op stop timeout=1m interval=0
primitive f lsb:cron
primitive g systemd:getty@tty9
primitive h Dummy
primitive i Dummy
primitive j Dummy
primitive k Dummy
primitive l Dummy
primitive state ocf:pacemaker:Stateful
primitive ping ocf:pacemaker:ping params host_list="192.0.2.1 192.0.2.2" multiplier=100
primitive pdu-a stonith:fence_apc params ip=192.0.2.31 username=u pcmk_host_map="n1:1;n2:2;n3:3"
primitive pdu-b stonith:fence_apc params ip=192.0.2.32 username=u pcmk_host_map="n1:4;n2:5;n3:6"
primitive bmc stonith:fence_ipmilan params ip=192.0.2.21 pcmk_host_list=n1
monitor h 15s:25s
clone ping-clone ping
clone g-clone g meta interleave=true
clone state-clone state meta promotable=true
tag pair: i j
location by-rack a rule 20: rack number:gt 1 rule -inf: #uname eq n3 and not_defined rack
location by-ping b rule -inf: not_defined pingd or pingd lte 0
location by-pattern /^[kl]$/ -inf: n1
location by-set { c d } 5: n2
location by-role state-clone rule $role=Master -inf: #uname eq n3
colocation chain inf: a b c
colocation roles inf: ( d e ) state-clone:Master f
colocation apart -inf: h k
colocation near 10: l pair
order sets Mandatory: a ( b c ) h
order actions inf: state-clone:promote d:start e:start
order optional Optional: f d symmetrical=false
order farm Mandatory: g-clone k
fencing_topology n1: bmc pdu-a,pdu-b n2: pdu-a,pdu-b
op_defaults timeout=45s
property cib-bootstrap-options: stonith-action=off
"""
