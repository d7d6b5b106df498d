"""The random faults of promotable OCF resources, which ``make promotable`` runs."""
