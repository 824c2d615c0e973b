/* Envoy cannot ask for a certificate by a CSR, so the server makes its keys. A renewal keeps the
 * key: an ejection names each one. The key stays with this server, and the writer signs. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/server/hosts/enrol.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/schema/identity.h"
#include "pki/key.h"
#include "pki/lifetime.h"
#include "store/store.h"

#define RETRY_MS 10000
#define ROUTE    "envoy.sign"

struct envoy_certificate {
    struct key_pub public_key;
    char key[KEY_PEM_MAX];
    struct str chain; /* on the heap; empty: none yet */
    int64_t renew_ms;
    bool is_expired; /* by envoy_certs_expire, until it is renewed */
    struct envoy *envoy;
    struct peer_call *call; /* to the writer */
    struct err *failure;    /* of the last attempt, until it is reported; on the heap */
};

static struct envoy_certificate *certificate_of(struct envoy *e, struct str identity)
{
    struct envoy_certificate *c = map_get(&e->certificates, identity);
    struct key *key;

    if (c)
        return c;
    c = MEM_NEW(struct envoy_certificate);
    c->envoy = e;
    key = key_new();
    key_public(key, &c->public_key);
    (void)key_pem(key, c->key); /* it ends with a NUL */
    key_free(key);
    map_put(&e->certificates, identity, c);
    return c;
}

/* ---- on the writer ---- */

static int sign(struct server_state *s, struct str request, struct buf *chain, struct err *err)
{
    struct key_pub key;
    struct node *want;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = json_read(request, &a, &want, err);
    if (rc == 0 && !hex_decode(node_text(want, "key"), key.der, sizeof(key.der)))
        rc = err_set(err, ERR_INVALID, "the request has no public key");
    if (rc == 0)
        rc = enrol_issue(s, node_text(want, "host"), want, &key, chain, err);
    arena_done(&a);
    return rc;
}

static void answer_request(struct peer_request *r)
{
    struct buf chain;
    struct err err;

    buf_init(&chain, LIMIT_API_BODY_BYTES);
    if (sign(r->owner, r->body, &chain, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, buf_str(&chain));
    buf_done(&chain);
}

struct peer_route envoy_certs_route(struct server_state *s)
{
    return (struct peer_route){
        .name = ROUTE, .run = answer_request, .owner = s, .needs_writer = true};
}

/* ---- on the server of the Envoy ---- */

/* An identity that is not that of a registered service is the host's own. */
static int write_request(const struct envoy_certificate *c, struct str identity, struct buf *out,
                         struct err *err)
{
    const struct registration *g = &c->envoy->registration;
    const struct local_service *found = NULL;
    struct json_writer w = json_writer(out);
    struct identity id;

    if (identity_parse(identity, &id, err))
        return -1;
    for (size_t i = 0; i < g->service_count && !found; i++) {
        const struct local_service *one = &g->services[i];

        if (str_eq(one->ns, id.ns) && str_eq(one->account.n ? one->account : one->name, id.account))
            found = one;
    }
    json_object(&w, NULL);
    json_str(&w, "host", c->envoy->host_id);
    json_hex(&w, "key", c->public_key.der, sizeof(c->public_key.der));
    json_cstr(&w, "kind", found ? "service" : "default");
    json_str(&w, "namespace", id.ns);
    json_str_if(&w, "service", found ? found->name : STR_NONE);
    json_str(&w, "account", id.account);
    json_end(&w);
    return 0;
}

static void take_result(struct envoy_certificate *c, struct str chain, const struct err *err)
{
    const struct server_state *s = c->envoy->server;

    if (err) {
        c->failure = c->failure ? c->failure : MEM_NEW(struct err);
        *c->failure = *err;
    } else {
        str_free(c->chain);
        c->chain = str_copy(chain);
        c->is_expired = false;
    }
    c->renew_ms =
        loop_now_ms(s->loop) + (err ? RETRY_MS : s->settings.leaf_ns / 1000000 / LIFETIME_SHARE);
}

static void on_signed(void *arg, const struct peer_answer *answer)
{
    struct envoy_certificate *c = arg;

    c->call = NULL;
    take_result(c, answer->body, answer->err);
    envoy_reconfigure_soon(c->envoy);
}

static void renew(struct envoy_certificate *c, struct str identity)
{
    struct server_state *s = c->envoy->server;
    struct buf request, chain;
    struct err err;
    int rc;

    buf_init(&request, LIMIT_API_BODY_BYTES);
    buf_init(&chain, LIMIT_API_BODY_BYTES);
    rc = write_request(c, identity, &request, &err);
    if (rc == 0 && !store_is_writer(s->store)) {
        const struct peer_question q = {.route = ROUTE, .body = buf_str(&request), .follows = true};

        c->call = peers_call_writer(s->peers, &q, on_signed, c);
    } else {
        rc = rc ? rc : sign(s, buf_str(&request), &chain, &err);
        take_result(c, buf_str(&chain), rc ? &err : NULL);
    }
    buf_done(&request);
    buf_done(&chain);
}

int envoy_certify(void *envoy, struct str identity, struct str *chain, struct str *key,
                  struct err *err)
{
    struct envoy *e = envoy;
    struct envoy_certificate *c = certificate_of(e, identity);
    int rc = 0;

    if (!c->call && !c->failure && (c->chain.n == 0 || c->renew_ms <= loop_now_ms(e->server->loop)))
        renew(c, identity);
    if (c->failure && c->chain.n) {
        log_error("%s keeps the old certificate of %.*s, trying again: %s", e->label,
                  STR_ARG(identity), c->failure->text);
    } else if (c->failure) {
        *err = *c->failure;
        rc = -1;
    }
    mem_free(c->failure);
    c->failure = NULL;
    e->is_preparing = e->is_preparing || (rc == 0 && c->chain.n == 0);
    *chain = c->chain;
    *key = str_from(c->key);
    return rc;
}

/* An answer that is on its way may be of the former issuer. */
void envoy_certs_expire(struct envoy *e)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&e->certificates, &i));) {
        struct envoy_certificate *c = one->value;

        peers_cancel(c->call);
        c->call = NULL;
        c->is_expired = true;
        c->renew_ms = loop_now_ms(e->server->loop);
    }
    e->has_former_issuer = true;
}

bool envoy_certs_are_renewed(const struct envoy *e)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&e->certificates, &i));) {
        if (((const struct envoy_certificate *)one->value)->is_expired)
            return false;
    }
    return true;
}

int64_t envoy_certs_sweep(struct envoy *e, const struct map *in_use)
{
    const struct map_entry *one;
    int64_t next_ms = 0;

    for (size_t i = 0; (one = map_each(&e->certificates, &i));) {
        struct envoy_certificate *c = one->value;

        if (map_get(in_use, one->key)) {
            if (!c->call)
                next_ms = next_ms ? MIN(next_ms, c->renew_ms) : c->renew_ms;
            continue;
        }
        peers_cancel(c->call);
        mem_free(c->failure);
        key_wipe(c->key, sizeof(c->key));
        str_free(c->chain);
        mem_free(map_del(&e->certificates, one->key));
    }
    return next_ms;
}
