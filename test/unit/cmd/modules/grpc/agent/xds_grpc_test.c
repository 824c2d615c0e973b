/* Resources for gRPC clients, read by field name. test/e2e/xds/test_grpc_xds.py gives them to real
 * clients, and test_envoy.py compares the field numbers with the published protos. */
#include "cmd/modules/grpc/agent/xds_rules.h"

#include "mesh/format/json.h"
#include "mesh/schema/model.h"
#include "mesh/snapshot/directory.h"
#include "test/test.h"

static struct endpoint endpoints[8];
static struct endpoint_set set = {.endpoints = endpoints};

static const struct endpoint_set *endpoints_now(void *arg, const struct cluster *c)
{
    (void)arg;
    (void)c; /* there is one */
    return &set;
}

#define WEB     "web.default.svc.cluster.local"
#define CLUSTER "outbound|80||" WEB

static struct route routes[4];
static struct arena arena;
static struct xds_view view;

/* The service WEB at 240.0.0.1:80, with the first `route_count` of `routes`. */
static struct snapshot *begin(size_t route_count, size_t endpoint_count)
{
    static struct service_port port = {.number = 80};
    const struct service web = {.key = STR("default/" WEB),
                                .ns = STR("default"),
                                .name = STR("web"),
                                .fqdn = STR(WEB),
                                .vip4 = {.family = 4, .ip = {240, 0, 0, 1}},
                                .ports = &port,
                                .port_count = 1};
    static struct str any = STR_INIT("*");
    struct snapshot *s = snapshot_new();
    struct cluster *c = part_new(sizeof(struct cluster));
    struct listener *l = part_new(sizeof(struct listener));
    struct vhost *host = part_new(sizeof(struct vhost));

    s->directory = directory_new(STR("cluster.local"), STR("default"));
    directory_add(s->directory, &web, false, true);
    directory_seal(s->directory);
    host->domains = &any;
    host->domain_count = 1;
    host->routes = routes;
    host->route_count = route_count;
    l->name = STR("web");
    l->kind = LISTENER_OUTBOUND;
    l->is_http2 = true;
    l->at = web.vip4;
    l->at.port = 80;
    l->http = part_new(sizeof(struct route_table));
    l->http->vhosts = ARENA_ARRAY(&l->http->part.arena, 1, struct vhost *);
    l->http->vhosts[l->http->vhost_count++] = host;
    snapshot_add_listener(s, l);
    c->name = STR(CLUSTER);
    c->kind = CLUSTER_ENDPOINTS;
    c->tls = CLUSTER_TLS_MUTUAL;
    snapshot_add_cluster(s, c);
    snapshot_seal(s, NULL);
    set.count = endpoint_count;
    view = (struct xds_view){.rules = s, .connects = true, .endpoints = endpoints_now};
    arena_init(&arena);
    return s;
}

static void end(struct snapshot *s)
{
    struct route_table *table = s->listeners[0]->http;
    struct vhost *host = table->vhosts[0];

    arena_done(&arena);
    snapshot_unref(s);
    map_done(&table->by_host);
    part_unref(table); /* parts made by hand do not release their children */
    part_unref(host);
}

/* Also checks that messages.def has every field of the resource. */
static const struct node *build(enum xds_type type, const char *name)
{
    struct msg m = msg_new(&arena);
    struct buf encoded;

    CHECK_INT(xds_grpc_build(&view, type, str_from(name), m), XDS_FOUND);
    buf_init(&encoded, XDS_MESSAGE_MAX);
    CHECK_INT(xds_grpc_find(&view, type, str_from(name), &encoded), XDS_FOUND);
    buf_done(&encoded);
    return m.node;
}

/* Follow "a.b.c"; of a list on the way, the first element is used. */
static const struct node *at(const struct node *n, const char *path)
{
    for (struct str rest = str_from(path), step; n && str_next(&rest, '.', &step);)
        n = node_get(n->kind == NODE_LIST ? n->first : n, step);
    return n;
}

/* `want` is JSON without quotes. */
static void check_tree(const struct node *n, const char *want)
{
    struct buf json, bare;

    assert_non_null(n);
    buf_init(&json, 4096);
    buf_init(&bare, 4096);
    json_write(n, 0, &json);
    for (size_t i = 0; i < json.n; i++) {
        if (json.p[i] != '"')
            buf_addc(&bare, json.p[i]);
    }
    CHECK_STR(buf_str(&bare), want);
    buf_done(&json);
    buf_done(&bare);
}

/* A locality is "PRIORITY/WEIGHT:PORT,PORT". */
static void print_locality(const struct node *locality, struct buf *out)
{
    struct str priority = at(locality, "priority") ? at(locality, "priority")->text : STR("0");
    const char *before = ":";

    buf_printf(out, "%s%.*s/%.*s", out->n ? " " : "", STR_ARG(priority),
               STR_ARG(at(locality, "load_balancing_weight")->text));
    for (const struct node *e = at(locality, "lb_endpoints")->first; e; e = e->next) {
        buf_printf(out, "%s%.*s", before,
                   STR_ARG(at(e, "endpoint.address.socket_address.port_value")->text));
        before = ",";
    }
}

static void check_endpoints(size_t count, const char *want)
{
    struct snapshot *s = begin(0, count);
    struct buf line;

    buf_init(&line, 4096);
    for (const struct node *l = at(build(XDS_ENDPOINTS, CLUSTER), "endpoints")->first; l;
         l = l->next)
        print_locality(l, &line);
    CHECK_STR(buf_str(&line), want);
    buf_done(&line);
    end(s);
}

static void put(size_t i, uint32_t priority, uint32_t weight, bool is_last_resort)
{
    endpoints[i] =
        (struct endpoint){.addr = {.family = 4, .ip = {10, 0, 0, 1}, .port = (uint16_t)(i + 1)},
                          .identity = STR("spiffe://web"),
                          .priority = priority,
                          .weight = weight,
                          .is_last_resort = is_last_resort};
}

TEST(endpoints_of_one_weight_make_a_locality)
{
    put(0, 0, 1, false);
    put(1, 0, 3, false);
    put(2, 0, 1, false);
    check_endpoints(3, "0/2:1,3 0/3:2");
}

TEST(priorities_have_no_gaps)
{
    put(0, 2, 1, false);
    put(1, 1, 5, true); /* a last resort is left out while there are others */
    put(2, 0, 1, false);
    check_endpoints(3, "0/1:3 1/1:1");
    put(0, 0, 1, true);
    check_endpoints(1, "0/1:1");
}

TEST(large_weights_fit_into_32_bits)
{
    put(0, 0, 1, false);
    put(1, 0, 4000000000, false);
    put(2, 0, 4000000000, false);
    check_endpoints(3, "0/1:1 0/1000000000:2,3");
}

TEST(routes_carry_matches_weights_retries_and_timeouts)
{
    static struct weighted_cluster clusters[] = {{.cluster = STR_INIT(CLUSTER), .weight = 3},
                                                 {.cluster = STR_INIT(CLUSTER), .weight = 0}};
    static struct header_match headers[] = {
        {.name = STR_INIT("a"), .value = {.kind = MATCH_PRESENT}},
        {.name = STR_INIT("b"), .value = {.kind = MATCH_EXACT}},
        {.name = STR_INIT("c"), .value = {.kind = MATCH_PREFIX, .text = STR_INIT("x")}},
        {.name = STR_INIT("d"), .value = {.kind = MATCH_REGEX, .text = STR_INIT("y+")}}};
    const struct node *route;
    struct snapshot *s;

    for (size_t i = 0; i < COUNT(routes); i++)
        routes[i] =
            (struct route){.action = ROUTE_FORWARD, .clusters = clusters, .cluster_count = 1};
    routes[0].match = (struct route_match){.path = {.kind = MATCH_EXACT, .text = STR("/a")},
                                           .path_nocase = true,
                                           .headers = headers,
                                           .header_count = COUNT(headers)};
    routes[1].match.path = (struct match_string){.kind = MATCH_REGEX, .text = STR("/b+")};
    routes[1].cluster_count = 2;
    routes[2].match.path = (struct match_string){.kind = MATCH_PREFIX, .text = STR("/c")};
    routes[2].retry =
        (struct retry_policy){.attempts = 2, .on = RETRY_GRPC_UNAVAILABLE, .backoff_base_ms = 25};
    routes[2].timeout_ms = 1500;
    routes[3].name = STR("rest");
    put(0, 0, 1, false);
    s = begin(COUNT(routes), 1);
    route = at(build(XDS_ROUTE, "web:80"), "virtual_hosts.routes")->first;
    check_tree(at(route, "match"),
               "{path:/a,case_sensitive:false,headers:[{name:a,present_match:true},"
               "{name:b,exact_match:},{name:c,prefix_match:x},"
               "{name:d,safe_regex_match:{google_re2:{},regex:y+}}]}");
    check_tree(route->next,
               "{match:{safe_regex:{google_re2:{},regex:/b+}},route:{weighted_clusters:"
               "{clusters:[{name:" CLUSTER ",weight:3},{name:" CLUSTER ",weight:0}],"
               "total_weight:3}}}");
    check_tree(route->next->next,
               "{match:{prefix:/c},route:{cluster:" CLUSTER ",retry_policy:{retry_on:unavailable,"
               "num_retries:2,retry_back_off:{base_interval:0.025s}},"
               "max_stream_duration:{max_stream_duration:1.500s}}}");
    check_tree(route->next->next->next, "{match:{prefix:},route:{cluster:" CLUSTER "},name:rest}");
    end(s);
}

TEST(a_cluster_verifies_each_identity_once)
{
    struct snapshot *s;

    put(0, 0, 1, false);
    put(1, 0, 1, false);
    s = begin(0, 2);
    check_tree(at(build(XDS_CLUSTER, CLUSTER), "transport_socket.typed_config.common_tls_context"),
               "{validation_context:{match_subject_alt_names:[{exact:spiffe://web}],"
               "ca_certificate_provider_instance:{instance_name:weft}},"
               "tls_certificate_provider_instance:{instance_name:weft}}");
    end(s);
}

TEST(a_client_without_certificates_is_led_to_the_virtual_address)
{
    struct snapshot *s = begin(0, 0);

    view.connects = false;
    check_tree(at(build(XDS_LISTENER, "web:80"), "api_listener.api_listener.rds"),
               "{config_source:{ads:{},resource_api_version:V3},route_config_name:web:80}");
    check_tree(at(build(XDS_ROUTE, "web:80"), "virtual_hosts.routes"),
               "[{match:{prefix:},route:{cluster:agent|web:80}}]");
    assert_null(at(build(XDS_CLUSTER, "agent|web:80"), "transport_socket"));
    check_tree(at(build(XDS_ENDPOINTS, "agent|web:80"), "endpoints.lb_endpoints.endpoint.address"),
               "{socket_address:{address:240.0.0.1,port_value:80}}");
    end(s);
}

TEST(clusters_beyond_grpcs_features_are_refused)
{
    static const struct {
        struct cluster c;
        const char *why;
    } rows[] = {
        {{.kind = CLUSTER_ENDPOINTS}, NULL},
        {{.kind = CLUSTER_ENDPOINTS,
          .tls = CLUSTER_TLS_MUTUAL,
          .balance = BALANCE_RANDOM,
          .limits = {.connections = 5, .requests = 7}},
         NULL},
        {{.kind = CLUSTER_ENDPOINTS, .balance = BALANCE_HASH}, "its loadBalancer"},
        {{.kind = CLUSTER_ENDPOINTS, .outlier = {.is_on = true}}, "outlierDetection"},
        {{.kind = CLUSTER_ENDPOINTS, .requests_per_connection = 1},
         "limits of a connection's life"},
        {{.kind = CLUSTER_ENDPOINTS, .tls = CLUSTER_TLS_ORIGINATE},
         "a service outside of the mesh"},
        {{.kind = CLUSTER_ORIGINAL_DST}, "a service outside of the mesh"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const char *why = xds_refuse_cluster(&rows[i].c);

        CHECK_STR(str_from(why), rows[i].why ? rows[i].why : "");
    }
}
