"""Lab clusters that run Redis or MariaDB as a promotable OCF resource, and their client."""
