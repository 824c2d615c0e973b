/* The state of an Envoy, for the status and the list of hosts. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "store/records/ledger.h"

/* A secret that Envoy cannot load affects only its own rule, and is listed as a problem. */
static struct str rejection_of(const struct envoy *e, const struct xds_state *answers)
{
    if (e->failure.code)
        return str_from(e->failure.text);
    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (type != XDS_SECRET && answers->rejections[type].n)
            return answers->rejections[type];
    }
    return STR_NONE;
}

/* Envoy's words are "NAME: cannot bind 'ADDRESS:PORT': REASON", in a line for each listener. */
static struct str bind_failure(struct str line)
{
    size_t at;

    return str_find(line, STR("cannot bind '"), &at) ? str_sub(line, at, line.n) : STR_NONE;
}

/* The port is 0 if the rejection has another reason. */
static struct addr taken_address(struct str rejection)
{
    struct str rest = bind_failure(rejection), text;
    struct addr at;

    if (!str_cut(&rest, '\'', &text) || !str_cut(&rest, '\'', &text) || !addr_parse(text, &at))
        return (struct addr){0};
    return at;
}

uint16_t envoy_taken_port(struct str rejection)
{
    return taken_address(rejection).port;
}

/* Only if they are all that it refuses: the other listeners then have the change. */
static void write_taken_ports(const struct envoy *e, const struct xds_state *answers,
                              struct json_writer *w)
{
    const struct str lines = answers->rejections[XDS_LISTENER];
    bool is_all = lines.n > 0 && !e->failure.code;

    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        is_all &= type == XDS_LISTENER || type == XDS_SECRET || !answers->rejections[type].n;
    for (struct str rest = lines, line; str_next(&rest, '\n', &line);)
        is_all &= line.n == 0 || envoy_taken_port(line);
    if (!is_all)
        return;
    json_array(w, "takenPorts");
    for (struct str rest = lines, line; str_next(&rest, '\n', &line);) {
        const struct addr at = taken_address(line);
        char text[ADDR_TEXT_MAX];

        if (line.n == 0)
            continue;
        json_object(w, NULL);
        json_uint(w, "port", at.port);
        if (!addr_is_any(&at))
            json_cstr(w, "address", addr_format_ip(&at, text));
        json_strf(w, "problem", "Envoy %.*s", STR_ARG(bind_failure(line)));
        json_end(w);
    }
    json_end(w);
}

static void write_keys(struct json_writer *w, const struct map *texts)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(texts, &i));)
        json_str(w, NULL, one->key);
}

static void write_refused_secrets(const struct envoy *e, struct json_writer *w)
{
    const struct map_entry *one;
    size_t count = 0;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0;
         count < ENVOY_PROBLEMS_MAX && (one = map_each(&e->config.resources[XDS_SECRET], &i));) {
        const struct str why = envoy_rejection(e, XDS_SECRET, one->key);

        if (why.n == 0)
            continue;
        json_str(w, NULL,
                 arena_printf(&a,
                              "Envoy cannot load %.*s, so TLS that needs it fails or uses the "
                              "previous version: %.*s",
                              STR_ARG(one->key), STR_ARG(why)));
        count++;
    }
    arena_done(&a);
}

static bool ends_soon(const struct server_state *s, int64_t end_ms)
{
    return end_ms - loop_wall_ms(s->loop) < s->settings.leaf_ns / 1000000 / 2;
}

/* The newest certificate of the host itself; all zero if the ledger has none. */
static struct ledger_certificate host_certificate(const struct envoy *e)
{
    struct ledger_certificate *list, newest = {0};
    struct identity id;
    struct arena a;
    struct err err;
    size_t count;

    arena_init(&a);
    if (ledger_certificate_list(e->server->store, e->host_id, STR_NONE, 0, &a, &list, &count, &err))
        count = 0;
    for (size_t i = 0; i < count; i++) {
        if (identity_parse(list[i].identity, &id, &err) || id.kind != IDENTITY_HOST)
            continue;
        newest.issued_ms = MAX(newest.issued_ms, list[i].issued_ms);
        newest.not_after_ms = MAX(newest.not_after_ms, list[i].not_after_ms);
    }
    arena_done(&a);
    return newest;
}

/* Only the writer sees a renewal of the host's certificate, so others look it up. */
static int64_t host_certificate_end_ms(const struct envoy *e)
{
    const int64_t end_ms =
        ends_soon(e->server, e->host_certificate_ms) ? host_certificate(e).not_after_ms : 0;

    return MAX(end_ms, e->host_certificate_ms);
}

/* A renewal brings the roots too. While the old root certifies the new one, Envoy trusts the
 * servers without them. */
bool envoy_needs_renewal(const struct envoy *e)
{
    struct ca_view v;

    ca_view(e->server->ca, &v);
    return v.stage != CA_STEADY && v.new_root && (v.stage != CA_TRUST || !v.has_next_cross) &&
           host_certificate(e).issued_ms < v.since_ms;
}

bool envoy_follows_authority(const void *host)
{
    const struct envoy *e = host;

    return e->has_config && !e->has_former_issuer &&
           !(envoy_answers(e).pending & BIT(XDS_SECRET)) && !envoy_needs_renewal(e);
}

void envoy_json(const void *host, struct json_writer *w)
{
    const struct envoy *e = host;
    const struct server_state *s = e->server;
    const struct xds_state answers = envoy_answers(e);
    struct str rejection = rejection_of(e, &answers);
    const bool is_delivered = envoy_is_delivered(e);
    bool is_synced = is_delivered && list_is_empty(&e->waiting) && !e->is_preparing && !rejection.n;
    /* Commands wait for this revision, and an export may be a minute away. */
    uint64_t has =
        is_delivered || e->source.api == ENVOY_FILES ? e->revision : e->delivered_revision;
    uint64_t wanted = MAX(e->revision, publish_revision(s->publish));
    int64_t now_ms = loop_wall_ms(s->loop);
    int64_t end_ms = host_certificate_end_ms(e);
    char at[ADDR_TEXT_MAX];

    json_cstr(w, "version", "envoy");
    if (hold_is_on(s) || hold_is_starting(s)) {
        is_synced = false;
        has = 0;
        rejection = str_from(hold_refusal(s));
    }
    json_uint(w, "revision", is_synced ? wanted : has);
    json_uint(w, "wanted", wanted);
    json_bool(w, "inSync", is_synced);
    json_uint(w, "subscriptions", e->subscriptions.count);
    json_cstr(w, "source", addr_format_ip(&e->peer, at));
    json_time(w, "since", e->since_ms);
    json_time(w, "lastSeen", answers.calls ? now_ms : e->seen_ms);
    json_time(w, "certificateNotAfter", end_ms);
    registration_write_refusals(w, "refusedServices", &e->registration);
    json_array(w, "problems");
    if (ends_soon(s, end_ms))
        json_cstr(w, NULL,
                  "the host's certificate is not being renewed: run weft envoy-bootstrap there "
                  "every hour");
    if (e->source.api != ENVOY_FILES && envoy_needs_renewal(e))
        json_cstr(w, NULL,
                  "the rotation of the root waits for the hourly renewal of the host's "
                  "certificate: to go on now, run weft envoy-bootstrap there as that job does");
    if (e->lacks_revocations)
        json_cstr(w, NULL,
                  "too many certificates are revoked, so Envoy accepts some of removed hosts: "
                  "shorten leaf_lifetime in server.ini");
    write_keys(w, &e->config.problems);
    write_refused_secrets(e, w);
    json_end(w);
    json_array(w, "notes");
    if (!envoy_has_short_drain(e))
        json_cstr(w, NULL, "Envoy " ENVOY_SLOW_DRAIN);
    write_keys(w, &e->config.notes);
    json_end(w);
    write_taken_ports(e, &answers, w);
    if (rejection.n) {
        char *line = session_clean_text(rejection);

        json_str(w, "refused", str_trim(str_from(line)));
        mem_free(line);
    }
}
