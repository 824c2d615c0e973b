#!/bin/sh
# The components of each release are committed in systemd/dist/released, where make advisories reads them.
#
#   released.sh write VERSION   make components: list what make dist would link today, without compiling weft
#   released.sh check FILE      make dist: fail unless this list of a built program is the committed one
set -eu
cd "$(dirname "$0")/../.."
here=systemd/dist
released=$here/released

die() {
    echo "components: $*" >&2
    exit 1
}

write() { # VERSION
    if grep -q "^| $1 | [0-9a-f]" docs/changelog.md && [ -e "$released/weft-$1+openssl-x86_64.cdx.json" ]; then
        die "$1 is released, and its lists must stay as they are; set a new VERSION in the Makefile"
    fi
    work=build/components
    rm -rf $work # for Debian's updates
    pki/mbedtls.sh build/deps
    for arch in x86_64 aarch64; do
        $here/toolchain.sh $arch $work/$arch
        for library in mbedtls openssl; do
            version=$(make --no-print-directory -s TLS=$library full-version)
            TLS=$library $here/components.py --all --toolchain $work/$arch "$1" build/deps/mbedtls-accel $work
            mv $work/components.cdx.json "$work/weft-$version-$arch.cdx.json"
        done
    done
    mv $work/*.cdx.json $released
    echo "components: commit the lists of $1 in $released"
}

check() { # FILE
    list=$released/${1##*/}
    if [ -e .git ]; then git show "HEAD:$list"; else cat "$list"; fi | diff - "$1" >&2 ||
        die "$list is not committed, or differs from what was linked; run 'make components', commit, and repeat"
}

case $#:${1:-} in
2:write) write "$2" ;;
2:check) check "$2" ;;
*) die "usage: $0 write VERSION | check FILE" ;;
esac
