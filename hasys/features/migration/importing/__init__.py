"""``hasys config import``: translate the configuration of other products into manifests. Nothing is ever executed."""
