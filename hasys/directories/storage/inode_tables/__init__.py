"""Find the inodes of a file system by their ctimes, which is many times faster than a stat of each file."""
