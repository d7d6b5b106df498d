"""Administrative tasks of several steps, for the CLI, the manager and programs that use the Python client.

A workflow is an async function of a :class:`hasys.api.client.Client`, and has only the rights of that client. It never
prints or prompts. It reports progress through callbacks and raises the errors of :mod:`hasys.model.errors`.

The client is imported only for type checking, because loading gRPC would slow down the start of the CLI.
"""
