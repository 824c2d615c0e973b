/* A further server exchanges its token for the key of the store and the address of etcd. With these
 * it reads everything else there, the issuer's key included. */
#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/role.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/state/reply.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/etcd/etcd_settings.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define REFUSALS_A_MINUTE 60 /* from one address: 429 */
#define KEY_FILE_BYTES    4096u

struct applicant {
    struct str token, secret, name, advertise;
    bool is_check; /* the token is not spent, and the key is left out */
};

#define AT(member) offsetof(struct applicant, member)
const struct request_member enrol_server_body[] = {
    {"token", REQUEST_TEXT, AT(token), .is_required = true},
    {"secret", REQUEST_TEXT, AT(secret), .is_required = true},
    {"name", REQUEST_TEXT, AT(name), .is_required = true},
    {"advertise", REQUEST_TEXT, AT(advertise), .is_required = true},
    {"check", REQUEST_BOOL, .offset = AT(is_check)},
    {0},
};

int enrol_check_shared(const struct server_state *s, struct err *err)
{
    if (store_is_shared(s->store))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "further servers need the store in etcd: weft server move --to etcd");
}

static int check_room(const struct peers *peers, const struct applicant *x, struct err *err)
{
    if (peers_count(peers) >= PEERS_MAX)
        return err_set(err, ERR_CONFLICT, "a mesh has at most %u servers", PEERS_MAX);
    for (size_t i = 0; i < peers_count(peers); i++) {
        const struct peer_server *other = peers_at(peers, i);
        bool has_name = str_eq(other->name, x->name);

        if (has_name || str_eq(other->advertise, x->advertise))
            return err_set(err, ERR_CONFLICT,
                           "server %.*s has this %s already: choose another with --%s, or if that "
                           "server is gone: weft server remove %.*s",
                           STR_ARG(other->name), has_name ? "name" : "address",
                           has_name ? "name" : "advertise", STR_ARG(other->name));
    }
    return 0;
}

static int read_join(const struct server_state *s, const struct serve_request *r,
                     const struct applicant *x, struct arena *a, struct ledger_join *out,
                     struct err *err)
{
    struct token token = {0};

    if (!token_parse_secret(x->secret, token.secret))
        return err_set(err, ERR_DENIED,
                       "the token is not valid; make another with: weft token create --server");
    *out = (struct ledger_join){.token = x->token,
                                .secret_hash = role_secret_hash(&token, a),
                                .source = r->peer,
                                .now_ms = loop_wall_ms(s->loop)};
    key_wipe(&token, sizeof(token));
    return 0;
}

static void answer(const struct server_state *s, struct serve_request *r,
                   const struct etcd_settings *etcd, struct str key)
{
    struct buf body;
    struct json_writer w = json_writer(&body);

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_object(&w, "etcd");
    etcd_settings_write(etcd, &w);
    json_end(&w);
    json_bool(&w, "needsPassphrase", s->has_ca_passphrase);
    json_str_if(&w, "storeKey", key);
    json_end(&w);
    reply_json(r, 200, &body);
    buf_done(&body);
}

static int spend(struct server_state *s, struct serve_request *r, const struct applicant *x,
                 const struct ledger_join *join, struct arena *a, struct buf *key, struct err *err)
{
    struct ledger_audit audit;

    role_audit(s, r, "server.join", a, &audit);
    audit.actor = arena_printf(a, "token %.*s", STR_ARG(x->token));
    audit.object = x->name;
    audit.message = x->advertise;
    if (file_read(server_path(a, s->settings.state_dir, STORAGE_KEY_FILE), key, err) ||
        ledger_spend_server_token(s->store, join, &audit, err))
        return -1;
    log_info("a server has got the key of the store token=%.*s", STR_ARG(x->token));
    return 0;
}

/* Whoever lacks the token learns nothing else. */
static int admit(struct server_state *s, struct serve_request *r, struct arena *a, struct buf *key,
                 struct err *err)
{
    struct applicant x = {0};
    struct etcd_settings etcd;
    struct ledger_join join;

    if (request_read(r->body, enrol_server_body, a, &x, err) ||
        read_join(s, r, &x, a, &join, err) || ledger_check_server_token(s->store, &join, err) ||
        enrol_check_shared(s, err) || check_room(s->peers, &x, err) ||
        etcd_settings_load(s->store, a, &etcd, err) ||
        (!x.is_check && spend(s, r, &x, &join, a, key, err)))
        return -1;
    answer(s, r, &etcd, buf_str(key));
    return 0;
}

void enrol_server(struct server_state *s, struct serve_request *r)
{
    int64_t now_ms = loop_now_ms(s->loop);
    struct arena a;
    struct buf key;
    struct err err;
    struct str who;

    arena_init(&a);
    buf_init(&key, KEY_FILE_BYTES);
    who = throttle_source(&r->peer, &a);
    if (!throttle_take(s->throttle, who, 0, REFUSALS_A_MINUTE, now_ms)) {
        serve_header(r, "retry-after", STR("60"));
        reply_problem(r, 429, http_reason(429), "too many requests; try again in a minute");
    } else if (admit(s, r, &a, &key, &err)) {
        (void)throttle_take(s->throttle, who, 1, REFUSALS_A_MINUTE, now_ms);
        if (err.code == ERR_DENIED)
            audit_refusal(s, r, STR("join refused"), str_from(err.text));
        log_warn("a server was not admitted: %s", err.text);
        reply_err(r, &err);
    }
    buf_done(&key);
    arena_done(&a);
}
