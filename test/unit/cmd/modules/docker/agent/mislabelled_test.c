/* What a container with unusable labels has meant, and whether that would be guarded. */
#include "cmd/modules/docker/agent/mislabelled.h"

#include "test/unit/fixtures/compile_docs.h"

/* The container has published its port 81. */
static struct mislabelled read_labels(const char *labels, const char *allowed, struct arena *a)
{
    const struct str line = arena_printf(a,
                                         "{\"containers\":[{\"id\":\"a\",\"labels\":{%s},"
                                         "\"published\":[{\"port\":81,\"hostPort\":8081}]}]}",
                                         labels);
    struct container_list list;
    struct mislabelled m;
    struct err err;

    CHECK_INT(container_list_parse(line, &list, &err), 0);
    m = mislabelled_read(&list.items[0], str_from(allowed), a);
    container_list_done(&list);
    return m;
}

#define SERVICE(value) "\"weft.service\":\"" value "\""

TEST(the_closest_allowed_service_was_meant)
{
    static const struct {
        const char *labels, *allowed, *meant;
    } rows[] = {
        {SERVICE("orders:80") ",\"weft.protocl\":\"http\"", "orders", "default/orders 80 81"},
        {SERVICE("orders:80/tcp"), "api, orders", "default/orders 80 81"},
        {SERVICE("order:80"), "api, orders", "default/orders 80 81"},
        {SERVICE("Orders:81"), "api, orders", "default/orders 81"},
        {SERVICE("orders:80"), "api, shop/orders", "shop/orders 80 81"},
        {SERVICE("shp/orders:80"), "api, shop/*", "shop/orders 80 81"},
        {SERVICE("shop/orders:http"), "*", "shop/orders 81"},
        {SERVICE("orders=8080"), "orders", "default/orders 81"},
        {SERVICE("billing:80"), "api, orders", "default/billing 80 81"},
        {SERVICE("orders:80"), "", "default/orders 80 81"},
        {"\"weft.services\":\"orders:80\"", "*", "default/orders 80 81"},
        {"\"weft.name\":\"x\"", "orders", "default/orders 81"},
        {SERVICE("job") ",\"weft.wieght\":\"2\"", "job", "default/job"}, /* it only calls */
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct mislabelled m = read_labels(rows[i].labels, rows[i].allowed, &a);
        struct str text = arena_printf(&a, "%.*s/%.*s", STR_ARG(m.meant.ns), STR_ARG(m.meant.name));

        for (size_t k = 0; k < m.port_count; k++)
            text = arena_printf(&a, "%.*s %u", STR_ARG(text), m.ports[k]);
        CHECK_STR(text, rows[i].meant);
    }
    arena_done(&a);
}

#define FRONT(app)                                                                                 \
    "{targetRefs: [{kind: Service, name: front}]}\n---\napiVersion: v1\nkind: Service\n"           \
    "metadata: {name: front}\nspec: {selector: {app: " app "}, ports: [{port: 80}]}"

TEST(it_is_guarded_by_what_would_guard_its_service)
{
    static const struct {
        const char *kind, *ns, *spec;
        bool is_guarded;
    } rows[] = {
        {"PeerAuthentication", "istio-system", "{mtls: {mode: STRICT}}", true},
        {"PeerAuthentication", "default", "{mtls: {mode: STRICT}}", true},
        {"PeerAuthentication", "default", "{mtls: {mode: PERMISSIVE}}", false},
        {"PeerAuthentication", "shop", "{mtls: {mode: STRICT}}", false},
        {"AuthorizationPolicy", "default", "{selector: {matchLabels: {app: orders}}}", true},
        {"AuthorizationPolicy", "default", "{selector: {matchLabels: {version: v1}}}", true},
        {"AuthorizationPolicy", "default", "{selector: {matchLabels: {app: api}}}", false},
        {"AuthorizationPolicy", "default", "{targetRefs: [{kind: Service, name: orders}]}", true},
        {"AuthorizationPolicy", "default", "{targetRefs: [{kind: Service, name: api}]}", false},
        {"AuthorizationPolicy", "default", FRONT("orders"), true},
        {"AuthorizationPolicy", "default", FRONT("api"), false},
        {"AuthorizationPolicy", "default", "{action: AUDIT, rules: [{}]}", false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct mislabelled m;
        struct world w;

        start(&w);
        world_apply(&w, arena_printf(&w.arena,
                                     "apiVersion: security.istio.io/v1\nkind: %s\n"
                                     "metadata: {name: p, namespace: %s}\nspec: %s\n",
                                     rows[i].kind, rows[i].ns, rows[i].spec)
                            .p);
        m = read_labels(SERVICE("order:80") ",\"weft.version\":\"v1\"", "orders", &w.arena);
        CHECK_INT(mislabelled_is_guarded(&m, &w.c), rows[i].is_guarded);
        world_done(&w);
    }
}
