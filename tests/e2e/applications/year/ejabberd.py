"""The XMPP server ejabberd. Each record is a contact in a roster. Mnesia buffers its log for two seconds."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_ANSWERS = f"""
ejabberd ejabberd/hostname string office.example
ejabberd ejabberd/user string alice
ejabberd ejabberd/password password {PASSWORD}
ejabberd ejabberd/verify password {PASSWORD}
"""
_CLIENT = f"""
roster() {{ timeout 30 /usr/bin/python3 - $server "$@" <<'END'
import slixmpp, ssl, sys
client = slixmpp.ClientXMPP("alice@office.example", "{PASSWORD}")
client.ssl_context.check_hostname, client.ssl_context.verify_mode = False, ssl.CERT_NONE
async def main():
    client.connect((sys.argv[1], 5222))
    await client.wait_until("session_start", 10)
    for name in sys.argv[2:]:
        await client.update_roster(name + "@office.example", name=name)
    print(await client.get_roster())
client.loop.run_until_complete(main())
END
}}
store() {{ roster $1; }}
list() {{ roster; }}
"""
EJABBERD = Service(
    "ejabberd",
    Software(["ejabberd"], answers=_ANSWERS, recommends=True),
    _CLIENT,
    Software(["python3-slixmpp"]),
    debian_release("ejabberd", needs="python3-slixmpp"),
    saves_late=True,
)
