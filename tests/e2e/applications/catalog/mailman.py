"""Mailman 3 with its web interface under uWSGI, Apache, Postfix and SQLite. It has no uploads."""

from tests.e2e.applications.browser import HOST, PASSWORD
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
postfix postfix/main_mailer_type select Internet Site
postfix postfix/mailname string {HOST}
mailman3-web mailman3-web/configure-webserver select apache2"""
_SETUP = f"""
maps=/var/lib/mailman3/data
postconf -e owner_request_special=no transport_maps=hash:$maps/postfix_lmtp relay_domains=hash:$maps/postfix_domains \\
  'local_recipient_maps=proxy:unix:passwd.byname $alias_maps '"hash:$maps/postfix_lmtp"
ln -sf /etc/mailman3/apache.conf /etc/apache2/conf-available/mailman3.conf
a2enmod proxy_uwsgi; a2enconf mailman3
cd /; runuser -u list -- mailman create office@{HOST}
DJANGO_SUPERUSER_PASSWORD={PASSWORD} runuser -u www-data -- \\
  python3 /usr/share/mailman3-web/manage.py createsuperuser --noinput --username owner --email owner@{HOST}
{cron_file("list-digests", "list", "/usr/bin/mailman digests --send")}
"""
_LIST = f"/mailman3/postorius/lists/office.{HOST}"


class Mailman(Application):
    software = Software(["postfix apache2 dbconfig-sqlite3 mailman3 mailman3-web"], _SETUP, _ANSWERS)

    def log_in(self):
        self.browser.get(f"{_LIST}/")  # The core is ready later than the web interface.
        self.browser.submit("/mailman3/admin/login/?next=/mailman3/admin/", {"username": "owner", "password": PASSWORD})

    def store(self, key):
        approval = dict.fromkeys(("pre_confirmed", "pre_approved", "pre_verified"), "on")
        fields = {"emails": f"{key}@{HOST}", "send_welcome_message": "False", **approval}
        self.browser.submit(f"{_LIST}/mass_subscribe/", fields)

    def verify(self, key):
        assert f"{key}@{HOST}" in self.browser.get(f"{_LIST}/members/member/")
