"""The Pooler resource: a PgBouncer that holds its clients while the primary of its database moves or restarts.

:mod:`.service` runs the process. :mod:`.forwarding` decides when it forwards, and to which server.
"""
