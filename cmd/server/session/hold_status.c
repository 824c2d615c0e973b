/* The hold, as `weft status` and `weft agree` show it. */
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/text.h"
#include "store/records/registry.h"

#define NAMES_SHOWN     5u
#define SENTENCES_SHOWN 8u
/* Limit (Servers): Changes, and likewise openings, that `weft agree` lists.
 * If exceeded: It says that there are more. */
#define SENTENCES_MAX 1000u

/* Each map is a set of texts in the order of their first mention. */
struct summary {
    struct map newer, awaited, uncompared, connected; /* names of hosts */
    struct map changes, openings;
    const struct hold_row *newest;
    bool awaits_any, is_cut;
};

static void add_sentences(struct summary *m, struct map *to, const struct node *list)
{
    for (const struct node *n = list->first; n; n = n->next) {
        if (to->count < SENTENCES_MAX)
            map_put(to, n->text, to);
        else
            m->is_cut |= !map_get(to, n->text);
    }
}

static void add_row(struct summary *m, const struct server_state *s, const struct hold_row *row)
{
    const struct registry_host *h = registry_host(s->registry, row->host);
    const struct str name = h ? h->name : row->host;

    if (row->reason == HOLD_AWAITED) {
        m->awaits_any |= !h;
        if (h)
            map_put(&m->awaited, name, m);
        return;
    }
    map_put(&m->newer, name, m);
    if (row->reason == HOLD_PROVEN && (!m->newest || row->at_ms > m->newest->at_ms))
        m->newest = row;
    if (!row->changes || !row->openings) {
        map_put(&m->uncompared, name, m);
        return;
    }
    add_sentences(m, &m->changes, row->changes);
    add_sentences(m, &m->openings, row->openings);
}

static void summarize(const struct hold *h, struct summary *m)
{
    *m = (struct summary){0};
    for (size_t i = 0; i < h->row_count; i++) {
        if (hold_counts(h, &h->rows[i]))
            add_row(m, h->server, &h->rows[i]);
    }
}

static void summary_done(struct summary *m)
{
    map_done(&m->newer);
    map_done(&m->awaited);
    map_done(&m->uncompared);
    map_done(&m->connected);
    map_done(&m->changes);
    map_done(&m->openings);
}

/* ---- the API ---- */

static void write_set(struct json_writer *w, const char *name, const struct map *set)
{
    const struct map_entry *e;

    json_array(w, name);
    for (size_t i = 0; (e = map_each(set, &i));)
        json_str(w, NULL, e->key);
    json_end(w);
}

/* Envoys, and hosts that are away, have not said what they have. */
static void add_hosts(const struct server_state *s, struct summary *m)
{
    const struct registry_host *h;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (h->state != REGISTRY_ACTIVE)
            continue;
        if (presence_away_ms(s->presences, h->id) < 0)
            map_put(&m->connected, h->name, m);
        if (!map_get(&m->newer, h->name) && !presence_has_agent(s->presences, h->id))
            map_put(&m->uncompared, h->name, m);
    }
}

void hold_write(const struct server_state *s, struct json_writer *w)
{
    struct summary m;

    summarize(&s->sessions->hold, &m);
    if (hold_is_on(s))
        add_hosts(s, &m);
    json_bool(w, "held", hold_is_on(s));
    write_set(w, "newerHosts", &m.newer);
    write_set(w, "uncomparedHosts", &m.uncompared);
    write_set(w, "connectedHosts", &m.connected);
    write_set(w, "changes", &m.changes);
    write_set(w, "openings", &m.openings);
    json_bool(w, "incomplete", m.is_cut);
    summary_done(&m);
}

/* ---- problems ---- */

static struct str join(const struct map *set, size_t max, const char *separator, struct arena *a)
{
    const struct map_entry *e;
    struct str text = STR("");
    size_t shown = 0;

    for (size_t i = 0; shown < max && (e = map_each(set, &i)); shown++)
        text =
            arena_printf(a, "%.*s%s%.*s", STR_ARG(text), shown ? separator : "", STR_ARG(e->key));
    return set->count > shown
               ? arena_printf(a, "%.*s, and %zu more", STR_ARG(text), set->count - shown)
               : text;
}

static struct str describe_newest(const struct summary *m, struct arena *a)
{
    struct str text;
    struct buf at;

    if (!m->newest)
        return STR("");
    buf_init(&at, 64);
    time_format(&at, m->newest->at_ms, false);
    text = arena_printf(a, " (revision %lld of %.*s)", (long long)m->newest->revision,
                        STR_ARG(buf_str(&at)));
    buf_done(&at);
    return text;
}

static void raise_list(struct problem **slot, const char *what, const struct map *set,
                       struct arena *a)
{
    if (set->count == 0)
        problem_clear(slot);
    else
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server's older rules would %s %.*s: weft agree --dry-run lists all",
                      what, STR_ARG(join(set, SENTENCES_SHOWN, "; ", a)));
}

static void raise_cause(struct problem **slot, const struct summary *m, struct arena *a)
{
    if (m->newer.count > 0)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server is behind, so no host gets its rules. Newer ones%.*s are on "
                      "%.*s: apply the missing documents, or give them up with weft agree",
                      STR_ARG(describe_newest(m, a)),
                      STR_ARG(join(&m->newer, NAMES_SHOWN, ", ", a)));
    else if (m->awaited.count > 0 || m->awaits_any)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the restored server may be behind, so no host gets its rules. It waits for "
                      "a report of %.*s: start the agent there, or go on with weft agree",
                      STR_ARG(m->awaited.count ? join(&m->awaited, NAMES_SHOWN, ", ", a)
                                               : STR("any host that had rules")));
    else
        problem_clear(slot);
}

/* The problems of all servers are shown together, so only the writer raises these. */
void hold_update_problems(struct hold *h)
{
    struct summary m = {0};
    struct arena a;

    arena_init(&a);
    if (h->job.is_running)
        summarize(h, &m);
    raise_cause(&h->problems[0], &m, &a);
    raise_list(&h->problems[1], "open", &m.openings, &a);
    raise_list(&h->problems[2], "change", &m.changes, &a);
    summary_done(&m);
    arena_done(&a);
}
