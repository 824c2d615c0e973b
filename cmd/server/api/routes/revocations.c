/* GET /v1/revocations: revoked certificates that have not expired, as CRLs (RFC 5280). */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/hosts/revoked_certificates.h"
#include "mesh/base/limits.h"

#define VALID_MS (30ll * 24 * 3600 * 1000) /* a program with an expired CRL refuses all peers */

void api_get_revocations(struct api_call *c)
{
    struct revoked_certificates list;
    struct buf out;
    struct err err;

    buf_init(&out, LIMIT_APPLY_BYTES);
    if (revoked_certificates_list(c->server, loop_wall_ms(c->server->loop), &c->arena, &list,
                                  &err) ||
        revoked_certificates_sign(c->server, &list, VALID_MS, &out, &err))
        reply_err(c->r, &err);
    else
        serve_answer(c->r, 200, "application/x-pem-file", buf_str(&out));
    buf_done(&out);
}
