/* Orders by ACME, against a mock authority on loopback. It does not check signatures; the
 * end-to-end tests do that with pebble. */
#include "cmd/modules/acme/server/acme.h"

#include <netinet/in.h>

#include "cmd/modules/acme/server/acme_renewal.h"
#include "cmd/modules/acme/server/acme_rows.h"
#include "cmd/server/certs/own_certificate.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/problems.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "proxy/wire/tls.h"
#include "test/unit/fixtures/server_world.h"

#define HOUR_MS  3600000ll
#define QUIET_MS 2000 /* longer than any debounce */

struct mock {
    struct server_world m;
    struct serve *serve;
    const char *url;
    struct str chain;
    bool is_limited; /* it answers 429 with Retry-After of a day */
    bool is_accepted, was_response_published;
    unsigned orders, polls, queries;
    unsigned outages;        /* so many polls get 503 */
    bool is_processing;      /* the order is, with Retry-After of an hour */
    const char *rejected;    /* a host that no order may have */
    const char *pause;       /* the problem with which it is refused, if not the usual one */
    int64_t window_ms;       /* where the suggested minute begins; 0: no renewal information */
    bool refuses_replaces;   /* as for a certificate that was replaced already */
    struct str asked, order; /* the identifier in the last query, and the last new order */
    unsigned issued;
};

static const struct object *published(struct mock *k, enum kind_id kind)
{
    const struct catalog *c = publish_catalog(k->m.state.publish);

    for (size_t i = 0; i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == kind)
            return c->objects[i];
    }
    return NULL;
}

static struct str published_chain(struct mock *k)
{
    const struct object *o = published(k, KIND_CREDENTIAL);

    return o ? ((const struct credential *)o->spec)->certificate : STR_NONE;
}

static struct str decode(struct arena *a, struct str text)
{
    size_t n = text.n * 3 / 4;
    uint8_t *bytes = arena_alloc(a, n + 1);

    CHECK(base64url_decode(text, bytes, n));
    return (struct str){(const char *)bytes, n};
}

static void issue(struct mock *k, struct str jws)
{
    struct world *w = &k->m.w;
    struct ca_leaf leaf = {.uri = STR("spiffe://cluster.local/ns/default/sa/shop"),
                           .lifetime_ms = 30 * HOUR_MS};
    struct node *n;
    struct buf pem;

    buf_init(&pem, 1 << 16);
    WORLD_OK(w, json_read(jws, &w->arena, &n, &w->err));
    WORLD_OK(w, json_read(decode(&w->arena, node_text(n, "payload")), &w->arena, &n, &w->err));
    WORLD_OK(w, cert_csr_key(decode(&w->arena, node_text(n, "csr")), &leaf.key, &w->err));
    WORLD_OK(w, ca_sign(k->m.state.ca, &leaf, loop_wall_ms(k->m.state.loop), &pem, NULL, &w->err));
    k->chain = arena_str(&w->arena, buf_str(&pem));
    k->issued++;
    buf_done(&pem);
}

static struct str renewal_info(struct mock *k, struct str id)
{
    struct json_writer w;
    struct str text;
    struct buf b;

    k->queries++;
    k->asked = arena_str(&k->m.w.arena, id);
    buf_init(&b, 1024);
    w = json_writer(&b);
    json_object(&w, NULL);
    json_object(&w, "suggestedWindow");
    json_time(&w, "start", k->window_ms);
    json_time(&w, "end", k->window_ms + 60000);
    json_end(&w);
    json_end(&w);
    text = arena_str(&k->m.w.arena, buf_str(&b));
    buf_done(&b);
    return text;
}

static struct str respond(struct mock *k, const struct serve_request *r)
{
    struct arena *a = &k->m.w.arena;

    if (str_starts(r->path, STR("/renewal/")))
        return renewal_info(k, str_sub(r->path, strlen("/renewal/"), r->path.n));
    if (str_eq(r->path, STR("/order")) && k->is_processing)
        return STR("{\"status\":\"processing\"}");
    if (str_eq(r->path, STR("/directory")))
        return arena_printf(
            a,
            "{\"newNonce\":\"%s/nonce\",\"newAccount\":\"%s/account\",\"newOrder\":\"%s/new\","
            "\"%s\":\"%s/renewal\"}",
            k->url, k->url, k->url, k->window_ms ? "renewalInfo" : "other", k->url);
    if (str_eq(r->path, STR("/new")) || str_eq(r->path, STR("/order")))
        return arena_printf(
            a,
            "{\"status\":\"valid\",\"authorizations\":[\"%s/authorization\"],\"finalize\":\"%s/"
            "finalize\",\"certificate\":\"%s/chain\"}",
            k->url, k->url, k->url);
    if (str_eq(r->path, STR("/authorization")))
        return arena_printf(
            a,
            "{\"status\":\"%s\",\"identifier\":{\"value\":\"shop.test\"},\"challenges\":[{\"type\":"
            "\"http-01\",\"token\":\"t0ken\",\"url\":\"%s/challenge\"}]}",
            k->is_accepted ? "valid" : "pending", k->url);
    if (str_eq(r->path, STR("/challenge"))) {
        const struct object *o = published(k, KIND_VIRTUAL_SERVICE);

        k->is_accepted = true;
        k->was_response_published =
            o && str_eq(((const struct virtual_service *)o->spec)->hosts[0], STR("shop.test"));
    }
    if (str_eq(r->path, STR("/finalize")))
        issue(k, r->body);
    return str_eq(r->path, STR("/chain")) ? k->chain : STR("{}");
}

/* Returns whether the order was refused. */
static bool refuse_order(struct mock *k, struct serve_request *r)
{
    struct world *w = &k->m.w;
    struct node *n;

    WORLD_OK(w, json_read(r->body, &w->arena, &n, &w->err));
    k->order = decode(&w->arena, node_text(n, "payload"));
    if (k->refuses_replaces && text_has(k->order, "replaces")) {
        serve_answer(r, 409, "application/json", STR("{}"));
        return true;
    }
    if (!k->rejected || !text_has(k->order, k->rejected))
        return false;
    if (k->pause) {
        serve_answer(r, 429, "application/json", str_from(k->pause));
        return true;
    }
    serve_answer(
        r, 400, "application/json",
        arena_printf(&w->arena,
                     "{\"detail\":\"see below\",\"subproblems\":[{\"detail\":\"forbidden by "
                     "policy\",\"identifier\":{\"value\":\"%s\"}}]}",
                     k->rejected));
    return true;
}

static void handle(struct serve_request *r)
{
    struct mock *k = r->owner;
    bool is_poll = str_eq(r->path, STR("/order"));

    k->orders += k->is_limited || str_eq(r->path, STR("/new"));
    k->polls += is_poll;
    if (k->is_limited) {
        serve_header(r, "retry-after", STR("86400"));
        serve_answer(r, 429, "application/json", STR("{\"detail\":\"too many orders\"}"));
        return;
    }
    serve_header(r, "replay-nonce", STR("n"));
    if (str_eq(r->path, STR("/new")) && refuse_order(k, r))
        return;
    if (is_poll && k->outages > 0) {
        k->outages--;
        serve_answer(r, 503, "text/plain", STR("maintenance"));
        return;
    }
    if (k->is_processing || str_starts(r->path, STR("/renewal/")))
        serve_header(r, "retry-after", STR("3600"));
    serve_header(r, "location", arena_printf(&k->m.w.arena, "%s/order", k->url));
    serve_answer(r, 200, "application/json", respond(k, r));
}

static void mock_open(struct mock *k)
{
    static const char *const alpn[] = {"http/1.1", NULL};
    const struct tls_options options = {
        .peer = TLS_PEER_NONE, .alpn = alpn, .min_version = 12, .max_version = 12};
    const struct serve_options o = {.handle = handle,
                                    .owner = k,
                                    .body_max = 1 << 16,
                                    .connections_max = 20,
                                    .server_name = "mock"};
    struct world *w = &k->m.w;
    struct sockaddr_in bound = {0};
    socklen_t size = sizeof(bound);
    struct tls_context *tls;
    struct addr at;
    int fd;

    *k = (struct mock){0};
    server_open(&k->m);
    k->m.state.settings.leaf_ns = 1000 * SERVER_HOUR_NS;
    WORLD_OK(w, server_certify(&k->m, &w->err));
    CHECK(addr_parse_ip(STR("127.0.0.1"), &at));
    WORLD_OK(w, (fd = serve_listen_tcp(&at, &w->err)) < 0);
    CHECK_INT(getsockname(fd, (struct sockaddr *)&bound, &size), 0);
    k->url = arena_printf(&w->arena, "https://127.0.0.1:%u", ntohs(bound.sin_port)).p;
    WORLD_OK(w, !(k->serve = serve_new(k->m.state.loop, fd, &o, &w->err)));
    WORLD_OK(w, !(tls = tls_server_context(k->m.state.creds, NULL, &options, &w->err)));
    serve_set_tls(k->serve, tls);
    tls_context_unref(tls);
}

static void mock_close(struct mock *k)
{
    serve_free(k->serve);
    server_close(&k->m);
}

static void restart(struct mock *k)
{
    server_reopen_module(&k->m, acme_of_server(&k->m.state));
    publish_soon(k->m.state.publish);
    server_pass(&k->m, QUIET_MS);
}

static const char *credential_yaml(struct mock *k, const char *email)
{
    struct json_writer w;
    const char *text;
    struct buf roots;

    buf_init(&roots, 1 << 16);
    w = json_writer(&roots);
    json_str(&w, NULL, ca_roots_pem(k->m.state.ca));
    text = arena_printf(&k->m.w.arena,
                        "apiVersion: weft/v1\n"
                        "kind: Credential\n"
                        "metadata: {name: shop}\n"
                        "spec:\n"
                        "  acme:\n"
                        "    directory: %s/directory\n"
                        "    hosts: [shop.test]\n"
                        "    email: %s\n"
                        "    caCertificates: %.*s\n",
                        k->url, email, STR_ARG(buf_str(&roots)))
               .p;
    buf_done(&roots);
    return text;
}

static void apply_gateway(struct mock *k)
{
    server_apply(&k->m, "apiVersion: networking.istio.io/v1\n"
                        "kind: Gateway\n"
                        "metadata: {name: edge}\n"
                        "spec:\n"
                        "  selector: {istio: edge}\n"
                        "  servers:\n"
                        "  - port: {number: 80, name: http, protocol: HTTP}\n"
                        "    hosts: [shop.test]\n");
}

static bool has_problem(struct mock *k, const char *text)
{
    struct problems p = {0};
    bool found;

    acme_problems(&k->m.parts.api, NULL, &p);
    found = p.problems.count > 0 && text_has(p.problems.items[0], text);
    problems_done(&p);
    return found;
}

/* Give an order that was started the turns to reach the authority. */
static void idle(struct mock *k)
{
    for (int i = 0; i < 50; i++)
        server_pass(&k->m, 5);
}

static void order(struct mock *k)
{
    apply_gateway(k);
    server_apply(&k->m, credential_yaml(k, "a@shop.test"));
    PASS_UNTIL(&k->m, published_chain(k).n || has_problem(k, "Credential"));
}

TEST(the_response_to_a_challenge_is_published_until_the_certificate_is)
{
    struct mock k;

    mock_open(&k);
    order(&k);
    CHECK(k.was_response_published);
    CHECK(k.chain.n && str_eq(published_chain(&k), k.chain));
    CHECK(!published(&k, KIND_VIRTUAL_SERVICE));
    mock_close(&k);
}

TEST(a_certificate_outlasts_a_restart_and_its_credential_until_it_ends)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    order(&k);
    restart(&k);
    idle(&k);
    CHECK(k.chain.n && str_eq(published_chain(&k), k.chain));
    CHECK_INT(k.orders, 1);
    server_change(&k.m)->deleting = true;
    CHECK_INT(server_commit(&k.m, credential_yaml(&k, "a@shop.test")), CHANGE_DONE);
    server_pass(&k.m, QUIET_MS);
    restart(&k);
    CHECK(!published(&k, KIND_CREDENTIAL));
    order(&k);
    idle(&k);
    CHECK(str_eq(published_chain(&k), k.chain) && k.orders == 1);
    server_change(&k.m)->deleting = true;
    CHECK_INT(server_commit(&k.m, credential_yaml(&k, "a@shop.test")), CHANGE_DONE);
    server_pass(&k.m, QUIET_MS);
    server_pass(&k.m, 31 * HOUR_MS);
    CHECK_INT(world_count(&k.m.w, "/acme/certificate/"), 0);
    mock_close(&k);
}

TEST(a_certificate_is_renewed_in_its_last_third_by_the_same_account)
{
    struct str first, account, again, directory;
    struct mock k;
    struct world *w = &k.m.w;

    mock_open(&k);
    k.is_accepted = true;
    order(&k);
    first = k.chain;
    directory = arena_printf(&w->arena, "%s/directory", k.url);
    WORLD_OK(w, acme_account_read(w->store, directory, &w->arena, &account, &w->err));
    server_pass(&k.m, 18 * HOUR_MS);
    idle(&k);
    CHECK_INT(k.orders, 1);
    server_pass(&k.m, 3 * HOUR_MS);
    PASS_UNTIL(&k.m, !str_eq(published_chain(&k), first));
    CHECK(str_eq(published_chain(&k), k.chain));
    WORLD_OK(w, acme_account_read(w->store, directory, &w->arena, &again, &w->err));
    CHECK(account.n && str_eq(account, again));
    mock_close(&k);
}

TEST(retry_after_outlasts_changes_and_restarts)
{
    struct mock k;

    mock_open(&k);
    k.is_limited = true;
    order(&k);
    server_apply(&k.m, credential_yaml(&k, "b@shop.test"));
    server_pass(&k.m, 12 * HOUR_MS);
    idle(&k);
    restart(&k);
    idle(&k);
    CHECK_INT(k.orders, 1);
    CHECK(has_problem(&k, "too many orders"));
    CHECK(has_problem(&k, k.url));
    k.is_limited = false;
    k.is_accepted = true;
    server_pass(&k.m, 13 * HOUR_MS);
    PASS_UNTIL(&k.m, published_chain(&k).n);
    CHECK(!has_problem(&k, "Credential"));
    mock_close(&k);
}

TEST(nothing_is_ordered_for_a_host_that_no_gateway_serves)
{
    struct mock k;

    mock_open(&k);
    server_apply(&k.m, credential_yaml(&k, "a@shop.test"));
    server_pass(&k.m, QUIET_MS);
    CHECK(has_problem(&k, "cannot validate shop.test"));
    CHECK(!published(&k, KIND_CREDENTIAL));
    CHECK_INT(k.orders, 0);
    mock_close(&k);
}

/* The Credential names these hosts, and a Gateway serves every host on a port other than 80. */
static void want(struct mock *k, const char *hosts)
{
    const char *text = credential_yaml(k, "a@shop.test"), *at = strstr(text, "[shop.test]");

    server_apply(&k->m, "apiVersion: networking.istio.io/v1\n"
                        "kind: Gateway\n"
                        "metadata: {name: any}\n"
                        "spec:\n"
                        "  selector: {istio: edge}\n"
                        "  servers:\n"
                        "  - {port: {number: 8080, name: http, protocol: HTTP}, hosts: ['*']}\n");
    server_apply(
        &k->m,
        arena_printf(&k->m.w.arena, "%.*s[%s%s", (int)(at - text), text, hosts, strchr(at, ']')).p);
    server_pass(&k->m, QUIET_MS);
}

static void wait_for_certificate(struct mock *k, unsigned number)
{
    PASS_UNTIL(&k->m, k->issued == number && str_eq(published_chain(k), k->chain));
}

TEST(only_a_new_host_costs_an_order)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    want(&k, "b.test, a.test");
    wait_for_certificate(&k, 1);
    want(&k, "A.test, b.test, a.test");
    want(&k, "a.test");
    idle(&k);
    CHECK_INT(k.orders, 1);
    want(&k, "a.test, c.test");
    wait_for_certificate(&k, 2);
    CHECK(text_has(k.order, "c.test") && !text_has(k.order, "b.test"));
    mock_close(&k);
}

TEST(a_host_that_fails_is_dropped_only_in_the_last_sixth)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    want(&k, "a.test, old.test");
    wait_for_certificate(&k, 1);
    k.rejected = "old.test";
    server_pass(&k.m, 21 * HOUR_MS);
    PASS_UNTIL(&k.m, has_problem(&k, "old.test: forbidden by policy"));
    idle(&k);
    CHECK_INT(k.issued, 1);
    server_pass(&k.m, 5 * HOUR_MS);
    wait_for_certificate(&k, 2);
    CHECK(has_problem(&k, "forbidden by policy") && has_problem(&k, "is only for a.test"));
    CHECK(!has_problem(&k, "no certificate was issued"));
    server_pass(&k.m, HOUR_MS);
    PASS_UNTIL(&k.m, text_has(k.order, "old.test"));
    idle(&k);
    CHECK_INT(k.issued, 2); /* the same hosts are not ordered again */
    k.rejected = NULL;
    server_pass(&k.m, HOUR_MS);
    wait_for_certificate(&k, 3);
    CHECK(!has_problem(&k, "Credential"));
    mock_close(&k);
}

TEST(a_wildcard_without_a_zone_is_reported_and_the_other_hosts_are_ordered)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    want(&k, "'*.shop.test', www.shop.test");
    wait_for_certificate(&k, 1);
    CHECK(text_has(k.order, "www.shop.test") && !text_has(k.order, "*"));
    CHECK(has_problem(&k, "add an [acme_dns] section"));
    mock_close(&k);
}

TEST(an_order_is_polled_after_retry_after_and_outlasts_an_outage)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = k.is_processing = true;
    want(&k, "a.test");
    PASS_UNTIL(&k.m, k.issued == 1);
    idle(&k);
    server_pass(&k.m, HOUR_MS / 2);
    idle(&k);
    CHECK_INT(k.polls, 0);
    k.is_processing = false;
    k.outages = 1;
    server_pass(&k.m, HOUR_MS / 2 + 1000);
    wait_for_certificate(&k, 1);
    CHECK_INT(k.orders, 1);
    mock_close(&k);
}

TEST(renewal_information_moves_the_renewal_and_the_order_names_what_it_replaces)
{
    struct str id;
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    k.window_ms = loop_wall_ms(k.m.state.loop) + 24 * HOUR_MS;
    want(&k, "a.test");
    PASS_UNTIL(&k.m, k.queries == 1);
    id = acme_renewal_id(k.chain, &k.m.w.arena);
    CHECK(id.n > 0 && str_eq(k.asked, id));
    CHECK(!text_has(k.order, "replaces"));
    idle(&k);
    server_pass(&k.m, 22 * HOUR_MS); /* later than without advice */
    PASS_UNTIL(&k.m, k.queries == 2);
    idle(&k);
    CHECK_INT(k.orders, 1);
    k.window_ms = 1000; /* as before a revocation, and for every certificate from now on */
    server_pass(&k.m, HOUR_MS + 1000);
    PASS_UNTIL(&k.m, k.orders == 2);
    CHECK(text_has(k.order, id.p));
    k.refuses_replaces = true;
    wait_for_certificate(&k, 3);
    CHECK(!text_has(k.order, "replaces"));
    PASS_UNTIL(&k.m, str_eq(k.asked, acme_renewal_id(k.chain, &k.m.w.arena)) || k.issued > 3);
    idle(&k);
    CHECK_INT(k.issued, 3);
    mock_close(&k);
}

TEST(a_new_writer_drops_the_open_challenge_and_orders_again)
{
    struct mock k;

    mock_open(&k);
    apply_gateway(&k);
    server_apply(&k.m, credential_yaml(&k, "a@shop.test"));
    PASS_UNTIL(&k.m, world_count(&k.m.w, ACME_CHALLENGES) == 1);
    jobs_set_writer(&k.m.state.jobs, false);
    server_pass(&k.m, QUIET_MS);
    idle(&k);
    CHECK(published(&k, KIND_VIRTUAL_SERVICE) && !k.is_accepted && k.orders == 1);
    jobs_set_writer(&k.m.state.jobs, true);
    PASS_UNTIL(&k.m, published_chain(&k).n);
    CHECK(k.was_response_published && k.orders == 2);
    CHECK_INT(world_count(&k.m.w, ACME_CHALLENGES), 0);
    mock_close(&k);
}

TEST(a_stored_certificate_with_a_damaged_key_is_replaced)
{
    struct acme_row row;
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    order(&k);
    idle(&k);
    WORLD_OK(&k.m.w,
             acme_row_read(k.m.w.store, STR("default/shop"), &k.m.w.arena, &row, &k.m.w.err));
    row.key = STR("damaged");
    WORLD_OK(&k.m.w, acme_row_write(k.m.w.store, STR("default/shop"), &row, &k.m.w.err));
    restart(&k);
    wait_for_certificate(&k, 2);
    CHECK(!str_eq(published_chain(&k), row.chain));
    mock_close(&k);
}

TEST(a_server_that_is_not_the_writer_publishes_the_rows_and_obeys_them_later)
{
    struct acme_row row;
    struct mock k;

    mock_open(&k);
    order(&k);
    WORLD_OK(&k.m.w,
             acme_row_read(k.m.w.store, STR("default/shop"), &k.m.w.arena, &row, &k.m.w.err));
    jobs_set_writer(&k.m.state.jobs, false);
    WORLD_OK(&k.m.w, acme_row_delete(k.m.w.store, STR("default/shop"), &k.m.w.err));
    PASS_UNTIL(&k.m, !published_chain(&k).n);
    row.retry_after_ms = loop_wall_ms(k.m.state.loop) + 25 * HOUR_MS;
    row.limited_by = row.directory;
    row.problem = STR("too many orders");
    WORLD_OK(&k.m.w, acme_row_write(k.m.w.store, STR("default/shop"), &row, &k.m.w.err));
    PASS_UNTIL(&k.m, str_eq(published_chain(&k), row.chain));
    server_pass(&k.m, 24 * HOUR_MS); /* it is due */
    CHECK(!has_problem(&k, "too many orders"));
    jobs_set_writer(&k.m.state.jobs, true);
    idle(&k);
    CHECK(has_problem(&k, "too many orders") && k.orders == 1);
    server_pass(&k.m, 2 * HOUR_MS);
    PASS_UNTIL(&k.m, k.orders == 2);
    mock_close(&k);
}

/* Store a certificate of the mesh's own authority in the Credential, and return it. */
static struct str apply_files(struct mock *k)
{
    struct world *w = &k->m.w;
    const struct str name = STR("shop.test");
    struct ca_leaf leaf = {.uri = STR("spiffe://cluster.local/ns/default/sa/former"),
                           .dns = &name,
                           .dns_count = 1,
                           .lifetime_ms = 900 * HOUR_MS};
    struct key *key = key_new();
    struct json_writer json;
    char pem[KEY_PEM_MAX];
    struct buf chain, text;
    struct str former;

    buf_init(&chain, 1 << 16);
    buf_init(&text, 1 << 16);
    key_public(key, &leaf.key);
    WORLD_OK(w,
             ca_sign(k->m.state.ca, &leaf, loop_wall_ms(k->m.state.loop), &chain, NULL, &w->err));
    json = json_writer(&text);
    json_object(&json, NULL);
    json_str(&json, "certificate", buf_str(&chain));
    json_str(&json, "privateKey", (struct str){pem, key_pem(key, pem)});
    json_end(&json);
    server_apply(&k->m, arena_printf(&w->arena,
                                     "apiVersion: weft/v1\nkind: Credential\n"
                                     "metadata: {name: shop}\nspec: %s\n",
                                     buf_cstr(&text))
                            .p);
    former = arena_str(&w->arena, buf_str(&chain));
    buf_done(&chain);
    buf_done(&text);
    key_free(key);
    return former;
}

/* Return the member "certificate" that the API has for the Credential. */
static const struct node *told_certificate(struct mock *k)
{
    const struct response r = server_get(&k->m, SENDER_ROOT, "/v1/credentials/status");

    return node_get(node_at(node_get(r.body, STR("items")), 0), STR("certificate"));
}

TEST(a_credential_that_changes_to_acme_keeps_its_certificate_until_there_is_a_new_one)
{
    for (int is_writer = 0; is_writer < 2; is_writer++) {
        struct str former;
        struct mock k;

        mock_open(&k);
        k.is_accepted = true;
        k.rejected = "shop.test";
        apply_gateway(&k);
        former = apply_files(&k);
        jobs_set_writer(&k.m.state.jobs, is_writer);
        server_apply(&k.m, credential_yaml(&k, "a@shop.test"));
        WORLD_OK(&k.m.w, publish_now(k.m.state.publish, &k.m.w.err));
        CHECK(str_eq(published_chain(&k), former));
        jobs_set_writer(&k.m.state.jobs, true);
        restart(&k);
        PASS_UNTIL(&k.m, has_problem(&k, "no certificate was issued"));
        CHECK(str_eq(published_chain(&k), former) && !text_has(k.order, "replaces"));
        CHECK_STR(node_text(told_certificate(&k), "state"), "former");
        k.rejected = NULL;
        wait_for_certificate(&k, 1);
        server_apply(&k.m, credential_yaml(&k, "b@shop.test"));
        restart(&k);
        CHECK(str_eq(published_chain(&k), k.chain));
        CHECK_STR(node_text(told_certificate(&k), "state"), "valid");
        mock_close(&k);
    }
}

/* Wait for the failure of this order, and return the pause that follows it. */
static int64_t pause_after(struct mock *k, unsigned number)
{
    int64_t next_ms = 0;

    PASS_UNTIL(&k->m, k->orders >= number && has_problem(k, "the next attempt is at"));
    CHECK(time_parse(node_text(told_certificate(k), "nextOrder"), &next_ms));
    return next_ms - loop_wall_ms(k->m.state.loop);
}

TEST(a_missing_certificate_is_ordered_within_15_minutes_and_within_the_rate_limit)
{
    const int64_t minute_ms = 60000;
    int64_t credit_ms = HOUR_MS; /* an order costs a fifth */
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    k.rejected = "a.test";
    want(&k, "a.test");
    for (unsigned number = 1; number < 10; number++) {
        int64_t pause_ms = pause_after(&k, number) + 1000;

        CHECK_INT(k.orders, number);
        credit_ms -= HOUR_MS / 5;
        CHECK(credit_ms >= 0 && pause_ms <= 15 * minute_ms + 1000);
        credit_ms += pause_ms;
        server_pass(&k.m, pause_ms);
    }
    CHECK(pause_after(&k, 10) > 10 * minute_ms);
    k.rejected = NULL;
    for (int i = 0; i < 2; i++) { /* the second time nothing is due */
        CHECK_INT(server_call(&k.m, SENDER_ROOT, "POST",
                              "/v1/namespaces/default/credentials/shop/order", NULL)
                      .status,
                  200);
        wait_for_certificate(&k, 1);
        idle(&k);
        CHECK_INT(k.orders, 11);
    }
    mock_close(&k);
}

TEST(the_pause_grows_to_a_day_and_outlasts_a_restart)
{
    struct mock k;

    mock_open(&k);
    k.rejected = "a.test";
    want(&k, "a.test");
    CHECK(pause_after(&k, 1) < HOUR_MS);
    server_pass(&k.m, 24 * HOUR_MS);
    CHECK(pause_after(&k, 2) > 2 * HOUR_MS);
    restart(&k);
    CHECK(pause_after(&k, 3) > 2 * HOUR_MS);
    server_pass(&k.m, 300 * HOUR_MS);
    CHECK_INT((pause_after(&k, 4) + HOUR_MS / 2) / HOUR_MS, 24);
    want(&k, "other.a.test");
    CHECK(pause_after(&k, 5) < HOUR_MS);
    mock_close(&k);
}

TEST(a_paused_host_does_not_keep_the_others_from_a_certificate)
{
    struct mock k;

    mock_open(&k);
    k.is_accepted = true;
    k.rejected = "www.a.test";
    k.pause =
        "{\"type\":\"urn:ietf:params:acme:error:rateLimited\",\"detail\":\"paused: www.a.test.\"}";
    want(&k, "a.test, www.a.test");
    wait_for_certificate(&k, 1);
    k.pause = "{}"; /* a renewal does not depend on the text */
    server_pass(&k.m, 21 * HOUR_MS);
    wait_for_certificate(&k, 2);
    CHECK(has_problem(&k, "is only for a.test"));
    mock_close(&k);
}

TEST(an_attempt_that_began_before_the_request_for_an_order_is_followed_by_another)
{
    const struct object_meta shop = {
        .kind = kind_get(KIND_CREDENTIAL), .ns = STR("default"), .name = STR("shop")};
    const struct object *credential;
    struct mock k;

    mock_open(&k);
    k.rejected = "a.test";
    want(&k, "a.test");
    loop_advance(k.m.state.loop, pause_after(&k, 1) + 1000);
    credential = validate_index_find(publish_index(k.m.state.publish), &shop);
    RUN_UNTIL(&k.m, acme_status(acme_of_server(&k.m.state), credential).is_ordering);
    acme_order_now(acme_of_server(&k.m.state), credential);
    RUN_UNTIL(&k.m, k.orders == 3); /* while the clock stands still */
    mock_close(&k);
}
