"""Roundcube with Apache, MariaDB, Postfix and Dovecot. A system user keeps her mail in her home directory."""

import json
import re

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
postfix postfix/main_mailer_type select Internet Site
postfix postfix/mailname string {HOST}
roundcube-core roundcube/database-type select mysql"""
_SETUP = f"""
adduser -q --disabled-password --gecos '' mina; echo mina:{PASSWORD} | chpasswd
postconf -e home_mailbox=Maildir/ 'mydestination={HOST}, localhost' smtpd_peername_lookup=no
sed -i 's|^mail_location.*|mail_location = maildir:~/Maildir|' /etc/dovecot/conf.d/10-mail.conf
sed -i 's|^#* *Alias /roundcube|Alias /roundcube|' /etc/roundcube/apache.conf
cat >>/etc/roundcube/config.inc.php <<'END'
$config['imap_host'] = 'localhost:143';
$config['smtp_host'] = 'localhost:25';
$config['session_lifetime'] = 120;
END
{cron_file("webmail", "www-data", "/usr/share/roundcube/bin/cleandb.sh >/dev/null")}
"""
_MAIL = "/roundcube/?_task=mail&_mbox=INBOX"


class Roundcube(Application):
    software = Software(
        ["mariadb-server postfix dovecot-imapd apache2 libapache2-mod-php", "roundcube roundcube-mysql"],
        _SETUP,
        _ANSWERS,
    )

    def log_in(self):
        self.browser.submit("/roundcube/?_task=login", {"_user": "mina", "_pass": PASSWORD})

    def store(self, key):
        self.browser.curl(
            f"smtp://{HOST}", "--mail-from", f"mina@{HOST}", "--mail-rcpt", f"mina@{HOST}", "-H", f"Subject: {key}",
            "-F", "=See the picture.", "-F", f"=@{self.browser.save_picture(key)};encoder=base64",
        )  # fmt: skip
        page, contact = "/roundcube/?_task=addressbook&_source=0", {"_firstname": key, "_email[]": f"{key}@{HOST}"}
        self.browser.submit(f"{page}&_action=add", contact, action=f"{page}&_action=save")

    def verify(self, key):
        assert key in self.browser.get("/roundcube/?_task=addressbook&_action=list&_source=0&_remote=1")
        rows = json.loads(self.browser.get(f"{_MAIL}&_action=list&_refresh=1&_remote=1"))["exec"]
        (uid,) = re.findall(rf'add_message_row\((\d+),\{{"subject":"{key}"', rows)
        assert self.browser.download(f"{_MAIL}&_action=get&_uid={uid}&_part=2") == picture(key)
