#!/bin/sh
# Builds mbedTLS 3.6 from Debian's source package, below DEPSDIR. It needs no root and installs nothing.
#
#   pki/mbedtls.sh [--stock] DEPSDIR
#
# The library leaves AES-GCM, P-256 and SHA-256 to pki/accel*.c and goes to DEPSDIR/mbedtls-accel; with --stock it
# keeps its own and goes to DEPSDIR/mbedtls. The stamp is written last and only by a new build.
# Debian 13 has a package, but this build has the same options and structure layout everywhere.
set -eu

SUITES="trixie forky" # the newest source package of the 3.6 LTS branch in these is used
LOWEST=3.6.7          # 3.6.6 offers RSA-PSS as a TLS 1.2 client and then refuses it, so it reaches no server with an RSA key
LOWEST_SHA256=a7e8bcbec0e6f761b4af24f25677626b35f762f68eef79c08677a363212d11f6 # of its upstream archive
RECIPE=4              # raise to make every stamp stale

say() { echo "mbedtls: $*" >&2; }
die() {
    say "$*"
    exit 1
}

stock=
[ "${1:-}" != --stock ] || { stock=1; shift; }
[ $# -eq 1 ] || die "usage: pki/mbedtls.sh [--stock] DEPSDIR"
here=$(cd "$(dirname "$0")/.." && pwd)
command -v apt-get >/dev/null ||
    die "the source is fetched by apt-get, which is not here; install mbedTLS 3.6 and run 'make SYSTEM_MBEDTLS=1'"
mkdir -p "$1"
deps=$(cd "$1" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

# apt downloads as a user of its own, who may have no access to this machine's /tmp.
chmod 755 "$work"
mkdir -m 1777 "$work/tmp"
export TMPDIR="$work/tmp"

prefix=$deps/mbedtls-accel
[ -z "$stock" ] || prefix=$deps/mbedtls
mark="recipe $RECIPE $(dpkg --print-architecture) $(cksum <"$here/pki/gcm_alt.h")"
if [ -f "$prefix/stamp" ] && [ "$(sed -n 1p "$prefix/stamp")" = "$mark" ] &&
    dpkg --compare-versions "$(sed -n 's/^mbedTLS //p' "$prefix/stamp")" ge $LOWEST; then
    exit 0
fi

# --- the source package, by apt with directories of its own ---
mkdir -p "$work/lists/partial" "$work/cache/archives/partial" "$work/source"
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
[ -s "$keyring" ] || die "$keyring is missing; apt-get install debian-archive-keyring"

# Lines "SUITE-TO-USE URI" for the machine's own Debian mirrors.
mirrors() {
    # shellcheck disable=SC2016 # apt expands them
    apt-get indextargets --format '$(LABEL)|$(COMPONENT)|$(REPO_URI)' 'Created-By: Packages' |
        sort -u | awk -F'|' -v suites="$SUITES" '
        BEGIN { n = split(suites, suite, " ") }
        $2 == "main" && $1 == "Debian" { for (i = 1; i <= n; i++) print suite[i], $3 }
        $2 == "main" && $1 == "Debian-Security" { for (i = 1; i <= n; i++) print suite[i] "-security", $3 }' | sort -u
}
found=$(mirrors)
[ -n "$found" ] ||
    die "apt knows no Debian mirror; run 'sudo apt-get update' (with a mirror in /etc/apt/sources.list) and repeat"
echo "$found" | while read -r suite uri; do
    echo "deb-src [signed-by=$keyring] $uri $suite main"
done >"$work/sources.list"

private() { # apt-get|apt-cache ARGUMENT...
    program=$1
    shift
    "$program" -q=2 -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=/dev/null \
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work/cache" \
        -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o APT::Get::Only-Source=true "$@"
}
say "fetching mbedTLS's source package from Debian ($SUITES)"
newest() { # APT-OPTION...
    # A suite that fails does no harm if another one has the package.
    private apt-get "$@" update >"$work/log" 2>&1 || true
    private apt-cache "$@" showsrc --only-source mbedtls 2>>"$work/log" | sed -n 's/^Version: \(3\.6\..*\)/\1/p' | sort -V | tail -n 1
}
package=$(newest)
# The index of a testing suite expires after a week, so apt refuses it from a mirror that lags. Its signature
# still counts, and the source is then accepted only if it is the release whose checksum stands above.
stale=
if dpkg --compare-versions "$package" lt $LOWEST && grep 'is expired' "$work/log" >&2; then
    say "the mirror's index has expired; looking for mbedTLS $LOWEST by its checksum"
    stale=-oAcquire::Check-Valid-Until=false
    package=$(newest $stale)
fi
dpkg --compare-versions "$package" ge $LOWEST || {
    cat "$work/log" >&2
    say "Debian ($SUITES) offers ${package:-no source} of mbedTLS 3.6, and weft needs $LOWEST or later"
    die "if apt reports a signature above, upgrade debian-archive-keyring; otherwise check the network"
}
[ "$(id -u)" != 0 ] || chown _apt "$work/source" 2>/dev/null || true
(cd "$work/source" && private apt-get $stale --download-only source "mbedtls=$package") >"$work/log" 2>&1 || {
    cat "$work/log" >&2
    die "cannot fetch the source package mbedtls $package; check the network and repeat"
}
[ -z "$stale" ] || sha256sum "$work"/source/mbedtls_*.orig.tar.* | grep -q "^$LOWEST_SHA256 " ||
    die "the expired index offers $package, which is not the known release $LOWEST; use a current mirror"
# apt has checked the files against the signed list, so dpkg-source need not.
(cd "$work/source" && dpkg-source --no-check -x mbedtls_*.dsc tree) >"$work/log" 2>&1 || {
    cat "$work/log" >&2
    die "cannot unpack mbedTLS's source package (see above)"
}
tree=$work/source/tree
version=$(sed -n 's/^#define MBEDTLS_VERSION_STRING  *"\(.*\)"/\1/p' "$tree/include/mbedtls/build_info.h")

# --- build ---
say "building mbedTLS $version, about 20 s on two cores"
# Into the header itself, because structures depend on it and weft must see the same.
configure() { # configure set|unset OPTION...
    verb=$1
    shift
    for option; do
        (cd "$tree" && python3 scripts/config.py "$verb" "$option") || die "cannot $verb $option in mbedTLS"
    done
}
configure set MBEDTLS_THREADING_C MBEDTLS_THREADING_PTHREAD
configure unset MBEDTLS_DEBUG_C # unused, and each message costs a call
rm -rf "$prefix" "$prefix.new"
if [ -z "$stock" ]; then
    # What pki/accel.c has instead; its GCM is AES only, so ciphers that would want another go.
    configure set MBEDTLS_GCM_ALT MBEDTLS_ECDH_GEN_PUBLIC_ALT MBEDTLS_ECDH_COMPUTE_SHARED_ALT \
        MBEDTLS_ECDSA_SIGN_ALT MBEDTLS_ECDSA_VERIFY_ALT MBEDTLS_SHA256_PROCESS_ALT
    configure unset MBEDTLS_CAMELLIA_C MBEDTLS_ARIA_C
    mkdir -p "$prefix.new/include"
    cp "$here/pki/gcm_alt.h" "$prefix.new/include/"
fi
{
    cmake -S "$tree" -B "$work/build" -DCMAKE_BUILD_TYPE=Release -DCMAKE_C_FLAGS_RELEASE="-O2" \
        -DCMAKE_C_FLAGS="-fPIC -fstack-protector-strong -D_FORTIFY_SOURCE=2 -I$prefix.new/include" \
        -DCMAKE_INSTALL_PREFIX="$prefix.new" -DCMAKE_INSTALL_LIBDIR=lib -DLIB_INSTALL_DIR=lib \
        -DENABLE_PROGRAMS=OFF -DENABLE_TESTING=OFF -DGEN_FILES=OFF \
        -DUSE_STATIC_MBEDTLS_LIBRARY=ON -DUSE_SHARED_MBEDTLS_LIBRARY=OFF -Wno-dev &&
        cmake --build "$work/build" -j "$(nproc)" &&
        cmake --install "$work/build"
} >"$deps/mbedtls.log" 2>&1 || {
    tail -n 30 "$deps/mbedtls.log" >&2
    die "mbedTLS $version did not build; see $deps/mbedtls.log"
}
for l in mbedtls mbedx509 mbedcrypto; do
    [ -s "$prefix.new/lib/lib$l.a" ] || die "the build made no lib$l.a; see $deps/mbedtls.log"
done
mv "$prefix.new" "$prefix"
printf '%s\nmbedTLS %s\n' "$mark" "$version" >"$prefix/stamp.new"
mv "$prefix/stamp.new" "$prefix/stamp"
say "mbedTLS $version is in $prefix"
