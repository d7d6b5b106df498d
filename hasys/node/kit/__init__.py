"""Only for processes of 0.6.0. See :data:`hasys.model.previous_release.STARTED_MODULES`."""
