#!/bin/sh
# systemd/dist/archive.sh FOLDER FILE - packs FOLDER as the tarball FILE. Folders that other programs
# share, such as bin, get no entry: tar would give its owner, mode and time to the one that exists.
set -eu
name=${1##*/}
(cd "${1%/*}" && find "$name" ! -type d -print0 -o -path "$name/*weft*" -print0) | LC_ALL=C sort -z |
    tar -C "${1%/*}" --null --no-recursion -T - --mtime="@${SOURCE_DATE_EPOCH:-$(date +%s)}" \
        --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -cf "${2%.gz}"
gzip -9nf "${2%.gz}"
