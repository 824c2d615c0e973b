/* Many agents and many changes: what each agent is sent leads to what it would see if nothing were
 * shared. */
#include "mesh/view/view_cache.h"

#include "mesh/base/random.h"
#include "mesh/catalog/message.h"
#include "mesh/format/json.h"
#include "test/unit/fixtures/catalog_world.h"

#define STEPS  300
#define AGENTS 4

/* Each may be there or not, in one of its forms. */
static const char *const forms[][3] = {
    {RULE("VirtualService", "reviews", "shop", ROUTE("reviews", "ratings")),
     RULE("VirtualService", "reviews", "shop", ROUTE("reviews", "details"))},
    {RULE("VirtualService", "nobody", "shop", ROUTE("nobody.example", "details"))},
    {RULE("DestinationRule", "ratings", "shop",
          "{host: ratings, trafficPolicy: {loadBalancer: {simple: RANDOM}}}"),
     RULE("DestinationRule", "ratings", "shop",
          "{host: ratings, trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}}}"),
     RULE("DestinationRule", "ratings", "shop", "{host: ratings, exportTo: [\".\"]}")},
    {RULE("Sidecar", "default", "shop",
          "{egress: [{hosts: [\"./ratings.shop.svc.cluster.local\"]}]}"),
     RULE("Sidecar", "default", "shop", "{egress: [{hosts: [\"./*\"]}]}")},
    {ENTRY("outside", "  hosts: [api.example]\n  ports: [{number: 80, name: http, protocol: "
                      "HTTP}]\n  resolution: DNS\n"),
     ENTRY("outside", "  hosts: [api.example]\n  ports: [{number: 81, name: http, protocol: "
                      "HTTP}]\n  resolution: DNS\n"
                      "  exportTo: [\".\"]\n")},
    {"---\napiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: default, "
     "namespace: shop}\n"
     "spec: {mtls: {mode: STRICT}}\n",
     "---\napiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: default, "
     "namespace: shop}\n"
     "spec: {selector: {matchLabels: {app: ratings}}, mtls: {mode: DISABLE}}\n"},
};

struct agent {
    struct viewer viewer;
    struct local_service services[2];
    struct map subscriptions;
    struct view view;     /* as the server means it */
    struct resources has; /* as it was sent */
};

struct run {
    uint64_t state;
    struct arena arena;
    struct agent agents[AGENTS];
};

static unsigned pick(struct run *r, unsigned below)
{
    return (unsigned)(random_next(&r->state) % below);
}

static void stable_vip(void *arg, struct str ns, struct str fqdn, struct addr *vip4,
                       struct addr *vip6)
{
    uint64_t hash = str_hash(fqdn);

    (void)arg;
    (void)ns;
    *vip6 = (struct addr){0};
    *vip4 = (struct addr){.family = 4,
                          .ip = {240, (uint8_t)(hash >> 16), (uint8_t)(hash >> 8), (uint8_t)hash}};
}

static void add_agent(struct run *r, size_t i, const char *ns, const char *service,
                      const char *subscription)
{
    struct agent *a = &r->agents[i];

    map_init(&a->subscriptions);
    resources_init(&a->has);
    a->viewer = (struct viewer){
        .ns = STR("default"), .services = a->services, .subscriptions = &a->subscriptions};
    if (service) {
        struct str name = str_from(service);

        a->services[0] =
            (struct local_service){.ns = str_from(ns), .name = name, .account = name, .port = 9080};
        a->services[0].fqdn = model_fqdn(&r->arena, name, str_from(ns), STR("cluster.local"));
        a->services[0].labels = (struct labels){ARENA_NEW(&r->arena, struct label), 1};
        a->services[0].labels.items[0] = (struct label){STR("app"), name};
        a->viewer.service_count = 1;
    }
    if (subscription)
        map_put(&a->subscriptions, str_from(subscription), a);
}

static void done_agent(struct agent *a)
{
    map_done(&a->subscriptions);
    view_done(&a->view);
    resources_done(&a->has);
}

/* Some of the documents, in some form, with a revision for each form. */
static void choose(struct run *r, struct buf *yaml, uint64_t revisions[COUNT(forms)])
{
    size_t n = 0;

    buf_adds(yaml, NOTHING);
    for (size_t i = 0; i < COUNT(forms); i++) {
        unsigned form = pick(r, 4);

        if (form == 3 || !forms[i][form])
            continue;
        buf_adds(yaml, forms[i][form]);
        revisions[n++] = 10 * i + form + 1;
    }
}

static void register_some(struct run *r, struct world *w)
{
    static const char *const names[] = {"reviews", "ratings", "details"};

    for (size_t i = 0; i < COUNT(names); i++) {
        char ip[32], labels[32];

        (void)snprintf(ip, sizeof(ip), "10.0.%u.%zu", pick(r, 2), i);
        (void)snprintf(labels, sizeof(labels), "app=%s", names[i]);
        if (pick(r, 5))
            registered(w, "shop", names[i], arena_str(&r->arena, str_from(ip)).p, 80, 9080,
                       arena_str(&r->arena, str_from(labels)).p);
    }
}

static void take_message(struct agent *a, struct str body)
{
    struct arena arena;
    struct message m;
    struct buf text;
    struct err err;

    arena_init(&arena);
    buf_init(&text, SIZE_MAX);
    CHECK_INT(message_decode(body, MESSAGE_FROM_SERVER, &arena, &m, &err), 0);
    CHECK_INT(m.type, MESSAGE_CHANGES);
    for (const struct node *n = node_first(m.root, "items"); n; n = n->next) {
        buf_clear(&text);
        json_write(node_get(n, STR("value")), 0, &text);
        if (str_eq(buf_str(&text), STR("null")))
            resources_del(&a->has, node_text(n, "key"));
        else
            resources_put(&a->has, node_text(n, "key"), buf_str(&text));
    }
    buf_done(&text);
    arena_done(&arena);
}

static void take(void *arg, struct str frames)
{
    while (frames.n) {
        size_t size = sync_frame_size(frames.p);

        take_message(arg, str_sub(frames, SYNC_HEAD_BYTES, size));
        frames = str_sub(frames, SYNC_HEAD_BYTES + size, frames.n);
    }
}

static void check_digest(const struct resources *want, const struct agent *a)
{
    struct resource_sum sum = {0}, meant_sum;
    struct buf wanted, sent;

    buf_init(&wanted, 100);
    buf_init(&sent, 100);
    resources_digest(want, &wanted);
    resources_digest(&a->has, &sent);
    CHECK(str_eq(buf_str(&sent), buf_str(&wanted)));
    resource_sum_add_all(&sum, &a->has);
    view_sum(&a->view, &meant_sum);
    CHECK(memcmp(&sum, &meant_sum, sizeof(sum)) == 0);
    buf_done(&wanted);
    buf_done(&sent);
}

static void push(struct world *w, struct view_cache *cache, struct agent *a)
{
    struct resources want;
    struct view_change change;

    catalog_share_view(&w->c, &a->viewer, cache, &a->view, &change);
    (void)view_send_changes(&change, &a->view, take, a); /* the digest tells */
    resources_init(&want);
    catalog_view(&w->c, &a->viewer, &want);
    check_digest(&want, a);
    resources_done(&want);
}

TEST(agents_come_from_any_state_to_any_other)
{
    struct run r = {.state = 7};
    struct view_cache *cache = NULL;
    size_t shared = 0;

    arena_init(&r.arena);
    add_agent(&r, 0, "shop", "reviews", RATINGS);
    add_agent(&r, 1, "shop", "ratings", NULL);
    add_agent(&r, 2, "shop", "details", "shop/api.example");
    add_agent(&r, 3, "default", NULL, REVIEWS);
    for (unsigned step = 0; step < STEPS; step++) {
        uint64_t revisions[COUNT(forms)] = {0};
        struct world w;
        struct buf yaml;

        buf_init(&yaml, 100000);
        choose(&r, &yaml, revisions);
        world_init(&w, buf_cstr(&yaml));
        for (size_t i = 1; i < w.docs.objects.count; i++) /* the first is the namespace */
            w.docs.objects.items[i]->meta.revision = revisions[i - 1];
        w.in.vip = stable_vip;
        register_some(&r, &w);
        build(&w);
        cache = view_cache_new(&w.c, cache);
        for (size_t i = 0; i < AGENTS; i++) {
            if (pick(&r, 3)) /* a slow one gets several changes at once */
                push(&w, cache, &r.agents[i]);
        }
        shared += r.agents[0].view.shared == r.agents[1].view.shared;
        world_done(&w);
        buf_done(&yaml);
    }
    CHECK(shared > STEPS / 4);
    view_cache_free(cache);
    for (size_t i = 0; i < AGENTS; i++)
        done_agent(&r.agents[i]);
    arena_done(&r.arena);
}

/* A host in "web" sees no more by a network of the name "lab\nshop" than by "lab", though another
 * host is in both namespaces. */
TEST(the_name_of_a_network_opens_no_namespace)
{
    struct run r = {.state = 1};
    struct view_cache *cache;
    struct world w;

    arena_init(&r.arena);
    add_agent(&r, 0, "web", "front", NULL);
    r.agents[0].services[1] =
        (struct local_service){.ns = STR("shop"), .name = STR("gate"), .is_gateway = true};
    r.agents[0].viewer.service_count = 2;
    r.agents[0].viewer.network = STR("lab");
    add_agent(&r, 1, "web", "front", NULL);
    r.agents[1].viewer.network = STR("lab\nshop");
    world_init(&w, NOTHING ENTRY("outside", "  hosts: [api.example]\n  ports: [{number: 81, name: "
                                            "http, protocol: HTTP}]\n  resolution: DNS\n"
                                            "  exportTo: [\".\"]\n"));
    build(&w);
    cache = view_cache_new(&w.c, NULL);
    for (size_t i = 0; i < 2; i++) {
        push(&w, cache, &r.agents[i]);
        CHECK((map_get(&r.agents[i].has.by_key, STR("service/shop/api.example")) != NULL) ==
              (i == 0));
        done_agent(&r.agents[i]);
    }
    view_cache_free(cache);
    world_done(&w);
    arena_done(&r.arena);
}
