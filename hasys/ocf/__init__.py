"""The cluster manager's side of the OCF Resource Agent API 1.1.

Only :mod:`hasys.ocf.agents` and :func:`hasys.ocf.secrets.read_secret_file` do I/O. Call them in a thread.
"""
