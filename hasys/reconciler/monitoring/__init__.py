"""Observe this node: its monitors, its facts, and its readiness to take groups over."""
