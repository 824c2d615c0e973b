/* How weft get shows the documents of the Kubernetes Gateway API. */
#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/ctl/get.h"
#include "mesh/kinds/kinds.h"

static const struct table_column table_gateways[] = {{"NAMESPACE", "metadata.namespace"},
                                                     {"KIND", "kind"},
                                                     {"NAME", "metadata.name"},
                                                     {"PORTS", "spec.listeners[].port"},
                                                     {"ADDRESSES", "status.addresses[].value"},
                                                     {"STATUS", "summary"},
                                                     {"REVISION", "metadata.resourceVersion"},
                                                     {NULL, NULL}};
static const struct table_column table_routes[] = {{"NAMESPACE", "metadata.namespace"},
                                                   {"KIND", "kind"},
                                                   {"NAME", "metadata.name"},
                                                   {"HOSTNAMES", "spec.hostnames"},
                                                   {"PARENTS", "spec.parentRefs[].name"},
                                                   {"STATUS", "summary"},
                                                   {"REVISION", "metadata.resourceVersion"},
                                                   {NULL, NULL}};
static const struct table_column table_policies[] = {{"NAMESPACE", "metadata.namespace"},
                                                     {"KIND", "kind"},
                                                     {"NAME", "metadata.name"},
                                                     {"TARGETS", "spec.targetRefs[].name"},
                                                     {"STATUS", "summary"},
                                                     {"REVISION", "metadata.resourceVersion"},
                                                     {NULL, NULL}};

/* Return the reason of the first condition below `n` that does not hold, or nothing. "Invalid" only
 * repeats another condition. */
static struct str find_failure(const struct node *n)
{
    struct str reason = STR_NONE;

    if (str_eq(node_text(n, "status"), STR("False")) &&
        !str_eq(node_text(n, "reason"), STR("Invalid")))
        return node_text(n, "reason");
    for (const struct node *child = n->first; child && !reason.n; child = child->next)
        reason = find_failure(child);
    return reason;
}

static void summarize(struct node *document, bool is_gateway, struct arena *a)
{
    const struct node *status = node_get(document, STR("status"));
    struct str word = status ? find_failure(status) : STR_NONE;

    if (status && !word.n && is_gateway)
        word = STR("Programmed");
    else if (!word.n && (node_first(status, "parents") || node_first(status, "ancestors")))
        word = STR("Accepted");
    node_set(document, STR("summary"), node_string(a, word));
}

static const struct table_column *choose_columns(struct node *root, struct arena *a)
{
    const struct node *items = node_get(root, STR("items"));
    size_t count = 0, routes = 0, gateways = 0, policies = 0;

    for (struct node *n = items ? items->first : root; n; n = n->next, count++) {
        const struct kind *k = kind_of_document(n);

        if (!k || !k->is_translated)
            continue;
        summarize(n, k->id == KIND_KUBERNETES_GATEWAY, a);
        policies += k->id == KIND_BACKEND_TLS_POLICY;
        routes += kind_is_route(k->id);
        gateways += k->id == KIND_KUBERNETES_GATEWAY;
    }
    if (count > 0 && routes == count)
        return table_routes;
    if (count > 0 && gateways == count)
        return table_gateways;
    if (count > 0 && policies == count)
        return table_policies;
    /* Among other kinds, it could be taken for Istio's Gateway. */
    for (struct node *n = items ? items->first : NULL; n && gateways > 0; n = n->next) {
        struct node *kind = node_get(n, STR("kind"));

        if (kind)
            kind->text = get_kind_name(n);
    }
    return NULL;
}

/* The command has found nothing. If it has asked for Istio's Gateways, it may mean the others. */
static void note_other_gateways(const struct args *a)
{
    struct str rest = str_from(a->rest_count > 0 ? a->rest[0] : ""), word = rest;
    struct buf path;
    struct call c;

    (void)str_cut(&rest, '/', &word);
    if (kind_find_any(word) != kind_get(KIND_GATEWAY))
        return;
    call_init(&c, a);
    buf_init(&path, GET_PATH_BYTES);
    buf_adds(&path, "/v1/gtw?limit=1");
    if (!args_has(a, "all-namespaces"))
        get_add_query(&path, "namespace", str_from(args_text(a, "namespace", "default")));
    if (node_first(call_try_json(&c, "GET", buf_str(&path)), "items"))
        fprintf(stderr,
                "weft: %.*s means Istio's kind; for the Gateways of the Gateway API, try: weft get "
                "gtw\n",
                STR_ARG(word));
    buf_done(&path);
    (void)call_done(&c, 0);
}

const struct cli_module gateway_api_cli = {
    .columns = choose_columns,
    .on_nothing_found = note_other_gateways,
};
