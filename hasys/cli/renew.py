"""Former name of :mod:`hasys.cli.commands.renew`.

Package scripts import it to find out whether the installed version has ``hasys renew``.
"""

from hasys.cli.commands.renew import renew

__all__ = ["renew"]
