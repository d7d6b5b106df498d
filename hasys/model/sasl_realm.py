"""The keys for SASL users whose realm is a host name, and the advice that makes them valid on every node."""

from hasys.model.coded_messages import concat, msg

REALM_KEY = "realm:"
"""The prefix of these keys. ``SERVER/REALM`` follows."""
_SETTINGS = {
    "cyrus": ("servername: {}", "imapd.conf"),
    "exim": ("server_hostname = {}", "cyrus_sasl"),
    "postfix": ("smtpd_sasl_local_domain = {}", "main.cf"),
    "slapd": ("olcSaslHost: {}", "cn=config"),
}
"""The setting that replaces the host name in each server's default realm, and its place."""


def describe_host_realm(key: str) -> str:
    """Return the problem that a key stands for, with its remedy."""
    server, _, realm = key.removeprefix(REALM_KEY).partition("/")
    problem = msg(
        "sasl.realm_is_host_name",
        "the SASL users of {name} have the host name {realm} as their realm, so they can log in only on that host",
        name=server,
        realm=realm,
    )
    if server in _SETTINGS:
        setting, place = _SETTINGS[server]
        fix = msg(
            "sasl.set_realm",
            "where the server runs, add '{setting}' to {place}, which keeps the realm that they have, and reload the "
            "server; from now on create users with 'saslpasswd2 -c -u {realm} USER'",
            setting=setting.format(realm),
            place=place,
            realm=realm,
        )
    else:
        fix = msg(
            "sasl.move_users",
            "create each user again with 'saslpasswd2 -c -u REALM USER', where REALM is no host name, let the clients "
            "log in as USER@REALM, and run 'saslpasswd2 -d -u {realm} USER'",
            realm=realm,
        )
    return concat(problem, "; ", fix)
