"""Former name of :mod:`hasys.features.migration.adoption.units`."""

import sys
from importlib import import_module

sys.modules[__name__] = import_module("hasys.features.migration.adoption.units")
