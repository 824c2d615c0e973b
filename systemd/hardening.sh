#!/bin/sh
# Prints those of the flags below that the compiler accepts for its target. weft and mbedTLS are built with them.
#
#   systemd/hardening.sh COMPILER...
#
# The first zeroes stack variables. The others mark the targets of indirect branches, on x86-64 and on arm64.
for flag in -ftrivial-auto-var-init=zero -fcf-protection=full -mbranch-protection=standard; do
    if "$@" -Werror $flag -S -x c -o - /dev/null >/dev/null 2>&1; then
        printf '%s ' $flag
    fi
done
