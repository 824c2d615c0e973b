#include "mesh/kinds/message_text.h"

#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/workload_group.h"

bool message_text_is_safe(struct str text)
{
    for (size_t i = 0; i < text.n; i++) {
        if (((uint8_t)text.p[i] < ' ' && text.p[i] != '\t') || text.p[i] == 0x7f)
            return false;
    }
    return true;
}

/* The text is not repeated in the finding, because it may be a secret. */
static void check_text(const struct check *c, const struct node *at, const char *what,
                       struct str text)
{
    if (!message_text_is_safe(text))
        FAIL(c, at, FIND_VALUE, "%s may not hold control characters or line ends", what);
}

static void check_name(const struct check *c, const struct node *at, struct str name)
{
    struct err err;

    if (common_check_token(name, &err))
        FAIL(c, at, FIND_VALUE, "%s", err.text);
}

static void check_authorizer(const struct check *c, const struct ext_authz *e)
{
    const struct node *map = check_member(e->node, "includeAdditionalHeadersInCheck");

    for (size_t i = 0; i < e->additional_headers.count; i++) {
        const struct label *l = &e->additional_headers.items[i];
        const struct node *n = map ? node_get(map, l->key) : NULL;

        check_name(c, n ? n : map, l->key);
        check_text(c, n ? n : map, "the value of a header", l->value);
    }
}

static void check_collector(const struct check *c, const struct collector *to)
{
    if (!to)
        return;
    check_text(c, check_member(to->node, "path"), "a path", to->path);
    if (to->http)
        check_text(c, check_member(to->http->node, "path"), "a path", to->http->path);
}

static void check_providers(const struct check *c, const struct mesh_config *m)
{
    for (size_t i = 0; i < m->providers_count; i++) {
        const struct extension_provider *p = &m->providers[i];

        if (p->authz_http)
            check_authorizer(c, p->authz_http);
        check_collector(c, p->zipkin);
        check_collector(c, p->otel);
        check_collector(c, p->otel_log);
    }
}

static void check_probe(const struct check *c, const struct readiness_probe *probe)
{
    const struct probe_http *http = probe ? probe->http : NULL;

    if (!http)
        return;
    check_text(c, check_member(http->node, "path"), "a path", http->path);
    check_text(c, check_member(http->node, "host"), "a host", http->host);
    for (size_t i = 0; i < http->headers_count; i++)
        check_text(c, check_member(http->headers[i].node, "value"), "the value of a header",
                   http->headers[i].value);
}

static void check_token_rules(const struct check *c, const struct request_authentication *p)
{
    for (size_t i = 0; i < p->rules_count; i++) {
        const struct jwt_rule *r = &p->rules[i];

        if (r->payload_header.n > 0)
            check_name(c, check_member(r->node, "outputPayloadToHeader"), r->payload_header);
    }
}

static void check_object(const struct check *c, const struct object *o)
{
    enum kind_id id = o->meta.kind->id;

    if (id == KIND_MESH_CONFIG)
        check_providers(c, o->spec);
    else if (id == KIND_WORKLOAD_GROUP)
        check_probe(c, ((const struct workload_group *)o->spec)->probe);
    else if (id == KIND_REQUEST_AUTHENTICATION)
        check_token_rules(c, o->spec);
}

void message_text_check(const struct object_list *applied, size_t count, struct findings *f)
{
    for (size_t i = 0; i < count; i++)
        check_object(&(struct check){&applied->items[i]->meta, f}, applied->items[i]);
}
