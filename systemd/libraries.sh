#!/bin/sh
# systemd/libraries.sh [ARCH] - the rows of libraries.txt for this architecture; the default is this machine's.
exec awk -v arch="${1:-$(uname -m)}" '/^[^#]/ && (NF == 5 || $6 == arch)' "$(dirname "$0")/libraries.txt"
