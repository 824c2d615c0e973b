#include "cmd/agent/lookup/issuers.h"

#include <stdio.h>
#include <string.h>

#include "cmd/agent/lookup/destination.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/state_file.h"
#include "mesh/base/backoff.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/compile/compile.h"
#include "mesh/format/json.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/snapshot/member_table.h"
#include "mesh/snapshot/token_rule.h"
#include "pki/creds.h"
#include "pki/jwk.h"
#include "proxy/rpc/fetch.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"

#define FILE_NAME_BYTES 64
#define REFRESH_MS      (20 * 60000)
#define PAUSE_MS        10000 /* before a token can cause another fetch */
#define RETRY_MS        1000
#define RETRY_MOST_MS   300000
#define DISCOVERY_PATH  "/.well-known/openid-configuration"

enum { NOTE_DUE = 1 };

struct issuer {
    struct issuers *all;
    struct issuer_keys keys;     /* must be first: struct self uses the same map */
    struct str text;             /* owner of keys.json */
    struct str key, authorities; /* as in struct issuer_source */
    char *uri;
    bool is_issuer; /* `uri` is the issuer, whose discovery document locates the keys */
    bool is_wanted;
    int64_t timeout_ms;
    struct backoff backoff;
    char *keys_uri; /* found by the last discovery that succeeded */
    bool is_discovering;
    int64_t began_ms, due_ms; /* of the last attempt, and of the next */
    struct problem *problem;
    struct fetch *fetch;
    struct task task;
    struct timer timer;
};

struct issuers {
    struct agent_state *agent;
    struct resolver *resolver;
    struct map keys; /* issuer_source.key -> struct issuer_keys * */
};

/* ---- addresses ---- */

/* A name of the mesh is reached by its virtual address, through this host's own proxy. */
struct issuers_search {
    struct str host;
    bool has_proxy; /* which is the way to the hosts of ServiceEntries */
    struct addr found;
};

static void compare_name(void *arg, const struct compile_name *n)
{
    struct issuers_search *s = arg;

    if (s->has_proxy && n->is_external)
        return;
    if (s->found.family == 0 && str_eq_nocase(n->name, s->host))
        s->found = n->ip4.family ? n->ip4 : n->ip6;
}

static struct addr find_in_mesh(const struct issuers *s, const char *server, bool has_proxy)
{
    struct issuers_search search = {.host = http_host_name(str_from(server)),
                                    .has_proxy = has_proxy};
    uint64_t port;

    if (s->agent->settings.capture)
        compile_names(&s->agent->catalog, &s->agent->self, compare_name, &search);
    if (str_uint(str_from(strrchr(server, ':') + 1), 1, UINT16_MAX, &port))
        search.found.port = (uint16_t)port;
    return search.found;
}

/* A host of the mesh is called as programs call it, with mutual TLS. */
static bool is_member(void *arg, const struct addr *a)
{
    const struct issuer *i = arg;
    const struct agent_state *agent = i->all->agent;
    struct member_address member;

    return agent->settings.capture && member_table_find(agent->catalog.members, a, &member);
}

/* ---- responses ---- */

static void schedule(struct issuer *i, int64_t in_ms)
{
    i->due_ms = loop_now_ms(i->all->agent->loop) + in_ms;
    timer_set(&i->timer, i->due_ms);
}

/* The result points to `name`. */
static struct state_file file_of(const struct issuer *i, char name[FILE_NAME_BYTES])
{
    uint8_t hash[HASH_BYTES];
    struct buf hex;

    hash_sha256(i->key, hash);
    buf_init(&hex, 2 * HASH_BYTES + 1);
    hex_encode(&hex, hash, 16);
    (void)snprintf(name, FILE_NAME_BYTES, "issuers/%.*s.json", STR_ARG(buf_str(&hex)));
    buf_done(&hex);
    return (struct state_file){
        .name = name,
        .max_bytes = JWK_SET_BYTES_MAX,
        .if_unusable = "the stored keys of an issuer are not usable, fetching them again",
        .if_unsaved = "keys of tokens are not kept for the next start",
        .makes_folder = true,
    };
}

static void set_keys(struct issuer *i, struct str json)
{
    str_free(i->text);
    i->text = i->keys.json = str_copy(json);
    i->keys.state = ISSUER_KEYS_KNOWN;
}

static void load(struct issuer *i)
{
    char name[FILE_NAME_BYTES];
    const struct state_file file = file_of(i, name);
    struct state_json saved;

    if (state_file_load(i->all->agent->files, &file, &saved))
        set_keys(i, buf_str(&saved.text));
    state_json_done(&saved);
}

static void save(const struct issuer *i)
{
    char name[FILE_NAME_BYTES];
    const struct state_file file = file_of(i, name);
    struct buf text;

    buf_init(&text, file.max_bytes);
    buf_add(&text, i->keys.json);
    (void)state_file_save(i->all->agent->files, &file, &text, NULL);
    buf_done(&text);
}

static void fail(struct issuer *i, const char *why)
{
    int64_t retry_ms = backoff_next_ms(&i->backoff);

    log_warn("keys of tokens cannot be fetched uri=%s, next try in %lld s: %s", i->uri,
             (long long)(retry_ms + 999) / 1000, why);
    problem_raise(&i->problem, "token-keys",
                  "keys of tokens cannot be fetched from %s, so %s: %s; check the issuer, its "
                  "address in the RequestAuthentication, and any HTTPS_PROXY or HTTP_PROXY",
                  i->uri,
                  i->keys.state == ISSUER_KEYS_KNOWN ? "the previous ones stay in use"
                                                     : "its tokens are refused",
                  why);
    agent_notify(i->all->agent, AGENT_STATUS_CHANGED);
    schedule(i, retry_ms);
    if (i->keys.state != ISSUER_KEYS_AWAITED)
        return;
    i->keys.state = ISSUER_KEYS_MISSING;
    agent_notify(i->all->agent, AGENT_INPUTS_CHANGED);
}

static void handle_keys(struct issuer *i, struct str json)
{
    struct err err;
    struct jwk_set *set = jwk_set_new(json, &err);
    bool is_new = i->keys.state != ISSUER_KEYS_KNOWN || !str_eq(json, i->keys.json);

    if (!set) {
        fail(i, err.text);
        return;
    }
    problem_clear(&i->problem);
    if (jwk_set_count(set) == 0) {
        log_warn("keys of tokens: none of those can be used uri=%s", i->uri);
        problem_raise(
            &i->problem, "token-keys",
            "%s has no key that can be used (RSA of 2048 to 8192 bits, P-256, P-384, P-521, "
            "Ed25519), so its tokens are refused: check the issuer, "
            "and its address in the RequestAuthentication",
            i->uri);
    }
    jwk_set_free(set);
    agent_notify(i->all->agent, AGENT_STATUS_CHANGED);
    backoff_reset(&i->backoff);
    schedule(i, REFRESH_MS);
    if (!is_new)
        return;
    set_keys(i, json);
    save(i);
    agent_notify(i->all->agent, AGENT_INPUTS_CHANGED);
}

static void fetch_keys(struct issuer *i);

/* The keys may still be where an earlier discovery found them. */
static void fail_request(struct issuer *i, const char *why)
{
    if (!i->is_discovering || !i->keys_uri) {
        fail(i, why);
        return;
    }
    log_warn("discovery failed, using the previous address of the keys issuer=%s: %s", i->uri, why);
    fetch_keys(i);
}

/* The discovery document locates the keys. It must name the same issuer (OpenID Connect Discovery,
 * 4.3). */
static void handle_discovery(struct issuer *i, struct str json)
{
    struct arena a;
    struct node *root;
    struct err err;
    struct str uri = STR_NONE;

    arena_init(&a);
    if (json_read(json, &a, &root, &err) == 0 &&
        str_eq(node_text(root, "issuer"), str_from(i->uri)))
        uri = node_text(root, "jwks_uri");
    if (uri.n) {
        mem_free(i->keys_uri);
        i->keys_uri = str_dup(uri);
        fetch_keys(i);
    } else {
        fail_request(i, "its discovery document names no jwks_uri, or another issuer");
    }
    arena_done(&a);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct issuer *i = arg;
    char why[64];

    i->fetch = NULL;
    if (err) {
        fail_request(i, err->text);
    } else if (answer->status != 200) {
        (void)snprintf(why, sizeof(why), "the answer has status %u", answer->status);
        fail_request(i, why);
    } else if (i->is_discovering) {
        handle_discovery(i, answer->body);
    } else {
        handle_keys(i, answer->body);
    }
}

/* ---- requests ---- */

static void start(struct issuer *i, struct str uri, struct tls_context *tls)
{
    struct issuers *s = i->all;
    struct fetch_request r = {
        .tls = tls,
        .server = {.resolver = s->resolver, .mark = s->agent->settings.marks.own},
        .answer_max = JWK_SET_BYTES_MAX,
        .timeout_ms = i->timeout_ms};
    struct arena a;
    struct addr in_mesh;
    struct err err;

    arena_init(&a);
    if (fetch_url(&r, uri, &a, &err)) {
        fail(i, err.text);
        arena_done(&a);
        return;
    }
    r.server.may_ask = destination_is_allowed;
    r.server.is_in_mesh = is_member;
    in_mesh = find_in_mesh(s, r.server.name, r.server.proxy.name != NULL);
    if (in_mesh.family)
        r.server = (struct fetch_server){.addrs = &in_mesh, .addr_count = 1};
    i->fetch = fetch_start(s->agent->loop, &r, on_response, i);
    arena_done(&a);
}

static void request(struct issuer *i, struct str uri)
{
    struct tls_context *tls = NULL;
    struct err err;

    if (str_starts_nocase(uri, STR("https:"))) {
        tls = web_client_context(i->authorities, &err);
        if (!tls) {
            if (i->authorities.n > 0)
                err_wrap(&err, "annotation " JWKS_AUTHORITIES_ANNOTATION);
            fail(i, err.text);
            return;
        }
    }
    start(i, uri, tls);
    tls_context_unref(tls);
}

static void fetch_keys(struct issuer *i)
{
    i->is_discovering = false;
    request(i, str_from(i->is_issuer ? i->keys_uri : i->uri));
}

/* Every attempt begins with discovery, because an issuer may move its keys. */
static void discover(struct issuer *i)
{
    const char *path = &DISCOVERY_PATH[str_ends(str_from(i->uri), STR("/")) ? 1 : 0];
    struct arena a;

    arena_init(&a);
    i->is_discovering = true;
    request(i, arena_printf(&a, "%s%s", i->uri, path));
    arena_done(&a);
}

static void run(struct task *t, unsigned notes)
{
    struct issuer *i = CONTAINER(t, struct issuer, task);

    if (!(notes & NOTE_DUE) || i->fetch)
        return;
    i->began_ms = loop_now_ms(t->loop);
    if (i->is_issuer)
        discover(i);
    else
        fetch_keys(i);
}

/* ---- the set of issuers ---- */

static void add_source(void *arg, const struct issuer_source *source)
{
    struct issuers *s = arg;
    struct issuer_keys *known = map_get(&s->keys, source->key);
    struct issuer *i = known ? CONTAINER(known, struct issuer, keys) : NULL;

    if (!i) {
        i = MEM_NEW(struct issuer);
        i->all = s;
        i->key = str_copy(source->key);
        i->authorities = str_copy(source->authorities);
        i->uri = str_dup(source->uri);
        i->is_issuer = source->is_issuer;
        i->keys.state = ISSUER_KEYS_AWAITED;
        i->backoff = (struct backoff){.first_ms = RETRY_MS, .max_ms = RETRY_MOST_MS};
        task_init(&i->task, s->agent->loop, run);
        timer_init(&i->timer, &i->task, NOTE_DUE);
        map_put(&s->keys, source->key, &i->keys);
        load(i);
        /* in the next turn, because the caller is about to compile */
        task_wake(&i->task, NOTE_DUE);
    }
    i->timeout_ms = source->timeout_ms;
    i->is_wanted = true;
}

static void drop(struct issuer *i)
{
    if (i->fetch)
        fetch_cancel(i->fetch);
    timer_stop(&i->timer);
    task_forget(&i->task);
    problem_clear(&i->problem);
    str_free(i->text);
    str_free(i->key);
    str_free(i->authorities);
    mem_free(i->uri);
    mem_free(i->keys_uri);
    mem_free(i);
}

static void drop_unwanted(struct issuers *s)
{
    struct map_entry *e;

    for (size_t at = 0; (e = map_each(&s->keys, &at));) {
        struct issuer *i = CONTAINER(e->value, struct issuer, keys);
        char name[FILE_NAME_BYTES], path[PATH_MAX];

        if (i->is_wanted)
            continue;
        state_file_path(s->agent->files, file_of(i, name).name, path);
        (void)remove(path); /* it may not have been written */
        map_del(&s->keys, e->key);
        drop(i);
    }
}

void issuers_update(struct issuers *s, const struct catalog *c)
{
    struct map_entry *e;

    for (size_t at = 0; (e = map_each(&s->keys, &at));)
        CONTAINER(e->value, struct issuer, keys)->is_wanted = false;
    compile_issuers(c, add_source, s);
    drop_unwanted(s);
}

void issuers_refresh(struct issuers *s, struct str source)
{
    struct issuer_keys *known = map_get(&s->keys, source);
    struct issuer *i = known ? CONTAINER(known, struct issuer, keys) : NULL;

    if (i && !i->fetch && i->began_ms + PAUSE_MS < i->due_ms)
        schedule(i, MAX(i->began_ms + PAUSE_MS - loop_now_ms(s->agent->loop), 1));
}

const struct map *issuers_keys(const struct issuers *s)
{
    return &s->keys;
}

struct issuers *issuers_new(struct agent_state *a)
{
    struct issuers *s = MEM_NEW(struct issuers);

    s->agent = a;
    s->resolver = resolver_new(a->loop, a->settings.resolv_conf, a->settings.marks.own);
    map_init(&s->keys);
    return s;
}

void issuers_free(struct issuers *s)
{
    struct map_entry *e;

    if (!s)
        return;
    for (size_t at = 0; (e = map_each(&s->keys, &at));)
        drop(CONTAINER(e->value, struct issuer, keys));
    map_done(&s->keys);
    resolver_free(s->resolver);
    mem_free(s);
}
