/* weft export istio: what a cluster with Istio needs to call the services of this mesh. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/modules/gateway_api/derive/nodes.h"
#include "mesh/base/limits.h"
#include "mesh/format/yaml.h"

static void print_yaml(const struct node *first)
{
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    for (const struct node *n = first; n; n = n->next) {
        buf_clear(&text);
        yaml_write(n, &text);
        printf("%s%.*s", n == first ? "" : "---\n", STR_ARG(buf_str(&text)));
    }
    buf_done(&text);
}

/* Istio takes one certificate in each element. */
static int print_roots(const struct args *a, struct call *c)
{
    static const struct str end = STR_INIT("-----END CERTIFICATE-----\n");
    const struct node *given = node_at(node_get(c->root, STR("caCertificates")), 0);
    struct node *config = node_new(&c->arena, NODE_MAP), *list = node_new(&c->arena, NODE_LIST);
    size_t at;

    node_set(config, STR("caCertificates"), list);
    for (struct str rest = node_text(given, "pem"); str_find(rest, end, &at);
         rest = str_sub(rest, at + end.n, rest.n)) {
        struct node *one = node_copy(&c->arena, given);

        node_get(one, STR("pem"))->text = str_sub(rest, 0, at + end.n);
        node_append(list, one);
    }
    if (output_is_json(a))
        output_node(config);
    else
        print_yaml(config);
    fprintf(stderr, "weft: Istio uses these only with ISTIO_MULTIROOT_MESH=true for istiod, and "
                    "PROXY_CONFIG_XDS_AGENT=true in defaultConfig.proxyMetadata\n");
    return EXIT_DONE;
}

static bool has_several_gateways(const struct node *entry)
{
    const struct node *first = node_first(entry, "spec.endpoints"), *n = first;

    while (n && str_eq(node_text(n, "address"), node_text(first, "address")))
        n = n->next;
    return n || str_eq(node_text(entry, "spec.resolution"), STR("DNS"));
}

static void add_number(struct arena *a, struct node *to, const char *key, const char *digits)
{
    derived_add(to, key, node_new(a, NODE_NUMBER))->text = str_from(digits);
}

/* A sidecar makes one attempt for a TCP connection, and leaves a gateway only by outlier detection.
 * Responses come from the instances, so they do not count. If all gateways fail, it uses all. */
static struct node *failover_rule(struct arena *a, const struct node *entry)
{
    struct node *rule = node_new(a, NODE_MAP), *n;

    derived_text(a, rule, "apiVersion", node_text(entry, "apiVersion"));
    derived_text(a, rule, "kind", STR("DestinationRule"));
    derived_add(rule, "metadata", node_copy(a, node_get(entry, STR("metadata"))));
    n = derived_map(a, rule, "spec");
    derived_text(a, n, "host", node_first(entry, "spec.hosts")->text);
    n = derived_map(a, derived_map(a, n, "trafficPolicy"), "outlierDetection");
    derived_add(n, "splitExternalLocalOriginErrors", node_new(a, NODE_BOOL))->text = STR("true");
    add_number(a, n, "consecutiveLocalOriginFailures", "2");
    add_number(a, n, "consecutive5xxErrors", "0");
    add_number(a, n, "maxEjectionPercent", "100");
    add_number(a, n, "minHealthPercent", "1");
    return rule;
}

/* Return the entries, each followed by its rule if it needs one and that is asked for, and then the
 * routes. */
static struct node *list_documents(const struct args *a, struct call *c, const struct node *entries)
{
    struct node *all = node_new(&c->arena, NODE_LIST);
    bool lacks_rule = false;

    for (const struct node *n = entries->first; n; n = n->next) {
        node_append(all, node_copy(&c->arena, n));
        if (!has_several_gateways(n) || !node_first(n, "spec.hosts"))
            continue;
        if (args_has(a, "failover"))
            node_append(all, failover_rule(&c->arena, n));
        else
            lacks_rule = true;
    }
    for (const struct node *n = node_first(c->root, "routes"); n; n = n->next)
        node_append(all, node_copy(&c->arena, n));
    if (lacks_rule)
        fprintf(stderr, "weft: note: without --failover, pods keep sending TCP connections to a "
                        "gateway that is down\n");
    return all;
}

static int print_entries(const struct args *a, struct call *c)
{
    const struct node *problems = node_get(c->root, STR("problems"));
    struct node *items = list_documents(a, c, node_get(c->root, STR("items")));
    struct node *list = node_new(&c->arena, NODE_MAP);

    for (const struct node *n = problems->first; n; n = n->next)
        fprintf(stderr, "weft: %.*s\n", STR_ARG(n->text));
    if (items->count == 0 && problems->count == 0) {
        fprintf(stderr, "weft: no host offers a service%s\n",
                args_has(a, "namespace") ? " in that namespace" : "");
        return EXIT_NOT_FOUND;
    }
    node_set(list, STR("apiVersion"), node_string(&c->arena, STR("v1")));
    node_set(list, STR("kind"), node_string(&c->arena, STR("List")));
    node_set(list, STR("items"), items);
    if (output_is_json(a))
        output_node(list);
    else
        print_yaml(items->first);
    return problems->count > 0 ? EXIT_FINDINGS : EXIT_DONE;
}

static int export_run(const struct args *a)
{
    const char *ns = args_text(a, "namespace", NULL);
    struct call c;
    int code;

    if (args_has(a, "roots") && args_refuse(a, "namespace failover", "with --roots"))
        return EXIT_USAGE;
    call_init(&c, a);
    code = call_ask_json(&c, "GET",
                         arena_printf(&c.arena, "/v1/export/istio%s%s", ns ? "?namespace=" : "",
                                      call_escaped(&c.arena, str_from(ns))));
    if (code < 0 && (!node_get(c.root, STR("items")) || !node_get(c.root, STR("problems")))) {
        fprintf(stderr, "weft: the server's response is not an export\n");
        code = EXIT_UNREACHABLE;
    }
    if (code < 0)
        code = args_has(a, "roots") ? print_roots(a, &c) : print_entries(a, &c);
    return call_done(&c, code);
}

static const struct flag flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Only the services of this namespace (default: all)."},
    {"failover", 0, FLAG_SWITCH, NULL,
     "Add a DestinationRule to each entry with several gateways, so that pods leave one that is "
     "down."},
    {"roots", 0, FLAG_SWITCH, NULL, "Print the caCertificates for Istio's MeshConfig instead."},
    {"output", 'o', FLAG_TEXT, "yaml|json", "Output format (default yaml)."},
    CALL_SOCKET_FLAG,
};

const struct command export_istio_command = {
    "export istio",
    "[flags]",
    "Write ServiceEntries and routes by which a cluster with Istio calls this mesh.",
    "The entries lead to this mesh's gateways with AUTO_PASSTHROUGH. A service that none of them\n"
    "reaches is named and left out, and the exit code is 1. The same holds for a route of the\n"
    "Gateway API with such a backend.\n"
    "\n"
    "  weft export istio -n shop --failover | kubectl apply -f -\n"
    "  weft export istio --roots",
    flags,
    COUNT(flags),
    0,
    0,
    export_run};
