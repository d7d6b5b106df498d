"""Request Tracker with Apache, FastCGI and PostgreSQL."""

import re

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
request-tracker5 request-tracker5/database-type select pgsql
request-tracker5 request-tracker5/rtname string {HOST}
request-tracker5 request-tracker5/organization string {HOST}
request-tracker5 request-tracker5/webbaseurl string http://{HOST}
request-tracker5 request-tracker5/initial-root-password password {PASSWORD}"""
_SETUP = f"""
sed -i '/DocumentRoot/a Include /etc/request-tracker5/apache2-fcgid.conf\\nFcgidIOTimeout 150' \\
  /etc/apache2/sites-available/000-default.conf
{cron_file("ticket-sessions", "www-data", "/usr/sbin/rt-clean-sessions --older 7D --skip-user")}
"""
_REST = "/rt/REST/1.0"


class RequestTracker(Application):
    software = Software(
        ["postgresql apache2 libapache2-mod-fcgid libfcgi-perl", "rt5-db-postgresql rt5-apache2 request-tracker5"],
        _SETUP,
        _ANSWERS,
    )

    def log_in(self):
        assert "200 Ok" in self.browser.post(f"{_REST}/", {"user": "root", "pass": PASSWORD})

    def store(self, key):
        ticket = f"id: ticket/new\nQueue: General\nSubject: {key}\nText: See the picture.\nAttachment: {key}.png\n"
        assert "created" in self.browser.post(f"{_REST}/ticket/new", {"content": ticket}, ("attachment_1", key))

    def verify(self, key):
        (ticket,) = re.findall(rf"(\d+): {key}", self.browser.get(f"{_REST}/search/ticket?query=id%3E0"))
        attachments = f"{_REST}/ticket/{ticket}/attachments"
        (number,) = re.findall(rf"(\d+): {key}.png", self.browser.get(attachments))
        assert picture(key) in self.browser.download(f"{attachments}/{number}/content")
