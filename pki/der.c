#include "pki/der.h"

#include <mbedtls/asn1.h>
#include <mbedtls/x509_crt.h>

bool der_next(struct str *rest, int *tag, struct str *content)
{
    unsigned char *p = (unsigned char *)(uintptr_t)rest->p; /* mbedTLS only reads it */
    const unsigned char *end;
    size_t n;

    if (rest->n == 0)
        return false;
    end = p + rest->n;
    *tag = *p++;
    if (mbedtls_asn1_get_len(&p, end, &n) != 0)
        return false;
    *content = (struct str){(const char *)p, n};
    *rest = (struct str){(const char *)p + n, (size_t)(end - p) - n};
    return true;
}

struct str der_extensions(const struct mbedtls_x509_crt *x)
{
    struct str all = {(const char *)x->v3_ext.p, x->v3_ext.len}, list;
    int tag;

    return der_next(&all, &tag, &list) ? list : STR_NONE;
}

bool der_next_extension(struct str *rest, struct der_extension *out)
{
    struct str fields;
    int tag;

    *out = (struct der_extension){0};
    if (!der_next(rest, &tag, &fields) || !der_next(&fields, &tag, &out->oid) ||
        !der_next(&fields, &tag, &out->value))
        return false;
    out->is_critical = tag == MBEDTLS_ASN1_BOOLEAN && out->value.n == 1 && out->value.p[0] != 0;
    return tag != MBEDTLS_ASN1_BOOLEAN || der_next(&fields, &tag, &out->value);
}
