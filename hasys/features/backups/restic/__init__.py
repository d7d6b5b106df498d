"""The backups of groups in restic repositories. No other package runs restic. See decision 0094."""
