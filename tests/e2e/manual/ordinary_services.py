"""Twenty Debian services that have no module, each with the setup of its administrator and the check of its client.

Only n1 is set up. The other server has the package with its default configuration.
"""

from dataclasses import dataclass

CLIENT_PACKAGES = (
    "amqp-tools", "bind9-dnsutils", "influxdb-client", "ldap-utils", "libmemcached-tools", "mosquitto-clients",
    "netcat-openbsd",
)  # fmt: skip
ORIGIN_URL = "http://192.0.2.13:8000/"
"""The web server on the client's machine from which the proxies fetch a page."""


@dataclass(frozen=True, slots=True)
class Service:
    """A service, and the shell commands that exercise it.

    The client's commands find the server's address in ``$HOST`` and the name of a record in ``$KEY``.
    """

    package: str
    unit: str
    setup: str
    """Makes the service reachable from the network. It runs on n1, before a restart of the unit."""
    read: str
    """Succeeds if the service returns the record, or applies its administrator's settings if it stores nothing."""
    write: str = ""
    """Stores a record. It is empty if the clients of the service store nothing on disk."""
    recommended: tuple[str, ...] = ()
    """The recommended packages without which the default configuration does not work."""
    advice: str = ""
    """The text with which ``hasys protect`` is expected to refuse the service."""
    remedy: str = ""
    """Follows that advice on n1."""


def _converse(port: int, lines: str) -> str:
    return f'(printf "{lines}"; sleep 2) | nc -q 0 -w 5 $HOST {port}'


def _nats_request(subject: str, body: str) -> str:
    request = f"CONNECT {{}}\\r\\nSUB reply 1\\r\\nPUB {subject} reply ${{#body}}\\r\\n$body\\r\\n"
    return f"body={body}; {_converse(4222, request)}"


_CURL = "curl -sSf --max-time 5"
_DIG = "dig +short +time=2 +tries=1 @$HOST"
_LDAP = "-x -H ldap://$HOST -D cn=admin,dc=shop -w secret"
_AMQP = "--url amqp://app:secret@$HOST -q $KEY"
_PROMETHEUS_SAMPLES = f"{_CURL} -g 'http://'$HOST':9090/api/v1/query?query=up[1h]' | grep -o '[0-9.]*,\"1\"'"
"""Prints the time and the value of each stored sample, oldest first."""
_FTP_WRITE = f"echo $KEY | {_CURL} -T - ftp://$HOST/incoming/$KEY"
_FTP_READ = f"{_CURL} ftp://$HOST/incoming/$KEY | grep $KEY"

SERVICES = (
    Service(
        "memcached", "memcached",
        "sed -i 's/^-l 127.0.0.1/-l 0.0.0.0/; s/^-m 64/-m 96/' /etc/memcached.conf",
        "echo cached >item && memccp -s $HOST item && memccat -s $HOST item | grep cached"
        " && memcstat -s $HOST | grep 'limit_maxbytes: 100663296'",
    ),
    Service(
        "mosquitto", "mosquitto",
        "mosquitto_passwd -b -c /etc/mosquitto/passwd app secret && chown mosquitto /etc/mosquitto/passwd\n"
        "printf 'listener 1883\\npassword_file /etc/mosquitto/passwd\\nautosave_on_changes true\\n"
        "autosave_interval 1\\n' >/etc/mosquitto/conf.d/shop.conf",
        "mosquitto_sub -h $HOST -u app -P secret -t $KEY -C 1 -W 3 | grep $KEY",
        "mosquitto_pub -h $HOST -u app -P secret -q 1 -r -t $KEY -m $KEY",
    ),
    Service(
        "bind9", "bind9",
        "printf '$TTL 60\\n@ SOA ns root 1 60 60 600 60\\n@ NS ns\\nns A 192.0.2.11\\n' >/var/lib/bind/shop.zone\n"
        "chown bind: /var/lib/bind/shop.zone\n"
        "echo 'zone \"shop.example\" { type primary; file \"/var/lib/bind/shop.zone\"; allow-update { any; }; };'"
        " >>/etc/bind/named.conf.local",
        f"{_DIG} $KEY.shop.example TXT | grep '^\"'$KEY",
        'printf "server $HOST\\nzone shop.example\\nupdate add $KEY.shop.example 60 TXT $KEY\\nsend\\n" | nsupdate',
    ),
    Service(
        "vsftpd", "vsftpd",
        "sed -i s/^anonymous_enable=NO/anonymous_enable=YES/ /etc/vsftpd.conf\n"
        "printf 'write_enable=YES\\nanon_upload_enable=YES\\nanon_umask=022\\n' >>/etc/vsftpd.conf\n"
        "install -d -o ftp /srv/ftp/incoming",
        _FTP_READ, _FTP_WRITE,
    ),
    Service(
        "lighttpd", "lighttpd",
        "echo catalog >/var/www/html/catalog.txt\n"
        "echo 'server.tag = \"shop\"' >/etc/lighttpd/conf-enabled/90-shop.conf",
        f"{_CURL} -i http://$HOST/catalog.txt | tr -d '\\r\\n' | grep 'Server: shop.*catalog'",
    ),
    Service(
        "tinyproxy", "tinyproxy",
        "printf 'Allow 192.0.2.0/24\\nBasicAuth app secret\\n' >>/etc/tinyproxy/tinyproxy.conf",
        f"{_CURL} -x http://app:secret@$HOST:8888 {ORIGIN_URL} | grep 'Directory listing'",
    ),
    Service(
        "beanstalkd", "beanstalkd",
        "printf 'BEANSTALKD_LISTEN_ADDR=0.0.0.0\\nBEANSTALKD_EXTRA=\"-b /var/lib/beanstalkd\"\\n'"
        " >>/etc/default/beanstalkd",
        _converse(11300, "use $KEY\\r\\npeek-ready\\r\\n") + " | grep FOUND | grep -v NOT_FOUND",
        _converse(11300, "use $KEY\\r\\nput 0 0 60 3\\r\\njob\\r\\n") + " | grep INSERTED",
    ),
    Service(
        "unbound", "unbound",
        "printf 'server:\\n interface: 0.0.0.0\\n access-control: 192.0.2.0/24 allow\\n"
        " local-data: \"till.shop.example A 192.0.2.77\"\\n' >/etc/unbound/unbound.conf.d/shop.conf",
        f"{_DIG} till.shop.example | grep -x 192.0.2.77",
        recommended=("dns-root-data",),
    ),
    Service(
        "slapd", "slapd",
        "printf 'slapd slapd/domain string shop\\nslapd slapd/password1 password secret\\n"
        "slapd slapd/password2 password secret\\nslapd shared/organization string shop\\n' | debconf-set-selections\n"
        "dpkg-reconfigure -f noninteractive slapd",
        f"ldapsearch -LLL {_LDAP} -b dc=shop ou=$KEY | grep \"^ou: $KEY\"",
        f'printf "dn: ou=$KEY,dc=shop\\nobjectClass: organizationalUnit\\n" | ldapadd {_LDAP}',
    ),
    Service(
        "proftpd-core", "proftpd",
        "printf '<Anonymous ~ftp>\\nUser ftp\\nGroup nogroup\\nUserAlias anonymous ftp\\nRequireValidShell off\\n"
        "</Anonymous>\\n' >/etc/proftpd/conf.d/shop.conf\n"
        "install -d -o ftp /srv/ftp/incoming",
        _FTP_READ, _FTP_WRITE,
    ),
    Service(
        "squid", "squid",
        "printf 'acl shop src 192.0.2.0/24\\nhttp_access allow shop\\ncache_dir ufs /var/spool/squid 100 4 4\\n"
        "visible_hostname shop-proxy\\nshutdown_lifetime 1 second\\n' >/etc/squid/conf.d/shop.conf",
        f"{_CURL} -i -x http://$HOST:3128 {ORIGIN_URL} | grep shop-proxy",
    ),
    Service(
        "rsyslog", "rsyslog",
        "mkdir /var/log/remote\n"
        "printf 'module(load=\"imtcp\")\\ninput(type=\"imtcp\" port=\"514\" ruleset=\"remote\")\\n"
        "template(name=\"byhost\" type=\"string\" string=\"/var/log/remote/%%HOSTNAME%%.log\")\\n"
        "ruleset(name=\"remote\") { action(type=\"omfile\" dynaFile=\"byhost\") }\\n' >/etc/rsyslog.d/remote.conf",
        "logger -T -n $HOST -P 514 $$ && ssh $HOST \"cd /var/log/remote && grep $KEY w.log && grep $$ w.log\"",
        "logger -T -n $HOST -P 514 $KEY",
    ),
    Service(
        "nats-server", "nats-server",
        "install -d -o nats -g nats /var/lib/nats\n"
        "printf 'port: 4222\\njetstream { store_dir: /var/lib/nats }\\n' >/etc/nats-server.conf",
        _nats_request("\\$JS.API.STREAM.MSG.GET.$KEY", "'{\"seq\":1}'") + ' | grep \'"seq":1,"data"\'',
        _nats_request("\\$JS.API.STREAM.CREATE.$KEY", "'{\"name\":\"'$KEY'\"}'") + " && "
        + _nats_request("$KEY", "order") + " | grep '\"seq\":1'",
    ),
    Service(
        "prometheus-pushgateway", "prometheus-pushgateway",
        "echo 'ARGS=\"--persistence.interval=1s\"' >/etc/default/prometheus-pushgateway",
        f"{_CURL} http://$HOST:9091/metrics | grep ^$KEY",
        f'echo "$KEY 1" | {_CURL} --data-binary @- http://$HOST:9091/metrics/job/$KEY',
    ),
    Service(
        "dnsmasq", "dnsmasq",
        "echo host-record=till.shop.example,192.0.2.77 >/etc/dnsmasq.d/shop.conf",
        f"{_DIG} till.shop.example | grep -x 192.0.2.77",
    ),
    Service(
        "prometheus", "prometheus",
        "printf 'scrape_configs:\\n- job_name: shop\\n  scrape_interval: 1s\\n  static_configs:\\n"
        "  - targets: [localhost:9090]\\n' >/etc/prometheus/prometheus.yml",
        f'{_PROMETHEUS_SAMPLES} | grep -Fx "$(cat sample-$KEY)"',
        f"{_PROMETHEUS_SAMPLES} | tail -n 1 | grep . >sample-$KEY",
    ),
    Service(
        "influxdb", "influxdb", "true",
        'influx -host $HOST -database shop -execute "select * from $KEY" | grep 42',
        'influx -host $HOST -execute "create database shop" && influx -host $HOST -database shop'
        ' -execute "insert $KEY value=42"',
    ),
    Service(
        "tftpd-hpa", "tftpd-hpa",
        "sed -i 's/--secure/--secure --create/' /etc/default/tftpd-hpa && chown tftp /srv/tftp",
        f"{_CURL} tftp://$HOST/$KEY | grep $KEY",
        f"echo $KEY >upload && {_CURL} -T upload tftp://$HOST/$KEY",
    ),
    Service(
        "ngircd", "ngircd",
        "printf '[Channel]\\nName = #shop\\nTopic = opening hours\\n[Options]\\nDNS = no\\nIdent = no\\n'"
        " >>/etc/ngircd/ngircd.conf",
        _converse(6667, "NICK k$RANDOM\\r\\nUSER kim 0 * :Kim\\r\\nLIST\\r\\n") + " | grep 'opening hours'",
    ),
    Service(
        "rabbitmq-server", "rabbitmq-server",
        "rabbitmqctl add_user app secret && rabbitmqctl set_permissions app '.*' '.*' '.*'",
        f"amqp-get {_AMQP} | grep $KEY",
        f"amqp-declare-queue -d {_AMQP} && for n in $(seq 9); do"
        " amqp-publish --url amqp://app:secret@$HOST -p -r $KEY -b $KEY; done",
        advice="under the host name",
        remedy="set -e; old=rabbit@n1 new=rabbit@localhost; systemctl stop rabbitmq-server\n"
        "rabbitmqctl rename_cluster_node $old $new; cd /var/lib/rabbitmq/mnesia\n"
        "for name in $old/*/$old $old*; do mv $name ${name%$old*}$new${name##*$old}; done\n"
        "echo NODENAME=$new >>/etc/rabbitmq/rabbitmq-env.conf; systemctl start rabbitmq-server",
    ),
)  # fmt: skip
BATCHES = (SERVICES[:7], SERVICES[7:14], SERVICES[14:])
"""The services that share a cluster. No two of them need the same port, or conflict as packages."""
