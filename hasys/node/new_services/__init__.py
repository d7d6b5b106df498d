"""The steps of ``hasys new`` that inspect or change this machine: disks, databases and password files."""
