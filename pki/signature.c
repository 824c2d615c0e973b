#include "pki/signature.h"

#include <mbedtls/md.h>
#include <mbedtls/pk.h>

#include "pki/mbed.h"

static const unsigned char *bytes_of(struct str s)
{
    return (const unsigned char *)(s.n > 0 ? s.p : "");
}

static bool parse_key(struct str der, mbedtls_pk_context *key)
{
    unsigned char *at = (unsigned char *)(uintptr_t)bytes_of(der); /* it is only read */

    mbedtls_pk_init(key);
    return mbedtls_pk_parse_subpubkey(&at, at + der.n, key) == 0;
}

static mbedtls_md_type_t find_hash(struct str name)
{
    static const struct {
        struct str name;
        mbedtls_md_type_t type;
    } hashes[] = {
        {STR_INIT("sha1"), MBEDTLS_MD_SHA1},     {STR_INIT("sha224"), MBEDTLS_MD_SHA224},
        {STR_INIT("sha256"), MBEDTLS_MD_SHA256}, {STR_INIT("sha384"), MBEDTLS_MD_SHA384},
        {STR_INIT("sha512"), MBEDTLS_MD_SHA512},
    };

    for (size_t i = 0; i < COUNT(hashes); i++) {
        if (str_eq_nocase(name, hashes[i].name))
            return hashes[i].type;
    }
    return MBEDTLS_MD_NONE;
}

bool signature_key_is_valid(struct str key)
{
    mbedtls_pk_context parsed;
    bool is_valid = parse_key(key, &parsed);

    mbedtls_pk_free(&parsed);
    return is_valid;
}

int signature_verify(struct str hash, struct str key, struct str signature, struct str text,
                     struct err *err)
{
    const mbedtls_md_type_t type = find_hash(hash);
    const mbedtls_md_info_t *md = mbedtls_md_info_from_type(type);
    unsigned char digest[MBEDTLS_MD_MAX_SIZE];
    mbedtls_pk_context parsed;
    int rc = 0;

    if (!md || mbedtls_md(md, bytes_of(text), text.n, digest))
        return err_set(err, ERR_UNSUPPORTED, "%.*s is not supported.", STR_ARG(hash));
    if (!parse_key(key, &parsed))
        rc = err_set(err, ERR_INVALID, "Failed to import the public key.");
    else if (mbedtls_pk_verify(&parsed, type, digest, mbedtls_md_get_size(md), bytes_of(signature),
                               signature.n))
        rc = err_set(err, ERR_INVALID, "Failed to verify digest.");
    mbedtls_pk_free(&parsed);
    return rc;
}
