/* Gossip in the agent: detects failed hosts of its zone by the SWIM protocol. The endpoints of a
 * dead host are used last within seconds, even while no server is up. Only the server deletes
 * endpoints.
 *
 * Flow:      the server's message has the zone's keys and some members. It is saved in gossip.json,
 *            so that a host that boots without a server finds the others. The proxy receives the
 *            list of dead hosts.
 */
#include <stdio.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/modules/gossip/swim/gossip.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/catalog/message.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/locality.h"
#include "pki/key.h"
#include "proxy/proxy.h"

#define RECONCILE_MS 5000  /* to detect a new address, or that the port is free */
#define SAVE_MS      60000 /* after a change of the members */
#define SEEDS_MAX    64u   /* saved addresses of live members */
#define NAME_BYTES   64u   /* of a host's name in gossip */

enum { NOTE_RECONCILE = 1, NOTE_SAVE = 2, NOTE_TELL = 4 };

extern const struct agent_module gossip_agent;

struct gossip_keys {
    uint32_t port;
};

/* clang-format off */
static const struct field rows[] = {
    {"gossip_port", FIELD_UINT32, SCHEMA_AT(gossip_keys, port), .flags = FIELD_BOUNDED,
     .def = GOSSIP_PORT, SCHEMA_BOUNDS(0, UINT16_MAX),
     .meaning = "UDP and TCP port for gossip, if it is enabled in the zone of this host. 0 "
                "excludes the host."},
};
/* clang-format on */

static SCHEMA(schema, "[agent]", gossip_keys, rows);

/* The last "gossip" message of the server. */
struct zone_config {
    struct str zone, label; /* owned */
    struct keyring keyring; /* without the label */
    struct addr seeds[SEEDS_MAX];
    size_t seed_count;
};

struct away_host {
    struct addr address;
    char name[NAME_BYTES + 1];
};

struct neighbours {
    struct agent_state *agent;
    uint16_t port;
    struct gossip *gossip; /* NULL: gossip is off or could not start */
    struct addr address;   /* of this host, as the others know it */
    struct zone_config config;
    bool is_on, is_leaving;
    struct map away; /* host id -> struct away_host *, until it is alive again */
    struct task task;
    struct timer reconcile, save;
    char problem[ERR_TEXT_MAX]; /* why gossip does not run, or "" */
};

/* ---- dead hosts ---- */

static void update_proxy(const struct neighbours *n)
{
    struct addr *list = mem_array(n->away.count + 1, sizeof(*list));
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&n->away, &i));)
        list[count++] = ((const struct away_host *)e->value)->address;
    proxy_set_away(n->agent->proxy, list, count);
    mem_free(list);
}

/* A live member clears every dead host at its address, whatever the name. */
static void on_alive(struct neighbours *n, const struct swim_member *m)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&n->away, &i));) {
        struct away_host *h = e->value;

        if (!str_eq(e->key, m->name) && !addr_same_ip(&h->address, &m->address))
            continue;
        log_info("host answers its neighbours again host=%s", h->name);
        (void)map_del(&n->away, e->key);
        mem_free(h);
    }
}

static void on_dead(struct neighbours *n, const struct swim_member *m)
{
    struct away_host *h;

    if (n->away.count >= SWIM_MEMBERS_MAX && !map_get(&n->away, m->name))
        return; /* the table is full; the server drops their endpoints */
    h = MEM_NEW(struct away_host);
    h->address = m->address;
    str_fit(h->name, sizeof(h->name), m->meta);
    mem_free(map_put(&n->away, m->name, h));
    if (m->state == SWIM_IS_DEAD)
        log_warn("host does not answer its neighbours, its endpoints are used last host=%s",
                 h->name);
    else
        log_info("host has stopped, its endpoints are used last host=%s", h->name);
}

/* Return the "region/zone" part of a locality. */
static struct str zone_of(struct str text)
{
    struct locality l = locality_of(text);

    return l.zone.n ? str_sub(text, 0, l.region.n + 1 + l.zone.n) : l.region;
}

/* The first message of a session also has the port and the zone. */
static void report_away(const struct neighbours *n, bool is_first)
{
    const struct agent_state *a = n->agent;
    const struct map_entry *e;
    struct json_writer w;
    struct buf body;

    if (n->port == 0)
        return;
    buf_init(&body, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&body, MESSAGE_GOSSIP);
    if (is_first) {
        json_uint(&w, "port", n->port);
        json_str(&w, "zone", zone_of(a->settings.locality));
    }
    json_array(&w, "away");
    for (size_t i = 0; (e = map_each(&n->away, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    json_end(&w);
    a->uplink->send(a->uplink, &body);
}

static void on_member_changed(void *arg, const struct swim_member *m, enum swim_state before)
{
    struct neighbours *n = arg;

    if (n->is_leaving || !n->is_on || str_eq(m->name, str_from(n->agent->member.host_id)))
        return;
    if (m->state == SWIM_IS_ALIVE)
        on_alive(n, m);
    else if (m->state != SWIM_IS_SUSPECT && m->state != before)
        on_dead(n, m);
    else
        return;
    task_wake(&n->task, NOTE_TELL);
    if (n->save.at_ms == 0)
        timer_in(&n->save, SAVE_MS);
}

/* ---- on disk ---- */

static void write_seeds(const struct neighbours *n, struct json_writer *json)
{
    const struct swim *s = n->gossip ? gossip_swim(n->gossip) : NULL;
    char text[ADDR_TEXT_MAX];
    size_t count = 0;

    json_array(json, "members");
    for (size_t i = 0; s && i < swim_count(s) && count < SEEDS_MAX; i++) {
        if (swim_at(s, i) == swim_self(s) || swim_at(s, i)->state != SWIM_IS_ALIVE)
            continue;
        json_cstr(json, NULL, addr_format(&swim_at(s, i)->address, text));
        count++;
    }
    /* If no member is alive, the previous addresses stay. */
    for (size_t i = 0; count == 0 && i < n->config.seed_count; i++)
        json_cstr(json, NULL, addr_format(&n->config.seeds[i], text));
    json_end(json);
}

static void write_keys(const struct zone_config *w, struct json_writer *json)
{
    json_array(json, "keys");
    for (size_t i = 0; i < w->keyring.count; i++) {
        struct secret key;

        secret_init(&key, LIMIT_API_BODY_BYTES);
        base64_encode(&key.buf, (struct str){(const char *)w->keyring.keys[i].bytes,
                                             w->keyring.keys[i].size});
        json_str(json, NULL, secret_str(&key));
        secret_done(&key);
    }
    json_end(json);
}

static const struct state_file file = {
    .name = "gossip.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "the neighbours of this host are not known until a server lists them",
    .if_unsaved = "after a restart without a server this host does not find its neighbours",
};

static void save(const struct neighbours *n)
{
    struct json_writer json;
    struct secret b;

    secret_init(&b, file.max_bytes);
    json = json_writer(&b.buf);
    json_object(&json, NULL);
    if (n->is_on) {
        json_str(&json, "zone", n->config.zone);
        json_str(&json, "label", n->config.label);
        write_keys(&n->config, &json);
        write_seeds(n, &json);
    }
    json_end(&json);
    (void)state_file_save(n->agent->files, &file, &b.buf, NULL);
    secret_done(&b);
}

/* ---- the zone's configuration ---- */

static void config_done(struct zone_config *w)
{
    str_free(w->zone);
    str_free(w->label);
    key_wipe(w, sizeof(*w));
}

static bool read_keys(const struct node *list, struct keyring *out)
{
    bool good = true;
    struct secret b;

    secret_init(&b, AEAD_KEY_MAX);
    for (const struct node *k = list ? list->first : NULL;
         k && good && out->count < KEYRING_KEYS_MAX; k = k->next) {
        struct aead_key *key = &out->keys[out->count++];

        buf_clear(&b.buf);
        good = base64_decode(k->text, &b.buf) && aead_is_key_size(b.buf.n);
        if (good) {
            memcpy(key->bytes, b.buf.p, b.buf.n);
            key->size = (uint8_t)b.buf.n;
        }
    }
    secret_done(&b);
    return good && out->count > 0;
}

/* Returns false if the message is invalid; `out` then needs no release. */
static bool config_read(const struct node *msg, struct zone_config *out)
{
    const struct node *seeds = node_get(msg, STR("members"));
    struct str label = node_text(msg, "label");

    *out = (struct zone_config){0};
    if (label.n == 0 || label.n > KEYRING_LABEL_MAX ||
        !read_keys(node_get(msg, STR("keys")), &out->keyring)) {
        config_done(out);
        return false;
    }
    for (const struct node *p = seeds ? seeds->first : NULL; p && out->seed_count < SEEDS_MAX;
         p = p->next)
        out->seed_count += addr_parse(p->text, &out->seeds[out->seed_count]);
    out->zone = str_copy(node_text(msg, "zone"));
    out->label = str_copy(label);
    return true;
}

/* ---- start and stop ---- */

static void on_left(void *arg)
{
    struct neighbours *n = arg;

    gossip_free(n->gossip);
    n->gossip = NULL;
    task_wake(&n->task, NOTE_RECONCILE); /* to start in another zone or at another address */
}

static void start(struct neighbours *n)
{
    const struct agent_state *a = n->agent;
    struct gossip_options o = {.loop = a->loop,
                               .listen = {.family = a->self.address.family, .port = n->port},
                               .address = a->self.address,
                               .name = str_from(a->member.host_id),
                               .meta = str_sub(str_from(a->member.name), 0, NAME_BYTES),
                               .keyring = n->config.keyring,
                               .timing = swim_timing,
                               .mark = a->settings.marks.own,
                               .inherited = &n->agent->inherited,
                               .changed = on_member_changed,
                               .left = on_left,
                               .arg = n};
    struct err err;

    if (!a->self.address.family || addr_is_loopback(&a->self.address))
        return; /* other hosts cannot reach this one; the timer checks again */
    o.address.port = n->port;
    o.keyring.label = n->config.label;
    n->gossip = gossip_new(&o, &err);
    key_wipe(&o.keyring, sizeof(o.keyring));
    if (!n->gossip) {
        if (strcmp(n->problem, err.text) != 0)
            log_error("this host does not watch its neighbours, will try again: %s", err.text);
        (void)snprintf(n->problem, sizeof(n->problem), "%s", err.text);
        return;
    }
    n->problem[0] = 0;
    n->address = a->self.address;
    for (size_t i = 0; i < n->config.seed_count; i++)
        gossip_add_address(n->gossip, &n->config.seeds[i]);
    log_info("watching the hosts of zone \"%.*s\" by gossip port=%u", STR_ARG(n->config.zone),
             n->port);
}

static void forget_away(struct neighbours *n)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&n->away, &i));)
        mem_free(e->value);
    map_done(&n->away);
    map_init(&n->away);
}

static void stop(struct neighbours *n)
{
    if (n->is_on)
        log_info("no gossip any more in zone \"%.*s\"", STR_ARG(n->config.zone));
    n->is_on = false;
    n->problem[0] = 0;
    forget_away(n);
    update_proxy(n);
    if (n->gossip)
        gossip_leave(n->gossip);
}

/* The host has responded to the server, so only its neighbours cannot reach it. Failed requests
 * will show whether that affects them. */
static void mark_alive(struct neighbours *n, struct str id)
{
    struct away_host *h = map_del(&n->away, id);

    if (!h)
        return;
    log_info("host lives, says the server, its endpoints are used as before host=%s", h->name);
    mem_free(h);
    update_proxy(n);
}

static void receive(void *self, const struct message *m)
{
    struct neighbours *n = self;
    const struct node *msg = m->root;
    struct zone_config config;
    bool is_same;

    if (m->type != MESSAGE_GOSSIP || n->is_leaving || n->port == 0)
        return;
    if (node_is_true(msg, "ask")) {
        report_away(n, false);
        return;
    }
    if (node_get(msg, STR("alive"))) {
        mark_alive(n, node_text(msg, "alive"));
        return;
    }
    if (!node_get(msg, STR("keys"))) {
        if (n->is_on) {
            stop(n);
            config_done(&n->config);
            save(n);
        }
        return;
    }
    if (!config_read(msg, &config)) {
        log_warn("the server's gossip settings are invalid, keeping the previous ones");
        return;
    }
    is_same = n->is_on && str_eq(config.label, n->config.label);
    if (!is_same && n->is_on)
        stop(n);
    config_done(&n->config);
    n->config = config;
    n->is_on = true;
    if (is_same && n->gossip) {
        gossip_set_keys(n->gossip, config.keyring.keys, config.keyring.count);
        for (size_t i = 0; i < config.seed_count; i++)
            gossip_add_address(n->gossip, &config.seeds[i]);
    }
    key_wipe(&config.keyring, sizeof(config.keyring));
    task_wake(&n->task, NOTE_RECONCILE);
    save(n);
}

static void load(struct neighbours *n)
{
    struct state_json saved;
    const struct node *root = state_file_load(n->agent->files, &file, &saved);

    if (root && node_get(root, STR("keys")))
        n->is_on = config_read(root, &n->config);
    state_json_done(&saved);
}

/* ---- timers ---- */

static void reconcile(struct neighbours *n)
{
    timer_every(&n->reconcile, RECONCILE_MS);
    if (n->gossip && n->is_on && !addr_same_ip(&n->address, &n->agent->self.address)) {
        log_info("this host has a new address, restarting gossip");
        gossip_leave(n->gossip); /* gossip starts again after it has left */
        n->address = n->agent->self.address;
    }
    if (!n->gossip && n->is_on)
        start(n);
}

static void run(struct task *t, unsigned notes)
{
    struct neighbours *n = CONTAINER(t, struct neighbours, task);

    if (n->is_leaving)
        return;
    if (notes & NOTE_RECONCILE)
        reconcile(n);
    if (notes & NOTE_SAVE)
        save(n);
    if (notes & NOTE_TELL) {
        update_proxy(n);
        report_away(n, false);
    }
}

static void *open_module(struct agent_parts *parts, struct err *err)
{
    struct agent_state *a = parts->state;
    const struct gossip_keys *keys = agent_module_settings(&a->settings, &gossip_agent);
    struct neighbours *n = MEM_NEW(struct neighbours);

    (void)err; /* it cannot fail */
    n->agent = a;
    n->port = (uint16_t)keys->port;
    map_init(&n->away);
    task_init(&n->task, a->loop, run);
    timer_init(&n->reconcile, &n->task, NOTE_RECONCILE);
    timer_init(&n->save, &n->task, NOTE_SAVE);
    if (n->port)
        load(n);
    reconcile(n); /* now, because the predecessor's sockets are closed soon */
    return n;
}

/* It announces no leave, so that a successor can continue. */
static void close_module(void *self)
{
    struct neighbours *n = self;

    if (n->is_on && n->save.at_ms && !n->agent->is_replaced)
        save(n);
    gossip_free(n->gossip);
    forget_away(n);
    map_done(&n->away);
    timer_stop(&n->reconcile);
    timer_stop(&n->save);
    task_forget(&n->task);
    config_done(&n->config);
    mem_free(n);
}

static void on_event(void *self, enum module_event event)
{
    struct neighbours *n = self;

    if (event == MODULE_SESSION)
        report_away(n, true);
    if (event != MODULE_STOP || n->is_leaving)
        return;
    if (n->is_on)
        save(n);
    n->is_leaving = true;
    if (n->gossip)
        gossip_leave(n->gossip);
}

/* ---- reports ---- */

static void count_states(const struct neighbours *n, size_t counts[SWIM_STATES])
{
    const struct swim *s = n->gossip ? gossip_swim(n->gossip) : NULL;

    for (int i = 0; i < SWIM_STATES; i++)
        counts[i] = 0;
    for (size_t i = 0; s && i < swim_count(s); i++)
        counts[swim_at(s, i)->state]++;
}

static void write_status(const void *self, struct json_writer *w)
{
    const struct neighbours *n = self;
    size_t counts[SWIM_STATES];
    char text[ADDR_TEXT_MAX];
    const struct map_entry *e;

    if (!n || !n->is_on) {
        json_null(w, "gossip");
        return;
    }
    count_states(n, counts);
    json_object(w, "gossip");
    json_str(w, "zone", n->config.zone);
    json_uint(w, "alive", counts[SWIM_IS_ALIVE]);
    json_uint(w, "suspect", counts[SWIM_IS_SUSPECT]);
    json_array(w, "away");
    for (size_t i = 0; (e = map_each(&n->away, &i));) {
        const struct away_host *h = e->value;

        json_object(w, NULL);
        json_cstr(w, "host", h->name);
        json_cstr(w, "address", addr_format_ip(&h->address, text));
        json_end(w);
    }
    json_end(w);
    json_cstr(w, "problem", n->problem);
    json_end(w);
}

static void add_problems(const void *self, struct problems *p)
{
    const struct neighbours *n = self;

    if (n->problem[0])
        problems_add(
            p, PROBLEM_GOSSIP_PORT,
            "this host does not watch its neighbours: %s; free the port, or set gossip_port",
            n->problem);
}

static void write_metrics(const void *self, struct buf *out)
{
    static const char *const names[SWIM_STATES] = {"alive", "suspect", "dead", "left"};
    const struct neighbours *n = self;
    const struct swim_stats *stats;
    size_t counts[SWIM_STATES];

    if (!n->gossip)
        return;
    stats = swim_stats(gossip_swim(n->gossip));
    count_states(n, counts);
    metric_head(out, "weft_gossip_members", "gauge",
                "Hosts of this zone, including this one, by state.");
    for (int i = 0; i < SWIM_STATES; i++)
        buf_printf(out, "weft_gossip_members{state=\"%s\"} %zu\n", names[i], counts[i]);
    metric_head(out, "weft_gossip_health", "gauge", "Lifeguard score, from 0 (healthy) to 7.");
    buf_printf(out, "weft_gossip_health %u\n", swim_health(gossip_swim(n->gossip)));
    metric_head(out, "weft_gossip_failed_probes_total", "counter", "Unanswered pings.");
    buf_printf(out, "weft_gossip_failed_probes_total %llu\n",
               (unsigned long long)stats->failed_probes);
    metric_head(out, "weft_gossip_refused_total", "counter",
                "Messages not encrypted with the zone's key.");
    buf_printf(out, "weft_gossip_refused_total %llu\n",
               (unsigned long long)gossip_refused(n->gossip));
}

const struct agent_module gossip_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &schema,
    .receive = receive,
    .status = write_status,
    .problems = add_problems,
    .metrics = write_metrics,
};
