"""The replica on the local disk: its files, metadata and write-intent log."""
