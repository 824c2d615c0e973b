/* The Workload API at its socket: who is served, and calls that are wrong in one respect. */
#include "cmd/modules/workload/agent/workload_api.h"

#include <sys/socket.h>
#include <sys/un.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/format/protobuf.h"
#include "mesh/snapshot/snapshot.h"
#include "mesh/snapshot/tls_rules.h"
#include "proxy/proxy.h"
#include "test/h2_frame.h"
#include "test/unit/fixtures/identity_world.h"

enum {
    OPEN = -1,
    OK = 0,
    INVALID_ARGUMENT = 3,
    PERMISSION_DENIED = 7,
    RESOURCE_EXHAUSTED = 8,
    UNIMPLEMENTED = 12,
    UNAVAILABLE = 14
};

#define RUN_UNTIL(h, condition)                                                                    \
    for (int64_t end_ms = test_real_ms() + 60000; !(condition); loop_turn((h)->w.state.loop, 5))   \
    CHECK(test_real_ms() < end_ms)

struct host {
    struct identity_world w;
    struct pki_world pki;
    struct certs *certs;
    struct workload_api *api;
    const char *mark; /* the value of workload.spiffe.io; NULL: none */
};

struct call {
    struct arena *arena;
    struct fetch *fetch;
    struct str data;
    int64_t status;
};

static void certify(struct host *h, const char *name, const char *uri)
{
    struct key *key = key_new();
    struct arena *a = &h->w.arena;
    struct buf chain;
    struct err err;

    buf_init(&chain, 1 << 16);
    pki_world_chain(&h->pki, key, uri, h->pki.now_ms, &chain, NULL);
    CHECK_INT(key_save(key, arena_printf(a, "%s/%s.key", h->w.dir, name).p, &err), 0);
    CHECK_INT(
        file_write(arena_printf(a, "%s/%s.crt", h->w.dir, name).p, buf_str(&chain), 0600, &err), 0);
    buf_done(&chain);
    key_free(key);
}

static void host_open(struct host *h)
{
    struct agent_state *s = &h->w.state;
    struct err err;

    identity_open(&h->w);
    identity_grant(&h->w);
    identity_send_keys(&h->w, jwt_world()->jwks);
    pki_world_init(&h->pki, "cluster.local");
    h->mark = "true";
    h->w.orders.has_workload_api = true;
    s->self.identity = STR("spiffe://cluster.local/ns/default/sa/host-a");
    s->proxy = proxy_new(
        &(struct proxy_options){.control = s->loop, .workers = 1, .access_log_fd = -1}, &err);
    certify(h, "callers", s->self.identity.p);
    certify(h, "host", "spiffe://cluster.local/weft/host/01ARZ3NDEKTSV4RRFFQ69G5FAV");
    certify(h, "svid-default.orders", ORDERS_URI);
    CHECK_INT(file_write(identity_path(&h->w, "roots.pem"), ca_roots_pem(h->pki.ca), 0600, &err),
              0);
    s->files = state_dir_new(s->settings.state_dir);
    h->certs = certs_new(s, &err);
    CHECK(h->certs != NULL);
    h->api = workload_api_new(s, h->certs, h->w.jwts);
}

static void host_close(struct host *h)
{
    workload_api_free(h->api);
    certs_free(h->certs);
    state_dir_free(h->w.state.files);
    proxy_free(h->w.state.proxy);
    pki_world_done(&h->pki);
    identity_close(&h->w);
}

/* ---- calls ---- */

static void on_data(void *arg, struct str part)
{
    struct call *c = arg;
    char *all = arena_alloc(c->arena, c->data.n + part.n);

    memcpy(mempcpy(all, c->data.p, c->data.n), part.p, part.n);
    c->data = (struct str){all, c->data.n + part.n};
}

static void on_end(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct call *c = arg;
    struct str status = STR_NONE;

    c->fetch = NULL;
    CHECK(!err && answer);
    if (!http_get(answer->head, STR("grpc-status"), &status) && answer->trailer_count)
        status = answer->trailers[0].value;
    CHECK(str_int(status, 0, 16, &c->status));
}

/* Begin a call with this body, and wait for its end or, of a stream, for its first response. */
static void begin_raw(struct host *h, struct call *c, const char *method, struct str body)
{
    const struct http_field mark = {STR("workload.spiffe.io"), str_from(h->mark)};
    const bool is_stream = strstr(method, "X509") || strstr(method, "Bundles");
    const struct fetch_request r = {.server.unix_path = identity_path(&h->w, WORKLOAD_SOCKET),
                                    .http2 = true,
                                    .method = STR("POST"),
                                    .path =
                                        arena_printf(&h->w.arena, "/SpiffeWorkloadAPI/%s", method),
                                    .fields = &mark,
                                    .field_count = h->mark != NULL,
                                    .content_type = STR("application/grpc"),
                                    .body = body,
                                    .on_data = on_data};

    *c = (struct call){.arena = &h->w.arena, .data = STR(""), .status = OPEN};
    c->fetch = fetch_start(h->w.state.loop, &r, on_end, c);
    RUN_UNTIL(h, c->status != OPEN || (is_stream && c->data.n));
}

/* The request has these two texts as its fields 1 and 2, and then the bytes of `more`. */
static void begin(struct host *h, struct call *c, const char *method, struct str first,
                  struct str second, struct str more)
{
    struct buf b;

    buf_init(&b, 1 << 16);
    buf_add(&b, STR("\0\0\0\0\0"));
    protobuf_text(&b, 1, first);
    protobuf_text(&b, 2, second);
    buf_add(&b, more);
    b.p[3] = (char)((b.n - 5) >> 8);
    b.p[4] = (char)(b.n - 5);
    begin_raw(h, c, method, buf_str(&b));
    buf_done(&b);
}

static void end(struct call *c)
{
    if (c->fetch)
        fetch_cancel(c->fetch);
}

static struct call call(struct host *h, const char *method, struct str first, struct str second)
{
    struct call c;

    begin(h, &c, method, first, second, STR_NONE);
    end(&c);
    CHECK(c.status <= OK || c.data.n == 0);
    return c;
}

static int64_t status_of(struct host *h, const char *method)
{
    const struct str token =
        jwt_world_sign(STR(ORDERS_URI), STR("vault"), loop_wall_ms(h->w.state.loop), &h->w.arena);

    return call(h, method, STR("vault"), strstr(method, "Validate") ? token : STR_NONE).status;
}

/* The field with this number; of several, the one at `index`. Empty if there is none. */
static struct str field_of(struct str message, uint32_t field, size_t index)
{
    struct protobuf p = protobuf_read(message);

    while (protobuf_next(&p)) {
        if (p.field == field && index-- == 0)
            return p.text;
    }
    CHECK(!p.failed);
    return STR_NONE;
}

static struct str response_of(struct call c)
{
    return str_sub(c.data, 5, c.data.n);
}

static const char *const methods[] = {"FetchX509SVID", "FetchX509Bundles", "FetchJWTSVID",
                                      "FetchJWTBundles", "ValidateJWTSVID"};

static void check_all(struct host *h, int64_t status)
{
    for (size_t i = 0; i < COUNT(methods); i++)
        CHECK_INT(MAX(status_of(h, methods[i]), OK), status);
}

/* ---- tests ---- */

TEST(the_user_of_the_service_gets_its_certificate_and_key)
{
    struct host h;
    struct str svid, chain;
    struct key_pub own, certified;
    struct cert_chain *leaf;
    struct key *key;
    struct err err;

    host_open(&h);
    svid = field_of(response_of(call(&h, "FetchX509SVID", STR_NONE, STR_NONE)), 1, 0);
    CHECK(str_eq(field_of(svid, 1, 0), STR(ORDERS_URI)));
    chain = field_of(svid, 2, 0);
    leaf = cert_parse(chain, &err);
    key = key_parse(field_of(svid, 3, 0), &err);
    CHECK(leaf && key && cert_public(leaf, &certified, &err) == 0);
    key_public(key, &own);
    CHECK(memcmp(&own, &certified, sizeof(own)) == 0);
    CHECK(chain.n > cert_der(leaf, 0).n); /* the issuer follows */
    CHECK(str_eq(field_of(svid, 4, 0), cert_der(creds_roots(certs_host(h.certs)), 0)));
    cert_free(leaf);
    key_free(key);
    host_close(&h);
}

TEST(a_caller_that_is_wrong_in_one_respect_gets_nothing)
{
    struct host h;

    host_open(&h);
    check_all(&h, OK);
    h.mark = NULL;
    check_all(&h, INVALID_ARGUMENT);
    h.mark = "false";
    check_all(&h, INVALID_ARGUMENT);
    h.mark = "true";
    h.w.orders.calls.user++;
    check_all(&h, PERMISSION_DENIED);
    h.w.orders.calls.user--;
    h.w.orders.calls.has_user = false;
    check_all(&h, PERMISSION_DENIED);
    h.w.orders.calls.has_user = true;
    h.w.orders.has_workload_api = false;
    check_all(&h, PERMISSION_DENIED);
    h.w.orders.has_workload_api = true;
    h.w.state.self.service_count = 0; /* the server refuses the service */
    check_all(&h, PERMISSION_DENIED);
    CHECK_INT(status_of(&h, "FetchWITSVID"), UNIMPLEMENTED);
    host_close(&h);
}

TEST(a_credential_that_is_missing_expired_or_unconfirmed_is_unavailable)
{
    struct host h;

    host_open(&h);
    h.w.orders.lacks_rules = true;
    CHECK_INT(status_of(&h, "FetchX509SVID"), UNAVAILABLE);
    h.w.orders.lacks_rules = false;
    h.w.orders.identity = STR(ORDERS_URI "2");
    CHECK_INT(status_of(&h, "FetchX509SVID"), UNAVAILABLE);
    CHECK_INT(status_of(&h, "FetchX509Bundles"), UNAVAILABLE);
    CHECK_INT(status_of(&h, "FetchJWTSVID"), UNAVAILABLE);
    h.w.orders.identity = STR(ORDERS_URI);
    identity_pass(&h.w, CA_LEAF_MS);
    CHECK_INT(status_of(&h, "FetchX509SVID"), UNAVAILABLE);
    CHECK_INT(status_of(&h, "FetchJWTSVID"), UNAVAILABLE);
    host_close(&h);
}

TEST(a_token_is_only_for_the_own_name_and_one_configured_audience)
{
    struct host h;
    struct call c;

    host_open(&h);
    c = call(&h, "FetchJWTSVID", STR("sts.amazonaws.com"), STR(ORDERS_URI));
    CHECK_INT(c.status, OK);
    CHECK(str_eq(field_of(field_of(response_of(c), 1, 0), 2, 0),
                 jwts_token(h.w.jwts, &h.w.orders, &h.w.audiences[1])));
    CHECK_INT(call(&h, "FetchJWTSVID", STR("aws"), STR_NONE).status, PERMISSION_DENIED);
    CHECK_INT(call(&h, "FetchJWTSVID", STR("vault"), STR(WEB_URI)).status, PERMISSION_DENIED);
    CHECK_INT(call(&h, "FetchJWTSVID", STR_NONE, STR_NONE).status, INVALID_ARGUMENT);
    begin(&h, &c, "FetchJWTSVID", STR("other"), STR_NONE, STR("\x0a\x05vault"));
    CHECK_INT(c.status, PERMISSION_DENIED);
    begin(&h, &c, "FetchJWTSVID", STR("vault"), STR_NONE, STR("\x0a\x05"));
    CHECK_INT(c.status, INVALID_ARGUMENT);
    host_close(&h);
}

TEST(a_token_is_validated_for_its_audience)
{
    struct host h;
    struct str token;
    struct call c;

    host_open(&h);
    token = jwt_world_sign(STR(WEB_URI), STR("orders"), h.pki.now_ms, &h.w.arena);
    c = call(&h, "ValidateJWTSVID", STR("orders"), token);
    CHECK(c.status == OK && str_eq(field_of(response_of(c), 1, 0), STR(WEB_URI)));
    CHECK_INT(call(&h, "ValidateJWTSVID", STR("vault"), token).status, INVALID_ARGUMENT);
    CHECK_INT(call(&h, "ValidateJWTSVID", STR_NONE, token).status, INVALID_ARGUMENT);
    identity_send_keys(&h.w, STR("{\"keys\":[]}"));
    CHECK_INT(call(&h, "ValidateJWTSVID", STR("orders"), token).status, INVALID_ARGUMENT);
    host_close(&h);
}

TEST(a_call_has_exactly_one_request)
{
    struct host h;
    struct call c;

    host_open(&h);
    begin_raw(&h, &c, "FetchJWTSVID", STR("\0\0\0"));
    CHECK_INT(c.status, INVALID_ARGUMENT);
    begin_raw(&h, &c, "FetchJWTBundles", STR("\0\0\0\0\0\0\0\0\0\0"));
    RUN_UNTIL(&h, c.status == INVALID_ARGUMENT);
    host_close(&h);
}

TEST(a_stream_gets_each_change_once_and_ends_with_the_grant)
{
    struct host h;
    struct call c;
    size_t first, at;

    host_open(&h);
    begin(&h, &c, "FetchJWTBundles", STR_NONE, STR_NONE, STR_NONE);
    first = c.data.n;
    CHECK(str_contains(c.data, "\"kid\"") && !str_contains(c.data, "\"use\""));
    workload_api_follow(h.api);
    identity_pass(&h.w, 0);
    identity_send_keys(&h.w, STR("{\"keys\":[{\"kid\":\"another\"}]}"));
    workload_api_follow(h.api);
    RUN_UNTIL(&h, str_find(c.data, STR("another"), &at));
    CHECK(c.data.n < 2 * first);
    h.w.state.self.service_count = 0;
    workload_api_follow(h.api);
    RUN_UNTIL(&h, c.status != OPEN);
    CHECK_INT(c.status, PERMISSION_DENIED);
    host_close(&h);
}

TEST(an_authority_of_another_mesh_is_trusted_only_for_its_domains)
{
    struct tls_rule_authority authority = {.domains = STR("north.example south.example")};
    struct tls_rules rules = {
        .aliases = STR("old.example"), .authorities = &authority, .authority_count = 1};
    static const char *const domains[] = {"cluster.local", "old.example", "north.example",
                                          "south.example"};
    struct snapshot snapshot = {.tls = &rules};
    struct str response, own;
    struct pki_world other;
    struct host h;

    host_open(&h);
    pki_world_init(&other, "north.example");
    authority.certificates = ca_roots_pem(other.ca);
    h.w.state.snapshot = &snapshot;
    own = cert_der(creds_roots(certs_host(h.certs)), 0);
    response = response_of(call(&h, "FetchX509Bundles", STR_NONE, STR_NONE));
    for (size_t i = 0; i < COUNT(domains); i++) {
        const struct str entry = field_of(response, 2, i), roots = field_of(entry, 2, 0);

        CHECK(str_eq(field_of(entry, 1, 0), arena_printf(&h.w.arena, "spiffe://%s", domains[i])));
        CHECK(i < 2 ? str_eq(roots, own) : roots.n > 0 && !str_starts(roots, own));
    }
    CHECK_INT(field_of(response, 2, COUNT(domains)).n, 0);
    pki_world_done(&other);
    host_close(&h);
}

TEST(a_user_has_a_limited_number_of_streams)
{
    struct call calls[WORKLOAD_STREAMS_MAX];
    struct problems problems = {0};
    struct host h;

    host_open(&h);
    for (size_t i = 0; i < COUNT(calls); i++) {
        begin(&h, &calls[i], "FetchJWTBundles", STR_NONE, STR_NONE, STR_NONE);
        CHECK_INT(calls[i].status, OPEN);
    }
    CHECK_INT(status_of(&h, "FetchX509SVID"), RESOURCE_EXHAUSTED);
    CHECK_INT(status_of(&h, "FetchJWTSVID"), OK);
    problems_add_raised(&problems);
    CHECK(problems.problems.count == 1 && str_eq(problems.problems.codes[0], STR("workload-api")));
    problems_done(&problems);
    for (size_t i = 0; i < COUNT(calls); i++)
        end(&calls[i]);
    RUN_UNTIL(&h, status_of(&h, "FetchX509SVID") == OPEN);
    host_close(&h);
}

/* ---- connections by hand ---- */

#define MARK "|workload.spiffe.io: true"
#define CALL ":method: POST|:scheme: http|:path: /SpiffeWorkloadAPI/FetchJWTBundles"

static int connect_to(struct host *h)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);

    str_fit(at.sun_path, sizeof(at.sun_path), str_from(identity_path(&h->w, WORKLOAD_SOCKET)));
    CHECK_INT(connect(fd, (struct sockaddr *)&at, sizeof(at)), 0);
    return fd;
}

static void send_frames(struct host *h, int fd, struct buf *frames)
{
    CHECK_INT(send(fd, frames->p, frames->n, MSG_NOSIGNAL), frames->n);
    buf_clear(frames);
    identity_pass(&h->w, 0);
}

/* Open a connection with this window, and make a call with this head and an empty request. */
static int call_by_hand(struct host *h, uint32_t window, const char *head, struct buf *frames)
{
    int fd = connect_to(h);

    buf_add(frames, H2_PREFACE);
    h2_setting(frames, 4, window);
    h2_head(frames, 1, 0, head);
    h2_frame(frames, H2_DATA, H2_END_STREAM, 1, STR("\0\0\0\0\0"));
    send_frames(h, fd, frames);
    return fd;
}

/* Append what has arrived, and look for the words in all of it. */
static bool has_received(int fd, struct buf *in, const char *words)
{
    char bytes[4096];
    ssize_t n;
    size_t at;

    while ((n = recv(fd, bytes, sizeof(bytes), 0)) > 0)
        buf_add(in, (struct str){bytes, (size_t)n});
    return str_find(buf_str(in), str_from(words), &at);
}

/* gRPC libraries send the socket's path as the authority, plain or escaped, or nothing. */
TEST(any_authority_is_served_and_a_malformed_head_is_not)
{
    static const struct {
        const char *head;
        bool is_served;
    } rows[] = {
        {CALL "|:authority: /run/weft/workload/api.sock" MARK, true},
        {CALL "|:authority: run%2Fweft%2Fworkload%2Fapi.sock" MARK, true},
        {CALL MARK, true},
        {":path: /SpiffeWorkloadAPI/FetchJWTBundles" MARK, false},
        {":method: POST" MARK, false},
        {":method: CONNECT|:protocol: websocket|:path: /" MARK, false},
        {":status: 200" MARK, false},
        {CALL "|content-length: x" MARK, false},
        {"", false},
    };
    struct buf frames, in;
    struct host h;

    host_open(&h);
    buf_init(&frames, 1 << 16);
    buf_init(&in, 1 << 16);
    for (size_t i = 0; i < COUNT(rows); i++) {
        int fd = call_by_hand(&h, 65535, rows[i].head, &frames);

        h2_frame(&frames, H2_PING, 0, 0, STR("the end."));
        for (int turn = 0; turn < 5; turn++)
            identity_pass(&h.w, 0);
        send_frames(&h, fd, &frames);
        RUN_UNTIL(&h, has_received(fd, &in, "the end."));
        CHECK_INT(has_received(fd, &in, "\"kid\""), rows[i].is_served);
        buf_clear(&in);
        close(fd);
    }
    buf_done(&frames);
    buf_done(&in);
    host_close(&h);
}

TEST(a_client_that_does_not_read_gets_the_newest_response_when_it_resumes)
{
    struct buf frames, in;
    struct host h;
    int fd;

    host_open(&h);
    buf_init(&frames, 1 << 16);
    buf_init(&in, 1 << 24);
    fd = call_by_hand(&h, 0, CALL MARK, &frames);
    for (int i = 1; i <= 40; i++) {
        identity_send_keys(&h.w, arena_printf(&h.w.arena, "{\"keys\":[{\"n\":\"%32768d.\"}]}", i));
        workload_api_follow(h.api);
        identity_pass(&h.w, 0);
    }
    h2_frame32(&frames, H2_WINDOW, 0, 1 << 24);
    h2_frame32(&frames, H2_WINDOW, 1, 1 << 24);
    send_frames(&h, fd, &frames);
    RUN_UNTIL(&h, has_received(fd, &in, " 40.\""));
    CHECK(!has_received(fd, &in, " 20.\"") && !has_received(fd, &in, " 39.\""));
    close(fd);
    buf_done(&frames);
    buf_done(&in);
    host_close(&h);
}

TEST(a_user_cannot_take_all_connections)
{
    int fds[WORKLOAD_CONNECTIONS_MAX + 1];
    ssize_t got[COUNT(fds)];
    struct host h;
    char byte;

    host_open(&h);
    for (size_t i = 0; i < COUNT(fds); i++) {
        fds[i] = connect_to(&h);
        identity_pass(&h.w, 0);
        got[i] = recv(fds[i], &byte, 1, 0);
    }
    for (size_t i = 0; i < COUNT(fds); i++) {
        CHECK_INT(got[i] == 0, i == WORKLOAD_CONNECTIONS_MAX);
        close(fds[i]);
    }
    host_close(&h);
}
