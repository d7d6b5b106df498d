"""Subversion's server svnserve, for which Debian has no unit. Each record is a committed file."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"""
adduser -q --system --group --home /var/lib/svn svn
cd /var/lib/svn; svnadmin create drawings
sed -i 's/^# anon-access.*/anon-access = none/; s/^# password-db/password-db/' drawings/conf/svnserve.conf
echo 'alice = {PASSWORD}' >>drawings/conf/passwd
chown -R svn:svn drawings
cat >/etc/systemd/system/svnserve.service <<'END'
[Unit]
After=network.target
[Service]
User=svn
ExecStart=/usr/bin/svnserve --daemon --foreground --root /var/lib/svn
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
systemctl enable svnserve
"""
_CLIENT = f"""
client() {{ timeout 30 svn -q --non-interactive --no-auth-cache --username alice --password {PASSWORD} "$@"; }}
store() {{ echo $1 >$1; client import -m "Add $1" $1 svn://$server/drawings/$1; }}
list() {{ client export --force svn://$server/drawings files && cat files/*; }}
"""
SUBVERSION = Service(
    "svnserve",
    Software(["subversion"], _SETUP, recommends=True),
    _CLIENT,
    Software(["subversion"]),
    debian_release("subversion", uses_patch=True),
)
