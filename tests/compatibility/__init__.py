"""Checks that programs, scripts and data made for earlier versions of hasys keep working."""
