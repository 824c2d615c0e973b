#include "pki/cert_fields.h"

#include "mesh/base/bounded.h"
#include "pki/der.h"
#include "pki/oid.h"
#include "pki/x509.h"
#include "pki/x509_name.h"

struct collector {
    struct arena *arena;
    struct str items[CERT_VALUES_MAX];
    size_t count;
};

static void add(struct collector *to, struct str value)
{
    if (to->count < CERT_VALUES_MAX)
        NEXT_IN(to->items, to->count) = arena_str(to->arena, value);
}

static void add_subject(struct collector *to, const struct cert_chain *c)
{
    struct buf name;

    buf_init(&name, CERT_FORWARD_MAX);
    cert_format_subject(c, &name);
    add(to, buf_str(&name));
    buf_done(&name);
}

static void add_subject_parts(struct collector *to, const struct x509 *x, struct str oid)
{
    struct x509_attributes rest = x509_attributes(x->subject);
    struct x509_attribute a;

    while (x509_next_attribute(&rest, &a)) {
        if (str_eq(a.oid, oid))
            add(to, a.value);
    }
}

static void add_names(struct collector *to, const struct x509 *x, int tag)
{
    struct str name;

    for (struct str rest = x->names; x509_next_name(&rest, tag, &name);)
        add(to, name);
}

static void add_oids(struct collector *to, const struct x509 *x)
{
    struct der_extension e;
    struct buf text;

    buf_init(&text, CERT_NAME_MAX);
    for (struct str rest = x->extensions; der_next_extension(&rest, &e); buf_clear(&text)) {
        if (der_format_oid(e.oid, &text) && !text.failed)
            add(to, buf_str(&text));
    }
    buf_done(&text);
}

struct cert_values cert_field_values(const struct cert_chain *c, enum cert_field field,
                                     struct arena *a)
{
    const struct x509 *x = cert_at(c, 0);
    struct collector found = {.arena = a};
    struct cert_values values;

    switch (field) {
    case CERT_FIELD_SUBJECT:
        add_subject(&found, c);
        break;
    case CERT_FIELD_COMMON_NAME:
        add_subject_parts(&found, x, STR(OID_COMMON_NAME));
        break;
    case CERT_FIELD_ORGANIZATIONS:
        add_subject_parts(&found, x, STR(OID_ORGANIZATION));
        break;
    case CERT_FIELD_URIS:
        add_names(&found, x, X509_NAME_IS_URI);
        break;
    case CERT_FIELD_DNS_NAMES:
        add_names(&found, x, X509_NAME_IS_DNS);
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
