"""MediaWiki with Apache, mod_php and MariaDB."""

import json

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, cron_file, mariadb
from tests.e2e.applications.images import Software

_SETUP = rf"""
{mariadb("wiki")}
php /var/lib/mediawiki/maintenance/install.php --confpath /etc/mediawiki --dbname wiki --dbuser wiki \
  --dbpass {PASSWORD} --server http://{HOST} --scriptpath /mediawiki --pass {PASSWORD} Office Admin
echo '$wgEnableUploads = true;' >>/etc/mediawiki/LocalSettings.php
{cron_file("wiki-statistics", "www-data", "php /var/lib/mediawiki/maintenance/initSiteStats.php --update -q")}
"""


class MediaWiki(Application):
    software = Software(["apache2 libapache2-mod-php php-mysql php-gd mariadb-server mediawiki"], _SETUP)

    def log_in(self):
        token, url = self._token("login"), f"http://{HOST}/"
        self._api(action="clientlogin", username="Admin", password=PASSWORD, logintoken=token, loginreturnurl=url)

    def store(self, key):
        token = self._token("csrf")
        self._api(action="edit", title=key, text=f"text of {key}", token=token)
        self._api(("file", key), action="upload", filename=f"{key}.png", token=token)

    def verify(self, key):
        assert self._api(action="query", meta="userinfo")["query"]["userinfo"]["name"] == "Admin"
        assert self.browser.get(f"/mediawiki/index.php?title={key}&action=raw") == f"text of {key}"
        assert self.browser.download(f"/mediawiki/index.php?title=Special:Redirect/file/{key}.png") == picture(key)

    def _token(self, kind):
        return self._api(action="query", meta="tokens", type=kind)["query"]["tokens"][f"{kind}token"]

    def _api(self, upload=None, **fields):
        reply = json.loads(self.browser.post("/mediawiki/api.php?format=json", fields, upload))
        assert "error" not in reply, reply
        return reply
