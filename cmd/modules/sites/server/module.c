/* Sites in the server: the API of weft publish, their problems, and the watch over a change. */
#include "cmd/server/state/module.h"
#include "cmd/modules/sites/server/api_sites.h"
#include "cmd/modules/sites/server/site_problems.h"
#include "cmd/modules/sites/server/site_watch.h"
#include "cmd/server/api/dispatch/peer_query.h"

static int on_apply(const struct server_apply *q, void **own)
{
    if (q->step == SERVER_APPLY_READ) {
        *own = ARENA_NEW(&q->call->arena, struct site_watch);
        return site_watch_read(q->call, q->change, *own, q->err);
    }
    if (q->step == SERVER_APPLY_DONE)
        site_watch_start(q->call, *own, q->result);
    return 0;
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/sites", ACCESS_VIEW, api_list_sites,
     .summary = "List the sites of `weft publish`", .place = API_PREFERS_WRITER, .query = api_sites_query,
     .peer_query = PEER_QUERY_STATES | PEER_QUERY_GATEWAYS,
     .details = "Each has `hosts`, `destination`, `gateways` and `certificate`, whose state is "
                "`incomplete` if it `lacks` a host. A site with "
                "`restrictions` has `bypass` if its service accepts plaintext, with "
                "`loopbackOnly` if its programs listen only on loopback; `bypasses` has these for all its services, and `gaps` says what the restrictions miss. `problem` says why a site does not answer. The response also "
                "has the `gateways`, `providers` and `dnsZones` that a site can use."},
    {"GET", "/v1/sites/{site}", ACCESS_VIEW, api_get_site, .summary = "Read a site",
     .place = API_ANY_SERVER, .details = "Its `settings` are the body that would make it."},
    {"PUT", "/v1/sites/{site}", ACCESS_EDIT, api_put_site, .summary = "Create or change a site",
     .place = API_ANY_SERVER, .query = api_site_query, .body = api_site_body, .body_name = "SiteSettings",
     .details = "It [does what `weft publish` does](http-api.md#sites-and-callers)."},
    {"DELETE", "/v1/sites/{site}", ACCESS_EDIT, api_delete_site, .summary = "Remove a site",
     .place = API_ANY_SERVER, .query = api_site_query},
    {"GET", "/v1/credentials/status", ACCESS_VIEW, api_list_credential_status, .filters = true,
     .summary = "List the certificates of Credentials", .place = API_PREFERS_WRITER,
     .query = api_credential_status_query,
     .details = "A `certificate` has `state` (`valid`, `expired`, `former` or `missing`), `names`, "
                "`issuer` and `notAfter`; with ACME also `ordering`, `problem` and `nextOrder`."},
    {"POST", "/v1/namespaces/{ns}/credentials/{name}/order", ACCESS_ADMIN, api_order_certificate,
     .summary = "End the pause after a failed ACME order",
     .details = "A certificate that is not due is replaced only with `renew`.", .query = api_order_query},
    {0},
};
/* clang-format on */

const struct server_module sites_server = {
    .problems = site_problems,
    .on_apply = on_apply,
    .routes = routes,
};
