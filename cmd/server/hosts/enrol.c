/* Token + CSR -> certificate: joining, further certificates, and coming back after weeks.
 *
 * Spending the token and binding the host's key is one transaction (ledger_spend_token); the
 * certificate is signed after it, and a host that lost the answer asks again with the same key. */
#include <stdio.h>
#include <string.h>

#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/role.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/hosts/enrol_bodies.h"
#include "cmd/server/hosts/host_group.h"
#include "cmd/server/hosts/join_address.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/removed_hosts.h"
#include "cmd/server/state/module.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "pki/cert.h"
#include "pki/holder.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/store.h"

/* Limit (Hosts): Difference between the clocks of a joining host and the server.
 * If exceeded: The join is refused, and both times are shown. */
#define CLOCK_SKEW_MS_MAX 300000
/* Limit (Hosts): Certificates in one request.
 * If exceeded: 422; agents request the rest separately. */
#define REQUESTS_MAX      100
/* Limit (Hosts): Certificates and JWTs for one host in a minute.
 * If exceeded: 429 with Retry-After. */
#define SIGNED_MINUTE     1000
#define TWICE_HOLD_MS     3600000 /* for which a second join of a machine is a problem */
/* Limit (Hosts): Refused joins and recoveries from one address or IPv6 /64 in a minute.
 * If exceeded: 429 with Retry-After. */
#define STRANGERS_MINUTE  60
#define OFFERS_MINUTE     5    /* questions of a member about its services that do not count so */
#define RECOVERIES_MINUTE 20   /* nor do so many of its recoveries: many hosts may share an address */

static bool too_often(struct server_state *s, struct serve_request *r, struct str who, unsigned cost,
                      unsigned limit)
{
    if (throttle_take(s->throttle, who, cost, limit, loop_now_ms(s->loop)))
        return false;
    serve_header(r, "retry-after", STR("60"));
    reply_problem(r, 429, http_reason(429), "too many requests; try again in a minute");
    return true;
}

/* ---- signing ---- */

bool enrol_signs_too_often(struct server_state *s, struct serve_request *r, struct str host_id,
                           unsigned count)
{
    return too_often(s, r, host_id, count, SIGNED_MINUTE);
}

/* Sign for `uri`, note it in `row`, append the chain to `pem`. */
static int sign_key(struct server_state *s, const struct key_pub *key, struct str uri, const struct registry_host *h,
                    struct buf *pem, struct arena *a, struct ledger_certificate *row, struct err *err)
{
    struct ca_leaf leaf = {.key = *key, .uri = uri, .lifetime_ms = s->settings.leaf_ns / 1000000};
    struct cert_info *info = ARENA_NEW(a, struct cert_info);
    struct identity id;
    struct buf pin;
    uint8_t hash[HASH_BYTES];

    if (identity_parse(uri, &id, err))
        return -1;
    leaf.holder = holder_name(a, h->pin, id.ns, id.account);
    if (ca_sign(s->ca, &leaf, loop_wall_ms(s->loop), pem, info, err))
        return -1;
    buf_init(&pin, 2 * HASH_BYTES + 1);
    key_pin(&leaf.key, hash);
    hex_encode(&pin, hash, sizeof(hash));
    *row = (struct ledger_certificate){.serial = str_from(info->serial),
                                       .identity = uri,
                                       .host = arena_str(a, h->id),
                                       .pin = arena_str(a, buf_str(&pin)),
                                       .issued_ms = loop_wall_ms(s->loop),
                                       .not_after_ms = info->not_after_ms};
    buf_done(&pin);
    return 0;
}

static int sign(struct server_state *s, struct str csr, struct str uri, const struct registry_host *h,
                struct buf *pem, struct arena *a, struct ledger_certificate *row, struct err *err)
{
    struct key_pub key;

    return cert_csr_key(csr, &key, err) ? -1 : sign_key(s, &key, uri, h, pem, a, row, err);
}

/* What was signed is issued when the ledger has it; before, nobody gets to see it. */
static int remember(struct server_state *s, const struct ledger_certificate *rows, size_t count,
                    struct err *err)
{
    if (count && ledger_certificate_add(s->store, rows, count, NULL, err))
        return -1;
    s->stats.certificates += count;
    return 0;
}

static int read_csr(struct str csr, struct key_pub *key, struct buf *pin_hex, struct err *err)
{
    uint8_t hash[HASH_BYTES];

    if (cert_csr_key(csr, key, err))
        return -1;
    key_pin(key, hash);
    hex_encode(pin_hex, hash, sizeof(hash));
    return 0;
}

static void write_servers(const struct server_state *s, struct json_writer *w)
{
    struct str endpoints[TOKEN_ENDPOINTS_MAX];
    size_t count = enrol_endpoints(s, endpoints);
    struct buf list;

    buf_init(&list, TOKEN_MAX);
    for (size_t i = 0; i < count; i++)
        buf_printf(&list, "%s%.*s", i ? "," : "", STR_ARG(endpoints[i]));
    json_str(w, "servers", buf_str(&list));
    buf_done(&list);
}

static void write_host(const struct server_state *s, const struct registry_host *h,
                       struct str chain, struct str key_text, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_str(&w, "hostId", h->id);
    json_str(&w, "name", h->name);
    json_str(&w, "namespace", registry_host_namespace(h));
    json_str(&w, "address", h->address);
    json_cstr(&w, "trustDomain", s->settings.trust_domain);
    json_cstr(&w, "domain", s->settings.domain);
    json_cstr(&w, "rootNamespace", s->settings.root_namespace);
    json_str_if(&w, "commonServices", str_from(s->settings.common_services));
    json_flag(&w, "opensslPolicy", true); /* mesh/schema/level.h */
    json_cstr(&w, "server", s->name);
    write_servers(s, &w);
    json_int(&w, "joins", h->joins);
    json_int(&w, "serverTime", loop_wall_ms(s->loop));
    json_str(&w, "certificate", chain);
    json_str(&w, "roots", ca_roots_pem(s->ca));
    if (key_text.n)
        json_str(&w, "key", key_text);
    json_end(&w);
}

/* The part of the answer that joining and coming back share. `key_text`: the host's key, if it was made here; else empty. */
static int answer_host(struct server_state *s, struct serve_request *r, const struct registry_host *h,
                       const struct key_pub *key, struct str key_text, struct arena *a, struct err *err)
{
    struct ledger_certificate row;
    struct secret body;
    struct buf uri, pem;
    int rc = -1;

    buf_init(&uri, 4096);
    buf_init(&pem, LIMIT_API_BODY_BYTES);
    secret_init(&body, LIMIT_API_BODY_BYTES);
    identity_host(&uri, str_from(s->settings.trust_domain), h->id);
    if (sign_key(s, key, buf_str(&uri), h, &pem, a, &row, err) == 0 &&
        remember(s, &row, 1, err) == 0) {
        server_modules_tell(s, &(struct server_event){SERVER_HOST_CERTIFIED, h->id, .not_after_ms = row.not_after_ms});
        write_host(s, h, buf_str(&pem), key_text, &body.buf);
        reply_json(r, 200, &body.buf);
        rc = 0;
    }
    buf_done(&uri);
    buf_done(&pem);
    secret_done(&body);
    return rc;
}

/* An operator has to approve the host first. It asks again by its key (recover). Agents of the first release show the detail. */
static void answer_pending(struct serve_request *r, const struct registry_host *h)
{
    struct json_writer w;
    struct buf body;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_cstr(&w, "state", "pending");
    json_str(&w, "hostId", h->id);
    json_str(&w, "name", h->name);
    json_strf(&w, "detail",
              "an operator has to approve this host, on the server: weft host approve %.*s; "
              "then join again with the same token",
              STR_ARG(h->name));
    json_end(&w);
    reply_json(r, 202, &body);
    buf_done(&body);
}

static int check_clock(const struct server_state *s, const struct node *body, struct err *err)
{
    struct str text = node_text(body, "time");
    int64_t theirs, ours = loop_wall_ms(s->loop), off;
    struct buf b;

    if (!str_int(text, 0, INT64_MAX / 2, &theirs))
        return err_set(err, ERR_INVALID, "time (milliseconds since 1970) is missing");
    off = theirs > ours ? theirs - ours : ours - theirs;
    if (off <= CLOCK_SKEW_MS_MAX)
        return 0;
    buf_init(&b, 256);
    time_format(&b, theirs, false);
    buf_adds(&b, ", the server's ");
    time_format(&b, ours, false);
    (void)err_set(err, ERR_INVALID,
                  "the clocks are %lld s apart: this host's says %.*s; set the clock (timedatectl) "
                  "and join again",
                  (long long)(off / 1000), STR_ARG(buf_str(&b)));
    buf_done(&b);
    return -1;
}

/* A request to join. */
struct joining {
    struct server_state *server;
    struct serve_request *r;
    struct arena arena;
    struct node *body;
    struct key_pub key;
    struct ledger_join want;
    struct ledger_admission admission;
    struct ledger_audit audit;
    unsigned refusal; /* the status with which a module has refused the token; else 0 */
};

static int read_join_token(struct joining *x, struct err *err)
{
    uint8_t secret[TOKEN_SECRET_BYTES], hash[HASH_BYTES];

    if (!token_parse_secret(node_text(x->body, "secret"), secret))
        return err_set(err, ERR_DENIED,
                       "the token is not valid; make another with: weft token create");
    token_hash(secret, hash);
    key_wipe(secret, sizeof(secret));
    x->want.token = node_text(x->body, "token");
    x->want.secret_hash = arena_hex(&x->arena, hash, sizeof(hash));
    x->audit.actor = arena_printf(&x->arena, "token %.*s", STR_ARG(x->want.token));
    return 0;
}

static int read_id_token(struct joining *x, struct err *err)
{
    struct server_state *s = x->server;
    const struct server_module *const *m = server_modules;

    while (*m && !(*m)->admit)
        m++;
    if (!*m)
        return err_set(err, ERR_DENIED, "this server accepts only join tokens");
    x->refusal = (*m)->admit(s, &(struct server_join){x->r, x->body, &x->arena, &x->admission, &x->audit.job});
    if (x->refusal)
        return err_set(err, ERR_DENIED, "the token is not accepted");
    x->want.admission = &x->admission;
    x->audit.actor = x->admission.description;
    if (ledger_check_machine(s->store, &x->want, &x->arena, err)) {
        if (err->code == ERR_CONFLICT)
            problem_raise_for(TWICE_HOLD_MS, PROBLEM_MACHINE_JOINED_TWICE, "a join (%.*s) was refused: %s",
                              STR_ARG(x->admission.description), err->text);
        return err_wrap(err, "%.*s", STR_ARG(x->admission.machine.n ? x->admission.machine : x->admission.provider));
    }
    return label_grants_of_rule(s, &x->admission.token, x->admission.labels, &x->audit, err);
}

static int read_host(struct joining *x, struct err *err)
{
    struct ledger_join *want = &x->want;
    struct addr ip = join_address(&x->r->peer, &x->r->local, x->body);
    char text[ADDR_TEXT_MAX];
    struct buf pin;
    int rc;

    buf_init(&pin, 2 * HASH_BYTES + 1);
    rc = read_csr(node_text(x->body, "csr"), &x->key, &pin, err);
    want->pin = arena_str(&x->arena, buf_str(&pin));
    buf_done(&pin);
    if (rc)
        return -1;
    if (want->address.n == 0)
        want->address = arena_str(&x->arena, str_from(addr_format_ip(&ip, text)));
    if (!addr_parse_ip(want->address, &ip) || addr_is_any(&ip))
        return err_set(err, ERR_INVALID, "address \"%.*s\" is not an IP address others could reach",
                       STR_ARG(want->address));
    return 0;
}

static int read_join(struct joining *x, struct err *err)
{
    if (json_read(x->r->body, &x->arena, &x->body, err) || check_clock(x->server, x->body, err))
        return -1;
    x->want = (struct ledger_join){.host_name = node_text(x->body, "name"),
                                   .is_name_default = node_is_true(x->body, "nameIsDefault"),
                                   .source = x->r->peer,
                                   .address = node_text(x->body, "address"),
                                   .now_ms = loop_wall_ms(x->server->loop)};
    role_audit(x->server, x->r, "host.join", &x->arena, &x->audit);
    x->audit.object = x->want.host_name;
    if ((node_get(x->body, STR("provider")) || node_get(x->body, STR("idToken"))) &&
        (node_get(x->body, STR("token")) || node_get(x->body, STR("secret"))))
        return err_set(err, ERR_INVALID, "give either token and secret, or provider and idToken");
    if (node_get(x->body, STR("provider")))
        return read_host(x, err) ? -1 : read_id_token(x, err);
    return read_join_token(x, err) ? -1 : read_host(x, err);
}

/* Spend the token. If the group of its rule is full, hosts that are gone make room. */
static int admit(struct joining *x, struct registry_host *host, bool *replayed, struct err *err)
{
    struct store *store = x->server->store;

    if (enrol_check_lost_revocation(x->server, &x->want, &x->arena, err))
        return -1;
    if (ledger_spend_token(store, &x->want, &x->audit, &x->arena, host, replayed, err) == 0)
        return 0;
    if (!x->want.admission || err->code != ERR_LIMIT || !host_group_make_room(x->server, &x->want, &x->arena))
        return -1;
    return ledger_spend_token(store, &x->want, &x->audit, &x->arena, host, replayed, err);
}

static int join(struct joining *x, struct err *err)
{
    struct registry_host host;
    bool replayed = false;
    struct str by;

    if (read_join(x, err) || admit(x, &host, &replayed, err))
        return -1;
    if (x->want.admission)
        server_modules_tell(x->server, &(struct server_event){SERVER_HOST_ADMITTED, .join = x->body});
    by = x->want.admission ? arena_printf(&x->arena, "provider=%.*s", STR_ARG(x->admission.provider))
                           : arena_printf(&x->arena, "token=%.*s", STR_ARG(x->want.token));
    if (host.state == REGISTRY_PENDING) {
        answer_pending(x->r, &host);
        log_info("host waits for an approval host=%.*s id=%.*s %.*s", STR_ARG(host.name),
                 STR_ARG(host.id), STR_ARG(by));
        return 0;
    }
    if (answer_host(x->server, x->r, &host, &x->key, STR_NONE, &x->arena, err))
        return err_wrap(err, "the host has joined, but must repeat the join to get its certificate");
    log_info("host joined host=%.*s id=%.*s %.*s replayed=%d", STR_ARG(host.name), STR_ARG(host.id),
             STR_ARG(by), replayed);
    return 0;
}

static void refuse_join(struct joining *x, struct str who, const struct err *err)
{
    struct server_state *s = x->server;

    if (x->refusal != 503) { /* else it is told to return */
        (void)throttle_take(s->throttle, who, 1, STRANGERS_MINUTE, loop_now_ms(s->loop));
        s->stats.joins_refused++;
    }
    if (x->refusal) /* it has its response */
        return;
    if (x->want.admission && err->code == ERR_LIMIT)
        problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_PROVIDER_FULL, "a machine cannot join: %s", err->text);
    if (err->code == ERR_DENIED || (x->want.admission && err->code == ERR_CONFLICT))
        audit_refusal(s, x->r, STR("join refused"), str_from(err->text));
    if (err->code == ERR_DENIED && x->want.token.n)
        enrol_note_refusal(s, &x->want);
    log_warn("join refused, host stays out: %s", err->text);
    reply_err(x->r, err);
}

void enrol_join(struct server_state *s, struct serve_request *r)
{
    struct joining x = {.server = s, .r = r};
    struct str who;
    struct err err;

    arena_init(&x.arena);
    who = throttle_source(&r->peer, &x.arena);
    if (too_often(s, r, who, 0, STRANGERS_MINUTE))
        s->stats.joins_refused++;
    else if (join(&x, &err))
        refuse_join(&x, who, &err);
    else
        s->stats.joins++;
    arena_done(&x.arena);
}

/* ---- a host that has not called yet ---- */

/* A token that lives for this call, so that the host comes in as any other does. */
static int spend_own_token(struct server_state *s, const struct enrol_token *limits, struct ledger_join *want, const struct ledger_audit *audit,
                           struct arena *a, struct registry_host *host, struct err *err)
{
    uint8_t hash[HASH_BYTES];
    struct secret join;
    struct buf id, hex;
    struct token token;
    int rc;

    secret_init(&join, TOKEN_MAX + 1);
    buf_init(&id, TOKEN_ID_MAX + 1);
    buf_init(&hex, 2 * HASH_BYTES + 1);
    rc = enrol_token_create(s, limits, audit, &join.buf, &id, err) || token_parse(secret_str(&join), &token, err) ? -1 : 0;
    if (rc == 0) {
        token_hash(token.secret, hash);
        key_wipe(&token, sizeof(token));
        hex_encode(&hex, hash, sizeof(hash));
        want->token = buf_str(&id);
        want->secret_hash = buf_str(&hex);
        rc = ledger_spend_token(s->store, want, audit, a, host, NULL, err);
    }
    secret_done(&join);
    buf_done(&id);
    buf_done(&hex);
    return rc;
}

static int read_new_host(const struct enrol_host *host, struct enrol_token *limits,
                         struct ledger_join *want, struct err *err)
{
    struct addr ip;

    if (!addr_parse_ip(host->address, &ip) || addr_is_any(&ip))
        return err_set(err, ERR_INVALID, "address \"%.*s\" is not an IP address others could reach",
                       STR_ARG(host->address));
    want->host_name = host->name;
    want->address = host->address;
    limits->services = host->services;
    limits->remove_after_ms = host->remove_after_ms;
    return 0;
}

/* {"name","address","services","removeAfter"}: an operator joins for the host. Its key is made here and travels with the answer. */
static int add_host(struct server_state *s, struct serve_request *r, const struct enrol_host *given, struct arena *a,
                    struct err *err)
{
    struct enrol_token limits = {.uses = 1, .ttl_ms = 60000};
    struct ledger_join want = {.source = r->peer, .now_ms = loop_wall_ms(s->loop)};
    struct key *key = key_new();
    struct ledger_audit audit;
    struct registry_host host;
    char text[KEY_PEM_MAX];
    struct buf csr, pin;
    struct key_pub pub;
    int rc = -1;

    buf_init(&csr, LIMIT_API_BODY_BYTES);
    buf_init(&pin, 2 * HASH_BYTES + 1);
    role_audit(s, r, "host.add", a, &audit);
    if (read_new_host(given, &limits, &want, err) == 0 && key_csr(key, &csr, err) == 0 &&
        read_csr(buf_str(&csr), &pub, &pin, err) == 0) {
        audit.object = want.host_name;
        want.pin = buf_str(&pin);
        if (spend_own_token(s, &limits, &want, &audit, a, &host, err) == 0) {
            rc = answer_host(s, r, &host, &pub, (struct str){text, key_pem(key, text)}, a, err);
            if (rc)
                (void)err_wrap(err, "the host exists without a certificate, so remove it before you try again "
                                    "(weft host remove %.*s)", STR_ARG(host.name));
        }
        key_wipe(text, sizeof(text));
    }
    key_free(key);
    buf_done(&csr);
    buf_done(&pin);
    return rc;
}

void enrol_add_host(struct server_state *s, struct serve_request *r, const struct enrol_host *host)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (add_host(s, r, host, &a, &err))
        reply_err(r, &err);
    arena_done(&a);
}

/* ---- further certificates of a member ---- */

int enrol_check_member(const struct server_state *s, const struct registry_host *h, struct err *err)
{
    if (!h || h->state != REGISTRY_ACTIVE)
        return err_set(err, ERR_DENIED,
                       "this host is no member (any more); join it again with a new token");
    return hold_check_expiry(s, h->id, err);
}

/* Callers that belong to no service are host-ID, in the host's namespace. */
static int callers_identity(const struct server_state *s, struct str host_id, struct str ns,
                            struct buf *uri, struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, host_id);
    struct str own = h ? registry_host_namespace(h) : STR("default");
    struct arena a;

    if (!str_eq(ns, own))
        return err_set(err, ERR_DENIED,
                       "this host calls in the namespace %.*s, not in %.*s",
                       STR_ARG(own), STR_ARG(ns));
    arena_init(&a);
    identity_service(uri, str_from(s->settings.trust_domain), ns,
                     arena_lower(&a, arena_printf(&a, "host-%.*s", STR_ARG(host_id))));
    arena_done(&a);
    return 0;
}

/* The identity asked for, if this host may have it. */
static int identity_for(struct server_state *s, const struct node *want, struct str host_id,
                        struct buf *uri, struct err *err)
{
    struct str kind = node_text(want, "kind"), ns = node_text(want, "namespace"),
               account = node_text(want, "account");
    struct str td = str_from(s->settings.trust_domain);

    if (str_eq(kind, STR("host"))) {
        identity_host(uri, td, host_id);
        return 0;
    }
    if (!identity_label_ok(ns))
        return err_set(err, ERR_INVALID, "namespace \"%.*s\" is not a label", STR_ARG(ns));
    if (str_eq(kind, STR("default")))
        return callers_identity(s, host_id, ns, uri, err);
    if (!str_eq(kind, STR("service")))
        return err_set(err, ERR_INVALID, "kind \"%.*s\" is not host, default or service",
                       STR_ARG(kind));
    if (registry_may(s->registry, host_id, ns, node_text(want, "service"), account, err))
        return -1;
    identity_service(uri, td, ns, account);
    return 0;
}

int enrol_issue(struct server_state *s, struct str host_id, const struct node *want, const struct key_pub *key, struct buf *chain, struct err *err)
{
    const struct registry_host *h;
    struct ledger_certificate row;
    struct arena a;
    struct buf uri;
    int rc = 0;

    store_settle(s->store); /* the queue may have certificates of the same host */
    h = registry_host(s->registry, host_id);
    if (enrol_check_member(s, h, err))
        return -1;
    if (!throttle_take(s->throttle, host_id, 1, SIGNED_MINUTE, loop_now_ms(s->loop)))
        return err_set(err, ERR_LIMIT, "too many certificates for this host; try again in a minute");
    arena_init(&a);
    buf_init(&uri, 4096);
    if (identity_for(s, want, host_id, &uri, err) || sign_key(s, key, buf_str(&uri), h, chain, &a, &row, err) ||
        remember(s, &row, 1, err))
        rc = -1;
    buf_done(&uri);
    arena_done(&a);
    return rc;
}

/* One item of the answer: a certificate, or why there is none. One that may not be must not cost
 * the host the others. */
static bool answer_request(struct server_state *s, const struct node *want, const struct registry_host *h,
                           struct json_writer *w, struct arena *a, struct ledger_certificate *row)
{
    struct buf uri, pem;
    struct err err;
    bool good;

    buf_init(&uri, 4096);
    buf_init(&pem, LIMIT_API_BODY_BYTES);
    good = identity_for(s, want, h->id, &uri, &err) == 0 &&
           sign(s, node_text(want, "csr"), arena_str(a, buf_str(&uri)), h, &pem, a, row,
                &err) == 0;
    json_object(w, NULL);
    if (good) {
        json_str(w, "identity", buf_str(&uri));
        json_str(w, "certificate", buf_str(&pem));
    } else {
        json_str(w, "service", node_text(want, "service"));
        json_cstr(w, "problem", err.text);
    }
    json_end(w);
    buf_done(&uri);
    buf_done(&pem);
    return good;
}

/* Sign what the request asks for, and write the response. Returns false after it has refused the request. */
static bool prepare_renewal(struct server_state *s, const struct enrol_renewal *renewal, struct ledger_certificate *rows, size_t *count,
                            struct buf *body, struct arena *a)
{
    const struct registry_host *h = registry_host(s->registry, renewal->host_id);
    struct json_writer w = json_writer(body);
    const struct node *list = NULL;
    struct node *root;
    struct err err;

    if (enrol_check_member(s, h, &err) == 0 && json_read(renewal->request->body, a, &root, &err) == 0) {
        list = node_get(root, STR("requests"));
        if (!list || list->kind != NODE_LIST || list->count == 0 || list->count > REQUESTS_MAX) {
            (void)err_set(&err, ERR_INVALID, "requests must be a list of 1 to %d", REQUESTS_MAX);
            list = NULL;
        }
    }
    if (!list) {
        reply_err(renewal->request, &err);
        return false;
    }
    if (enrol_signs_too_often(s, renewal->request, renewal->host_id, (unsigned)list->count))
        return false;
    json_object(&w, NULL);
    json_array(&w, "certificates");
    for (const struct node *n = list->first; n; n = n->next)
        *count += answer_request(s, n, h, &w, a, &rows[*count]);
    json_end(&w);
    json_str(&w, "roots", ca_roots_pem(s->ca));
    json_bool(&w, "distrustsFormerRoots", !ca_is_cross_signed(s->ca));
    json_int(&w, "serverTime", loop_wall_ms(s->loop));
    json_end(&w);
    return true;
}

/* Hosts are checked in the same turn as the commit, so that no certificate follows an ejection. */
void enrol_certificates(struct server_state *s, const struct enrol_renewal *renewals, size_t count)
{
    struct buf bodies[ENROL_RENEWALS_MAX];
    bool is_signed[ENROL_RENEWALS_MAX];
    struct ledger_certificate *rows = mem_alloc(count * REQUESTS_MAX * sizeof(*rows));
    size_t row_count = 0;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        buf_init(&bodies[i], LIMIT_APPLY_BYTES);
        is_signed[i] = prepare_renewal(s, &renewals[i], rows, &row_count, &bodies[i], &a);
    }
    rc = remember(s, rows, row_count, &err);
    for (size_t i = 0; i < count; i++) {
        if (is_signed[i] && rc)
            reply_err(renewals[i].request, &err);
        else if (is_signed[i])
            reply_json(renewals[i].request, 200, &bodies[i]);
        buf_done(&bodies[i]);
    }
    arena_done(&a);
    mem_free(rows);
}

/* A host whose certificate ran out proves its bound key by the CSR's signature: a copy of the
 * request gives nobody else anything, because the certificate is for that key only. */
static int recover(struct server_state *s, struct serve_request *r, struct arena *a, bool *is_free,
                   struct err *err)
{
    struct node *body;
    const struct registry_host *h;
    struct key_pub key;
    struct buf pin;
    int rc = -1;

    buf_init(&pin, 2 * HASH_BYTES + 1);
    if (json_read(r->body, a, &body, err) || read_csr(node_text(body, "csr"), &key, &pin, err))
        goto out;
    h = registry_host_by_pin(s->registry, buf_str(&pin));
    if (h && str_eq(h->id, node_text(body, "host")) && h->state == REGISTRY_PENDING) {
        answer_pending(r, h);
        rc = 0;
        goto out;
    }
    if (!h)
        removed_hosts_note(s, node_text(body, "host"), buf_str(&pin), &r->peer);
    if (!h || !str_eq(h->id, node_text(body, "host")) || h->state != REGISTRY_ACTIVE) {
        (void)err_set(err, ERR_DENIED,
                      "no member with this key; join the host again with a new token");
        goto out;
    }
    if (node_get(body, STR("offers"))) {
        *is_free = throttle_take(s->throttle, arena_printf(a, "offers %.*s", STR_ARG(h->id)), 1,
                                 OFFERS_MINUTE, loop_now_ms(s->loop));
        enrol_judge_offers(s, r, h, node_get(body, STR("offers")));
        rc = 0;
        goto out;
    }
    *is_free = throttle_take(s->throttle, arena_printf(a, "recover %.*s", STR_ARG(h->id)), 1,
                             RECOVERIES_MINUTE, loop_now_ms(s->loop));
    if (!agentless_is_connected(s, h->id) && hold_note_expiry(s, h->id, err))
        goto out;
    rc = answer_host(s, r, h, &key, STR_NONE, a, err);
    if (rc == 0 && !agentless_is_connected(s, h->id)) /* its host always renews in this way */
        log_info("host came back host=%.*s id=%.*s", STR_ARG(h->name), STR_ARG(h->id));
out:
    buf_done(&pin);
    return rc;
}

void enrol_recover(struct server_state *s, struct serve_request *r)
{
    bool is_free = false;
    struct arena a;
    struct err err;
    struct str who;

    arena_init(&a);
    who = throttle_source(&r->peer, &a);
    if (!too_often(s, r, who, 0, STRANGERS_MINUTE) && recover(s, r, &a, &is_free, &err))
        reply_err(r, &err);
    if (!is_free) /* it is not counted beyond the limit */
        (void)throttle_take(s->throttle, who, 1, STRANGERS_MINUTE, loop_now_ms(s->loop));
    arena_done(&a);
}
