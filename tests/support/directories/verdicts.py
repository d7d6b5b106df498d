"""The words by which a test finds the result of a verification in a log."""

from hasys.directories.protocol.verification_report import describe_identical

SAME_VERDICT = describe_identical("NODE").partition("NODE ")[2]
