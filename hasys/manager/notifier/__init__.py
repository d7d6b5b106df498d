"""Fallback notifiers: processes on cluster members that send the alerts while the manager cannot.

A notifier follows its cluster with a read-only certificate and prepares the same messages as the manager. It fetches
contacts, rules and silences from the manager, and stores them for the time when the manager is down. It sends a message
only if neither the manager nor a notifier that precedes it by name can do so. If in doubt it sends, because a duplicate
is better than a lost alert.

``registry`` and ``service`` are the manager's side, ``process`` and ``manager_and_peer_connections`` the notifier's.
``coordinator`` decides which process sends a message, and ``protocol`` protects the data that the processes exchange.
"""
