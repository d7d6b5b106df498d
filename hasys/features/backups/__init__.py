"""Back up the data of groups with restic, and restore files, groups and whole machines."""
