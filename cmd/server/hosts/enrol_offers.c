/* Tells a host that has just joined which of its services would be refused, before its agent starts
 * and closes their ports. Nothing is registered or reserved. */
#include "cmd/server/hosts/enrol.h"

#include "cmd/server/state/reply.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"
#include "store/records/registry.h"

/* Another host of the same token that offers nothing yet. It probably has the same services. */
static const struct registry_host *find_sibling(const struct registry *r,
                                                const struct registry_host *h)
{
    const struct registry_host *other;
    size_t count = 0;

    for (size_t i = 0; (other = registry_host_each(r, &i));) {
        if (other != h && other->state == REGISTRY_ACTIVE && str_eq(other->token, h->token) &&
            (!registry_workloads_of(r, other->id, &count) || count == 0))
            return other;
    }
    return NULL;
}

static void write_verdict(const struct registry *r, const struct registry_host *h,
                          const struct registry_host *sibling, const struct node *offer,
                          struct json_writer *w)
{
    struct str ns = node_text(offer, "namespace"), name = node_text(offer, "name"),
               account = node_text(offer, "account");
    struct err err;

    json_object(w, NULL);
    if (registry_may(r, h->id, ns, name, account, &err))
        json_cstr(w, "refused", err.text);
    else if (sibling && !registry_service(r, ns, name) &&
             !registry_has_grant(r, h, ns, name, account))
        json_strf(w, "warning",
                  "%.*s/%.*s goes to the first host that offers it, and the port of any other is "
                  "closed. If %.*s, which has the same token, offers it too, run on the server: "
                  "weft host grant %.*s %.*s/%.*s, and the same for %.*s",
                  STR_ARG(ns), STR_ARG(name), STR_ARG(sibling->name), STR_ARG(h->name), STR_ARG(ns),
                  STR_ARG(name), STR_ARG(sibling->name));
    json_end(w);
}

void enrol_judge_offers(struct server_state *s, struct serve_request *r,
                        const struct registry_host *h, const struct node *offers)
{
    const struct registry_host *sibling = find_sibling(s->registry, h);
    struct buf body;
    struct json_writer w = json_writer(&body);
    size_t count = 0;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_array(&w, "offers");
    for (const struct node *n = offers->first; n && count++ < LIMIT_SERVICES_PER_HOST; n = n->next)
        write_verdict(s->registry, h, sibling, n, &w);
    json_end(&w);
    json_end(&w);
    reply_json(r, 200, &body);
    buf_done(&body);
}
