"""The ScheduledJobs resource: cron jobs and timers that run only where their group runs."""
