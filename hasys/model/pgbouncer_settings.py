"""Render the settings of PgBouncer, and interpret the output of a PgBouncer that checks them."""

import re
from collections.abc import Mapping

from hasys.model.coded_messages import msg, program_output

DEFAULT_SETTINGS = {
    "max_client_conn": "1000",
    "ignore_startup_parameters": "extra_float_digits",  # The JDBC driver sends it.
    "client_tls_sslmode": "allow",  # The access rules say who needs TLS.
    "server_tls_sslmode": "require",
    "log_connections": "0",
    "log_disconnections": "0",
    "log_stats": "0",
}
"""The settings that the user can override."""
_LOG_ERROR = re.compile(r" (?:ERROR|FATAL) (.*)")
_EXPECTED_EXIT = re.compile("nowhere to listen|should not run as root")


def not_installed_message() -> str:
    return msg("pooler.not_installed", "PgBouncer is not installed; install the package pgbouncer")


def render_check_file(settings: Mapping[str, object]) -> str:
    """Return a configuration file with which PgBouncer loads ``settings`` and then exits, because it has no socket.

    PgBouncer has no option that only checks a file.
    """
    if settings.keys() & {"client_tls_cert_file", "client_tls_key_file"}:  # Without TLS, the files are not read.
        settings = {"client_tls_sslmode": DEFAULT_SETTINGS["client_tls_sslmode"], **settings}
    return f"[pgbouncer]\n{render_settings(settings)}unix_socket_dir =\nauth_type = any\n"


def find_settings_error(output: str) -> str:
    """Return the error that PgBouncer printed for the result of :func:`render_check_file`, or "" if there is none."""
    errors = [error for error in _LOG_ERROR.findall(output) if not _EXPECTED_EXIT.search(error)]
    if not errors:
        return ""
    return msg("pooler.invalid_settings", "PgBouncer rejects the settings: {output}", output=program_output(errors[0]))


def render_settings(settings: Mapping[str, object]) -> str:
    return "".join(f"{name} = {value}\n" for name, value in settings.items())
