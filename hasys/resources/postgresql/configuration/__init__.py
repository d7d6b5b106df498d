"""The user's PostgreSQL configuration: sharing it between the servers, checking it, and applying changes.

The files of the primary are the source. :mod:`.sharing` describes how they reach the standbys.
"""
