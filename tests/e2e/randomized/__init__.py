"""The long randomized runs on whole clusters, and a short fixed run of two of them."""
