#!/bin/sh
# Usage: repeatable.sh SIM
#
# A seed gives the same trace in another process, folder and time zone, and another seed does not.
# The trace ends with a digest of all packets and their times.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

fail() {
    echo "FAILED: $history: $1"
    exit 1
}

for history in test/sim/passing/ordinary-day test/sim/passing/restarts; do
    "$1" trace 1 $history >"$folder/first" || fail "seed 1 has a finding"
    TMPDIR=$folder TZ=JST-9 "$1" trace 1 $history | cmp "$folder/first" - || fail "one seed gives two traces"
    if "$1" trace 2 $history | diff "$folder/first" - >/dev/null; then
        fail "two seeds give one trace"
    fi
done
echo "sim: a seed gives the same trace twice"
