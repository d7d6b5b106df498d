"""DokuWiki with lighttpd and PHP-FPM. It has no database."""

import re

from tests.e2e.applications.browser import PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
dokuwiki dokuwiki/system/configure-webserver multiselect lighttpd
dokuwiki dokuwiki/system/accessible select global
dokuwiki dokuwiki/wiki/policy select closed
dokuwiki dokuwiki/wiki/password password {PASSWORD}
dokuwiki dokuwiki/wiki/confirm password {PASSWORD}"""
_SETUP = f"""
rm -f /etc/lighttpd/conf-enabled/*fastcgi*
ln -s ../conf-available/{{10-fastcgi,15-fastcgi-php-fpm}}.conf /etc/lighttpd/conf-enabled/
{cron_file("old-revisions", "root", "find /var/lib/dokuwiki/data/attic -type f -mtime +180 -delete")}
"""
_PAGE = "/dokuwiki/doku.php?id="


class DokuWiki(Application):
    software = Software(["lighttpd php-fpm dokuwiki"], _SETUP, _ANSWERS)

    def log_in(self):
        self.browser.post(f"{_PAGE}start", {"do": "login", "u": "admin", "p": PASSWORD})

    def store(self, key):
        (token, *_) = re.findall(r"sectok=(\w+)", self.browser.get(f"{_PAGE}start"))
        self.browser.post(f"{_PAGE}{key}", {"do": "save", "sectok": token, "wikitext": f"text of {key}"})
        self.browser.post("/dokuwiki/lib/exe/ajax.php", {"call": "mediaupload", "sectok": token}, ("qqfile", key))

    def verify(self, key):
        assert f"text of {key}" in self.browser.get(f"{_PAGE}{key}&do=export_raw")
        assert self.browser.download(f"/dokuwiki/lib/exe/fetch.php?media={key}.png") == picture(key)
