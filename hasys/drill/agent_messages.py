"""Former name of :mod:`hasys.features.drills.sandbox.agent_messages`."""

import sys
from importlib import import_module

sys.modules[__name__] = import_module("hasys.features.drills.sandbox.agent_messages")
