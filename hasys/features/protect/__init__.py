"""Turn a running application into a group, prepare its Standbys and prove them, and give it back."""
