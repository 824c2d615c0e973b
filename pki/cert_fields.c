#include "pki/cert_fields.h"

#include <mbedtls/oid.h>
#include <mbedtls/x509_crt.h>

#include "pki/der.h"

struct collector {
    struct arena *arena;
    struct str items[CERT_VALUES_MAX];
    size_t count;
};

static struct str text_of(const mbedtls_x509_buf *b)
{
    return (struct str){(const char *)b->p, b->len};
}

static void add(struct collector *to, struct str value)
{
    if (to->count < CERT_VALUES_MAX)
        to->items[to->count++] = arena_str(to->arena, value);
}

static void add_subject(struct collector *to, const struct cert_chain *c)
{
    struct buf name;

    buf_init(&name, CERT_FORWARD_MAX);
    cert_format_subject(c, &name);
    add(to, buf_str(&name));
    buf_done(&name);
}

static void add_subject_parts(struct collector *to, const mbedtls_x509_crt *x, struct str oid)
{
    for (const mbedtls_x509_name *part = &x->subject; part; part = part->next) {
        if (str_eq(text_of(&part->oid), oid))
            add(to, text_of(&part->val));
    }
}

static void add_names(struct collector *to, const mbedtls_x509_crt *x, int kind)
{
    for (const mbedtls_x509_sequence *s = &x->subject_alt_names; s; s = s->next) {
        if (s->buf.p && s->buf.tag == (MBEDTLS_ASN1_CONTEXT_SPECIFIC | kind))
            add(to, text_of(&s->buf));
    }
}

static void add_oids(struct collector *to, const mbedtls_x509_crt *x)
{
    struct der_extension e;
    char text[128];

    for (struct str rest = der_extensions(x); der_next_extension(&rest, &e);) {
        const mbedtls_asn1_buf oid = {.len = e.oid.n, .p = (unsigned char *)(uintptr_t)e.oid.p};

        if (mbedtls_oid_get_numeric_string(text, sizeof(text), &oid) > 0)
            add(to, str_from(text));
    }
}

struct cert_values cert_field_values(const struct cert_chain *c, enum cert_field field,
                                     struct arena *a)
{
    const mbedtls_x509_crt *x = cert_mbedtls(c);
    struct collector found = {.arena = a};
    struct cert_values values;

    switch (field) {
    case CERT_FIELD_SUBJECT:
        add_subject(&found, c);
        break;
    case CERT_FIELD_COMMON_NAME:
        add_subject_parts(&found, x, STR(MBEDTLS_OID_AT_CN));
        break;
    case CERT_FIELD_ORGANIZATIONS:
        add_subject_parts(&found, x, STR(MBEDTLS_OID_AT_ORGANIZATION));
        break;
    case CERT_FIELD_URIS:
        add_names(&found, x, MBEDTLS_X509_SAN_UNIFORM_RESOURCE_IDENTIFIER);
        break;
    case CERT_FIELD_DNS_NAMES:
        add_names(&found, x, MBEDTLS_X509_SAN_DNS_NAME);
        break;
    case CERT_FIELD_OIDS:
        add_oids(&found, x);
        break;
    }
    values = (struct cert_values){ARENA_ARRAY(a, found.count + 1, struct str), found.count};
    for (size_t i = 0; i < found.count; i++)
        values.items[i] = found.items[i];
    return values;
}
