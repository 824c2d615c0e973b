#include "cmd/agent/lookup/issuers.h"

#include <stdio.h>
#include <string.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/backoff.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/compile/compile.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/snapshot/member_table.h"
#include "mesh/snapshot/token_rule.h"
#include "pki/creds.h"
#include "pki/jwk.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/key_fetch.h"

#define FILE_NAME_BYTES 64
#define REFRESH_MS      (20 * 60000)
/* Limit (Tokens): Minimum time between the fetches of keys that tokens cause, for each provider and
 * host.
 * If exceeded: The fetch is delayed. */
#define PAUSE_MS 10000
#define RETRY_MS 1000
/* Limit (Tokens): Time between failed attempts to fetch keys, which grows from RETRY_MS.
 * If exceeded: The attempts continue at this interval. */
#define RETRY_MOST_MS 300000

enum { NOTE_DUE = 1 };

struct issuer {
    struct issuers *all;
    struct issuer_keys keys; /* must be first: struct self uses the same map */
    struct str text;         /* owner of keys.json */
    struct str key;          /* as in struct issuer_source */
    struct key_fetch fetch;  /* its texts are owned */
    bool is_wanted;
    struct backoff backoff;
    int64_t began_ms, due_ms; /* of the last attempt, and of the next */
    struct problem *problem;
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
    const struct issuer *i = CONTAINER(arg, struct issuer, fetch);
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

    log_warn("keys of tokens cannot be fetched uri=%.*s, next try in %lld s: %s",
             STR_ARG(i->fetch.uri), (long long)(retry_ms + 999) / 1000, why);
    problem_raise(&i->problem, PROBLEM_TOKEN_KEYS,
                  "keys of tokens cannot be fetched from %.*s, so %s: %s; check the issuer, its "
                  "address in the RequestAuthentication, and any HTTPS_PROXY or HTTP_PROXY",
                  STR_ARG(i->fetch.uri),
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
        log_warn("keys of tokens: none of those can be used uri=%.*s", STR_ARG(i->fetch.uri));
        problem_raise(
            &i->problem, PROBLEM_TOKEN_KEYS,
            "%.*s has no key that can be used (RSA of 2048 to 8192 bits, P-256, P-384, P-521, "
            "Ed25519), so its tokens are refused: check the issuer, "
            "and its address in the RequestAuthentication",
            STR_ARG(i->fetch.uri));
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

static void on_fetched(struct key_fetch *k, struct str json, const char *why)
{
    struct issuer *i = CONTAINER(k, struct issuer, fetch);

    if (why)
        fail(i, why);
    else
        handle_keys(i, json);
}

/* ---- requests ---- */

static int prepare(struct key_fetch *k, struct fetch_request *r, struct arena *a, struct err *err)
{
    const struct issuers *s = CONTAINER(k, struct issuer, fetch)->all;
    struct addr *in_mesh = ARENA_NEW(a, struct addr);

    (void)err;
    r->server.resolver = s->resolver;
    r->server.mark = s->agent->settings.marks.own;
    r->server.may_ask = destination_is_allowed;
    r->server.is_in_mesh = is_member;
    *in_mesh = find_in_mesh(s, r->server.name, r->server.proxy.name != NULL);
    if (in_mesh->family)
        r->server = (struct fetch_server){.addrs = in_mesh, .addr_count = 1};
    return 0;
}

static void run(struct task *t, unsigned notes)
{
    struct issuer *i = CONTAINER(t, struct issuer, task);

    if (!(notes & NOTE_DUE) || key_fetch_is_running(&i->fetch))
        return;
    i->began_ms = loop_now_ms(t->loop);
    key_fetch_start(&i->fetch);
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
        i->fetch = (struct key_fetch){.loop = s->agent->loop,
                                      .uri = str_copy(source->uri),
                                      .is_issuer = source->is_issuer,
                                      .authorities = str_copy(source->authorities),
                                      .prepare = prepare,
                                      .done = on_fetched};
        i->keys.state = ISSUER_KEYS_AWAITED;
        i->backoff = (struct backoff){.first_ms = RETRY_MS, .max_ms = RETRY_MOST_MS};
        task_init(&i->task, s->agent->loop, run);
        timer_init(&i->timer, &i->task, NOTE_DUE);
        map_put(&s->keys, source->key, &i->keys);
        load(i);
        /* in the next turn, because the caller is about to compile */
        task_wake(&i->task, NOTE_DUE);
    }
    i->fetch.timeout_ms = source->timeout_ms;
    i->is_wanted = true;
}

static void drop(struct issuer *i)
{
    key_fetch_done(&i->fetch);
    timer_stop(&i->timer);
    task_forget(&i->task);
    problem_clear(&i->problem);
    str_free(i->text);
    str_free(i->key);
    str_free(i->fetch.authorities);
    str_free(i->fetch.uri);
    mem_free(i);
}

static void drop_unwanted(struct issuers *s)
{
    struct map_entry *e;

    for (size_t at = 0; (e = map_each(&s->keys, &at));) {
        struct issuer *i = CONTAINER(e->value, struct issuer, keys);
        char name[FILE_NAME_BYTES];

        if (i->is_wanted)
            continue;
        state_file_remove(s->agent->files, file_of(i, name).name);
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

    if (i && !key_fetch_is_running(&i->fetch) && i->began_ms + PAUSE_MS < i->due_ms)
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
