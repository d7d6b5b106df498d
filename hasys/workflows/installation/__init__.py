"""Install and upgrade modules."""
