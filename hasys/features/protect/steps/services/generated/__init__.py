"""Generate units for Compose projects and for programs that have none. See decision 0085."""
