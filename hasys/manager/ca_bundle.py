"""The certificate authorities for connections that the manager makes with the ``requests`` library."""

from __future__ import annotations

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
