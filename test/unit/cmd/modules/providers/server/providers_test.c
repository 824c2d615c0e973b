/* Joining and logging in by an IdentityProvider, through the server's dispatcher. The issuer runs
 * in the test's process. Each refused token differs from an accepted one in one respect. */
#include "cmd/modules/providers/server/providers.h"

#include <netinet/in.h>

#include "cmd/modules/providers/server/review.h"
#include "cmd/server/hosts/host_group.h"
#include "mesh/os/problems.h"
#include "store/records/operator_rows.h"
#include "test/unit/fixtures/audit_rows.h"

#define HOUR_MS 3600000ll
#define WEB     "{when: [{claim: [sub], values: [web]}], machineClaim: [vm, id], services: [shop/web]"
#define HOSTS   "hosts: [" WEB "}]"
#define PEOPLE                                                                                     \
    "operators: [{when: [{claim: [groups], values: [interns]}], role: view},"                      \
    " {when: [{claim: [sub], values: ['staff-*']}], nameClaim: [email], role: admin}]"
#define ANN "\"sub\":\"staff-1\",\"email\":\"Ann@example.com\",\"groups\":[\"sre\"]"

struct site {
    struct server_world m;
    struct key *key;
    const char *kid, *issuer;
    const char *named;    /* the issuer that the discovery document names */
    const char *userinfo; /* NULL: it fails */
    bool is_down;
    unsigned key_fetches, serial;
    struct serve *server;
};

static const char *text(struct site *s, const char *fmt, ...) PRINTF_LIKE(2, 3);
static const char *text(struct site *s, const char *fmt, ...)
{
    char line[4096];
    va_list ap;

    va_start(ap, fmt);
    CHECK(vsnprintf(line, sizeof(line), fmt, ap) < (int)sizeof(line));
    va_end(ap);
    return arena_str(&s->m.w.arena, str_from(line)).p;
}

static const char *encode(struct site *s, const void *bytes, size_t count)
{
    const char *copy;
    struct buf b;

    buf_init(&b, 1 << 16);
    base64url_encode(&b, bytes, count);
    copy = arena_str(&s->m.w.arena, buf_str(&b)).p;
    buf_done(&b);
    return copy;
}

static const char *jwks(struct site *s)
{
    struct key_pub pub;
    const uint8_t *point = pub.der + KEY_PUB_BYTES - 64;

    key_public(s->key, &pub);
    return text(
        s,
        "{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"kid\":\"%s\",\"x\":\"%s\",\"y\":\"%s\"},"
        "{\"kty\":\"oct\",\"kid\":\"shared\",\"k\":\"%s\"}]}",
        s->kid, encode(s, point, 32), encode(s, point + 32, 32), encode(s, point, 32));
}

static void answer(struct serve_request *r)
{
    struct site *s = r->owner;
    const char *body = s->userinfo;

    if (str_eq(r->path, STR("/keys"))) {
        s->key_fetches++;
        body = jwks(s);
    } else if (!str_eq(r->path, STR("/me"))) {
        body =
            text(s, "{\"issuer\":\"%s\",\"jwks_uri\":\"%s/keys\",\"userinfo_endpoint\":\"%s/me\"}",
                 s->named, s->issuer, s->issuer);
    }
    serve_answer(r, s->is_down || !body ? 500 : 200, "application/json", str_from(body));
}

static const char *document(struct site *s, const char *rest)
{
    return text(s,
                "{apiVersion: weft/v1, kind: IdentityProvider, metadata: {name: corp, namespace: "
                "istio-system}, spec: {issuer: '%s', audience: prod, %s}}",
                s->issuer, rest);
}

static void apply(struct site *s, const char *rest)
{
    server_apply(&s->m, document(s, rest));
    server_pass(&s->m, 0);
}

static void site_open(struct site *s, const char *rest)
{
    const struct serve_options o = {.handle = answer, .owner = s, .connections_max = 10};
    struct sockaddr_in bound = {0};
    socklen_t size = sizeof(bound);
    struct addr at;
    int fd;

    *s = (struct site){.key = key_new(), .kid = "one"};
    server_open(&s->m);
    CHECK(addr_parse_ip(STR("127.0.0.1"), &at));
    WORLD_OK(&s->m.w, (fd = serve_listen_tcp(&at, &s->m.w.err)) < 0);
    CHECK_INT(getsockname(fd, (struct sockaddr *)&bound, &size), 0);
    WORLD_OK(&s->m.w, !(s->server = serve_new(s->m.state.loop, fd, &o, &s->m.w.err)));
    s->named = s->issuer = text(s, "http://127.0.0.1:%u", ntohs(bound.sin_port));
    if (rest)
        apply(s, rest);
}

static void site_close(struct site *s)
{
    serve_free(s->server);
    key_free(s->key);
    server_close(&s->m);
}

/* ---- tokens ---- */

/* Members that are not given are right. */
struct shape {
    const char *alg, *kid, *iss, *aud, *exp;
    const struct key *key;
    const char *claims;
};

static long long in_seconds(const struct site *s, int seconds)
{
    return loop_wall_ms(s->m.state.loop) / 1000 + seconds;
}

static const char *token(struct site *s, struct shape x)
{
    const char *head =
        text(s, "{\"alg\":\"%s\",\"kid\":\"%s\"}", x.alg ? x.alg : "ES256", x.kid ? x.kid : s->kid);
    const char *body =
        text(s, "{\"iss\":\"%s\",\"aud\":%s,%s\"jti\":%u,%s}", x.iss ? x.iss : s->issuer,
             x.aud ? x.aud : "\"prod\"",
             x.exp ? x.exp : text(s, "\"exp\":%lld,", in_seconds(s, 300)), s->serial++, x.claims);
    const char *both =
        text(s, "%s.%s", encode(s, head, strlen(head)), encode(s, body, strlen(body)));
    uint8_t signature[KEY_SIGNATURE_BYTES];
    struct key_pub pub;

    if (x.alg && x.alg[0] == 'H') {
        key_public(s->key, &pub);
        hash_hmac((struct str){(const char *)pub.der + KEY_PUB_BYTES - 64, 32}, str_from(both),
                  signature);
        return text(s, "%s.%s", both, encode(s, signature, HASH_BYTES));
    }
    WORLD_OK(&s->m.w, key_sign(x.key ? x.key : s->key, str_from(both), signature, &s->m.w.err));
    return text(s, "%s.%s", both, encode(s, signature, sizeof(signature)));
}

static const char *machine(struct site *s, const char *id)
{
    return token(s,
                 (struct shape){.claims = text(s, "\"sub\":\"web\",\"vm\":{\"id\":\"%s\"}", id)});
}

static const char *person(struct site *s, const char *claims)
{
    return token(s, (struct shape){.claims = claims});
}

static struct response check(struct site *s, const char *jwt)
{
    return server_call(&s->m, SENDER_ROOT, "POST", "/v1/providers/corp/check",
                       text(s, "{\"idToken\":\"%s\"}", jwt));
}

static void await_keys(struct site *s)
{
    const char *jwt = machine(s, "any");

    RUN_UNTIL(&s->m, node_is_true(check(s, jwt).body, "valid"));
}

static void site_ready(struct site *s, const char *rest)
{
    site_open(s, rest);
    await_keys(s);
}

static struct response join_with(struct site *s, const char *jwt, struct str csr, bool has_name)
{
    struct buf body;
    struct json_writer w = server_body(&body);

    json_cstr(&w, "provider", "corp");
    json_cstr(&w, "idToken", jwt);
    json_cstr(&w, "name", "web.example.com");
    json_bool(&w, "nameIsDefault", !has_name);
    json_str(&w, "csr", csr);
    json_int(&w, "time", loop_wall_ms(s->m.state.loop));
    return server_post(&s->m, SENDER_STRANGER, "/v1/join", &w);
}

static struct response join(struct site *s, const char *jwt)
{
    return join_with(s, jwt, server_csr(&s->m), false);
}

static struct response log_in(struct site *s, const char *jwt, const char *access)
{
    return server_call(
        &s->m, SENDER_STRANGER, "POST", "/v1/login",
        text(s, "{\"provider\":\"corp\",\"idToken\":\"%s\",\"accessToken\":\"%s\"}", jwt, access));
}

static struct sender holder(struct response r)
{
    CHECK_INT(r.status, 201);
    return (struct sender){.peer = "192.0.2.7", .token = node_text(r.body, "token")};
}

static int64_t whoami(struct site *s, struct sender who)
{
    return server_get(&s->m, who, "/v1/whoami").status;
}

static int64_t call(struct site *s, const char *method, const char *path)
{
    return server_call(&s->m, SENDER_ROOT, method, path, NULL).status;
}

static bool has_problem(const char *code)
{
    struct problems all = {0};
    bool has = false;

    problems_add_raised(&all);
    for (size_t i = 0; i < all.problems.count; i++)
        has |= str_eq(all.problems.codes[i], str_from(code));
    problems_done(&all);
    return has;
}

static size_t count_rows(struct site *s, const char *prefix)
{
    struct store_kv *rows;
    size_t count;

    WORLD_OK(&s->m.w, store_list(s->m.w.store, &(struct store_range){.prefix = str_from(prefix)},
                                 &s->m.w.arena, &rows, &count, NULL, &s->m.w.err));
    return count;
}

/* ---- the token ---- */

TEST(a_token_that_is_wrong_in_one_respect_admits_nobody)
{
    static const char claims[] =
        "\"sub\":\"web\",\"vm\":{\"id\":1},\"groups\":[\"interns\"],\"email\":\"a@example.com\"";
    struct key *other = key_new();
    struct site s;

    site_ready(&s, "login: {}, " HOSTS ", " PEOPLE);
    const struct {
        struct shape shape;
        const char *said;
    } wrong[] = {
        {{.iss = text(&s, "%s/", s.issuer)}, "not accepted"},
        {{.aud = "\"test\""}, "not accepted"},
        {{.aud = "[\"prod-2\",\"pro\"]"}, "not accepted"},
        {{.aud = "{\"a\":\"prod\"}"}, "not accepted"},
        {{.aud = "\"prod\",\"azp\":\"other\""}, "not accepted"},
        {{.key = other}, "not accepted"},
        {{.alg = "none"}, "not accepted"},
        {{.alg = "HS256", .kid = "shared"}, "not accepted"},
        {{.exp = ""}, "no time of expiry"},
        {{.exp = "\"exp\":\"4102444800\","}, "no time of expiry"},
        {{.exp = text(&s, "\"exp\":%lld,", in_seconds(&s, -1))}, "the server's clock says"},
        {{.exp = text(&s, "\"exp\":1e300,\"nbf\":%lld,", in_seconds(&s, 900))}, "not valid before"},
        {{.exp = "\"exp\":1e300,\"nbf\":\"0\","}, "not a time"},
    };
    for (size_t i = 0; i < COUNT(wrong); i++) {
        struct shape x = wrong[i].shape;
        struct response r[2];

        x.claims = claims;
        RUN_UNTIL(&s.m, (r[0] = join(&s, token(&s, x))).status != 503 || !x.key);
        RUN_UNTIL(&s.m, (r[1] = log_in(&s, token(&s, x), "")).status != 503 || !x.key);
        for (size_t k = 0; k < COUNT(r); k++) {
            if (r[k].status == 401 && text_has(r[k].text, wrong[i].said))
                continue;
            print_error("flaw %zu: %lld %.*s\n", i, (long long)r[k].status, STR_ARG(r[k].text));
            fail();
        }
    }
    CHECK_INT(registry_host_count(s.m.state.registry) + count_rows(&s, "/operator/"), 0);
    const struct shape right = {
        .aud = "[\"other\",\"prod\"],\"azp\":\"prod\"",
        .exp = text(&s, "\"exp\":%lld,\"nbf\":%lld,", in_seconds(&s, 300), in_seconds(&s, 50)),
        .claims = claims};
    CHECK_INT(join(&s, token(&s, right)).status, 200);
    s.m.state.holds_rules = true; /* the document may be outdated */
    CHECK_INT(log_in(&s, token(&s, right), "").status, 503);
    CHECK_INT(join(&s, token(&s, right)).status, 503);
    s.m.state.holds_rules = false;
    CHECK_INT(log_in(&s, token(&s, right), "").status, 201);
    key_free(other);
    site_close(&s);
}

TEST(refusals_are_limited_for_each_address)
{
    struct site s;

    site_ready(&s, HOSTS ", " PEOPLE);
    for (int i = 0; i < 60; i++)
        CHECK_INT(log_in(&s, "a.b.c", "").status, 401);
    CHECK_INT(log_in(&s, person(&s, ANN), "").status, 429);
    server_pass(&s.m, 120000);
    CHECK_INT(log_in(&s, person(&s, ANN), "").status, 201);
    site_close(&s);
}

/* ---- keys ---- */

TEST(a_new_key_is_fetched_once_in_ten_seconds_at_most)
{
    struct response r;
    struct site s;

    site_ready(&s, HOSTS);
    key_free(s.key);
    s.key = key_new();
    s.kid = "two";
    for (int i = 0; i < 5; i++) {
        r = join(&s, token(&s, (struct shape){.kid = "three", .claims = "\"sub\":\"web\""}));
        CHECK(r.status == 503 && text_has(r.head, "retry-after: "));
        /* A fetch that is under way would keep the next token from causing one. */
        server_pass(&s.m, 1);
        RUN_UNTIL(&s.m, !providers_refresh(&s.m.state, STR("corp")));
    }
    CHECK(s.key_fetches <= 2);
    server_pass(&s.m, 10000);
    await_keys(&s);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    site_close(&s);
}

TEST(a_key_that_was_replaced_under_its_id_is_noticed)
{
    struct site s;

    site_ready(&s, HOSTS);
    for (int is_checked = 0; is_checked <= 1; is_checked++) {
        const char *former = machine(&s, "a");
        int64_t status;

        key_free(s.key);
        s.key = key_new();
        server_pass(&s.m, 10000);
        if (is_checked) {
            RUN_UNTIL(&s.m, !node_is_true(check(&s, former).body, "awaitsKeys"));
            CHECK(join(&s, former).status != 200);
        } else {
            RUN_UNTIL(&s.m, (status = join(&s, machine(&s, "b")).status) != 503);
            CHECK_INT(status, 200);
        }
    }
    site_close(&s);
}

TEST(saved_keys_serve_for_a_day_while_the_issuer_is_down)
{
    struct site s;

    site_ready(&s, HOSTS);
    RUN_UNTIL(&s.m, count_rows(&s, "/provider-keys/") == 1);
    s.is_down = true;
    jobs_set_writer(&s.m.state.jobs, false);
    jobs_set_writer(&s.m.state.jobs, true);
    server_pass(&s.m, 23 * HOUR_MS);
    RUN_UNTIL(&s.m, has_problem("provider-keys"));
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    server_pass(&s.m, HOUR_MS);
    CHECK_INT(join(&s, machine(&s, "b")).status, 503);
    apply(&s, "jwksUri: 'http://127.0.0.1:1/', " HOSTS);
    CHECK_INT(call(&s, "DELETE", "/v1/namespaces/istio-system/identityproviders/corp"), 200);
    RUN_UNTIL(&s.m, count_rows(&s, "/provider-keys/") == 0);
    CHECK(!has_problem("provider-keys"));
    site_close(&s);
}

TEST(keys_of_another_source_are_not_used)
{
    struct site s;

    site_ready(&s, HOSTS);
    RUN_UNTIL(&s.m, count_rows(&s, "/provider-keys/") == 1);
    s.is_down = true;
    apply(&s, text(&s, "jwksUri: '%s/keys', " HOSTS, s.issuer));
    CHECK_INT(join(&s, machine(&s, "a")).status, 503);
    site_close(&s);
}

TEST(a_discovery_document_must_name_the_same_issuer)
{
    struct site s;

    site_open(&s, NULL);
    s.named = text(&s, "%s/", s.issuer);
    apply(&s, HOSTS);
    RUN_UNTIL(&s.m, has_problem("provider-keys") || s.key_fetches > 0);
    CHECK_INT(s.key_fetches, 0);
    CHECK_INT(join(&s, machine(&s, "a")).status, 503);
    site_close(&s);
}

/* ---- machines ---- */

TEST(a_machine_gets_what_the_first_rule_gives_whose_conditions_all_hold)
{
    static const char *const unfit[] = {
        "\"sub\":\"db-1\",\"project\":7,\"vm\":\"a\"",
        "\"sub\":\"xdb-1\",\"project\":42,\"vm\":\"a\"",
        "\"sub\":\"db-1\",\"project\":421,\"vm\":\"a\"",
        "\"sub\":\"db-1\",\"vm\":\"a\"",
        "\"sub\":\"db-1\",\"project\":42",
        "\"sub\":\"db-1\",\"project\":42,\"vm\":\" \"",
        "\"sub\":\"far\",\"vm\":\"a\"",
    };
    const struct registry_host *h;
    struct response r;
    struct site s;

    site_ready(&s, "hosts: [{when: [{claim: [sub], values: ['db-*']}, {claim: [project], values: "
                   "['42']}], machineClaim: [vm], services: [shop/db], labels: {tier: data}, "
                   "removeAfter: 1h}, {when: [{claim: [sub], values: [far]}], machineClaim: [vm], "
                   "services: [far], from: [10.0.0.0/8]}, {when: [{claim: [sub], values: [db-2]}], "
                   "machineClaim: [vm], services: [late], approval: true}]");
    for (size_t i = 0; i < COUNT(unfit); i++) {
        r = join(&s, person(&s, unfit[i]));
        CHECK(r.status == 403 && text_has(r.text, "the token is not accepted"));
    }
    r = join(&s, person(&s, "\"sub\":\"db-2\",\"project\":[1,42],\"vm\":\"a\""));
    CHECK_INT(r.status, 200);
    h = registry_host(s.m.state.registry, node_text(r.body, "hostId"));
    CHECK(!h->unrestricted && h->grant_count == 1 && h->remove_after_ms == HOUR_MS);
    CHECK_STR(h->grants[0].service, "db");
    CHECK_STR(h->admitted_by, "provider corp, rule 1, subject db-2, machine a");
    CHECK_INT(count_rows(&s, "/labels-reserved/tier=data"), 1);
    CHECK_INT(join(&s, person(&s, "\"sub\":\"db-2\",\"vm\":\"b\"")).status, 202);
    site_close(&s);
}

TEST(a_machine_joins_once_until_its_host_is_removed)
{
    struct response first;
    struct site s;
    struct str csr;

    site_ready(&s, HOSTS);
    csr = server_csr(&s.m);
    first = join_with(&s, machine(&s, "a"), csr, false);
    CHECK_INT(first.status, 200);
    CHECK(str_eq(node_text(join_with(&s, machine(&s, "a"), csr, false).body, "hostId"),
                 node_text(first.body, "hostId")));
    CHECK_INT(join(&s, machine(&s, "a")).status, 409);
    CHECK(has_problem("machine-joined-twice"));
    CHECK_INT(call(&s, "POST", "/v1/hosts/web.example.com/eject"), 200);
    CHECK_INT(join(&s, machine(&s, "a")).status, 403);
    CHECK_STR(node_text(join(&s, machine(&s, "b")).body, "name"), "web-2.example.com");
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web.example.com"), 200);
    CHECK_INT(count_rows(&s, "/machine/"), 1);
    CHECK_STR(node_text(join(&s, machine(&s, "a")).body, "name"), "web.example.com");
    site_close(&s);
}

TEST(a_machine_that_has_left_is_remembered_for_its_token_and_its_ejection)
{
    struct site s;
    struct str csr;

    site_ready(&s, HOSTS);
    const char *jwt = machine(&s, "a");
    csr = server_csr(&s.m);
    for (int i = 0; i < 2; i++) {
        CHECK_INT(join_with(&s, jwt, csr, false).status, 200);
        CHECK_INT(call(&s, "DELETE", "/v1/hosts/web.example.com"), 200);
        CHECK_INT(join(&s, jwt).status, 403);
        server_pass(&s.m, 1); /* the name stands for the host that left last */
    }
    WORLD_OK(&s.m.w, ledger_machine_sweep(s.m.w.store, INT64_MAX, &s.m.w.err));
    CHECK_INT(call(&s, "POST", "/v1/hosts/web.example.com/eject"), 200);
    CHECK_INT(join(&s, machine(&s, "a")).status, 403);
    site_close(&s);
}

TEST(a_machine_is_forgotten_with_its_revocations)
{
    struct ledger_ejection *list;
    struct site s;
    size_t count;

    site_ready(&s, HOSTS);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    CHECK_INT(join(&s, machine(&s, "b")).status, 200);
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web.example.com"), 200);
    WORLD_OK(&s.m.w, ledger_ejection_list(s.m.w.store, &s.m.w.arena, &list, &count, &s.m.w.err));
    for (size_t i = 0; i < count; i++)
        WORLD_OK(&s.m.w, ledger_revocation_delete(s.m.w.store, &list[i].host, 1, &s.m.w.err));
    WORLD_OK(&s.m.w, ledger_machine_sweep(s.m.w.store, 0, &s.m.w.err));
    CHECK_INT(count_rows(&s, "/machine/"), 2);
    WORLD_OK(&s.m.w, ledger_machine_sweep(s.m.w.store, INT64_MAX, &s.m.w.err));
    CHECK_INT(count_rows(&s, "/machine/"), 1);
    site_close(&s);
}

TEST(machines_that_were_removed_leave_no_rows_once_their_certificates_have_expired)
{
    const int64_t day_ms = 24 * 3600 * 1000;
    const char *certificates;
    struct str id;
    struct site s;

    site_ready(&s, HOSTS);
    id = node_text(join(&s, machine(&s, "a")).body, "hostId");
    certificates = arena_printf(&s.m.w.arena, "/certs/%.*s", STR_ARG(id)).p;
    CHECK_INT(count_rows(&s, certificates), 1);
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web.example.com"), 200);
    for (int day = 1; day <= 11; day++) {
        server_pass(&s.m, day_ms);
        s.m.alice.now_ms = loop_wall_ms(s.m.state.loop);
        server_add_host(&s.m, arena_printf(&s.m.w.arena, "h%d", day).p, "db");
        server_pass(&s.m, 0);
        WORLD_OK(&s.m.w, ledger_machine_sweep(s.m.w.store, s.m.alice.now_ms, &s.m.w.err));
        if (day <= 3 || day >= 5) {
            CHECK_INT(count_rows(&s, LEDGER_EJECTIONS), day <= 3);
            CHECK_INT(count_rows(&s, "/machine/"), day <= 3);
        }
    }
    WORLD_OK(&s.m.w,
             ledger_certificate_sweep(s.m.w.store, s.m.alice.now_ms, 7 * day_ms, NULL, &s.m.w.err));
    CHECK_INT(count_rows(&s, certificates), 0);
    site_close(&s);
}

TEST(a_name_that_was_chosen_is_not_numbered)
{
    struct site s;

    site_ready(&s, HOSTS);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    CHECK_INT(join_with(&s, machine(&s, "b"), server_csr(&s.m), true).status, 409);
    CHECK_STR(node_text(join(&s, machine(&s, "b")).body, "name"), "web-2.example.com");
    CHECK_STR(node_text(join(&s, machine(&s, "c")).body, "name"), "web-3.example.com");
    site_close(&s);
}

TEST(a_rule_admits_no_more_than_its_limit)
{
    struct site s;

    site_ready(&s, "hosts: [{when: [{claim: [sub], values: [web]}], services: [web], from: "
                   "[192.0.2.0/24], maxHosts: 2}]");
    const char *jwt = person(&s, "\"sub\":\"web\"");
    CHECK_INT(join(&s, jwt).status, 200);
    CHECK_INT(join(&s, jwt).status, 200);
    CHECK_INT(join(&s, jwt).status, 413);
    CHECK(has_problem("provider-full"));
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web-2.example.com"), 200);
    CHECK_INT(join(&s, jwt).status, 200);
    site_close(&s);
}

#define GROUP(max)                                                                                 \
    "hosts: [{when: [{claim: [sub], values: [web]}], services: [web], from: [192.0.2.0/24], "      \
    "maxHosts: " max "}]"

#define LIMITED(subjects, services)                                                                \
    "{when: [{claim: [sub], values: [" subjects "]}], services: [" services "], "                  \
    "from: [192.0.2.0/24], maxHosts: 1}"

TEST(the_hosts_of_a_rule_still_count_after_a_change_of_its_services_or_conditions)
{
    struct site s;

    site_ready(&s, "hosts: [" LIMITED("web", "web") "]");
    CHECK_INT(join(&s, person(&s, "\"sub\":\"web\"")).status, 200);
    apply(&s, "hosts: [" LIMITED("web, www", "web") "]");
    CHECK_INT(join(&s, person(&s, "\"sub\":\"web\"")).status, 413);
    apply(&s, "hosts: [" LIMITED("db", "db") ", " LIMITED("web", "web, cache") "]");
    CHECK_INT(join(&s, person(&s, "\"sub\":\"web\"")).status, 413);
    CHECK_INT(join(&s, person(&s, "\"sub\":\"db\"")).status, 200);
    site_close(&s);
}

/* Join a host whose agent is connected. Returns its ID. */
static struct str join_running(struct site *s)
{
    const struct response r = join(s, machine(s, "any"));
    struct addr from;

    CHECK(r.status == 200 && addr_parse_ip(STR("192.0.2.1"), &from));
    presence_connected(s->m.state.presences, node_text(r.body, "hostId"), &from, STR_NONE, false);
    server_pass(&s->m, 1000);
    return node_text(r.body, "hostId");
}

static void stop_agent(struct site *s, struct str id)
{
    presence_left(s->m.state.presences, id, DEPARTURE_STOP);
    presence_lost(s->m.state.presences, id);
    server_pass(&s->m, 1000);
}

TEST(hosts_that_are_gone_make_room_and_no_others)
{
    struct str first, second, third;
    struct site s;

    site_ready(&s, GROUP("2"));
    first = join_running(&s);
    second = join_running(&s);
    server_pass(&s.m, HOUR_MS);
    presence_left(s.m.state.presences, second, DEPARTURE_STOP); /* it still drains */
    server_pass(&s.m, 1000);
    CHECK_INT(join(&s, machine(&s, "any")).status, 413);
    stop_agent(&s, second);
    stop_agent(&s, first);
    CHECK_INT(join_with(&s, machine(&s, "any"), server_csr(&s.m), true).status, 409);
    CHECK_INT(registry_host_count(s.m.state.registry), 2);
    third = join_running(&s);
    CHECK(registry_host(s.m.state.registry, first) && !registry_host(s.m.state.registry, second));
    apply(&s, GROUP("1"));
    CHECK_INT(join(&s, machine(&s, "any")).status, 413);
    CHECK_INT(registry_host_count(s.m.state.registry), 2);
    presence_lost(s.m.state.presences, third);
    server_pass(&s.m, 0);
    server_pass(&s.m, HOST_GROUP_LOST_MS - 5000);
    CHECK_INT(join(&s, machine(&s, "any")).status, 413);
    server_pass(&s.m, 5000);
    CHECK_INT(join(&s, machine(&s, "any")).status, 200);
    CHECK_INT(registry_host_count(s.m.state.registry), 1);
    site_close(&s);
}

static struct str eject(struct site *s, const char *name)
{
    const struct response r =
        server_call(&s->m, SENDER_ROOT, "POST", text(s, "/v1/hosts/%s/eject", name), NULL);

    CHECK_INT(r.status, 200);
    return node_text(r.body, "warning");
}

TEST(an_ejection_says_how_the_machine_could_come_back)
{
    struct token twice;
    struct site s;

    site_ready(&s, HOSTS);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    CHECK_STR(eject(&s, "web.example.com"), "");
    apply(&s, GROUP("5"));
    for (int i = 0; i < 3; i++)
        CHECK_INT(join(&s, machine(&s, "any")).status, 200);
    CHECK(text_has(eject(&s, "web-2.example.com"), "provider corp has no machineClaim"));
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web-3.example.com"), 200);
    CHECK(text_has(eject(&s, "web-3.example.com"), "provider corp has no machineClaim"));
    CHECK(text_has(server_call(&s.m, SENDER_ROOT, "DELETE",
                               "/v1/namespaces/istio-system/identityproviders/corp", NULL)
                       .text,
                   "stay members: 1"));
    twice = server_token(&s.m, (struct enrol_token){.uses = 2});
    for (int i = 0; i < 2; i++) {
        CHECK_INT(server_join(&s.m, &twice, "db", server_csr(&s.m), 0).status, 200);
        CHECK(text_has(eject(&s, "db"), "weft token revoke") == (i == 0));
    }
    site_close(&s);
}

TEST(an_ejected_machine_is_let_in_by_its_id_when_its_name_is_reused)
{
    struct response r;
    const char *path;
    struct site s;
    struct str id;
    int64_t head;

    site_ready(&s, HOSTS);
    id = node_text(join(&s, machine(&s, "a")).body, "hostId");
    path = text(&s, "/v1/hosts/%.*s", STR_ARG(id));
    head = audit_head(&s.m);
    CHECK_STR(eject(&s, "web.example.com"), "");
    CHECK_STR(audit_next(&s.m, &head).object, text(&s, "host web.example.com (%.*s)", STR_ARG(id)));
    r = join_with(&s, machine(&s, "b"), server_csr(&s.m), true);
    CHECK_INT(r.status, 200);
    CHECK_INT(call(&s, "DELETE", "/v1/hosts/web.example.com"), 200);
    CHECK_INT(call(&s, "DELETE", text(&s, "/v1/hosts/%.*s", STR_ARG(node_text(r.body, "hostId")))),
              404);
    r = join(&s, machine(&s, "a"));
    CHECK(r.status == 403 && text_has(r.text, text(&s, "weft host remove %.*s", STR_ARG(id))));
    CHECK_INT(call(&s, "DELETE", path), 200);
    CHECK_INT(call(&s, "DELETE", path), 404);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    site_close(&s);
}

TEST(a_restored_database_still_knows_the_machines)
{
    struct ledger_carried carried;
    struct world backup = world_open();
    struct site s;

    site_ready(&s, HOSTS);
    CHECK_INT(join(&s, machine(&s, "a")).status, 200);
    CHECK_INT(join(&s, machine(&s, "b")).status, 200);
    CHECK_INT(call(&s, "POST", "/v1/hosts/web.example.com/eject"), 200);
    WORLD_OK(&backup,
             ledger_carry_over(backup.store, s.m.w.store, &s.m.alice, &carried, &backup.err));
    for (const char *id = "ab"; *id; id++) {
        const struct ledger_admission admission = {.provider = STR("corp"), .machine = {id, 1}};

        CHECK_INT(ledger_check_machine(backup.store, &(struct ledger_join){.admission = &admission},
                                       &backup.arena, &backup.err),
                  -1);
        CHECK_INT(backup.err.code, *id == 'a' ? ERR_DENIED : ERR_CONFLICT);
    }
    world_close(&backup);
    site_close(&s);
}

/* ---- logins ---- */

TEST(a_login_gives_one_credential_for_one_token)
{
    struct response r;
    struct sender ann;
    struct site s;

    site_ready(&s, PEOPLE);
    const char *jwt = person(&s, ANN);
    CHECK(node_is_true(check(&s, jwt).body, "login.allowed"));
    r = log_in(&s, jwt, "");
    ann = holder(r);
    CHECK_STR(node_text(r.body, "name"), "corp/ann@example.com");
    CHECK_STR(node_text(r.body, "role"), "admin");
    CHECK_INT(server_call(&s.m, ann, "DELETE", "/v1/login", NULL).status, 200);
    CHECK(text_has(server_get(&s.m, ann, "/v1/whoami").text, "run weft login"));
    CHECK_INT(log_in(&s, jwt, "").status, 401);
    ann = holder(log_in(&s, person(&s, ANN), ""));
    server_pass(&s.m, HOUR_MS - 600000);
    CHECK_INT(whoami(&s, ann), 200);
    server_pass(&s.m, 600000);
    CHECK_INT(whoami(&s, ann), 401);
    CHECK_INT(
        server_call(&s.m, server_operator(&s.m, "ci", "view", NULL), "DELETE", "/v1/login", NULL)
            .status,
        409);
    site_close(&s);
}

TEST(a_token_stays_spent_until_it_expires)
{
    struct site s;

    site_ready(&s, PEOPLE);
    const char *jwt = token(&s, (struct shape){.exp = "\"exp\":1e300,",
                                               .claims = "\"sub\":\"a\",\"groups\":[\"interns\"]"});
    CHECK_INT(log_in(&s, jwt, "").status, 201);
    CHECK_INT(log_in(&s, person(&s, "\"sub\":\"a\",\"groups\":\"interns\""), "").status, 201);
    WORLD_OK(&s.m.w, operator_rows_sweep(s.m.w.store, loop_wall_ms(s.m.state.loop) + 3 * HOUR_MS,
                                         168 * HOUR_MS, &s.m.w.err));
    CHECK_INT(count_rows(&s, "/operator/"), 1);
    CHECK_INT(log_in(&s, jwt, "").status, 401);
    site_close(&s);
}

TEST(a_login_is_not_judged_on_half_the_claims)
{
    static const char bare[] = "\"sub\":\"staff-1\",\"email\":\"a@example.com\"";
    struct response r;
    struct site s;

    site_ready(&s, "login: {}, operators: [{when: [{claim: [groups], values: [interns]}], role: "
                   "admin}, {when: [{claim: [sub], values: ['staff-*']}], nameClaim: [email], "
                   "role: view}]");
    CHECK_STR(node_text(log_in(&s, person(&s, bare), "").body, "role"), "view");
    CHECK_INT(log_in(&s, person(&s, "\"sub\":\"guest\""), "").status, 401);
    CHECK_INT(log_in(&s, person(&s, bare), "x").status, 502);
    s.userinfo = "{\"sub\":\"staff-2\",\"groups\":[]}";
    CHECK_INT(log_in(&s, person(&s, bare), "x").status, 401);
    s.userinfo = "{\"sub\":\"staff-1\",\"groups\":[\"interns\"]}";
    CHECK_STR(node_text(log_in(&s, person(&s, bare), "x").body, "role"), "admin");
    s.userinfo = "{\"sub\":\"staff-1\",\"email\":\"other@example.com\"}";
    CHECK_STR(node_text(log_in(&s, person(&s, bare), "x").body, "name"), "corp/a@example.com");
    r = log_in(&s, person(&s, text(&s, "%s,\"_claim_names\":{\"groups\":\"a\"}", bare)), "x");
    CHECK(r.status == 403 && text_has(r.text, "assigned to this application"));
    CHECK_INT(log_in(&s, person(&s, ANN ",\"email_verified\":false"), "").status, 403);
    s.userinfo = "{\"sub\":\"staff-1\",\"email\":\"a@example.com\",\"email_verified\":false}";
    r = log_in(&s, person(&s, "\"sub\":\"staff-1\",\"groups\":[],\"email_verified\":true"), "x");
    CHECK_INT(r.status, 403);
    r = log_in(&s, person(&s, "\"sub\":\"guest\",\"groups\":[\"sales\"]"), "");
    CHECK(r.status == 403 && text_has(r.text, "sales") && !text_has(r.text, "interns"));
    site_close(&s);
}

TEST(a_login_creates_nothing_that_outlives_it_or_its_rule)
{
    struct sender ann, made;
    struct site s;

    site_ready(&s, PEOPLE);
    ann = holder(log_in(&s, person(&s, ANN), ""));
    made = holder(
        server_call(&s.m, ann, "POST", "/v1/operators", "{\"name\":\"a\",\"role\":\"admin\"}"));
    for (int i = 0; i < 2; i++)
        CHECK_INT(server_call(&s.m, i ? made : ann, "POST", "/v1/operators",
                              "{\"name\":\"b\",\"role\":\"view\",\"ttl\":\"2h\"}")
                      .status,
                  403);
    CHECK_INT(server_call(&s.m, ann, "POST", "/v1/tokens", "{\"ttl\":\"2h\"}").status, 403);
    CHECK_INT(server_call(&s.m, ann, "POST", "/v1/tokens", NULL).status, 201);
    apply(&s, text(&s, HOSTS ", %.*s, {when: [{claim: [sub], values: [new]}], role: view}]",
                   (int)strlen(PEOPLE) - 1, PEOPLE));
    CHECK(whoami(&s, ann) == 200 && !s.m.change.findings.first);
    apply(&s, "operators: [{when: [{claim: [groups], values: [sre]}], role: view}]");
    CHECK(whoami(&s, ann) == 401 && whoami(&s, made) == 401);
    CHECK(text_has(s.m.change.findings.first->detail, "revokes 2 credentials"));
    apply(&s, "operators: [{when: [{claim: [groups], values: [sre]}], role: admin, "
              "mayCreateCredentials: true}]");
    ann = holder(log_in(&s, person(&s, ANN), ""));
    made = holder(server_call(&s.m, ann, "POST", "/v1/operators",
                              "{\"name\":\"b\",\"role\":\"view\",\"ttl\":\"2h\"}"));
    CHECK_INT(call(&s, "DELETE", "/v1/namespaces/istio-system/identityproviders/corp"), 200);
    server_pass(&s.m, 0);
    CHECK(whoami(&s, ann) == 401 && whoami(&s, made) == 200);
    site_close(&s);
}

TEST(a_pipeline_has_many_logins_and_they_are_revoked_by_name)
{
    struct response r;
    struct site s;

    site_ready(&s, PEOPLE);
    for (unsigned i = 0; i < OPERATOR_LOGINS_OF_NAME_MAX; i++)
        CHECK_INT(log_in(&s, person(&s, ANN), "").status, 201);
    CHECK_INT(log_in(&s, person(&s, ANN), "").status, 413);
    r = server_call(&s.m, SENDER_ROOT, "DELETE", "/v1/operators/corp/Ann%40example.com", NULL);
    CHECK_STR(node_text(r.body, "revoked"), "200");
    site_close(&s);
}

TEST(a_token_logs_in_again_only_if_all_its_rules_allow_that)
{
    struct site s;

    site_ready(&s,
               "operators: [{when: [{claim: [groups], values: [a]}], role: edit, namespaces: "
               "[a], reusableToken: true}, {when: [{claim: [groups], values: [b]}], role: view}]");
    const char *one = person(&s, "\"sub\":\"x\",\"groups\":[\"a\"]");
    const char *both = person(&s, "\"sub\":\"x\",\"groups\":[\"a\",\"b\"]");
    for (int i = 0; i < 2; i++) {
        CHECK_INT(log_in(&s, one, "").status, 201);
        CHECK_INT(log_in(&s, both, "").status, i ? 401 : 201);
    }
    site_close(&s);
}

TEST(a_refused_job_is_in_the_audit_log_only_if_its_token_is_genuine)
{
    static const char job[] = "\"sub\":\"x\",\"run_id\":\"7\",\"actor\":\"eve\"";
    struct site s;
    int64_t head;

    site_ready(&s, PEOPLE);
    head = audit_head(&s.m);
    CHECK_INT(log_in(&s, token(&s, (struct shape){.alg = "none", .claims = job}), "").status, 401);
    CHECK_STR(audit_next(&s.m, &head).job, "");
    CHECK_INT(log_in(&s, person(&s, job), "").status, 403);
    CHECK_STR(audit_next(&s.m, &head).job, "run_id=7 actor=eve");
    site_close(&s);
}

TEST(the_client_for_devices_is_an_audience_while_the_document_names_it)
{
    const struct shape device = {.aud = "\"tv\",\"azp\":\"tv\"", .claims = ANN};
    struct sender ann;
    struct site s;

    site_ready(&s, "login: {deviceClientId: tv}, " PEOPLE);
    CHECK_INT(log_in(&s, token(&s, (struct shape){.aud = "\"radio\"", .claims = ANN}), "").status,
              401);
    CHECK_INT(
        log_in(&s, token(&s, (struct shape){.aud = "\"tv\",\"azp\":\"radio\"", .claims = ANN}), "")
            .status,
        401);
    ann = holder(log_in(&s, token(&s, device), ""));
    apply(&s, "login: {}, " PEOPLE);
    CHECK_INT(whoami(&s, ann), 401);
    CHECK_INT(log_in(&s, token(&s, device), "").status, 401);
    site_close(&s);
}

TEST(a_login_may_be_larger_than_other_requests_of_strangers)
{
    struct site s;

    site_ready(&s, PEOPLE);
    for (int kib = 136; kib <= 137; kib++) {
        struct client c;

        client_open(&s.m, &c,
                    str_from(text(&s,
                                  "POST /v1/login HTTP/1.1\r\nHost: a\r\nTest-Peer: 192.0.2.1\r\n"
                                  "Expect: 100-continue\r\nContent-Length: %d\r\n\r\n",
                                  kib << 10)));
        RUN_UNTIL(&s.m, text_has(client_read(&c), "\r\n"));
        CHECK(text_has(client_read(&c), kib == 136 ? " 100 " : " 413 "));
        client_close(&c);
    }
    site_close(&s);
}

/* ---- several rules ---- */

#define RULE(groups, rest) "{when: [{claim: [groups], values: [" groups "]}], " rest "}"
#define EDIT(team)         RULE(team, "role: edit, namespaces: [" team "]")
#define VIEWERS            RULE("all", "role: view, ttl: 30m")
#define LONERS             RULE("own", "role: edit, namespaces: [own], readOwn: true")
#define AUDITORS           RULE("audit", "role: view, namespaces: [audit]")
#define SRE                RULE("sre", "role: admin")
#define EDITORS            EDIT("store") ", " EDIT("bank")
#define TEAMS              "operators: [" VIEWERS ", " EDITORS ", " LONERS ", " AUDITORS ", " SRE "]"

static struct response log_in_with(struct site *s, const char *groups)
{
    return log_in(s, person(s, text(s, "\"sub\":\"ann\",\"groups\":[%s]", groups)), "");
}

static bool may_edit(struct site *s, struct sender who, const char *ns)
{
    const char *policy = text(s,
                              "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, "
                              "metadata: {name: a, namespace: %s}, spec: {}}",
                              ns);

    return server_call(&s->m, who, "POST", "/v1/apply", policy).status == 200;
}

static bool may_view(struct site *s, struct sender who, const char *ns)
{
    return server_get(&s->m, who, text(s, "/v1/analysis?namespace=%s", ns)).status == 200;
}

TEST(a_person_gets_the_rights_of_all_rules_that_fit_and_no_more)
{
    static const char *const all[] = {"store", "bank", "own", "audit", "other"};
    static const struct {
        const char *groups, *edited, *viewed;
        int64_t minutes;
    } rows[] = {
        {"\"store\",\"bank\"", "store bank", "store bank", 60},
        {"\"bank\",\"all\"", "bank", "store bank own audit other", 30},
        {"\"own\",\"audit\"", "own", "own audit", 60},
        {"\"audit\"", "", "audit", 60},
        {"\"all\",\"sre\"", "store bank own audit other", "store bank own audit other", 60},
    };
    struct site s;

    site_ready(&s, TEAMS);
    for (size_t k = 0; k < COUNT(all); k++)
        CHECK(may_edit(&s, SENDER_ROOT, all[k]));
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct sender ann;

        ann = holder(log_in_with(&s, rows[i].groups));
        for (size_t k = 0; k < COUNT(all); k++) {
            if (may_edit(&s, ann, all[k]) !=
                    str_has_word(str_from(rows[i].edited), str_from(all[k])) ||
                may_view(&s, ann, all[k]) !=
                    str_has_word(str_from(rows[i].viewed), str_from(all[k])))
                fail_msg("row %zu, namespace %s", i, all[k]);
        }
        server_pass(&s.m, rows[i].minutes * 60000 - 1000);
        CHECK_INT(whoami(&s, ann), 200);
        server_pass(&s.m, 1000);
        CHECK_INT(whoami(&s, ann), 401);
    }
    CHECK(node_is_true(log_in_with(&s, "\"own\",\"audit\"").body, "readOwn"));
    CHECK(!node_is_true(log_in_with(&s, "\"own\",\"bank\"").body, "readOwn"));
    site_close(&s);
}

TEST(userinfo_is_asked_for_a_claim_that_could_add_a_right)
{
    static const char member[] = "\"sub\":\"ann\",\"groups\":[\"store\"]";
    struct site s;

    site_ready(&s, "login: {}, operators: [" EDIT("store") ", {when: [{claim: [roles], values: "
                                                           "[sre]}], role: admin}]");
    CHECK_STR(node_text(log_in(&s, person(&s, member), "").body, "role"), "edit");
    CHECK_STR(
        node_text(log_in(&s, person(&s, "\"sub\":\"a\",\"roles\":\"sre\""), "x").body, "role"),
        "admin");
    s.userinfo = "{\"sub\":\"ann\",\"roles\":[\"sre\"]}";
    CHECK_STR(node_text(log_in(&s, person(&s, member), "x").body, "role"), "admin");
    site_close(&s);
}

#define STORE EDIT("store")
#define ADMIN RULE("store", "role: admin")

TEST(a_change_of_rules_revokes_only_the_logins_that_lose_a_right)
{
    static const struct {
        const char *before, *after;
        bool stays;
    } rows[] = {
        {STORE, RULE("store, oncall", "role: edit, namespaces: [store]"), true},
        {STORE, RULE("store", "role: edit, namespaces: [bank, store], ttl: 9h"), true},
        {STORE, RULE("store", "role: edit, namespaces: ['*']"), true},
        {STORE, RULE("sre", "role: admin") ", " STORE, true},
        {STORE, ADMIN, true},
        {RULE("store, oncall", "role: view"), RULE("store", "role: view"), true},
        {STORE, RULE("store", "role: view, ttl: 1m") ", " STORE, true},
        {STORE, "{when: [{claim: [kind], values: [guest]}], role: view}, " STORE, true},
        {STORE, RULE("bank", "role: edit, namespaces: [store]"), false},
        {STORE, RULE("store", "role: edit, namespaces: [bank]") ", " RULE("store", "role: view"),
         false},
        {STORE, RULE("store", "role: edit, namespaces: [store], readOwn: true"), false},
        {STORE, RULE("store", "role: edit, namespaces: [store], ttl: 7h"), false},
        {RULE("store", "role: view"), STORE, false},
        {STORE ", " RULE("store", "role: view"), STORE, false},
        {ADMIN, RULE("store", "role: edit, namespaces: ['*']"), false},
        {RULE("store", "role: admin, mayCreateCredentials: true"), ADMIN, false},
    };
    struct site s;

    site_ready(&s, HOSTS);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const bool stays = rows[i].stays;
        struct sender ann;

        apply(&s, HOSTS);
        apply(&s, text(&s, "login: {}, operators: [%s]", rows[i].before));
        ann = holder(log_in_with(&s, "\"store\""));
        apply(&s, text(&s, "login: {}, operators: [%s]", rows[i].after));
        if ((whoami(&s, ann) == 200) != stays || (s.m.change.findings.first == NULL) != stays)
            fail_msg("row %zu", i);
    }
    site_close(&s);
}

TEST(what_a_login_has_created_stays_and_ends_with_it)
{
    struct sender made;
    struct site s;

    site_ready(&s, "operators: [" ADMIN "]");
    made = holder(log_in_with(&s, "\"store\""));
    for (int i = 0; i < 2; i++)
        made = holder(server_call(&s.m, made, "POST", "/v1/operators",
                                  i ? "{\"name\":\"b\",\"role\":\"view\"}"
                                    : "{\"name\":\"a\",\"role\":\"admin\"}"));
    apply(&s, "operators: [" RULE("store, oncall", "role: admin") "]");
    CHECK_INT(whoami(&s, made), 200);
    apply(&s, "operators: [" RULE("store", "role: view") "]");
    CHECK_INT(whoami(&s, made), 401);
    WORLD_OK(&s.m.w, operator_rows_sweep(s.m.w.store, INT64_MAX / 2, 0, &s.m.w.err));
    WORLD_OK(&s.m.w, operator_rows_sweep(s.m.w.store, INT64_MAX / 2, 0, &s.m.w.err));
    CHECK_INT(count_rows(&s, "/operator-claims/"), 1);
    WORLD_OK(&s.m.w, operator_rows_sweep(s.m.w.store, INT64_MAX / 2, 0, &s.m.w.err));
    CHECK_INT(count_rows(&s, "/operator"), 0);
    site_close(&s);
}

/* Add a login as release 0.4.0 stored it, without claims. */
static void add_former_login(struct site *s, const char *id, size_t rule)
{
    const int64_t now_ms = loop_wall_ms(s->m.state.loop);
    const struct operator_row row = {
        .id = str_from(id),
        .name = STR("corp/a"),
        .role = STR("admin"),
        .provider = STR("corp"),
        .rules = review_rule_digests(providers_find(&s->m.state, STR("corp")), &s->m.w.arena)[rule],
        .spent = str_from(id),
        .created_ms = now_ms,
        .expires_ms = now_ms + HOUR_MS};

    WORLD_OK(&s->m.w, operator_row_add(s->m.w.store, &row, NULL, &s->m.w.err));
}

static bool is_revoked(struct site *s, const char *id)
{
    struct operator_row row;

    WORLD_OK(&s->m.w,
             operator_row_find(s->m.w.store, str_from(id), &s->m.w.arena, &row, &s->m.w.err));
    return row.is_revoked;
}

TEST(a_login_without_claims_stays_while_its_rule_is_unchanged)
{
    struct site s;

    site_ready(&s, "operators: [" ADMIN "]");
    add_former_login(&s, "a", 0);
    apply(&s, "operators: [" ADMIN ", " STORE "]");
    CHECK(!is_revoked(&s, "a"));
    apply(&s, "operators: [" RULE("sre", "role: admin") "]");
    CHECK(is_revoked(&s, "a"));
    site_close(&s);
}

/* ---- the document ---- */

#define ON_MAIN "{claim: [ref], values: [refs/heads/main]}"

/* The keys are in the document, so the issuer is not asked. */
TEST(a_stored_rule_that_strangers_can_meet_admits_nobody)
{
    static const char stranger[] =
        "\"sub\":\"x\",\"ref\":\"refs/heads/main\",\"repository_id\":\"8\"";
    struct problems problems = {0};
    const char *stored;
    struct site s;

    site_open(&s, NULL);
    s.issuer = "https://token.actions.githubusercontent.com";
    stored = document(&s, text(&s,
                               "jwks: '%s', hosts: [{when: [" ON_MAIN "], machineClaim: [sub], "
                               "services: [a]}], operators: [{when: [{claim: [repository_id], "
                               "values: ['7']}], role: admin}, {when: [" ON_MAIN "], role: admin}]",
                               jwks(&s)));
    CHECK_INT(server_call(&s.m, SENDER_ROOT, "POST", "/v1/apply", stored).status, 422);
    server_change(&s.m)->is_undo = true; /* it skips the checks that release 0.4.0 lacked */
    CHECK_INT(server_commit(&s.m, stored), CHANGE_DONE);
    server_pass(&s.m, 0);
    add_former_login(&s, "own", 0);
    add_former_login(&s, "open", 1);
    jobs_set_writer(&s.m.state.jobs, false);
    jobs_set_writer(&s.m.state.jobs, true);
    server_pass(&s.m, 0);
    CHECK(!is_revoked(&s, "own") && is_revoked(&s, "open"));
    CHECK_INT(log_in(&s, person(&s, stranger), "").status, 403);
    CHECK_INT(log_in(&s, person(&s, "\"sub\":\"x\",\"repository_id\":\"7\""), "").status, 201);
    CHECK_INT(join(&s, person(&s, stranger)).status, 403);
    providers_problems(&s.m.parts.api, NULL, &problems);
    CHECK_INT(problems.problems.count, 2);
    CHECK_STR(problems.problems.codes[0], "provider-rule-open");
    problems_done(&problems);
    CHECK_INT(
        server_call(&s.m, SENDER_ROOT, "POST", "/v1/apply", server_route_yaml(&s.m, "a", 200, ""))
            .status,
        200);
    site_close(&s);
}

TEST(a_rule_for_a_shared_issuer_must_name_a_customer)
{
    static const char github[] = "https://token.actions.githubusercontent.com";
    static const char gitlab[] = "https://gitlab.com", google[] = "https://accounts.google.com";
    static const struct {
        const char *issuer, *claim, *values;
        bool is_refused, has_warning;
    } rows[] = {
        {github, "repository_id", "'7', '8'", false, false},
        {github, "repository_id", "'7', '8*'", true, false},
        {github, "repository_id, a", "'7'", true, false},
        {github, "repository", "'acme/*'", false, false},
        {github, "repository", "'acme*'", true, false},
        {github, "sub", "'repo:acme/*'", false, false},
        {github, "sub", "'repo:*'", true, false},
        {github, "sub", "'environment:a/prod'", true, false},
        {github, "job_workflow_ref", "'acme/ci/.github/*'", true, false},
        {github, "actor", "ann", true, false},
        {github, "environment", "prod", true, false},
        {gitlab, "sub", "'project_path:acme/*'", false, false},
        {gitlab, "sub", "'project_path:acme*'", true, false},
        {gitlab, "ref_protected", "'true'", true, false},
        {google, "google, compute_engine, project_id", "shop", false, false},
        {google, "google, compute_engine, instance_name", "web", true, false},
        {google, "google, compute_engine", "shop", true, false},
        {google, "email", "'ann@*'", true, false},
        {"https://agent.buildkite.com", "sub", "'organization:acme:*'", false, false},
        {"https://agent.buildkite.com", "sub", "'organization:acme*'", true, false},
        {"https://app.terraform.io", "terraform_workspace_name", "prod", true, false},
        {"https://app.eu.terraform.io", "terraform_workspace_name", "prod", true, false},
        {"https://gitlab.example.com", "project_id", "'7'", false, false},
        {"https://gitlab.example.com", "ref_protected", "'true'", false, true},
    };
    struct site s;

    site_open(&s, NULL);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct response r;

        s.issuer = rows[i].issuer;
        r = server_call(
            &s.m, SENDER_ROOT, "POST", "/v1/apply?dryRun=true",
            document(&s, text(&s,
                              "jwks: '%s', operators: [{when: [" ON_MAIN ", {claim: [%s], "
                              "values: [%s]}], role: view}]",
                              jwks(&s), rows[i].claim, rows[i].values)));
        if (r.status != (rows[i].is_refused ? 422 : 200) ||
            text_has(r.text, "any customer") != rows[i].is_refused ||
            text_has(r.text, "any repository") != rows[i].has_warning)
            fail_msg("row %zu: %.*s", i, STR_ARG(r.text));
    }
    site_close(&s);
}

TEST(no_editor_changes_a_provider_in_any_way)
{
    struct sender editor;
    struct site s;

    site_open(&s, NULL);
    editor = server_operator(&s.m, "e", "edit", "*");
    const char *other = server_route_yaml(&s.m, "a", 200, "");
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/apply", other).status, 200);
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/apply", document(&s, PEOPLE)).status, 403);
    CHECK_INT(
        server_call(&s.m, SENDER_ROOT, "POST", "/v1/apply?owner=git", document(&s, HOSTS)).status,
        200);
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/apply?owner=git", document(&s, HOSTS)).status,
              200);
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/apply?owner=git", document(&s, PEOPLE)).status,
              403);
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/apply?owner=git&prune=true",
                          server_route_yaml(&s.m, "b", 200, ""))
                  .status,
              403);
    CHECK_INT(server_call(&s.m, editor, "POST", "/v1/revisions/1/rollback", NULL).status, 403);
    CHECK_INT(server_call(&s.m, editor, "DELETE",
                          "/v1/namespaces/istio-system/identityproviders/corp", NULL)
                  .status,
              403);
    CHECK(providers_find(&s.m.state, STR("corp")));
    site_close(&s);
}

TEST(a_document_that_would_admit_too_many_is_refused)
{
    static const struct {
        const char *rest, *said;
    } wrong[] = {
        {"hosts: [{when: [{claim: [aud], values: [prod]}], machineClaim: [sub], services: [a]}]",
         "fits every token"},
        {"operators: [{when: [{claim: [sub], values: [a, '*']}], role: view}]", "fits every token"},
        {"operators: [{when: [], role: view}]", "when"},
        {"operators: [{when: [{claim: [sub], values: ['*@a']}], role: view}]", "only at its end"},
        {"hosts: [{when: [{claim: [sub], values: [a]}], machineClaim: [sub]}]", "services"},
        {"hosts: [{when: [{claim: [sub], values: [a]}], services: [a], maxHosts: 3}]",
         "needs from"},
        {"hosts: [{when: [{claim: [sub], values: [a]}], machineClaim: [sub], services: ['*']}]",
         "not a service"},
        {"operators: [{when: [{claim: [sub], values: [a]}], role: edit}]", "needs namespaces"},
        {"operators: [{when: [{claim: [sub], values: [a]}], role: admin, namespaces: [a]}]",
         "only the roles"},
        {"operators: [{when: [{claim: [sub], values: [a]}], role: edit, namespaces: "
         "[istio-system]}]",
         "whole mesh"},
        {"operators: [{when: [{claim: [sub], values: [a]}], role: view, ttl: 25h}]", "24h"},
        {"jwksUri: 'http://login.example.com/keys', " HOSTS, "https://"},
        {"login: {redirectUri: 'http://192.0.2.1/callback'}, " PEOPLE, "own machine"},
        {"login: {redirectUri: 'https://localhost/callback'}, " PEOPLE, "own machine"},
        {"login: {redirectUri: 'http://localhost:65536/callback'}, " PEOPLE, "own machine"},
        {"login: {redirectUri: 'http://localhost/callback?a=b'}, " PEOPLE, "own machine"},
        {"login: {deviceClientSecret: a}, " PEOPLE, "needs deviceClientId"},
    };
    struct site s;

    site_open(&s, NULL);
    for (size_t i = 0; i < COUNT(wrong); i++) {
        struct response r = server_call(&s.m, SENDER_ROOT, "POST", "/v1/apply?dryRun=true",
                                        document(&s, wrong[i].rest));

        if (r.status == 422 && text_has(r.text, wrong[i].said))
            continue;
        print_error("%s: %lld %.*s\n", wrong[i].rest, (long long)r.status, STR_ARG(r.text));
        fail();
    }
    CHECK_INT(
        server_call(&s.m, SENDER_ROOT, "POST", "/v1/apply",
                    "{apiVersion: weft/v1, kind: IdentityProvider, metadata: {name: a}, spec: "
                    "{issuer: 'http://127.0.0.1:1', audience: a}}")
            .status,
        422);
    site_close(&s);
}
