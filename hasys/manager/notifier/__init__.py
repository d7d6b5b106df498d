"""Fallback notifiers: processes on cluster members that send the alerts while the manager cannot.

A notifier follows its cluster with a read-only certificate and prepares the same messages as the manager. It fetches
contacts, rules and silences from the manager, and keeps them for the time when the manager is gone. It sends a message
only if neither the manager nor a notifier that precedes it by name can do so. If in doubt it sends, because a duplicate
is better than silence.

``registry`` and ``service`` are the manager's side, ``process`` and ``peers`` the notifier's. ``coordinator`` decides
who sends a message, and ``protocol`` protects what they exchange.
"""
