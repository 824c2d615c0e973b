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
    bool awaits_any, is_cut, lacks_documents, has_moved;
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
    m->has_moved |= row->has_moved;
    m->lacks_documents |= hold_lacks_documents(&s->sessions->hold, row);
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

static struct str name_awaited(const struct summary *m, struct arena *a)
{
    return m->awaited.count ? join(&m->awaited, NAMES_SHOWN, ", ", a)
                            : STR("any host that had rules");
}

static struct str format_time(int64_t at_ms, struct arena *a)
{
    struct str text;
    struct buf at;

    buf_init(&at, 64);
    time_format(&at, at_ms, false);
    text = arena_str(a, buf_str(&at));
    buf_done(&at);
    return text;
}

/* The server's own revisions since it went back are later than the lost ones. */
static struct str count_lost(const struct server_state *s, const struct hold_row *newest,
                             struct arena *a)
{
    int64_t shared = MIN(revision_current(s->revisions), newest->revision);
    struct revision_entry e = {0};
    struct err unknown;

    for (; shared > 0; shared--) {
        if (revision_find(s->revisions, shared, a, &e, &unknown))
            return STR_NONE;
        if (e.at_ms <= newest->at_ms)
            break;
    }
    if (shared == newest->revision)
        return STR_NONE;
    return arena_printf(a, "%lld revision(s)%s%.*s", (long long)(newest->revision - shared),
                        shared ? " made after " : "",
                        STR_ARG(shared ? format_time(e.at_ms, a) : STR("")));
}

/* Empty unless documents are missing. */
static struct str describe_loss(const struct server_state *s, const struct summary *m,
                                struct arena *a)
{
    const struct str lost = m->newest ? count_lost(s, m->newest, a) : STR_NONE;

    if (!m->lacks_documents)
        return STR_NONE;
    return arena_printf(a,
                        "the server lacks %.*s. Only the documents that an agent uses can be "
                        "listed, so more may be missing, and more may open",
                        STR_ARG(lost.n ? lost : STR("later changes")));
}

/* What to do besides repeating revocations. */
static const char *other_step(const struct summary *m)
{
    return m->lacks_documents ? "apply the missing documents, " : "";
}

/* Equal documents do not show that no other database goes on. */
static const char *remedy(const struct summary *m)
{
    return m->has_moved ? "hosts have used a later database, after a move or a restore. If that "
                          "still runs, stop this server. Otherwise apply any missing documents, "
                          "then run weft agree"
                        : "apply the missing documents, or give them up with weft agree";
}

/* Empty unless revocations are missing. */
static struct str describe_revocations(const struct hold *h, const struct summary *m,
                                       struct arena *a)
{
    const int64_t lost_ms = h->server->lost_revocation_ms;
    const int64_t known_ms = hold_revocations_last(&h->revocations, lost_ms);

    if (lost_ms == 0)
        return STR_NONE;
    return arena_printf(
        a,
        "revocations of operators, join tokens, labels, grants or hosts are missing, "
        "made %s%.*s%sup to %.*s. Older operators and join tokens do not work "
        "for now: %srepeat the revocations on the server, then run weft agree",
        known_ms ? "since " : "", STR_ARG(known_ms ? format_time(known_ms, a) : STR("")),
        known_ms ? " and " : "", STR_ARG(format_time(lost_ms, a)), other_step(m));
}

static struct str describe_successor(const struct peer_server *x, struct arena *a)
{
    return arena_printf(
        a,
        "the mesh was moved, and goes on at server %.*s: stop this server. To undo "
        "the move instead, stop %.*s, wait until the hosts have connected, and then "
        "run weft agree here",
        STR_ARG(x->name), STR_ARG(x->name));
}

/* ---- the API ---- */

void hold_write_cause(const struct server_state *s, struct json_writer *w)
{
    const struct peer_server *successor = hold_find_successor(&s->sessions->hold);
    struct summary m;
    struct arena a;

    if (!hold_is_on(s))
        return;
    arena_init(&a);
    summarize(&s->sessions->hold, &m);
    json_str(w, "held",
             successor ? describe_successor(successor, &a)
             : s->lost_revocation_ms
                 ? arena_printf(&a,
                                "the server is behind its hosts; %srepeat the revocations that it "
                                "has lost, then run weft agree",
                                other_step(&m))
             : hold_refusal(s)
                 ? arena_printf(&a, "the server is behind its hosts; %s", remedy(&m))
                 : arena_printf(&a,
                                "the server waits for a report of %.*s; start the agent "
                                "there, or go on with weft agree",
                                STR_ARG(name_awaited(&m, &a))));
    summary_done(&m);
    arena_done(&a);
}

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
    const long long unconfirmed = revision_unconfirmed(s->revisions);
    struct summary m;
    struct arena a;

    arena_init(&a);
    summarize(&s->sessions->hold, &m);
    if (hold_is_on(s))
        add_hosts(s, &m);
    if (hold_is_on(s) && unconfirmed)
        map_put(&m.changes, arena_printf(&a, "revision %lld (counts as confirmed)", unconfirmed),
                &m);
    if (s->lost_revocation_ms)
        map_put(&m.openings, describe_revocations(&s->sessions->hold, &m, &a), &m);
    if (s->unverified_ms)
        map_put(&m.openings, STR("operators and join tokens that a snapshot may have brought back"),
                &m);
    json_bool(w, "held", hold_is_on(s));
    write_set(w, "newerHosts", &m.newer);
    write_set(w, "uncomparedHosts", &m.uncompared);
    write_set(w, "connectedHosts", &m.connected);
    write_set(w, "changes", &m.changes);
    write_set(w, "openings", &m.openings);
    json_bool(w, "incomplete", m.is_cut);
    json_str_if(w, "loss", describe_loss(s, &m, &a));
    summary_done(&m);
    arena_done(&a);
}

struct str hold_describe_agreement(const struct hold *h, struct arena *a)
{
    struct str text = STR("");
    struct summary m;

    summarize(h, &m);
    add_hosts(h->server, &m);
    if (h->server->lost_revocation_ms)
        text = arena_printf(a, "gives up revocations until %.*s; ",
                            STR_ARG(format_time(h->server->lost_revocation_ms, a)));
    text = arena_printf(a, "%.*sopens %.*s", STR_ARG(text),
                        STR_ARG(m.openings.count ? join(&m.openings, SENTENCES_SHOWN, "; ", a)
                                                 : STR("nothing that is known")));
    if (m.uncompared.count)
        text = arena_printf(a, "%.*s; not compared: %.*s", STR_ARG(text),
                            STR_ARG(join(&m.uncompared, NAMES_SHOWN, ", ", a)));
    summary_done(&m);
    return text;
}

/* ---- problems ---- */

static struct str describe_newest(const struct summary *m, struct arena *a)
{
    if (!m->newest)
        return STR("");
    return arena_printf(a, " (revision %lld of %.*s)", (long long)m->newest->revision,
                        STR_ARG(format_time(m->newest->at_ms, a)));
}

static void raise_list(struct problem **slot, const char *what, const struct map *set,
                       struct arena *a)
{
    if (set->count == 0)
        problem_clear(slot);
    else
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server's older rules would %s %.*s: see weft agree --dry-run", what,
                      STR_ARG(join(set, SENTENCES_SHOWN, "; ", a)));
}

static void raise_cause(struct hold *h, const struct summary *m, struct arena *a)
{
    const struct peer_server *successor = hold_find_successor(h);
    struct problem **slot = &h->problems[0];

    if (successor)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED, "server %s accepts no hosts, because %.*s",
                      h->server->name, STR_ARG(describe_successor(successor, a)));
    else if (m->newer.count > 0 && h->server->lost_revocation_ms)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server is behind, so no host gets its rules: %.*s",
                      STR_ARG(describe_revocations(h, m, a)));
    else if (m->newer.count > 0)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server is behind, so no host gets its rules. Newer ones%.*s are on "
                      "%.*s: %s",
                      STR_ARG(describe_newest(m, a)),
                      STR_ARG(join(&m->newer, NAMES_SHOWN, ", ", a)), remedy(m));
    else if (m->awaited.count > 0 || m->awaits_any)
        problem_raise(slot, PROBLEM_SERVER_DIVERGED,
                      "the server may be behind, so no host gets its rules. It waits for "
                      "a report of %.*s: start the agent there, or go on with weft agree",
                      STR_ARG(name_awaited(m, a)));
    else
        problem_clear(slot);
}

/* The problems of all servers are shown together, so only the writer raises those of rows. */
void hold_update_problems(struct hold *h)
{
    struct summary m = {0};
    struct str loss;
    struct arena a;

    arena_init(&a);
    if (h->job.is_running)
        summarize(h, &m);
    raise_cause(h, &m, &a);
    raise_list(&h->problems[1], "open", &m.openings, &a);
    raise_list(&h->problems[2], "change", &m.changes, &a);
    loss = describe_loss(h->server, &m, &a);
    if (loss.n)
        problem_raise(&h->problems[3], PROBLEM_SERVER_DIVERGED,
                      "%.*s: compare your files with weft diff -f", STR_ARG(loss));
    else
        problem_clear(&h->problems[3]);
    summary_done(&m);
    arena_done(&a);
}
