#include "cmd/modules/gossip/server/gossip_zones.h"

#include "cmd/modules/gossip/server/gossip_keys.h"
#include "cmd/modules/gossip/server/gossip_servers.h"
#include "cmd/modules/gossip/server/suspects.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/locality.h"
#include "pki/key.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define PLACES 16u /* seed members that an agent gets */
/* Limit (Hosts): Gossip zones. If exceeded: `weft gossip enable` fails. */
#define ZONES_MAX   1000u
#define LABEL_BYTES 16u

struct zone {
    struct gossip_keys stored;
    int64_t seq;    /* of its row */
    bool again;     /* an ejection calls for another rotation */
    int64_t due_ms; /* of the next step, on the loop's clock */
};

/* The zone and the gossip port that a host has reported. */
struct place {
    struct str zone; /* owned */
    uint16_t port;
    bool has_moved; /* it knows keys of other zones too */
};

struct gossip_zones {
    struct server_state *server;
    struct suspects *suspects;
    struct gossip_servers *others;
    struct store_watch *watch;
    struct job job;
    struct session_handler handler;
    struct map zones;  /* '/' and the name, which may be empty -> struct zone * */
    struct map places; /* id of the host -> struct place * */
    size_t sweep_at;   /* at this many places, those of removed hosts are dropped */
    struct task task;
    struct timer timer;
};

static struct zone *zone_of(const struct gossip_zones *z, struct str name)
{
    char key[LOCALITY_BYTES_MAX + 2];

    if (name.n > LOCALITY_BYTES_MAX)
        return NULL;
    key[0] = '/';
    str_fit(key + 1, sizeof(key) - 1, name);
    return map_get(&z->zones, (struct str){key, name.n + 1});
}

/* ---- in the store ---- */

static void write_keys(const struct zone *zone, struct json_writer *w)
{
    struct buf text;

    buf_init(&text, 2 * GOSSIP_KEY_BYTES);
    json_array(w, "keys");
    for (size_t i = 0; i < zone->stored.key_count; i++) {
        buf_clear(&text);
        base64_encode(&text, (struct str){(const char *)zone->stored.keys[i], GOSSIP_KEY_BYTES});
        json_str(w, NULL, buf_str(&text));
    }
    json_end(w);
    buf_done(&text);
}

static void free_zone(struct zone *zone)
{
    if (zone)
        key_wipe(zone, sizeof(*zone));
    mem_free(zone);
}

/* If the writer stopped soon after an ejection, or the database is an older one, the host still
 * knows the keys. */
static void check_past_ejections(struct gossip_zones *z, struct arena *a)
{
    struct ledger_ejection *list;
    const struct map_entry *e;
    int64_t last_ms = 0;
    size_t count = 0;
    struct err err;

    if (ledger_ejection_list(z->server->store, a, &list, &count, &err)) {
        log_warn("gossip keys are rotated, for it is not known who was ejected: %s", err.text);
        last_ms = INT64_MAX;
    }
    for (size_t i = 0; i < count; i++)
        last_ms = MAX(last_ms, ledger_is_revocation(&list[i]) ? 0 : list[i].at_ms);
    for (size_t i = 0; (e = map_each(&z->zones, &i));) {
        struct zone *zone = e->value;
        /* One step allows for the clocks of two writers. A row without `made_ms` got its key two
         * steps before the rotation ended. */
        int64_t safe_ms = zone->stored.made_ms ? zone->stored.made_ms - GOSSIP_STEP_MS
                                               : zone->stored.rotated_ms - 2 * GOSSIP_STEP_MS;

        zone->again = last_ms > 0 && last_ms >= safe_ms;
    }
}

/* With `row` NULL, the zone is removed. The row's keys are wiped. */
static void set_zone(struct gossip_zones *z, struct str name, struct gossip_keys_row *row)
{
    struct zone *zone = zone_of(z, name);
    struct buf key;

    buf_init(&key, STORE_KEY_BYTES);
    buf_addc(&key, '/');
    buf_add(&key, name);
    if (row) {
        zone = zone ? zone : MEM_NEW(struct zone);
        zone->stored = row->keys;
        zone->seq = row->seq;
        zone->due_ms = loop_now_ms(z->server->loop) + GOSSIP_STEP_MS;
        if (zone->stored.step == GOSSIP_STEP_GIVEN) /* a key that no ejected host knows */
            zone->again = false;
        key_wipe(&row->keys, sizeof(row->keys));
        if (!zone_of(z, name))
            map_put(&z->zones, buf_str(&key), zone);
    } else {
        free_zone(map_del(&z->zones, buf_str(&key)));
    }
    buf_done(&key);
    gossip_servers_enable(z->others, z->zones.count > 0);
}

static int load(struct gossip_zones *z, struct err *err)
{
    struct gossip_keys_row *rows;
    struct arena a;
    size_t count;
    int rc;

    arena_init(&a);
    rc = gossip_keys_list(z->server->store, &a, &rows, &count, err);
    for (size_t i = 0; rc == 0 && i < count; i++)
        set_zone(z, rows[i].zone, &rows[i]);
    arena_done(&a);
    return rc;
}

/* ---- to agents ---- */

/* The label is unique to the zone. It is a hash because it is sent in the clear. */
static void write_label(const struct gossip_zones *z, struct str name, struct json_writer *w)
{
    uint8_t hash[HASH_BYTES];
    struct buf label;

    hash_sha256_2(str_from(z->server->settings.trust_domain), (struct str){name.p, name.n}, hash);
    buf_init(&label, 64);
    buf_adds(&label, "weft-");
    hex_encode(&label, hash, LABEL_BYTES);
    json_str(w, "label", buf_str(&label));
    buf_done(&label);
}

static bool address_of(const struct gossip_zones *z, const struct map_entry *place, struct addr *at)
{
    const struct registry_host *h = registry_host(z->server->registry, place->key);

    if (!h || h->state != REGISTRY_ACTIVE || !addr_parse_ip(h->address, at))
        return false;
    at->port = ((const struct place *)place->value)->port;
    return true;
}

/* Write some other hosts of the zone. The start is random, to spread the load when all agents get a
 * new key. */
static void write_places(const struct gossip_zones *z, struct str own_id, struct str name,
                         struct json_writer *w)
{
    size_t start = z->places.used ? random_u64() % z->places.used : 0;
    size_t written = gossip_servers_write_seeds(z->others, name, PLACES / 2, w);
    char text[ADDR_TEXT_MAX];

    for (int from_start = 1; from_start >= 0; from_start--) {
        size_t i = from_start ? start : 0, end = from_start ? z->places.used : start;
        const struct map_entry *e;

        /* `i` is behind `e` */
        while (written < PLACES && (e = map_each(&z->places, &i)) && i <= end) {
            const struct place *p = e->value;
            struct addr at;

            if (!str_eq(p->zone, name) || str_eq(e->key, own_id) || !address_of(z, e, &at))
                continue;
            json_cstr(w, NULL, addr_format(&at, text));
            written++;
        }
    }
}

static void send_zone(const struct gossip_zones *z, struct session *x, const struct place *p)
{
    const struct zone *zone = zone_of(z, p->zone);
    struct json_writer w;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    w = message_begin(&b, MESSAGE_GOSSIP);
    if (zone) {
        json_str(&w, "zone", p->zone);
        write_label(z, p->zone, &w);
        write_keys(zone, &w);
        json_array(&w, "members");
        write_places(z, str_from(session_host_id(x)), p->zone, &w);
        json_end(&w);
    }
    json_end(&w);
    session_send(x, &b);
}

/* To at most that many hosts. */
static void send_zone_to(const struct gossip_zones *z, struct str name, size_t most)
{
    const struct map_entry *e;

    for (size_t i = 0; most && (e = map_each(&z->places, &i));) {
        struct session *x = session_of(z->server, e->key);

        if (x && str_eq(((const struct place *)e->value)->zone, name)) {
            send_zone(z, x, e->value);
            most--;
        }
    }
}

static void free_place(struct place *p)
{
    if (p)
        str_free(p->zone);
    mem_free(p);
}

/* The scan is amortised, because all agents report at once when a server starts. */
static void drop_removed_hosts(struct gossip_zones *z)
{
    const struct map_entry *e;

    if (z->places.count < z->sweep_at)
        return;
    for (size_t i = 0; (e = map_each(&z->places, &i));) {
        if (!registry_host(z->server->registry, e->key)) {
            struct place *p = e->value;

            (void)map_del(&z->places, e->key);
            free_place(p);
        }
    }
    z->sweep_at = 2 * z->places.count + PLACES;
}

/* Reports about hosts of another zone are ignored. */
static void on_away(void *arg, struct str zone, struct str host_id)
{
    struct gossip_zones *z = arg;
    const struct place *p = map_get(&z->places, host_id);

    if (p && str_eq(p->zone, zone))
        suspects_probe(z->suspects, host_id);
}

static void probe_reported(struct gossip_zones *z, struct str host_id, const struct node *list)
{
    const struct place *own = map_get(&z->places, host_id);
    struct str elsewhere[GOSSIP_AWAY_MAX];
    size_t count = 0, passed = 0;

    if (!own || !list)
        return;
    for (const struct node *n = list->first; n && count < GOSSIP_AWAY_MAX; n = n->next, count++) {
        if (session_of(z->server, n->text))
            on_away(z, own->zone, n->text);
        else if (registry_host(z->server->registry, n->text))
            elsewhere[passed++] = n->text;
    }
    gossip_servers_send(z->others, own->zone, false, elsewhere, passed);
}

/* An agent reports its zone and port, and the neighbours that do not answer. */
static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct gossip_zones *z = arg;
    struct session *x = session_of(z->server, host_id);
    struct str zone = node_text(msg, "zone");
    const struct place *old;
    struct place *p;
    uint64_t port;
    struct err err;

    suspects_responded(z->suspects, host_id);
    probe_reported(z, host_id, node_get(msg, STR("away")));
    if (!x || !str_uint(node_text(msg, "port"), 1, UINT16_MAX, &port) || locality_check(zone, &err))
        return;
    drop_removed_hosts(z);
    p = MEM_NEW(struct place);
    p->zone = str_copy(zone);
    p->port = (uint16_t)port;
    old = map_get(&z->places, host_id);
    p->has_moved = old && (old->has_moved || !str_eq(old->zone, zone));
    free_place(map_put(&z->places, host_id, p));
    send_zone(z, x, p);
}

void gossip_zones_ping(struct session *x)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    w = message_begin(&b, MESSAGE_GOSSIP);
    json_bool(&w, "ask", true);
    json_end(&w);
    session_send(x, &b);
}

static void on_alive(void *arg, struct str zone, struct str host_id)
{
    const struct gossip_zones *z = arg;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&z->places, &i));) {
        struct session *x = session_of(z->server, e->key);
        struct json_writer w;
        struct buf b;

        if (!x || str_eq(e->key, host_id) || !str_eq(((const struct place *)e->value)->zone, zone))
            continue;
        buf_init(&b, LIMIT_API_BODY_BYTES);
        w = message_begin(&b, MESSAGE_GOSSIP);
        json_str(&w, "alive", host_id);
        json_end(&w);
        session_send(x, &b);
    }
}

void gossip_zones_announce_alive(struct gossip_zones *z, struct str host_id)
{
    const struct place *own = map_get(&z->places, host_id);
    const struct session *lives = session_of(z->server, host_id);

    if (!own || !lives)
        return;
    log_warn("host lives, but its neighbours get no answer: let them reach its port %u by UDP and "
             "TCP host=%s",
             own->port, session_host_name(lives));
    problem_raise_on(host_id, PROBLEM_NOTE,
                     "%s is alive, but its neighbours got no answer by gossip: let them reach its "
                     "port %u by UDP and TCP",
                     session_host_name(lives), own->port);
    on_alive(z, own->zone, host_id);
    gossip_servers_send(z->others, own->zone, true, &host_id, 1);
}

/* ---- for other servers ---- */

/* The same hosts are named each time, so that a change means something. */
static void write_zones(void *arg, struct json_writer *w)
{
    const struct gossip_zones *z = arg;
    const struct map_entry *e;
    struct summary {
        size_t hosts, seed_count;
        struct addr seeds[GOSSIP_SERVER_SEEDS];
    } *summary;
    char text[ADDR_TEXT_MAX];
    struct map zones;
    struct arena a;

    arena_init(&a);
    map_init(&zones);
    for (size_t i = 0; (e = map_each(&z->places, &i));) {
        struct str name = ((const struct place *)e->value)->zone;

        if (!session_of(z->server, e->key) || !zone_of(z, name))
            continue;
        summary = map_get(&zones, name);
        if (!summary)
            map_put(&zones, name, summary = ARENA_NEW(&a, struct summary));
        summary->hosts++;
        if (summary->seed_count < GOSSIP_SERVER_SEEDS)
            summary->seed_count += address_of(z, e, &summary->seeds[summary->seed_count]);
    }
    for (size_t i = 0; (e = map_each(&zones, &i));) {
        summary = e->value;
        json_key(w, e->key);
        json_object(w, NULL);
        json_uint(w, "hosts", summary->hosts);
        json_array(w, "seeds");
        for (size_t k = 0; k < summary->seed_count; k++)
            json_cstr(w, NULL, addr_format(&summary->seeds[k], text));
        json_end(w);
        json_end(w);
    }
    map_done(&zones);
    arena_done(&a);
}

/* Hosts of different servers may not know each other yet. A few that join are enough. */
static void on_seeds(void *arg, struct str zone)
{
    send_zone_to(arg, zone, GOSSIP_SERVER_SEEDS);
}

/* ---- keys ---- */

static void set_timer(struct gossip_zones *z)
{
    const struct map_entry *e;
    int64_t due_ms = 0;

    for (size_t i = 0; (e = map_each(&z->zones, &i));) {
        const struct zone *zone = e->value;

        if ((zone->stored.step != GOSSIP_STEP_DONE || zone->again) &&
            (due_ms == 0 || zone->due_ms < due_ms))
            due_ms = zone->due_ms;
    }
    if (due_ms && z->job.is_running)
        timer_set(&z->timer, due_ms);
}

static void on_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct gossip_zones *z = arg;
    struct arena a;

    (void)seq;
    arena_init(&a);
    for (const struct store_event *e = events; e < events + count; e++) {
        struct str name = str_sub(e->key, strlen(GOSSIP_KEYS_PREFIX), e->key.n);
        struct gossip_keys_row row;
        struct err err;

        if (!e->deleted && gossip_keys_read(e->key, e->value, &a, &row, &err)) {
            problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_GOSSIP_KEY, "%s", err.text);
            continue;
        }
        row.seq = e->seq;
        set_zone(z, name, e->deleted ? NULL : &row);
        send_zone_to(z, name, SIZE_MAX);
    }
    arena_done(&a);
    set_timer(z);
}

/* The keys as they are after one more step. */
static struct gossip_keys next_step(const struct gossip_keys *keys, int64_t now_ms)
{
    struct gossip_keys next = *keys;

    switch (keys->step) {
    case GOSSIP_STEP_DONE:
        random_bytes(next.keys[1], GOSSIP_KEY_BYTES);
        next.key_count = 2;
        next.step = GOSSIP_STEP_GIVEN;
        next.made_ms = now_ms;
        break;
    case GOSSIP_STEP_GIVEN:
        memcpy(next.keys[0], keys->keys[1], GOSSIP_KEY_BYTES);
        memcpy(next.keys[1], keys->keys[0], GOSSIP_KEY_BYTES);
        next.step = GOSSIP_STEP_USED;
        break;
    case GOSSIP_STEP_USED:
        key_wipe(next.keys[1], GOSSIP_KEY_BYTES);
        next.key_count = 1;
        next.step = GOSSIP_STEP_DONE;
        next.rotated_ms = now_ms;
        break;
    }
    return next;
}

static int advance_rotation(struct gossip_zones *z, struct str name, const struct zone *zone,
                            const struct ledger_audit *audit, struct err *err)
{
    struct gossip_keys next = next_step(&zone->stored, loop_wall_ms(z->server->loop));
    int rc = gossip_keys_write(z->server->store, name, &next, audit, err);

    key_wipe(&next, sizeof(next));
    return rc;
}

/* A new key may be given at any time. Its use, and the end of the old one, wait for all servers. */
static bool waits_for_server(const struct gossip_zones *z, struct str key, struct zone *zone)
{
    struct str behind = zone->stored.step == GOSSIP_STEP_DONE
                            ? STR_NONE
                            : gossip_servers_behind(z->others, zone->seq);

    if (!behind.n)
        return false;
    problem_raise_on(
        key, PROBLEM_GOSSIP_KEY,
        "the rotation of the gossip key of zone \"%.*s\" waits for the server %.*s: see "
        "weft server list",
        STR_ARG(str_sub(key, 1, key.n)), STR_ARG(behind));
    zone->due_ms = loop_now_ms(z->server->loop) + GOSSIP_POLL_MS;
    return true;
}

static void run(struct task *t, unsigned notes)
{
    struct gossip_zones *z = CONTAINER(t, struct gossip_zones, task);
    const struct map_entry *e;
    struct err err;

    (void)notes;
    for (size_t i = 0; z->job.is_running && (e = map_each(&z->zones, &i));) {
        struct str name = str_sub(e->key, 1, e->key.n);
        struct zone *zone = e->value;

        if (zone->due_ms > loop_now_ms(z->server->loop) ||
            (zone->stored.step == GOSSIP_STEP_DONE && !zone->again) ||
            waits_for_server(z, e->key, zone))
            continue;
        zone->due_ms = loop_now_ms(z->server->loop) + GOSSIP_STEP_MS;
        if (advance_rotation(z, name, zone, NULL, &err)) {
            log_error("the gossip key of zone \"%.*s\" is not rotated, will try again: %s",
                      STR_ARG(name), err.text);
            problem_raise_on(
                e->key, PROBLEM_GOSSIP_KEY,
                "the gossip key of zone \"%.*s\" is not rotated: %s; check the disk of the server",
                STR_ARG(name), err.text);
            continue;
        }
        problem_clear_on(e->key, PROBLEM_GOSSIP_KEY);
        if (zone->stored.step == GOSSIP_STEP_DONE)
            log_info("the gossip key of zone \"%.*s\" was rotated", STR_ARG(name));
    }
    set_timer(z);
}

/* ---- commands of the operator ---- */

int gossip_zones_enable(struct gossip_zones *z, struct str name, struct ledger_audit *audit,
                        struct err *err)
{
    struct gossip_keys keys = {.key_count = 1};
    int rc;

    if (locality_check(name, err))
        return -1;
    if (zone_of(z, name))
        return 0;
    if (z->zones.count == ZONES_MAX)
        return err_set(err, ERR_LIMIT, "%u zones have gossip, which is all that there may be",
                       ZONES_MAX);
    random_bytes(keys.keys[0], GOSSIP_KEY_BYTES);
    keys.rotated_ms = keys.made_ms = loop_wall_ms(z->server->loop);
    audit->object = name;
    rc = gossip_keys_write(z->server->store, name, &keys, audit, err);
    key_wipe(&keys, sizeof(keys));
    return rc;
}

static struct zone *find(const struct gossip_zones *z, struct str name, struct err *err)
{
    struct zone *zone = zone_of(z, name);

    if (!zone)
        (void)err_set(err, ERR_MISSING, "there is no gossip in zone \"%.*s\" (weft gossip list)",
                      STR_ARG(name));
    return zone;
}

int gossip_zones_disable(struct gossip_zones *z, struct str name, struct ledger_audit *audit,
                         struct err *err)
{
    audit->object = name;
    return find(z, name, err) ? gossip_keys_write(z->server->store, name, NULL, audit, err) : -1;
}

int gossip_zones_rotate(struct gossip_zones *z, struct str name, struct ledger_audit *audit,
                        struct err *err)
{
    struct zone *zone = find(z, name, err);

    audit->object = name;
    if (!zone)
        return -1;
    if (zone->stored.step != GOSSIP_STEP_DONE)
        return err_set(err, ERR_CONFLICT,
                       "the key of this zone is being rotated, which takes a minute");
    return advance_rotation(z, name, zone, audit, err);
}

/* All keys are rotated if the zone of the host is unknown: it has not connected since the start, or
 * may have been at another server. */
void gossip_zones_ejected(struct gossip_zones *z, struct str host_id)
{
    const struct place *p = store_is_shared(z->server->store) ? NULL : map_get(&z->places, host_id);
    const struct map_entry *e;

    for (size_t i = 0; z->job.is_running && (e = map_each(&z->zones, &i));) {
        struct zone *zone = e->value;

        if (p && !p->has_moved && !str_eq(p->zone, str_sub(e->key, 1, e->key.n)))
            continue;
        zone->again = true;
        if (zone->stored.step == GOSSIP_STEP_DONE)
            zone->due_ms = loop_now_ms(z->server->loop);
        timer_in(&z->timer, 1);
    }
}

void gossip_zones_json(const struct gossip_zones *z, struct json_writer *w)
{
    const struct map_entry *e, *host;

    for (size_t i = 0; (e = map_each(&z->zones, &i));) {
        struct str name = str_sub(e->key, 1, e->key.n);
        const struct zone *zone = e->value;
        size_t hosts = gossip_servers_hosts(z->others, name);

        for (size_t k = 0; (host = map_each(&z->places, &k));)
            hosts += str_eq(((const struct place *)host->value)->zone, name) &&
                     session_of(z->server, host->key);
        json_object(w, NULL);
        json_str(w, "zone", name);
        json_uint(w, "hosts", hosts);
        json_cstr(w, "key", zone->stored.step == GOSSIP_STEP_DONE ? "in use" : "being rotated");
        json_time(w, "rotated", zone->stored.rotated_ms);
        json_end(w);
    }
}

/* ---- start and stop ---- */

static void start_job(void *arg)
{
    struct gossip_zones *z = arg;
    const struct map_entry *e;
    struct arena a;

    /* The delay lets agents connect again first. */
    for (size_t i = 0; (e = map_each(&z->zones, &i));)
        ((struct zone *)e->value)->due_ms = loop_now_ms(z->server->loop) + GOSSIP_STEP_MS;
    arena_init(&a);
    if (z->zones.count)
        check_past_ejections(z, &a);
    arena_done(&a);
    set_timer(z);
}

void gossip_zones_free(void *state)
{
    struct gossip_zones *z = state;
    const struct map_entry *e;

    jobs_remove(&z->server->jobs, &z->job);
    store_watch_close(z->watch);
    gossip_servers_free(z->others);
    for (size_t i = 0; (e = map_each(&z->zones, &i));)
        free_zone(e->value);
    for (size_t i = 0; (e = map_each(&z->places, &i));)
        free_place(e->value);
    list_remove(&z->handler.link);
    suspects_free(z->suspects);
    map_done(&z->zones);
    map_done(&z->places);
    timer_stop(&z->timer);
    task_forget(&z->task);
    mem_free(z);
}

void *gossip_zones_new(struct api *api, struct err *err)
{
    struct server_state *s = api->server;
    struct gossip_zones *z = MEM_NEW(struct gossip_zones);

    z->server = s;
    z->suspects = suspects_new(s, z);
    z->handler =
        (struct session_handler){.type = MESSAGE_GOSSIP, .on_message = on_message, .arg = z};
    sessions_add_handler(s, &z->handler);
    map_init(&z->zones);
    map_init(&z->places);
    task_init(&z->task, s->loop, run);
    timer_init(&z->timer, &z->task, 1);
    z->others = gossip_servers_new(
        s, &(struct gossip_servers_options){write_zones, on_seeds, on_away, on_alive, z});
    z->watch = store_watch_open(s->store, STR(GOSSIP_KEYS_PREFIX), 0, on_events, z, err);
    if (!z->watch || load(z, err)) {
        gossip_zones_free(z);
        return NULL;
    }
    z->job = (struct job){.start = start_job, .arg = z};
    jobs_add(&s->jobs, &z->job);
    return z;
}
