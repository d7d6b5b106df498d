"""Generate units for Compose projects and for programs that have none. See docs/development/architecture/protect.md."""
