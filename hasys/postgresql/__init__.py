"""Former name of :mod:`hasys.resources.postgresql`. It contains only an entry point for earlier versions."""
