#include "mesh/analysis/access_reach.h"

#include <stdio.h>

#include "mesh/format/json.h"
#include "mesh/kinds/site.h"

#define HOST_PAIRS_MAX 256u /* that are compared; more are taken to overlap */

static bool is_policy(const struct kind *k)
{
    return k->id == KIND_AUTHORIZATION_POLICY || k->id == KIND_PEER_AUTHENTICATION ||
           k->id == KIND_REQUEST_AUTHENTICATION || k->id == KIND_RATE_LIMIT || k->filter;
}

static bool has_hosts(const struct kind *k)
{
    return k->id == KIND_VIRTUAL_SERVICE || k->id == KIND_GATEWAY || kind_is_route(k->id) ||
           k->id == KIND_KUBERNETES_GATEWAY || k->id == KIND_SERVICE_ENTRY;
}

static void add_hosts(struct node *hosts, const struct node *first, struct arena *a)
{
    for (const struct node *n = first; n; n = n->next)
        node_append(hosts, node_string(a, site_bare_host(n->text)));
}

struct access_reach access_reach_read(struct str kind, struct str json, struct arena *a)
{
    struct node *root, *hosts = node_new(a, NODE_LIST);
    const struct kind *k = kind_find(kind);
    struct err ignored;
    struct str action;

    if (!k || json.n == 0 || json_read(json, a, &root, &ignored))
        return (struct access_reach){0};
    add_hosts(hosts, node_first(root, "spec.hosts"), a);
    add_hosts(hosts, node_first(root, "spec.hostnames"), a);
    for (const struct node *n = node_first(root, "spec.servers"); n; n = n->next)
        add_hosts(hosts, node_first(n, "hosts"), a);
    action = node_text(root, "spec.action");
    return (struct access_reach){.kind = k,
                                 .json = json,
                                 .ns = node_text(root, "metadata.namespace"),
                                 .name = node_text(root, "metadata.name"),
                                 .site = node_text(root, "metadata.labels." SITE_LABEL),
                                 .selector = node_path(root, "spec.selector.matchLabels"),
                                 .hosts = hosts,
                                 .guards = k->id == KIND_AUTHORIZATION_POLICY &&
                                           (action.n == 0 || str_eq(action, STR("ALLOW")))};
}

static bool selectors_overlap(const struct node *a, const struct node *b)
{
    for (const struct node *n = a && b ? a->first : NULL; n; n = n->next) {
        const struct node *other = node_get(b, n->key);

        if (other && !str_eq(other->text, n->text))
            return false;
    }
    return true;
}

/* The first may be a wildcard, or a short name. */
static bool host_covers(struct str wide, struct str host)
{
    if (str_starts(wide, STR("*")))
        return str_ends(host, str_sub(wide, 1, wide.n));
    return str_starts(host, wide) && (host.n == wide.n || host.p[wide.n] == '.');
}

static bool hosts_overlap(const struct node *a, const struct node *b)
{
    if (a->count == 0 || b->count == 0 || (size_t)a->count * b->count > HOST_PAIRS_MAX)
        return true;
    for (const struct node *m = a->first; m; m = m->next) {
        for (const struct node *n = b->first; n; n = n->next) {
            if (host_covers(m->text, n->text) || host_covers(n->text, m->text))
                return true;
        }
    }
    return false;
}

static bool is_named_by(const struct access_reach *r, const struct access_reach *user)
{
    char quoted[512];

    if (r->kind->id != KIND_CREDENTIAL && r->kind->id != KIND_IDENTITY_PROVIDER)
        return false;
    (void)snprintf(quoted, sizeof(quoted), "\"%.*s\"", STR_ARG(r->name));
    return str_contains(user->json, quoted);
}

bool access_reach_overlaps(const struct access_reach *a, const struct access_reach *b,
                           struct str root_namespace)
{
    if (!a->kind || !b->kind)
        return false;
    if (has_hosts(a->kind) && has_hosts(b->kind))
        return hosts_overlap(a->hosts, b->hosts);
    if (!str_eq(a->ns, b->ns) && !str_eq(a->ns, root_namespace) && !str_eq(b->ns, root_namespace))
        return false;
    if (is_policy(a->kind) && is_policy(b->kind))
        return (a->site.n == 0 || b->site.n == 0 || str_eq(a->site, b->site)) &&
               selectors_overlap(a->selector, b->selector);
    if (a->kind == b->kind && a->kind->id != KIND_CREDENTIAL)
        return true;
    return is_named_by(a, b) || is_named_by(b, a);
}
