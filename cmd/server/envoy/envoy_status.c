/* The state of an Envoy, for the status and the list of hosts. */
#include "cmd/server/envoy/envoy_parts.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"
#include "proxy/xds/xds_server.h"
#include "store/records/ledger.h"

static struct str rejection_of(const struct envoy *e, const struct xds_state *streams)
{
    const struct map_entry *one;

    if (e->failure.code)
        return str_from(e->failure.text);
    for (size_t i = 0; (one = map_each(&e->unconfirmed, &i));) {
        if (*(const char *)one->value)
            return str_from(one->value);
    }
    return streams->rejection;
}

/* Write the keys of the map as an array, after `first` unless that is NULL. */
static void write_texts(struct json_writer *w, const char *name, const char *first,
                        const struct map *texts)
{
    const struct map_entry *one;

    json_array(w, name);
    if (first)
        json_cstr(w, NULL, first);
    for (size_t i = 0; (one = map_each(texts, &i));)
        json_str(w, NULL, one->key);
    json_end(w);
}

static bool ends_soon(const struct server_state *s, int64_t end_ms)
{
    return end_ms - loop_wall_ms(s->loop) < s->settings.leaf_ns / 1000000 / 2;
}

/* Only the writer sees a renewal of the host's certificate, so others look it up. */
static int64_t host_certificate_end_ms(const struct envoy *e)
{
    int64_t end_ms = e->host_certificate_ms;
    struct ledger_certificate *list;
    struct identity id;
    struct arena a;
    struct err err;
    size_t count;

    if (!ends_soon(e->server, end_ms))
        return end_ms;
    arena_init(&a);
    if (ledger_certificate_list(e->server->store, e->host_id, STR_NONE, 0, &a, &list, &count, &err))
        count = 0;
    for (size_t i = 0; i < count; i++) {
        if (identity_parse(list[i].identity, &id, &err) == 0 && id.kind == IDENTITY_HOST)
            end_ms = MAX(end_ms, list[i].not_after_ms);
    }
    arena_done(&a);
    return end_ms;
}

void envoy_json(const struct envoy *e, struct json_writer *w)
{
    const struct server_state *s = e->server;
    struct xds_state streams = xds_server_state(e->streams);
    struct str rejection = rejection_of(e, &streams);
    bool is_synced = streams.is_synced && e->unconfirmed.count == 0 && list_is_empty(&e->waiting) &&
                     !e->is_preparing && rejection.n == 0;
    uint64_t wanted = MAX(e->revision, publish_revision(s->publish));
    int64_t now_ms = loop_wall_ms(s->loop);
    int64_t end_ms = host_certificate_end_ms(e);
    char at[ADDR_TEXT_MAX];

    json_cstr(w, "version", "envoy");
    json_uint(w, "revision", is_synced ? wanted : e->revision);
    json_uint(w, "wanted", wanted);
    json_bool(w, "inSync", is_synced);
    json_uint(w, "subscriptions", e->subscriptions.count);
    json_cstr(w, "source", addr_format_ip(&e->peer, at));
    json_time(w, "since", e->since_ms);
    json_time(w, "lastSeen", streams.calls ? now_ms : e->seen_ms);
    json_time(w, "certificateNotAfter", end_ms);
    registration_write_refusals(w, "refusedServices", &e->registration);
    write_texts(w, "problems",
                ends_soon(s, end_ms)
                    ? "the host's certificate is not being renewed: run weft envoy-bootstrap "
                      "there every hour"
                    : NULL,
                &e->config.problems);
    write_texts(w, "notes", NULL, &e->config.notes);
    if (rejection.n)
        json_str(w, "refused", rejection);
}
