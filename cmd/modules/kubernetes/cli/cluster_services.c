#include "cmd/modules/kubernetes/cli/cluster_services.h"

#include "cmd/modules/gateway_api/derive/nodes.h"
#include "mesh/kinds/object.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"

#define TLS_MODE_LABEL    "security.istio.io/tlsMode"
#define EXPORT_ANNOTATION "networking.istio.io/exportTo"

struct source {
    const struct cluster_services *cluster;
    const struct node *root;
    struct str ns, name;
    struct arena *a;
};

static struct str namespace_of(const struct node *root)
{
    struct str ns = node_text(root, "metadata.namespace");

    return ns.n > 0 ? ns : STR("default");
}

/* For keys with dots. */
static struct str member_text(const struct node *root, const char *map, struct str key)
{
    const struct node *n = node_get(node_path(root, map), key);

    return n ? n->text : STR_NONE;
}

/* ---- pods ---- */

static struct str label_key(struct arena *a, struct str ns, const struct node *label)
{
    return arena_printf(a, "%.*s %.*s=%.*s", STR_ARG(ns), STR_ARG(label->key),
                        STR_ARG(label->text));
}

static void index_pod(struct multimap *index, struct str ns, const struct node *pod)
{
    struct arena keys;

    arena_init(&keys);
    for (const struct node *n = node_first(pod, "metadata.labels"); n; n = n->next)
        multimap_add(index, label_key(&keys, ns, n), (void *)(uintptr_t)pod);
    arena_done(&keys);
}

/* Return the pods that have the rarest label of the service's selector. */
static struct multimap_list candidates(const struct source *s, const struct multimap *index)
{
    const struct node *first = node_first(s->root, "spec.selector");
    struct multimap_list fewest = {0};

    for (const struct node *n = first; n; n = n->next) {
        struct multimap_list pods = multimap_get(index, label_key(s->a, s->ns, n));

        if (n == first || pods.count < fewest.count)
            fewest = pods;
    }
    return fewest;
}

static bool is_live_pod(const struct node *root)
{
    return str_eq(node_text(root, "kind"), STR("Pod")) &&
           !str_eq(node_text(root, "status.phase"), STR("Succeeded")) &&
           !str_eq(node_text(root, "status.phase"), STR("Failed"));
}

const struct node *cluster_services_survey(void *arg, const struct node *root,
                                           const struct node_document *doc, struct arena *a,
                                           struct findings *f)
{
    struct cluster_services *c = arg;
    struct str kind = node_text(root, "kind");
    const struct node *template = node_path(root, "spec.template");

    (void)doc;
    (void)f;
    if (is_live_pod(root))
        index_pod(&c->pods, namespace_of(root), root);
    if (template && str_has_word(STR("Deployment StatefulSet DaemonSet"), kind))
        index_pod(&c->templates, namespace_of(root), template);
    return node_new(a, NODE_LIST);
}

static bool selects(const struct node *service, const struct node *pod)
{
    const struct node *want = node_first(service, "spec.selector");

    for (const struct node *n = want; n; n = n->next) {
        const struct node *label = node_get(node_path(pod, "metadata.labels"), n->key);

        if (!label || !str_eq(label->text, n->text))
            return false;
    }
    return want != NULL;
}

static bool is_ambient(const struct node *pod)
{
    return str_eq(member_text(pod, "metadata.annotations", STR("ambient.istio.io/redirection")),
                  STR("enabled")) ||
           str_eq(member_text(pod, "metadata.labels", STR("istio.io/dataplane-mode")),
                  STR("ambient"));
}

static bool has_proxy_in(const struct node *pod, const char *path)
{
    const struct node *n = node_first(pod, path);

    while (n && !str_eq(node_text(n, "name"), STR("istio-proxy")))
        n = n->next;
    return n != NULL;
}

static bool lacks_sidecar(const struct node *pod)
{
    return node_first(pod, "spec.containers") && !has_proxy_in(pod, "spec.containers") &&
           !has_proxy_in(pod, "spec.initContainers") &&
           !str_eq(member_text(pod, "metadata.labels", STR(TLS_MODE_LABEL)), STR("istio"));
}

/* Words without repetitions, in the order of their first appearance. */
struct words {
    struct node *list;
    struct map seen;
};

static void words_add(struct arena *a, struct words *w, struct str word)
{
    if (map_get(&w->seen, word))
        return;
    node_append(w->list, node_string(a, word));
    map_put(&w->seen, word, w->list);
}

struct backends {
    struct words accounts, versions; /* "-" is no version */
    size_t count, ambient, without_sidecar;
};

static struct str text_or(const struct node *root, const char *path, const char *otherwise)
{
    struct str text = node_text(root, path);

    return text.n > 0 ? text : str_from(otherwise);
}

static void add_backend(const struct source *s, const struct node *pod, struct backends *to)
{
    words_add(s->a, &to->accounts, text_or(pod, "spec.serviceAccountName", "default"));
    words_add(s->a, &to->versions, text_or(pod, "metadata.labels.version", "-"));
}

/* A template has no sidecar yet, because Istio adds that to each pod, unless it says otherwise. */
static bool declines_sidecar(const struct node *template)
{
    const struct str key = STR("sidecar.istio.io/inject"),
                     label = member_text(template, "metadata.labels", key);

    return !has_proxy_in(template, "spec.containers") &&
           str_eq(label.n ? label : member_text(template, "metadata.annotations", key),
                  STR("false"));
}

static void add_backends(const struct source *s, struct multimap_list pods, bool are_templates,
                         struct backends *to)
{
    const bool counts = to->count == 0;

    for (size_t i = 0; i < pods.count; i++) {
        const struct node *pod = pods.items[i];
        const bool is_bare = are_templates ? declines_sidecar(pod) : lacks_sidecar(pod);

        if (!selects(s->root, pod))
            continue;
        if (counts) {
            to->count++;
            to->ambient += is_ambient(pod);
            to->without_sidecar += is_bare;
        }
        if (!is_bare && !is_ambient(pod))
            add_backend(s, pod, to);
    }
}

/* The accounts and versions of templates are those of the next rollout. A service without pods,
 * such as one that is scaled to zero, is also judged by them. */
static struct backends find_backends(const struct source *s)
{
    struct backends found = {.accounts.list = node_new(s->a, NODE_LIST),
                             .versions.list = node_new(s->a, NODE_LIST)};

    add_backends(s, candidates(s, &s->cluster->pods), false, &found);
    add_backends(s, candidates(s, &s->cluster->templates), true, &found);
    map_done(&found.accounts.seen);
    map_done(&found.versions.seen);
    return found;
}

/* ---- services ---- */

static void add_ports(const struct source *s, struct node *ports)
{
    for (const struct node *p = node_first(s->root, "spec.ports"); p; p = p->next) {
        struct str transport = node_text(p, "protocol"), name = node_text(p, "name");
        struct str protocol = service_protocol_of(node_text(p, "appProtocol"), name);
        const struct node *number = node_get(p, STR("port"));
        struct node *port;
        uint64_t value;

        if (!number || (transport.n > 0 && !str_eq(transport, STR("TCP"))))
            continue;
        if (str_uint(number->text, 1, UINT16_MAX, &value))
            protocol = common_protocol_at(protocol, (uint16_t)value);
        port = derived_map(s->a, ports, NULL);
        derived_add(port, "number", node_copy(s->a, number));
        derived_text(s->a, port, "name",
                     name.n > 0 ? name : arena_printf(s->a, "port-%.*s", STR_ARG(number->text)));
        if (protocol.n > 0)
            derived_text(s->a, port, "protocol",
                         str_eq(protocol, STR("UDP")) ? STR("TCP") : protocol);
    }
}

static void add_identities(const struct source *s, const struct node *accounts, struct node *spec)
{
    struct node *names = derived_list(s->a, spec, "subjectAltNames");

    for (const struct node *account = accounts->first; account; account = account->next)
        derived_text(s->a, names, NULL,
                     arena_printf(s->a, "spiffe://%.*s/ns/%.*s/sa/%.*s",
                                  STR_ARG(s->cluster->trust_domain), STR_ARG(s->ns),
                                  STR_ARG(account->text)));
}

/* One for each version, so that the usual subsets have an endpoint. */
static void add_endpoints(const struct source *s, const struct backends *b, struct node *spec)
{
    struct node *list = derived_list(s->a, spec, "endpoints");
    const struct node *account = b->accounts.list->first;

    for (const struct node *n = b->versions.list->first; n && account; n = n->next) {
        struct node *endpoint = derived_map(s->a, list, NULL);

        derived_text(s->a, endpoint, "network", s->cluster->network);
        derived_text(s->a, endpoint, "serviceAccount", account->text);
        if (!str_eq(n->text, STR("-")))
            derived_text(s->a, derived_map(s->a, endpoint, "labels"), "version", n->text);
    }
}

static void add_word(struct arena *a, struct str *list, struct str word)
{
    if (!str_has_word(*list, word))
        *list = arena_printf(a, "%.*s%.*s ", STR_ARG(*list), STR_ARG(word));
}

/* The annotation as a list that a ServiceEntry takes, each word followed by a blank; "~" if it
 * names no namespace. Nothing validates it in a cluster, and one mistake must not stop the
 * conversion of all other services. */
static struct str exports_of(const struct source *s)
{
    struct str rest = member_text(s->root, "metadata.annotations", STR(EXPORT_ANNOTATION));
    struct str list = STR_NONE, ns;
    struct err ignored;

    if (str_trim(rest).n == 0)
        return STR_NONE;
    while (str_next(&rest, ',', &ns)) {
        ns = str_trim(ns);
        if (str_eq(ns, STR(".")) || str_eq(ns, s->ns))
            add_word(s->a, &list, STR("."));
        else if (str_eq(ns, STR("*")) || str_eq(ns, STR("~")) ||
                 (ns.n > 0 && common_check_label(ns, &ignored) == 0))
            add_word(s->a, &list, ns);
    }
    if (list.n == 0 || str_has_word(list, STR("~")))
        return STR("~");
    return str_has_word(list, STR("*")) ? STR("* ") : list;
}

static void add_exports(const struct source *s, struct node *spec)
{
    struct str rest = exports_of(s), ns;
    struct node *list = rest.n > 0 ? derived_list(s->a, spec, "exportTo") : NULL;

    while (list && str_cut(&rest, ' ', &ns))
        derived_text(s->a, list, NULL, ns);
}

static struct node *entry_of(const struct source *s, const struct backends *b)
{
    struct str name =
        arena_printf(s->a, "%.*s-%.*s", STR_ARG(s->name), STR_ARG(s->cluster->network));
    struct node *root = derived_document(s->a, s->root, "ServiceEntry", s->ns, name);
    struct node *spec = node_get(root, STR("spec"));

    derived_text(s->a, derived_map(s->a, node_get(root, STR("metadata")), "annotations"),
                 CLUSTER_ANNOTATION, s->cluster->network);
    derived_text(s->a, derived_list(s->a, spec, "hosts"), NULL,
                 arena_printf(s->a, "%.*s.%.*s.svc.%.*s", STR_ARG(s->name), STR_ARG(s->ns),
                              STR_ARG(s->cluster->domain)));
    add_exports(s, spec);
    derived_text(s->a, spec, "location", STR("MESH_INTERNAL"));
    derived_text(s->a, spec, "resolution", STR("STATIC"));
    add_ports(s, derived_list(s->a, spec, "ports"));
    add_identities(s, b->accounts.list, spec);
    add_endpoints(s, b, spec);
    return root;
}

/* Returns NULL if the service can be called. */
static const char *obstacle(const struct source *s, const struct backends *b,
                            const struct node *entry)
{
    if (str_eq(node_text(s->root, "spec.type"), STR("ExternalName")))
        return "it is an ExternalName";
    if (str_eq(exports_of(s), STR("~")))
        return "it is exported to no namespace";
    if (!node_first(entry, "spec.ports"))
        return "it has no TCP port";
    if (b->count == 0)
        return "it selects no pod of the input";
    if (b->ambient > 0)
        return "its pods use ambient mode, which is not supported";
    return b->without_sidecar == b->count ? "its pods have no sidecar" : NULL;
}

const struct node *cluster_services_translate(void *arg, const struct node *root,
                                              const struct node_document *doc, struct arena *a,
                                              struct findings *f)
{
    struct cluster_services *cluster = arg;
    const struct source s = {cluster, root, namespace_of(root), node_text(root, "metadata.name"),
                             a};
    const struct object_meta at = {
        .file = doc->file, .document = doc->number, .line = root->line, .column = root->column};
    struct node *list = node_new(a, NODE_LIST), *entry;
    struct backends b;
    const char *why;

    if (is_live_pod(root) && is_ambient(root) && !map_put(&cluster->ambient, s.ns, cluster))
        object_report(f, &at, NULL, FIND_WARNING, SEVERITY_WARNING,
                      "pods of the namespace %.*s use ambient mode: their calls to hosts fail, and "
                      "cross the network to the gateway in plaintext",
                      STR_ARG(s.ns))
            ->hint = STR("give a sidecar to those that call hosts");
    if (!str_eq(node_text(root, "kind"), STR("Service")))
        return list;
    b = find_backends(&s);
    entry = entry_of(&s, &b);
    why = obstacle(&s, &b, entry);
    if (why) {
        object_report(f, &at, NULL, FIND_WARNING, SEVERITY_WARNING,
                      "the service %.*s/%.*s is left out: %s", STR_ARG(s.ns), STR_ARG(s.name), why);
        return list;
    }
    if (b.without_sidecar > 0)
        object_report(f, &at, NULL, FIND_WARNING, SEVERITY_WARNING,
                      "%zu of the %zu pods of %.*s/%.*s have no sidecar, and cannot be called",
                      b.without_sidecar, b.count, STR_ARG(s.ns), STR_ARG(s.name));
    node_append(list, entry);
    return list;
}
