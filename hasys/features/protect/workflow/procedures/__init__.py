"""The order of the steps of ``hasys protect`` and ``hasys unprotect``, and what is undone after a failure.

A command inspects its machine and shows a plan. A procedure asks for consent and carries the plan out.
"""
