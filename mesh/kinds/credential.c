#include "mesh/kinds/credential.h"

#include "mesh/base/hash.h"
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
};
SCHEMA(credential_schema, "Credential", credential, credential_fields);

/* clang-format on */

void credential_validate(const struct check *c, const void *spec)
{
    const struct credential *k = spec;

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
             "a Credential needs certificate and privateKey, or caCertificates, or registry");
    if ((k->certificate.n > 0) != (k->private_key.n > 0))
        FAIL(c, k->node, FIND_REQUIRED, "certificate and privateKey go together");
}

struct str credential_challenge_name(struct arena *a, struct str name)
{
    uint8_t h[HASH_BYTES];

    hash_sha256(name, h); /* `name` itself may be as long as a name can be */
    return arena_printf(a, "acme-challenge-%02x%02x%02x%02x%02x%02x", h[0], h[1], h[2], h[3], h[4], h[5]);
}
