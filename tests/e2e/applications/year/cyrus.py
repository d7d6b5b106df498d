"""The IMAP server Cyrus, with a user in the SASL database. Each record is a message in that user's inbox."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Advice, Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"""
# It exits if a listed daemon is not installed.
sed -i -E 's/^\\s*(pop3|nntp|http)\\s/#&/' /etc/cyrus.conf
# The first login creates the inbox.
echo {PASSWORD} | saslpasswd2 -p -c alice
"""
_CLIENT = f"""
inbox() {{ curl -fsS -m 20 -u alice:{PASSWORD} --login-options AUTH=PLAIN imap://$server/INBOX"$@"; }}
store() {{ printf 'From: bob@office.example\\r\\n\\r\\n%s\\r\\n' $1 >message; inbox '' -T message; }}
list() {{ inbox '?ALL' | grep -oE '[0-9]+' | while read -r number; do inbox ";MAILINDEX=$number" || exit; done; }}
"""
CYRUS = Service(
    "cyrus-imapd",
    Software(["cyrus-imapd sasl2-bin"], _SETUP, recommends=True),
    _CLIENT,
    Software(["curl"]),
    debian_release("cyrus-common", siblings=["cyrus-imapd"], needs="curl", uses_patch=True),
    advice=Advice("add 'servername: n1' to imapd.conf", "echo 'servername: n1' >>/etc/imapd.conf"),
)
