"""The lease protocol, which decides which node may act for a group and until when.

This package does no I/O and reads no clock. The design is in docs/development/architecture/leases.md.
"""
