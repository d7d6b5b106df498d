"""Former name of :mod:`hasys.features.protect.steps.services.generated.unit_files`."""

import sys
from importlib import import_module

sys.modules[__name__] = import_module("hasys.features.protect.steps.services.generated.unit_files")
