#!/bin/sh
# Usage: suites.sh MAKE TARGET...
# Runs each target, also after one has failed, and prints a summary. Exits with status 1 if any target failed.
# A target gets the Makefile's variable ARGS_<target> as its ARGS.
set -u
make=$1; shift
summary= status=0
for suite in "$@"; do
    echo "==== make $suite"
    began=$(date +%s)
    if "$make" --no-print-directory "$suite" "ARGS=\$(ARGS_$suite)"; then result=passed; else result=FAILED status=1; fi
    summary="$summary$(printf '%s %6d s  %s' $result $(($(date +%s) - began)) "$suite")
"
done
printf '\n==== summary\n%s' "$summary"
exit $status
