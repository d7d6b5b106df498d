"""Install and remove the protected web manager and the fallback notifier on one machine."""
