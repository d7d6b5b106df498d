"""Take a running database over from Patroni, and hand it back.

This package controls Patroni and vip-manager. :mod:`hasys.resources.postgresql.handover` takes the servers themselves.
"""

from hasys.features.migration.adoption.patroni.steps import Patroni

PRODUCT = Patroni()
