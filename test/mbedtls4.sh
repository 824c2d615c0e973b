#!/bin/bash
# Builds weft with conda-forge's mbedTLS 4 as build/mbedtls4/weft, and runs the tests of certificates
# and TLS with it. Arguments go to make. It needs root and micromamba.
#
# That library is built without support for threads, so each call of its PSA interface is made to take
# one lock. The program is therefore for tests alone. Before version 4 can be the default:
#
# - It must be built from source with MBEDTLS_THREADING_C. Debian has no source package of it yet.
# - pki/accel*.c, which this build leaves out, must become a PSA driver, because 4 has no _ALT
#   options. Without them, handshakes and bulk transfers cost several times as much.
# - As a client of TLS 1.2, version 4.1.0 fails with OpenSSL's servers that have an RSA key. The tests
#   below leave that case out.
# - Its reasons for refusing a key or a certificate are less specific, since most errors are PSA's.
#
# mesh/base/aes_gcm.c, pki/key_lock.c and pki/signature.c also use interfaces that 4 withdraws, and
# pki/mbed.h has the functions whose arguments differ. conda-forge ships no internal headers, so those
# of 3.6 are used.
set -eu
cd "$(dirname "$0")/.."
out=build/mbedtls4 lib=$PWD/build/mbedtls4/conda
[ -f "$lib/lib/libmbedtls.a" ] ||
    micromamba create --quiet --yes --prefix "$lib" --override-channels --channel conda-forge mbedtls=4.1
archives="$lib/lib/libmbedtls.a $lib/lib/libmbedx509.a $lib/lib/libtfpsacrypto.a"

# shellcheck disable=SC2086 # lists of words
calls=$(nm -u $archives | awk '$2 ~ /^psa_/ { print $2 }' | sort -u |
    grep -xFf <(grep -oE '\bpsa_[a-z_0-9]+\(' "$lib/include/psa/crypto.h" | tr -d '('))
{
    echo '#include <pthread.h>'
    echo 'static pthread_mutex_t lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;'
    # None has more than twelve arguments, and all of them are integers or pointers.
    for call in $calls; do
        echo "long __real_$call($(printf 'long, %.0s' {1..11})long);"
        echo "long __wrap_$call($(printf 'long %s, ' {a..k})long l) { pthread_mutex_lock(&lock);"
        echo "    long r = __real_$call($(printf '%s, ' {a..k})l); pthread_mutex_unlock(&lock); return r; }"
    done
} | cc -O1 -fPIC -D_GNU_SOURCE -x c -c -o $out/psa_lock.o -
rm -f $out/libpsa_lock.a
ar rcs $out/libpsa_lock.a $out/psa_lock.o

# conda-forge ships no internal headers. The few declarations that weft needs are cut from those of
# the pinned 3.6, and the sizes of the record buffers are measured.
pki/mbedtls.sh build/deps
internal=build/deps/mbedtls-accel/include/mbedtls/library
functions=$(grep -ohE 'mbedtls_ssl_[a-z0-9_]+' proxy/wire/tls_protocol.c | sort -u | paste -sd'|')
mkdir -p $out/include/mbedtls/library
# shellcheck disable=SC2086
cc -DMBEDTLS_ALLOW_PRIVATE_ACCESS -isystem "$lib/include" -o $out/buffer_sizes -x c - -x none $archives <<'END'
#include <malloc.h>
#include <mbedtls/ssl.h>
#include <stdio.h>
int main(void)
{
    static mbedtls_ssl_config conf;
    static mbedtls_ssl_context ssl;

    if (psa_crypto_init() || mbedtls_ssl_config_defaults(&conf, MBEDTLS_SSL_IS_CLIENT, 0, 0) || mbedtls_ssl_setup(&ssl, &conf))
        return 1;
    printf("#define MBEDTLS_SSL_IN_BUFFER_LEN %zu\n", malloc_usable_size(ssl.in_buf));
    printf("#define MBEDTLS_SSL_OUT_BUFFER_LEN %zu\n", malloc_usable_size(ssl.out_buf));
}
END
{
    echo '#include <mbedtls/ssl.h>'
    grep -hE '^#define MBEDTLS_SSL_(HEADER_LEN|MAX_(KEY|IV)_LENGTH) ' $internal/ssl_misc.h
    $out/buffer_sizes
    sed -n '/^struct mbedtls_ssl_key_set {/,/^typedef/p' $internal/ssl_misc.h
    awk "/^(int|void) ($functions)[(]/,/;/" $internal/ssl_misc.h $internal/ssl_tls13_keys.h
} >$out/include/mbedtls/library/ssl_misc.h
: >$out/include/mbedtls/library/ssl_tls13_keys.h
printf '#define MBEDTLS_DECLARE_PRIVATE_IDENTIFIERS\n#include <mbedtls/private/aes.h>\n' >$out/include/mbedtls/aes.h

programs=$(find test/unit/pki test/unit/proxy/wire -name '*_test.c' ! -name accel_test.c ! -name constant_time_test.c |
    grep -E 'pki/|/(tls|io|mux)' | sed "s,^,$out/,; s,\.c$,,")
# The library pushes addresses from the global offset table with a relocation that GNU ld 2.40 knows
# only for calls and jumps. Without --no-relax, it rewrites each such push as a call.
# shellcheck disable=SC2086
${MAKE:-make} -s -j"$(nproc)" ACCEL=0 MBEDTLS= FAST_LINKER= B=$out MBEDINC="-isystem $out/include -isystem $lib/include -DWEFT_PSA_LOCK" \
    MBEDLIBS="-Wl,--no-relax $(printf -- '-Wl,--wrap=%s ' $calls) -Wl,--start-group $archives $out/libpsa_lock.a -Wl,--end-group" \
    "$@" all $programs
failed=0
for program in $programs; do
    $program || failed=1
done
WEFT_BIN=$PWD/$out/weft /usr/bin/python3 -B -m pytest -q -p no:cacheprovider \
    test/e2e/*/test_{mtls,multiplex,certificate_authority,gateway_tls,origination,request_authentication,pem_forms}.py || failed=1
exit $failed
