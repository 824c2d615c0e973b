#include "cmd/common/credential.h"

#include "mesh/base/clock.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/credential.h"
#include "pki/creds.h"
#include "pki/crl.h"

void credential_check(const struct check *c, const struct credential *k)
{
    struct err err;
    struct creds *made =
        creds_make(&(struct creds_texts){.shown = {{k->certificate, k->private_key}},
                                         .roots = k->ca_certificates,
                                         .crl = k->crl},
                   &err);

    if (!made) {
        FAIL(c, k->node, FIND_VALUE, "%s", err.text);
        return;
    }
    if (creds_unread_roots(made).n > 0)
        WARN(c, check_member(k->node, "caCertificates"),
             "authorities that cannot be read are left out: %.*s",
             STR_ARG(creds_unread_roots(made)));
    if (k->certificate.n > 0 && creds_not_after_ms(made) < clock_wall_ms())
        WARN(c, check_member(k->node, "certificate"),
             "the certificate has expired: the other side will refuse it");
    if (creds_crl(made) &&
        crl_review(creds_crl(made), creds_roots(made), clock_wall_ms(), true, &err))
        WARN(c, check_member(k->node, "crl"),
             "%s; give a current list for each authority of a chain", err.text);
    creds_unref(made);
}
