#!/bin/sh
# make dist: a release in build/dist, as docs/development/releasing.md describes it. packages.mk passes VERSION,
# RELEASED, ARCHES, DIST_TLS, DEFAULT_TLS, GUIDED and SIGNING_KEY. Objects, toolchains and stages stay in
# build/dist-work/ARCH.
set -eu
cd "$(dirname "$0")/../.."
here=systemd/dist out=build/dist work=build/dist-work native=$(uname -m)
GLIBC=2.28

# Nothing of this machine's time, locale or umask gets into a file.
SOURCE_DATE_EPOCH=$(date -u -d "$RELEASED" +%s)
export SOURCE_DATE_EPOCH LC_ALL=C TZ=UTC
umask 022

say() { echo "dist: $*" >&2; }

make_for() { # ARCH ARGUMENT...; an empty ARCH is this machine with its own libraries
    for_arch=$1
    shift
    "$MAKE" --no-print-directory -s FOR="$for_arch" TLS="$TLS" GUIDED="$GUIDED" "$@"
}

# The functions below work on the library that this one has chosen.
choose() { # LIBRARY
    export TLS="$1"
    version=$(make_for "" full-version)
    deb_version=$(make_for "" deb-version)
    suffix=${version#"$VERSION"}
    [ "$TLS" = "$DEFAULT_TLS" ] && variant='' || variant=-$TLS
}

build() { # ARCH
    $here/toolchain.sh "$1" "$work/$1/toolchain"
    say "building for $1 with $TLS"
    make_for "$1" all >/dev/null
    needs=$("$1-linux-gnu-objdump" -T "$work/$1/objects$variant/weft" | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
    [ "$(printf '%s\n' "$needs" GLIBC_$GLIBC | sort -V | tail -n 1)" = GLIBC_$GLIBC ] || {
        say "the program for $1 needs $needs"
        exit 1
    }
}

# Manual pages and completions are the same everywhere, so the program of this machine writes them.
stage() { # ARCH PREFIX FOLDER
    make_for "$native" PREFIX="$2" STAGE="$3" stage
    install -m 755 "$out/weft-$version-$1" "$3/bin/weft"
    $here/components.py --all --toolchain "$work/$1/toolchain" "$VERSION" "$work/$1/mbedtls-accel" "$3/share/doc/weft"
    cp -r build/site "$3/share/doc/weft/html"
    chmod -R u=rwX,go=rX "$3"
}

archive() { # FOLDER
    $here/archive.sh "$1" "$out/${1##*/}.tar.gz"
}

deb() { # ARCH
    folder=$work/$1/deb
    rm -rf "$folder"
    mkdir -p "$folder/weft"
    cp -r "$work/$1/usr$variant" "$folder/weft/stage"
    cp -r systemd/debian "$folder/weft"
    sed -i "1s/($VERSION)/($deb_version)/" "$folder/weft/debian/changelog"
    (cd "$folder/weft" && env -u MAKEFLAGS -u MAKELEVEL -u MFLAGS GLIBC=$GLIBC dpkg-buildpackage -b -d --no-sign \
        --host-type "$1-linux-gnu") >"$folder/log" 2>&1 || {
        cat "$folder/log" >&2
        exit 1
    }
    cp "$folder"/weft_*.deb "$out"
}

pack() { # ARCH
    name=weft-$version-$1 program=$work/$1/objects$variant/weft
    say "packing for $1 with $TLS"
    "$1-linux-gnu-objcopy" --only-keep-debug --compress-debug-sections "$program" "$out/$name.debug"
    "$1-linux-gnu-strip" -o "$out/$name" "$program"
    stage "$1" /usr/local "$work/$1/$name"
    archive "$work/$1/$name"
    cp "$work/$1/$name/share/doc/weft/components.cdx.json" "$out/$name.cdx.json"
    [ -n "$is_trial" ] || $here/released.sh check "$out/$name.cdx.json"
    cp "$work/$1/$name/share/doc/weft/NOTICES" "$out/$name.NOTICES"
    cp "$work/$1"/toolchain/sources/* "$out/sources"
    # The names without a library are those of the default.
    if [ -z "$variant" ] && [ -n "$suffix" ]; then
        for ending in '' .tar.gz; do ln "$out/$name$ending" "$out/weft-$VERSION-$1$ending"; done
    fi
    stage "$1" /usr "$work/$1/usr$variant"
    deb "$1"
    mkdir -p "$out/dnf-$TLS"
    $here/rpm.sh "$work/$1/usr$variant" "$1" "$VERSION" "1$(echo "$suffix" | tr + .)" "$out/dnf-$TLS"
}

# With the sources of the LGPL's libraries, this is what anybody needs to link the program again.
pack_source() {
    folder=$work/weft-$VERSION-source
    rm -rf "$folder"
    mkdir "$folder"
    if [ -e .git ]; then
        git diff --quiet HEAD || say "warning: the tree has changes that are not committed"
        git ls-files -z | tar --null --ignore-failed-read -T - -cf - | tar -C "$folder" -xf -
        git rev-parse HEAD >"$folder/.commit"
    else
        tar --exclude=./build --exclude=__pycache__ -cf - . | tar -C "$folder" -xf -
    fi
    archive "$folder"
}

is_trial=
if [ -z "$SIGNING_KEY" ]; then
    is_trial=1
    # gpg's agent has its socket there, and the path of a socket must be short.
    GNUPGHOME=$(mktemp -d)
    export GNUPGHOME
    trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
    trap 'exit 130' INT TERM
    SIGNING_KEY=trial@weft.invalid
    gpg --batch --quiet --passphrase '' --quick-generate-key "weft trial build <$SIGNING_KEY>" rsa3072 sign never 2>/dev/null
    say "signing with a key that is discarded afterwards; for a release, set SIGNING_KEY"
fi
gpg --batch --list-secret-keys "$SIGNING_KEY" >/dev/null 2>&1 || {
    say "gpg has no secret key $SIGNING_KEY"
    exit 1
}

# What an earlier run left may lack Debian's security updates, or have been compiled with other flags.
[ -n "$is_trial" ] || rm -rf "$work"
rm -rf "$out"
mkdir -p "$out/sources"
for library in $DIST_TLS; do
    choose "$library"
    [ "$TLS" != mbedtls ] || cp "$(pki/mbedtls.sh --fetch build/deps)" "$out/sources"
    say "making the profile with $TLS"
    make_for "" profile >/dev/null
    build "$native"
    for arch in $ARCHES; do
        [ "$arch" = "$native" ] || build "$arch"
        pack "$arch"
    done
done
pack_source
$here/sign.sh "$out" "$SIGNING_KEY" "$DEFAULT_TLS"
say "the release is in $out"
