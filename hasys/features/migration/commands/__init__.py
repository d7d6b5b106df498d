"""The commands ``hasys config import`` and ``hasys protect --from``."""
