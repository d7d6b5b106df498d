"""The Application and Database resources, and the process management that other drivers share."""
