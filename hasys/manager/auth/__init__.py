"""User accounts, sessions and single sign-on of the web manager."""
