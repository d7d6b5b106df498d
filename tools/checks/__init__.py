"""Run CI, the release check or the rotating suites, and keep their results."""
