#include "cmd/operation/secure_policy.h"

#include "cmd/common/tell.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

static struct node *member(struct arena *a, struct node *map, const char *name)
{
    struct node *n = node_get(map, str_from(name));

    if (!n) {
        n = node_new(a, NODE_MAP);
        node_set(map, str_from(name), n);
    }
    return n;
}

static void set_text(struct arena *a, struct node *map, const char *name, struct str text)
{
    struct node *n = node_get(map, str_from(name));

    if (n)
        n->text = text;
    else
        node_set(map, str_from(name), node_string(a, text));
}

static bool is_for(const struct node *document, const struct secure_target *t)
{
    const struct node *labels = node_path(document, "spec.selector.matchLabels");

    if (!str_eq(node_text(document, "metadata.namespace"), t->ns))
        return false;
    if (t->service.n == 0)
        return !labels || !labels->first;
    return labels && labels->count == 1 && str_eq(labels->first->key, STR("app")) &&
           str_eq(labels->first->text, t->service);
}

/* If several documents select the same workloads, the oldest one applies. */
static const struct node *find_document(const struct node *items, const struct secure_target *t)
{
    const struct node *oldest = NULL;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        if (is_for(n, t) &&
            (!oldest || str_cmp(node_text(n, "metadata.creationTimestamp"),
                                node_text(oldest, "metadata.creationTimestamp")) < 0))
            oldest = n;
    }
    return oldest;
}

/* Set STRICT in a copy of `old`, or in a new document. Other fields are kept. */
static struct node *make_document(struct arena *a, const struct node *old,
                                  const struct secure_target *t)
{
    struct node *root = old ? node_copy(a, old) : node_new(a, NODE_MAP), *spec;

    if (!old) {
        struct node *meta = member(a, root, "metadata");

        set_text(a, root, "apiVersion", STR("security.istio.io/v1"));
        set_text(a, root, "kind", STR("PeerAuthentication"));
        set_text(a, meta, "name", t->service.n ? t->service : STR("default"));
        set_text(a, meta, "namespace", t->ns);
    }
    spec = member(a, root, "spec");
    if (!old && t->service.n)
        set_text(a, member(a, member(a, spec, "selector"), "matchLabels"), "app", t->service);
    if (t->port.n)
        spec = member(a, member(a, spec, "portLevelMtls"), arena_str(a, t->port).p);
    else
        spec = member(a, spec, "mtls");
    set_text(a, spec, "mode", STR("STRICT"));
    return root;
}

static bool allows_plaintext(const struct node *mtls)
{
    struct str mode = node_text(mtls, "mode");

    return str_eq(mode, STR("PERMISSIVE")) || str_eq(mode, STR("DISABLE"));
}

/* `port` is empty for all ports. */
static void warn_of_exception(struct secure_target *t, const struct node *document, struct str port)
{
    tell(t->user, TELL_WARNING,
         "PeerAuthentication %.*s/%.*s takes precedence and allows plaintext%s%.*s; "
         "change or delete it",
         STR_ARG(node_text(document, "metadata.namespace")),
         STR_ARG(node_text(document, "metadata.name")), port.n ? " on port " : "", STR_ARG(port));
    t->exceptions++;
    t->stays_open |= port.n == 0;
}

/* A policy for a narrower scope overrides that of the target. */
static void find_exceptions(const struct node *items, struct secure_target *t)
{
    const struct node *own = find_document(items, t);

    for (const struct node *n = items && !t->port.n ? items->first : NULL; n; n = n->next) {
        const struct node *ports = node_path(n, "spec.portLevelMtls"),
                          *mtls = node_path(n, "spec.mtls");
        bool is_narrower = !t->service.n && !is_for(n, t) &&
                           (t->is_mesh || str_eq(node_text(n, "metadata.namespace"), t->ns));

        if (is_narrower && mtls && allows_plaintext(mtls))
            warn_of_exception(t, n, STR_NONE);
        if (!ports || !(is_narrower || n == own))
            continue;
        for (const struct node *port = ports->first; port; port = port->next) {
            if (allows_plaintext(port))
                warn_of_exception(t, n, port->key);
        }
    }
}

int secure_prepare(struct secure_target *t, struct buf *body)
{
    const struct api_user *user = t->user;
    struct call c;
    int code = -1;

    call_init_for(&c, user);
    if (t->is_mesh) {
        code = call_ask_json(&c, "GET", STR("/v1/status"));
        t->ns = node_text(c.root, "rootNamespace");
        t->ns = arena_str(&c.arena, t->ns.n ? t->ns : STR("istio-system"));
    }
    if (code < 0) {
        struct call all;

        call_init_for(&all, user);
        code = call_ask_json(&all, "GET", STR("/v1/peerauthentications"));
        if (code < 0) {
            const struct node *items = node_get(all.root, STR("items"));

            json_write(make_document(&all.arena, find_document(items, t), t), 0, body);
            find_exceptions(items, t);
        }
        (void)call_done(&all, code);
    }
    return call_done(&c, code);
}

const struct node *secure_plain_callers(struct call *c, struct str ns, struct str app)
{
    const struct secure_target t = {.ns = ns, .service = app};
    struct err ignored;
    struct buf body;
    int rc;

    if (call_send_json(c, "GET", STR("/v1/peerauthentications"), &ignored))
        return NULL;
    buf_init(&body, LIMIT_APPLY_BYTES);
    json_write(make_document(&c->arena, find_document(node_get(c->root, STR("items")), &t), &t), 0,
               &body);
    rc = call_send(c, "POST", STR("/v1/apply?dryRun"), "application/json", "application/json",
                   buf_str(&body), &ignored);
    buf_done(&body);
    if (rc || c->status != 200)
        return NULL;
    return node_get(c->root, STR("refused")) ? node_get(c->root, STR("refused")) : c->root;
}

bool secure_has_findings(const struct node *answer)
{
    return node_first(answer, "refused.callers") || node_first(answer, "refused.unknown");
}

bool secure_changes_ports(const struct node *answer)
{
    return node_uint(answer, "refused.ports") > 0;
}

int secure_apply(struct call *c, const char *query, struct str message, struct str document)
{
    const struct str path =
        arena_printf(&c->arena, "/v1/apply?%s%s%s", query, message.n ? "&message=" : "",
                     call_escaped(&c->arena, message));

    return call_ask(c, "POST", path, "application/json", "application/json", document);
}
