#include "mesh/kinds/credential.h"

#include "mesh/base/concat.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"
#include "mesh/format/pem.h"
#include "mesh/kinds/check.h"

static int check_pem(struct str s, const char *what, const char *mark, const char *advice,
                     struct err *err)
{
    size_t at;

    if (str_find(s, STR("-----BEGIN "), &at) && str_find(s, str_from(mark), &at) &&
        str_find(s, STR("-----END "), &at))
        return 0;
    if (advice)
        return err_set(err, ERR_INVALID, "%s must be PEM, but %s", what, advice);
    return err_set(err, ERR_INVALID, "%s must be PEM, beginning with -----BEGIN ...%s", what, mark);
}

int credential_check_certificate(struct str s, struct err *err)
{
    return check_pem(s, "a certificate", "CERTIFICATE-----", pem_advice(s, PEM_CERTIFICATE), err);
}

static int check_key(struct str s, struct err *err)
{
    return check_pem(s, "a private key", "PRIVATE KEY-----", pem_advice(s, PEM_KEY), err);
}

static int check_crl(struct str s, struct err *err)
{
    return check_pem(s, "a list of revoked certificates", "X509 CRL-----", NULL, err);
}

int credential_check_user_name(struct str s, struct err *err)
{
    bool is_valid = s.n > 0 && s.n <= LIMIT_USER_NAME_BYTES;

    for (size_t i = 0; i < s.n; i++)
        is_valid = is_valid && (uint8_t)s.p[i] >= ' ' && s.p[i] != 0x7f && s.p[i] != ':';
    return is_valid ? 0 : err_set(err, ERR_INVALID, "the name of a user has 1 to %u bytes, and no ':' or control character", LIMIT_USER_NAME_BYTES);
}

#define BCRYPT_BYTES      60 /* "$2b$10$", the salt and the hash */
#define BCRYPT_HEAD_BYTES 7

/* The message does not repeat the text, which may be a password. */
/* $apr1$SALT$DIGEST, which htpasswd writes by default. */
static bool is_apr1(struct str s)
{
    struct str digest = str_sub(s, strlen("$apr1$"), s.n), salt;
    struct err ignored;

    return str_starts(s, STR("$apr1$")) && str_cut(&digest, '$', &salt) && salt.n <= 8 && digest.n == 22 &&
           common_check_plain_name(digest, "./", &ignored) == 0;
}

int credential_check_password_hash(struct str s, struct err *err)
{
    struct err ignored;
    uint64_t cost;

    if (is_apr1(s))
        return 0;
    if (s.n != BCRYPT_BYTES || !str_starts(s, STR("$2")) || !str_has(STR("aby"), s.p[2]) || s.p[3] != '$' || s.p[6] != '$' ||
        common_check_plain_name(str_sub(s, BCRYPT_HEAD_BYTES, s.n), "./", &ignored))
        return err_set(err, ERR_INVALID, "this is no bcrypt hash, and no $apr1$ hash: use weft credential password, or htpasswd -B");
    if (!str_uint(str_sub(s, 4, 2), 4, LIMIT_PASSWORD_COST, &cost))
        return err_set(err, ERR_INVALID, "the cost of a bcrypt hash must be from 4 to %u", LIMIT_PASSWORD_COST);
    return 0;
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */


int credential_check_directory(struct str s, struct err *err)
{
    struct url u;
    struct err why;

    return str_starts(s, STR("https://")) && url_parse(s, &u, &why) == 0
               ? 0
               : err_set(err, ERR_INVALID, "\"%.*s\" is not a URL that begins with https://", STR_ARG(s));
}

static int check_email(struct str s, struct err *err)
{
    struct str rest = s, name;

    return str_cut(&rest, '@', &name) && name.n > 0 && rest.n > 0 && !str_has(s, ' ') ? 0
                                                                                      : err_set(err, ERR_INVALID, "\"%.*s\" is not an address of e-mail", STR_ARG(s));
}

static const struct field acme_fields[] = {
    {"directory", FIELD_STRING, SCHEMA_AT(credential_acme, directory), .check = credential_check_directory,
     .meaning = "The authority's directory; Let's Encrypt when not given."},
    {"email", FIELD_STRING, SCHEMA_AT(credential_acme, email), .check = check_email,
     .meaning = "Whom the authority may write to."},
    {"hosts", FIELD_STRINGS, SCHEMA_LIST(credential_acme, hosts), .check = common_check_full_host, .most = 100,
     .meaning = "Names of the certificate; those of the Gateways that use the Credential when not given."},
    {"caCertificates", FIELD_STRING, SCHEMA_AT(credential_acme, ca_certificates), .check = credential_check_certificate,
     .meaning = "Authorities of the directory's own certificate, in PEM; those that the system trusts when not given."},
};
static SCHEMA(acme_schema, "AcmeAuthority", credential_acme, acme_fields);

static const struct field registry_fields[] = {
    {"username", FIELD_STRING, SCHEMA_AT(credential_registry, username), SCHEMA_BOUNDS(1, 256), .flags = FIELD_REQUIRED | FIELD_BOUNDED,
     .editor = EDITOR_FREE, .meaning = "Name of the account."},
    {"password", FIELD_STRING, SCHEMA_AT(credential_registry, password), SCHEMA_BOUNDS(1, 4096), .flags = FIELD_REQUIRED | FIELD_BOUNDED | FIELD_SECRET,
     .editor = EDITOR_FREE, .meaning = "Its password or token; never shown after it was applied."},
};
static SCHEMA(registry_schema, "RegistryLogin", credential_registry, registry_fields);

static const struct field user_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(credential_user, name), .flags = FIELD_REQUIRED, .check = credential_check_user_name,
     .editor = EDITOR_FREE, .since = "0.5.0", .meaning = "Name of the user."},
    {"passwordHash", FIELD_STRING, SCHEMA_AT(credential_user, password_hash), .flags = FIELD_REQUIRED | FIELD_SENSITIVE,
     .check = credential_check_password_hash, .editor = EDITOR_FREE, .since = "0.5.0",
     .meaning = "The bcrypt hash of the password, or its $apr1$ hash; shown only to administrators."},
};
static SCHEMA(user_schema, "User", credential_user, user_fields);

static const struct field credential_fields[] = {
    {"acme", FIELD_MESSAGE, SCHEMA_AT(credential, acme), .message = &acme_schema,
     .editor = EDITOR_NO_ACME,
     .meaning = "Have an authority issue and renew the certificate by ACME (RFC 8555); this accepts its terms of service."},
    {"certificate", FIELD_STRING, SCHEMA_AT(credential, certificate), .check = credential_check_certificate,
     .editor = EDITOR_FREE, .meaning = "Certificate in PEM, the intermediate ones behind it."},
    {"privateKey", FIELD_STRING, SCHEMA_AT(credential, private_key), .flags = FIELD_SECRET,
     .check = check_key, .editor = EDITOR_FREE,
     .meaning = "Its private key in PEM; never shown after it was applied."},
    {"caCertificates", FIELD_STRING, SCHEMA_AT(credential, ca_certificates),
     .check = credential_check_certificate, .editor = EDITOR_FREE,
     .meaning = "Authorities of the other side's certificates, in PEM."},
    {"crl", FIELD_STRING, SCHEMA_AT(credential, crl), .check = check_crl,
     .editor = EDITOR_FREE, .meaning = "Certificates of the other side that are revoked, in PEM."},
    {"registry", FIELD_MESSAGE, SCHEMA_AT(credential, registry), .message = &registry_schema,
     .editor = EDITOR_FREE,
     .meaning = "Login of a registry of images, for imagePullSecret of a WasmPlugin."},
    {"users", FIELD_MESSAGES, SCHEMA_LIST(credential, users), .message = &user_schema, .most = LIMIT_USERS,
     .editor = EDITOR_FREE, .since = "0.5.0",
     .meaning = "Users and their passwords, for provider.credentialName of an AuthorizationPolicy."},
};
SCHEMA(credential_schema, "Credential", credential, credential_fields);

/* clang-format on */

/* Users have a Credential of their own, because other hosts may get it than get a key. */
static void check_users(const struct check *c, const struct credential *k)
{
    if (k->acme || k->registry || k->certificate.n || k->private_key.n || k->ca_certificates.n || k->crl.n)
        FAIL(c, k->node, FIND_ONEOF, "a Credential with users has nothing else: put the rest into another one");
    for (size_t i = 0; i < k->users_count; i++) {
        for (size_t j = 0; j < i; j++) {
            if (k->users[i].name.n && str_eq(k->users[i].name, k->users[j].name))
                FAIL(c, check_member(k->users[i].node, "name"), FIND_DUPLICATE, "the user \"%.*s\" is given twice", STR_ARG(k->users[i].name));
        }
    }
}

void credential_validate(const struct check *c, const void *spec)
{
    const struct credential *k = spec;

    if (k->users_count > 0) {
        check_users(c, k);
        return;
    }
    if (k->acme) {
        if (k->certificate.n || k->private_key.n)
            FAIL(c, k->node, FIND_ONEOF, "with acme the certificate comes from the authority: leave out certificate and privateKey");
        for (size_t i = 0; i < k->acme->hosts_count; i++) {
            if (str_eq(k->acme->hosts[i], STR("*")))
                FAIL(c, check_element(k->acme->node, "hosts", i), FIND_VALUE,
                     "no authority certifies \"*\": name a host, or a wildcard such as \"*.example.com\"");
        }
        return;
    }
    if (!k->registry && !k->certificate.n && !k->ca_certificates.n && check_absent(k->node, "certificate") &&
        check_absent(k->node, "caCertificates"))
        FAIL(c, k->node, FIND_REQUIRED,
             "a Credential needs certificate and privateKey, or caCertificates, or registry, or users");
    if ((k->certificate.n > 0) != (k->private_key.n > 0))
        FAIL(c, k->node, FIND_REQUIRED, "certificate and privateKey go together");
}

struct str credential_challenge_name(struct arena *a, struct str name)
{
    uint8_t h[HASH_BYTES];

    hash_sha256(name, h); /* `name` itself may be as long as a name can be */
    return CONCAT(a, STR("acme-challenge-"), arena_hex(a, h, 6));
}
