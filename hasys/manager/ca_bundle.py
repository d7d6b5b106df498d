"""The certificate authorities for connections that the manager makes with the ``requests`` library."""

import os
import ssl


def system_ca_bundle() -> str | bool:
    """Return the ``verify`` argument with which ``requests`` trusts the CAs of this machine.

    By default it trusts only its bundled list, which lacks a company's own CA. True selects that default, for a machine
    without a CA store and for a user who has chosen a bundle through the library's environment variables.
    """
    if os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE"):
        return True
    paths = ssl.get_default_verify_paths()
    return paths.cafile or paths.capath or True


def accept_older_certificates() -> None:
    """Make ``requests`` accept the same certificates as :mod:`hasys.util.verifying_tls`, in the whole process.

    Apprise creates its own sessions, so no TLS context can be passed. This clears the flag that urllib3 adds to each
    context that it creates.
    """
    from urllib3.util import ssl_  # It is loaded with requests, which many processes never need.

    vars(ssl_)["VERIFY_X509_STRICT"] = ssl.VERIFY_DEFAULT
