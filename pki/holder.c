#include "pki/holder.h"

#include "mesh/base/arena.h"
#include "mesh/base/text.h"
#include "mesh/format/pem.h"
#include "mesh/schema/identity.h"
#include "pki/cert_write.h"
#include "pki/der.h"
#include "pki/oid.h"
#include "pki/x509_name.h"

#define VERSION_3  "\xa0\x03\x02\x01\x02"
#define EXTENSIONS (DER_EXPLICIT + 3)
#define PERMITTED  DER_EXPLICIT /* the two parts of NameConstraints */
#define EXCLUDED   (DER_EXPLICIT + 1)

struct str holder_name(struct arena *a, struct str pin, struct str ns, struct str account)
{
    struct str text = arena_printf(a, "O=weft,OU=%.*s", STR_ARG(pin));
    struct buf der;

    if (account.n > 0)
        text = arena_printf(a, "%s,OU=%.*s/%.*s", text.p, STR_ARG(ns), STR_ARG(account));
    buf_init(&der, SIZE_MAX / 2);
    x509_put_name(&der, text.p);
    text = arena_str(a, buf_str(&der));
    buf_done(&der);
    return text;
}

struct holder_pins holder_read(const struct x509 *x)
{
    struct str names = x->names, name = STR_NONE;
    struct x509_attribute organization, host, identity;
    struct holder_pins pins = {0};
    struct x509_attributes rest;

    (void)x509_next_name(&names, X509_NAME_IS_DIRECTORY, &name); /* else it has no attributes */
    rest = x509_attributes(name);
    if (!x509_next_attribute(&rest, &organization) || !x509_next_attribute(&rest, &host) ||
        !hex_decode(host.value, pins.host, HASH_BYTES))
        return (struct holder_pins){0};
    if (x509_next_attribute(&rest, &identity))
        identity_holding_pin(host.value, identity.value, pins.holding);
    return pins;
}

/* ---- roots ---- */

/* `former` is the value of the root's own extension, or empty. */
static void put_constraints(struct buf *der, struct str former, struct str subtrees)
{
    struct str parts = STR_NONE, permitted = STR_NONE, excluded = STR_NONE;
    const size_t start = der->n;
    size_t value, list;

    (void)der_take(&former, DER_SEQUENCE, &parts); /* each of these is optional */
    (void)der_take_whole(&parts, PERMITTED, &permitted);
    (void)der_take(&parts, EXCLUDED, &excluded);
    der_put(der, DER_OID, STR(OID_NAME_CONSTRAINTS));
    der_put(der, DER_BOOLEAN, STR("\xff")); /* critical */
    value = der->n;
    buf_add(der, permitted);
    list = der->n;
    buf_add(der, excluded);
    buf_add(der, subtrees);
    der_wrap(der, list, EXCLUDED);
    der_wrap(der, value, DER_SEQUENCE);
    der_wrap(der, value, DER_OCTETS);
    der_wrap(der, start, DER_SEQUENCE);
}

static void put_extensions(struct buf *der, struct str field, struct str subtrees)
{
    struct str rest = STR_NONE, constraints = STR_NONE;
    const size_t start = der->n;
    struct der_extension e;

    if (!der_take(&field, DER_SEQUENCE, &rest)) /* version 1 is an authority without saying so */
        cert_put_authority(der, -1);
    for (struct str from = rest; der_next_extension(&rest, &e); from = rest) {
        if (str_eq(e.oid, STR(OID_NAME_CONSTRAINTS)))
            constraints = e.value;
        else
            buf_add(der, str_sub(from, 0, from.n - rest.n));
    }
    put_constraints(der, constraints, subtrees);
    der_wrap(der, start, DER_SEQUENCE);
    der_wrap(der, start, EXTENSIONS);
}

static bool rewrite_root(struct str root, struct str subtrees, struct buf *der)
{
    struct str parts, fields, field, extensions = STR_NONE;
    int tag;

    if (!der_take(&root, DER_SEQUENCE, &parts) || !der_take(&parts, DER_SEQUENCE, &fields))
        return false;
    buf_clear(der);
    buf_add(der, STR(VERSION_3));
    while (der_next(&fields, &tag, &field)) {
        if (tag == EXTENSIONS)
            extensions = field;
        else if (tag != DER_EXPLICIT) /* the version */
            der_put(der, tag, field);
    }
    put_extensions(der, extensions, subtrees);
    der_wrap(der, 0, DER_SEQUENCE);
    buf_add(der, parts);
    der_wrap(der, 0, DER_SEQUENCE);
    return !der->failed;
}

void holder_exclude(struct str roots, const struct str *names, size_t count, struct buf *pem)
{
    struct buf subtrees, root, der;
    enum pem_block block;

    buf_init(&subtrees, pem->max);
    buf_init(&root, pem->max);
    buf_init(&der, pem->max);
    for (size_t i = 0; i < count; i++) {
        const size_t start = subtrees.n;

        der_put(&subtrees, X509_NAME_IS_DIRECTORY, names[i]);
        der_wrap(&subtrees, start, DER_SEQUENCE);
    }
    while (!subtrees.failed && (block = pem_read(&roots, "CERTIFICATE", &root)) != PEM_NO_BLOCK) {
        if (block == PEM_BLOCK && rewrite_root(buf_str(&root), buf_str(&subtrees), &der))
            pem_write(pem, "CERTIFICATE", buf_str(&der));
    }
    buf_done(&subtrees);
    buf_done(&root);
    buf_done(&der);
}
