/* The state of a session, for the status and the list of hosts. */
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/text.h"
#include "mesh/catalog/declared_networks.h"
#include "mesh/format/json_writer.h"
#include "store/records/registry.h"

#define RIVAL_MS 300000 /* how long a rival is reported after its last attempt */

static bool has_rival(const struct session *x)
{
    return x->rival.family && loop_wall_ms(x->server->loop) - x->rival_ms < RIVAL_MS;
}

bool session_note_rival(struct session *x, const struct addr *rival)
{
    bool is_new = !has_rival(x) || !addr_same_ip(&x->rival, rival);

    x->rival = *rival;
    x->rival_ms = loop_wall_ms(x->server->loop);
    return is_new;
}

int64_t session_since_ms(const struct session *x)
{
    return x->connected_ms;
}

struct str session_problem_codes(const struct session *x)
{
    return str_from(x->problem_codes);
}

static void write_lines(struct json_writer *w, const char *name, const char *lines)
{
    struct str rest = str_from(lines), line;

    json_array(w, name);
    while (str_next(&rest, '\n', &line)) {
        if (line.n)
            json_str(w, NULL, line);
    }
    json_end(w);
}

/* Write a code, which may be empty, for each note. */
static void write_note_codes(const struct session *x, struct json_writer *w)
{
    struct str notes = str_from(x->notes), codes = str_from(x->note_codes), note, code;

    json_array(w, "noteCodes");
    while (str_cut(&notes, '\n', &note)) {
        if (!str_cut(&codes, '\n', &code))
            code = STR("");
        if (note.n)
            json_str(w, NULL, code);
    }
    json_end(w);
}

/* The network that the host declares, or else the one that MeshNetworks give its address. */
static struct str network_of(const struct session *x)
{
    const struct registry_host *h = registry_host(x->server->registry, str_from(x->host_id));
    struct addr at;

    if (x->network[0] || !h || !addr_parse_ip(h->address, &at))
        return str_from(x->network);
    return declared_network_at(publish_catalog(x->server->publish), &at);
}

struct str session_tls_library(const struct session *x)
{
    return str_from(x->tls_library);
}

/* While the server only waits for other hosts, an agent may have the newest revision already. */
static bool has_kept_head(const struct session *x)
{
    return x->is_held && x->has_rules && !hold_refusal(x->server) &&
           x->report.row.reason == HOLD_NONE && x->seq_sent == x->seq_acked &&
           x->report.row.revision == (int64_t)publish_revision(x->server->publish);
}

void session_json(const struct session *x, struct json_writer *w)
{
    const char *refusal = x->is_held ? hold_refusal(x->server) : x->nack;
    struct str network = network_of(x);
    char at[ADDR_TEXT_MAX];

    json_cstr(w, "version", x->version);
    if (x->tls_library)
        json_str_if(w, "tlsLibrary", str_from(x->tls_library));
    if (network.n > 0)
        json_str(w, "network", network);
    json_uint(w, "revision",
              has_kept_head(x) ? publish_revision(x->server->publish) : session_revision(x));
    json_uint(w, "wanted",
              x->is_held ? publish_revision(x->server->publish)
                         : MAX(session_revision(x), x->revision_sent));
    json_bool(w, "inSync", session_is_synced(x) || has_kept_head(x));
    json_time(w, "since", x->connected_ms);
    json_time(w, "lastSeen", x->seen_ms);
    json_uint(w, "subscriptions", x->subscriptions.count);
    registration_write_refusals(w, "refusedServices", &x->registration);
    write_lines(w, "problems", x->problems);
    write_lines(w, "problemCodes", x->problem_codes);
    write_lines(w, "notes", x->notes);
    write_note_codes(x, w);
    json_flag(w, "unsaved", x->is_unsaved);
    if (x->taken_ports)
        json_raw(w, "takenPorts", str_from(x->taken_ports));
    json_str_if(w, "absentBinds", str_from(x->absent_binds));
    if (x->drains)
        json_raw(w, "drains", str_from(x->drains));
    if (x->capture && x->certificates_end) {
        json_cstr(w, "capture", x->capture);
        json_cstr(w, "certificateNotAfter", x->certificates_end);
    }
    json_cstr(w, "source", addr_format_ip(&x->peer, at));
    if (has_rival(x))
        json_cstr(w, "rival", addr_format_ip(&x->rival, at));
    if (refusal)
        json_cstr(w, "refused", refusal);
}

enum backend_state sessions_backend_state(const struct server_state *s, struct str host_id,
                                          struct str word)
{
    const struct session *x =
        host_id.n ? map_get(&s->sessions->by_host, host_id) : s->sessions->first;
    enum backend_state state = BACKEND_UNKNOWN;

    for (; x; x = host_id.n ? NULL : x->next) {
        if (str_has_word(str_from(x->closed_backends), word))
            return BACKEND_CLOSED;
        if (str_has_word(str_from(x->open_backends), word))
            state = BACKEND_OPEN;
    }
    return state;
}

bool session_is_uncaptured(const struct session *x)
{
    return str_eq(str_from(x->capture), STR("off"));
}
