"""Former name of :mod:`hasys.features.protect.workflow.proof`."""

import sys
from importlib import import_module

sys.modules[__name__] = import_module("hasys.features.protect.workflow.proof")
