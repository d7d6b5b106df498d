"""The Zabbix server and its frontend, with Apache and MariaDB."""

import base64

from tests.e2e.applications.browser import PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, mariadb, timer
from tests.e2e.applications.images import Software

_SETUP = f"""
systemctl kill -s KILL zabbix-server || true  # It ignores a stop while it waits for its database.
systemctl stop zabbix-server
{mariadb("zabbix")}
zcat /usr/share/zabbix-server-mysql/{{schema,images,data}}.sql.gz | mariadb zabbix
printf 'AllowUnsupportedDBVersions=1\\nDBPassword={PASSWORD}\\n' >>/etc/zabbix/zabbix_server.conf
install -m 640 -g www-data /dev/stdin /etc/zabbix/zabbix.conf.php <<'END'
<?php
$DB['TYPE'] = 'MYSQL';
$DB['SERVER'] = 'localhost';
$DB['DATABASE'] = 'zabbix';
$DB['USER'] = 'zabbix';
$DB['PASSWORD'] = '{PASSWORD}';
$ZBX_SERVER = 'localhost';
$ZBX_SERVER_PORT = '10051';
END
a2enconf zabbix-frontend-php
systemctl enable zabbix-server
mkdir /var/backups/zabbix
{timer("host-dump", "root", "mariadb-dump zabbix hosts >/var/backups/zabbix/hosts.sql", "mariadb.service")}
"""


class Zabbix(Application):
    software = Software(
        ["mariadb-server apache2 libapache2-mod-php php-mysql zabbix-server-mysql zabbix-frontend-php"], _SETUP
    )
    _session = None

    def log_in(self):
        self._session = self._api("user.login", username="Admin", password="zabbix")

    def store(self, key):
        self._api("hostgroup.create", name=key)
        self._api("image.create", name=key, imagetype=1, image=base64.b64encode(picture(key)).decode())

    def verify(self, key):
        assert self._api("hostgroup.get", filter={"name": key})
        (image,) = self._api("image.get", filter={"name": key}, select_image=True)
        assert base64.b64decode(image["image"]) == picture(key)
        # The frontend passes this request to the server, which pings 127.0.0.1.
        assert self._api("script.execute", scriptid="1", hostid="10084")["response"] == "success"

    def _api(self, method, **parameters):
        request = {"jsonrpc": "2.0", "method": method, "params": parameters, "auth": self._session}
        return self.browser.call("/zabbix/api_jsonrpc.php", request)
