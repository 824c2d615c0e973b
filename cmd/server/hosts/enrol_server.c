/* A further server exchanges its token for the key of the store and the address of etcd. With these
 * it reads everything else there, the issuer's key included. */
#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/role.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/state/reply.h"
#include "cmd/server/storage/etcd_authority.h"
#include "cmd/server/storage/own_member.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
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
#define PORTS_MS          10000
#define KEY_FILE_BYTES    4096u

struct applicant {
    struct str token, secret, name, advertise;
    struct str link; /* with it, all servers try the ports of the applicant */
    bool is_check;   /* the token is not spent, and the key is left out */
};

#define AT(member) offsetof(struct applicant, member)
const struct request_member enrol_server_body[] = {
    {"token", REQUEST_TEXT, AT(token), .is_required = true},
    {"secret", REQUEST_TEXT, AT(secret), .is_required = true},
    {"name", REQUEST_TEXT, AT(name), .is_required = true},
    {"advertise", REQUEST_TEXT, AT(advertise), .is_required = true},
    {"link", REQUEST_TEXT, .offset = AT(link)},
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

        if (has_name || (x->link.n > 0 && str_eq(other->link, x->link)))
            return err_set(
                err, ERR_CONFLICT,
                "server %.*s has this %s already: to replace it, first run weft "
                "server remove %.*s on another server. Otherwise choose another with --%s",
                STR_ARG(other->name), has_name ? "name" : "address", STR_ARG(other->name),
                has_name ? "name" : "link-advertise");
    }
    return 0;
}

static int check_cluster(const struct server_state *s, const struct storage *st, struct err *err)
{
    if (storage_is_rotating(st))
        return err_set(err, ERR_CONFLICT,
                       "the keys of the store are being replaced: wait for the end, or if that was "
                       "cut short, run weft server rotate-key");
    if (!storage_is_managed(st))
        return 0;
    if (peers_count(s->peers) >= ETCD_ENDPOINTS_MAX)
        return err_set(err, ERR_CONFLICT, "a mesh whose etcd weft runs has at most %u servers",
                       ETCD_ENDPOINTS_MAX);
    return storage_check_all_live(s->store, "etcd takes no new member", err);
}

/* ---- ports ---- */

static void add_ports(struct str link, struct buf *list, struct arena *a)
{
    buf_printf(list, "%s%.*s,%s,%s", list->n ? "," : "", STR_ARG(link),
               str_cstr(own_member_address(link, OWN_MEMBER_CLIENT_PORT, a)),
               str_cstr(own_member_address(link, OWN_MEMBER_PEER_PORT, a)));
}

struct port_trial {
    struct serve_request *r;
    struct peer_call *call;
};

static void on_applicant_gone(struct serve_request *r)
{
    struct port_trial *t = r->user;

    peers_cancel(t->call);
    mem_free(t);
}

static void on_ports_tried(void *arg, const struct peer_answer *answers, size_t count)
{
    struct port_trial *t = arg;
    struct err err = {0};
    struct buf body;
    struct json_writer w = json_writer(&body);

    for (const struct peer_answer *x = answers; x < answers + count && !err.code; x++) {
        if (x->err && x->err->code == ERR_CONFLICT)
            (void)err_set(&err, ERR_CONFLICT,
                          "server %.*s does not reach %s: open these ports between the servers, or "
                          "name another address with --link-advertise",
                          STR_ARG(x->name), x->err->text);
        else if (x->err)
            err = *x->err;
    }
    buf_init(&body, KEY_FILE_BYTES);
    json_object(&w, NULL);
    json_end(&w);
    if (err.code)
        reply_err(t->r, &err);
    else
        reply_json(t->r, 200, &body);
    buf_done(&body);
    mem_free(t);
}

static int try_ports(struct server_state *s, struct serve_request *r, const struct applicant *x,
                     struct arena *a, struct err *err)
{
    struct port_trial *t;
    struct buf list;

    if (!x->is_check || !token_is_endpoint(x->link))
        return err_set(err, ERR_INVALID, "link: must be HOST:PORT, and is only for a check");
    buf_init(&list, KEY_FILE_BYTES);
    add_ports(x->link, &list, a);
    t = MEM_NEW(struct port_trial);
    t->r = r;
    t->call = peers_ask_all(s->peers,
                            &(struct peer_question){.route = STORAGE_TRY_PORTS,
                                                    .body = buf_str(&list),
                                                    .timeout_ms = PORTS_MS},
                            on_ports_tried, t);
    r->user = t;
    r->on_gone = on_applicant_gone;
    buf_done(&list);
    return 0;
}

/* ---- admitting ---- */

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

static void write_servers(const struct peers *peers, struct json_writer *w, struct arena *a)
{
    struct buf ports, hosts;

    buf_init(&ports, LIMIT_API_BODY_BYTES);
    buf_init(&hosts, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; i < peers_count(peers); i++) {
        add_ports(peers_at(peers, i)->link, &ports, a);
        for (struct str rest = peers_at(peers, i)->advertise, one; str_next(&rest, ',', &one);)
            buf_printf(&hosts, "%s%.*s", hosts.n ? "," : "",
                       STR_ARG(http_host_only(str_trim(one))));
    }
    json_uint(w, "servers", peers_count(peers));
    json_str(w, "advertised", buf_str(&hosts));
    json_str(w, "ports", buf_str(&ports));
    buf_done(&ports);
    buf_done(&hosts);
}

struct offer {
    struct etcd_settings etcd;
    struct etcd_authority authority; /* if weft runs etcd */
    struct str version, key;
};

static void answer(const struct server_state *s, struct serve_request *r, const struct offer *o,
                   struct arena *a)
{
    struct buf body;
    struct json_writer w = json_writer(&body);

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_object(&w, "etcd");
    etcd_settings_write(&o->etcd, &w);
    json_end(&w);
    json_str_if(&w, "etcdVersion", o->version);
    write_servers(s->peers, &w, a);
    json_bool(&w, "needsPassphrase", s->has_ca_passphrase);
    json_str_if(&w, "storeKey", o->key);
    if (o->etcd.is_managed && o->key.n > 0)
        etcd_authority_write(&o->authority, "etcdAuthority", &w);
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
static int admit(struct server_state *s, const struct storage *st, struct serve_request *r,
                 struct arena *a, struct buf *key, struct err *err)
{
    struct applicant x = {0};
    struct offer o = {.version = storage_oldest_etcd(st)};
    struct ledger_join join;

    if (request_read(r->body, enrol_server_body, a, &x, err) ||
        read_join(s, r, &x, a, &join, err) || ledger_check_server_token(s->store, &join, err) ||
        enrol_check_lost_revocation(s, &join, a, err) || enrol_check_shared(s, err) ||
        check_room(s->peers, &x, err) || check_cluster(s, st, err))
        return -1;
    if (x.link.n > 0)
        return try_ports(s, r, &x, a, err);
    if (etcd_settings_load(s->store, a, &o.etcd, err) ||
        (o.etcd.is_managed && etcd_authority_load(s->store, a, &o.authority, err)) ||
        (!x.is_check && spend(s, r, &x, &join, a, key, err)))
        return -1;
    o.key = buf_str(key);
    answer(s, r, &o, a);
    return 0;
}

void enrol_server(struct server_state *s, const struct storage *st, struct serve_request *r)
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
    } else if (admit(s, st, r, &a, &key, &err)) {
        (void)throttle_take(s->throttle, who, 1, REFUSALS_A_MINUTE, now_ms);
        if (err.code == ERR_DENIED)
            audit_refusal(s, r, STR("join refused"), str_from(err.text));
        log_warn("a server was not admitted: %s", err.text);
        reply_err(r, &err);
    }
    buf_done(&key);
    arena_done(&a);
}
