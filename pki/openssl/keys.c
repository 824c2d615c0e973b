/* Keys by OpenSSL. A library_key is an EVP_PKEY. Public keys are made from their numbers, because
 * OpenSSL 3.0 takes longer to decode a key than to verify a signature. */
#include <limits.h>
#include <string.h>

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/rsa.h>

#include "mesh/base/mem.h"
#include "mesh/base/openssl/start.h"
#include "pki/der.h"
#include "pki/library_parts.h"
#include "pki/openssl/native.h"
#include "pki/signature.h"

#define OID_TEXT_BYTES 64

struct library_verifier {
    EVP_PKEY *key;
    EVP_PKEY_CTX *context; /* for the last scheme; may be NULL */
    struct signature_scheme scheme;
};

static const uint8_t *octets(struct str s)
{
    return (const uint8_t *)s.p;
}

static EVP_PKEY *pkey_of(const struct library_key *k)
{
    return (EVP_PKEY *)(uintptr_t)k;
}

/* ---- private keys ---- */

EVP_PKEY *key_openssl(const struct key *k)
{
    return pkey_of(k->native);
}

/* Without this callback OpenSSL would ask on the terminal. */
static int give_passphrase(char *out, int size, int is_writing, void *arg)
{
    const struct str *passphrase = arg;

    (void)is_writing;
    if (passphrase->n == 0 || passphrase->n > (size_t)size)
        return -1;
    memcpy(out, passphrase->p, passphrase->n);
    return (int)passphrase->n;
}

/* The callback limits a passphrase to 1 KiB, and this does not. */
static EVP_PKEY *read_locked(BIO *in, struct str passphrase)
{
    X509_SIG *locked = PEM_read_bio_PKCS8(in, NULL, give_passphrase, &passphrase);
    const int n = (int)passphrase.n;
    PKCS8_PRIV_KEY_INFO *info =
        locked ? PKCS8_decrypt(locked, passphrase.p, n) : NULL; /* not a C string */
    EVP_PKEY *key = info ? EVP_PKCS82PKEY(info) : NULL;

    PKCS8_PRIV_KEY_INFO_free(info);
    X509_SIG_free(locked);
    return key;
}

static EVP_PKEY *read_pem(struct str text, struct str passphrase)
{
    BIO *in = BIO_new_mem_buf(text.p, (int)text.n);
    EVP_PKEY *key;

    openssl_must(in);
    if (passphrase.n > 0 && str_contains(text, "-----BEGIN " PEM_STRING_PKCS8 "-----"))
        key = read_locked(in, passphrase);
    else
        key = PEM_read_bio_PrivateKey(in, NULL, give_passphrase, &passphrase);
    BIO_free(in);
    return key;
}

/* OpenSSL would write a key in the form in which it has read it. */
static bool set_usual_form(EVP_PKEY *key)
{
    return !EVP_PKEY_is_a(key, "EC") ||
           (EVP_PKEY_set_utf8_string_param(key, OSSL_PKEY_PARAM_EC_POINT_CONVERSION_FORMAT,
                                           OSSL_PKEY_EC_POINT_CONVERSION_FORMAT_UNCOMPRESSED) &&
            EVP_PKEY_set_int_param(key, OSSL_PKEY_PARAM_EC_INCLUDE_PUBLIC, 1));
}

struct library_key *library_key_parse(struct str text, bool is_pem, struct str passphrase)
{
    const uint8_t *der = octets(text);
    EVP_PKEY *key;

    if (text.n > INT_MAX || passphrase.n > INT_MAX)
        return NULL;
    ERR_set_mark();
    key = is_pem ? read_pem(text, passphrase) : d2i_AutoPrivateKey(NULL, &der, (long)text.n);
    if (key && !set_usual_form(key)) {
        EVP_PKEY_free(key);
        key = NULL;
    }
    ERR_pop_to_mark();
    return (struct library_key *)key;
}

void library_key_free(struct library_key *k)
{
    EVP_PKEY_free(pkey_of(k));
}

bool library_key_spki(const struct library_key *k, struct buf *out)
{
    uint8_t *der = NULL;
    int n;

    ERR_set_mark();
    n = i2d_PUBKEY(pkey_of(k), &der);
    ERR_pop_to_mark();
    if (n > 0)
        buf_add(out, (struct str){(const char *)der, (size_t)n});
    OPENSSL_free(der);
    return n > 0 && !out->failed;
}

bool library_key_write(const struct library_key *k, struct secret *out)
{
    const bool was_wiping = mem_set_wiping(true); /* the encoders make copies */
    BIO *text = BIO_new(BIO_s_mem());
    bool is_written;
    char *p = NULL;
    long n;

    openssl_must(text);
    ERR_set_mark();
    is_written = i2d_PrivateKey_bio(text, pkey_of(k));
    ERR_pop_to_mark();
    n = BIO_get_mem_data(text, &p);
    if (is_written)
        buf_add(&out->buf, (struct str){p, (size_t)n});
    BIO_free(text);
    mem_set_wiping(was_wiping);
    return is_written && !out->buf.failed;
}

bool library_key_generate_rsa(unsigned bits, struct secret *der)
{
    EVP_PKEY *key;
    bool is_made;

    ERR_set_mark();
    key = EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)bits);
    ERR_pop_to_mark();
    is_made = key && library_key_write((struct library_key *)key, der);
    EVP_PKEY_free(key);
    return is_made;
}

bool library_key_sign(const struct library_key *k, const uint8_t sha256[HASH_BYTES],
                      struct buf *out)
{
    uint8_t signature[KEY_SIGNED_MAX];
    size_t n = sizeof(signature);
    EVP_PKEY_CTX *c;
    bool is_signed;

    ERR_set_mark();
    c = EVP_PKEY_CTX_new_from_pkey(NULL, pkey_of(k), NULL);
    is_signed = c && EVP_PKEY_sign_init(c) > 0 &&
                EVP_PKEY_CTX_set_signature_md(c, openssl_hash(HASH_SHA256)) > 0 &&
                EVP_PKEY_sign(c, signature, &n, sha256, HASH_BYTES) > 0;
    EVP_PKEY_CTX_free(c);
    ERR_pop_to_mark();
    if (is_signed)
        buf_add(out, (struct str){(const char *)signature, n});
    return is_signed && !out->failed;
}

/* By a signature: OpenSSL's own check of an RSA key also tests the primes, which is slow. */
bool library_key_fits(const struct library_key *k, const struct x509 *x)
{
    const struct signature_scheme scheme = {.kind = x->public.kind, .hash = HASH_SHA256};
    const struct str text = STR("a key and its certificate");
    uint8_t hash[HASH_BYTES];
    struct buf signature;
    bool fits;

    buf_init(&signature, KEY_SIGNED_MAX);
    hash_sha256(text, hash);
    fits = library_key_sign(k, hash, &signature) &&
           signature_is_by(&x->public, &scheme, text, buf_str(&signature));
    buf_done(&signature);
    return fits;
}

/* ---- public keys ---- */

static EVP_PKEY *import_parameters(const char *type, OSSL_PARAM *parameters)
{
    EVP_PKEY_CTX *c = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
    EVP_PKEY *key = NULL;

    if (c && parameters && EVP_PKEY_fromdata_init(c) > 0)
        (void)EVP_PKEY_fromdata(c, &key, EVP_PKEY_PUBLIC_KEY, parameters); /* or it stays NULL */
    EVP_PKEY_CTX_free(c);
    return key;
}

static EVP_PKEY *import_rsa(const struct public_key *k)
{
    BIGNUM *n = BN_bin2bn(octets(k->modulus), (int)k->modulus.n, NULL);
    BIGNUM *e = BN_bin2bn(octets(k->exponent), (int)k->exponent.n, NULL);
    OSSL_PARAM_BLD *b = OSSL_PARAM_BLD_new();
    OSSL_PARAM *parameters;
    EVP_PKEY *key;

    openssl_must(n && e && b && OSSL_PARAM_BLD_push_BN(b, OSSL_PKEY_PARAM_RSA_N, n) &&
                 OSSL_PARAM_BLD_push_BN(b, OSSL_PKEY_PARAM_RSA_E, e));
    parameters = OSSL_PARAM_BLD_to_param(b);
    key = import_parameters("RSA", parameters);
    OSSL_PARAM_free(parameters);
    OSSL_PARAM_BLD_free(b);
    BN_free(n);
    BN_free(e);
    return key;
}

static const char *curve_name(struct str oid)
{
    struct buf text;
    int nid;

    buf_init(&text, OID_TEXT_BYTES);
    nid = der_format_oid(oid, &text) ? OBJ_txt2nid(buf_cstr(&text)) : NID_undef;
    buf_done(&text);
    return OBJ_nid2sn(nid);
}

/* OpenSSL checks that the point is on the curve, but it takes the one byte of infinity. */
static EVP_PKEY *import_point(const struct public_key *k)
{
    OSSL_PARAM parameters[] = {
        OSSL_PARAM_construct_utf8_string(OSSL_PKEY_PARAM_GROUP_NAME,
                                         (char *)(uintptr_t)curve_name(k->curve), 0),
        OSSL_PARAM_construct_octet_string(OSSL_PKEY_PARAM_PUB_KEY, (void *)(uintptr_t)k->bytes.p,
                                          k->bytes.n),
        OSSL_PARAM_END};

    return k->bytes.n > 1 ? import_parameters("EC", parameters) : NULL;
}

bool library_point_expand(const struct public_key *k, uint8_t out[LIBRARY_POINT_BYTES])
{
    size_t n = 0;
    EVP_PKEY *key;
    bool is_read;

    ERR_set_mark();
    key = import_point(k);
    is_read = key && set_usual_form(key) &&
              EVP_PKEY_get_octet_string_param(key, OSSL_PKEY_PARAM_ENCODED_PUBLIC_KEY, out,
                                              LIBRARY_POINT_BYTES, &n);
    ERR_pop_to_mark();
    EVP_PKEY_free(key);
    return is_read && n == LIBRARY_POINT_BYTES;
}

struct library_verifier *library_verifier_new(const struct public_key *k)
{
    struct library_verifier *v;
    EVP_PKEY *key;

    ERR_set_mark();
    if (k->kind == KEY_ED25519)
        key = EVP_PKEY_new_raw_public_key_ex(NULL, "ED25519", NULL, octets(k->bytes), k->bytes.n);
    else
        key = k->kind == KEY_RSA ? import_rsa(k) : import_point(k);
    ERR_pop_to_mark();
    if (!key)
        return NULL;
    v = MEM_NEW(struct library_verifier);
    v->key = key;
    return v;
}

void library_verifier_free(struct library_verifier *v)
{
    if (!v)
        return;
    EVP_PKEY_CTX_free(v->context);
    EVP_PKEY_free(v->key);
    mem_free(v);
}

static bool prepare(struct library_verifier *v, const struct signature_scheme *s)
{
    EVP_PKEY_CTX *c;

    if (v->context && v->scheme.hash == s->hash && v->scheme.is_pss == s->is_pss &&
        v->scheme.salt_bytes == s->salt_bytes)
        return true;
    c = EVP_PKEY_CTX_new_from_pkey(NULL, v->key, NULL);
    if (!c || EVP_PKEY_verify_init(c) <= 0 ||
        EVP_PKEY_CTX_set_signature_md(c, openssl_hash(s->hash)) <= 0 ||
        (s->is_pss && (EVP_PKEY_CTX_set_rsa_padding(c, RSA_PKCS1_PSS_PADDING) <= 0 ||
                       EVP_PKEY_CTX_set_rsa_pss_saltlen(c, s->salt_bytes) <= 0))) {
        EVP_PKEY_CTX_free(c);
        return false;
    }
    EVP_PKEY_CTX_free(v->context);
    v->context = c;
    v->scheme = *s;
    return true;
}

static bool verify_edwards(EVP_PKEY *key, struct str text, struct str signature)
{
    EVP_MD_CTX *c = EVP_MD_CTX_new();
    const bool is_good =
        c && EVP_DigestVerifyInit_ex(c, NULL, NULL, NULL, NULL, key, NULL) > 0 &&
        EVP_DigestVerify(c, octets(signature), signature.n, octets(text), text.n) == 1;

    EVP_MD_CTX_free(c);
    return is_good;
}

static bool verify_hash(struct library_verifier *v, const struct signature_scheme *s,
                        struct str text, struct str signature)
{
    uint8_t hash[HASH_BYTES_MAX];
    const size_t n = hash_digest(s->hash, &text, 1, hash);

    return prepare(v, s) &&
           EVP_PKEY_verify(v->context, octets(signature), signature.n, hash, n) == 1;
}

bool library_verify(struct library_verifier *v, const struct signature_scheme *s, struct str text,
                    struct str signature)
{
    bool is_good;

    ERR_set_mark();
    is_good = s->kind == KEY_ED25519 ? verify_edwards(v->key, text, signature)
                                     : verify_hash(v, s, text, signature);
    ERR_pop_to_mark();
    return is_good;
}
