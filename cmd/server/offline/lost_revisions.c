#include "cmd/server/offline/lost_revisions.h"

#include "mesh/analysis/access_change.h"
#include "mesh/base/bounded.h"
#include "store/records/absence.h"
#include "store/records/hold_rows.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

/* Limit (Servers): Revisions that a restore gives up.
 * If exceeded: If a host still has an older one of them, the server is behind. */
#define TIMES_MAX 2048u

/* ---- documents that decide on access ---- */

/* One of the documents may be NULL. */
static bool may_open(const struct access_others *others, const struct revision_object *restored,
                     const struct revision_object *later)
{
    const struct str from = later ? later->object : STR_NONE,
                     to = restored ? restored->object : STR_NONE;

    return !str_eq(from, to) &&
           access_change_can_open(others, (restored ? restored : later)->kind, from, to);
}

static struct str describe(const struct revision_object *o, const char *what, struct arena *a)
{
    return arena_printf(a, "%.*s %.*s/%.*s %s", STR_ARG(o->kind), STR_ARG(o->ns), STR_ARG(o->name),
                        what);
}

static void find_openings(const struct revisions *restored, const struct revisions *before,
                          struct arena *a, struct document_names *out)
{
    const struct revision_object **olds, **news;
    const size_t old_count = revision_list(restored, STR_NONE, STR_NONE, a, &olds),
                 new_count = revision_list(before, STR_NONE, STR_NONE, a, &news);
    struct access_others others = {.arena = a};

    for (size_t i = 0; i < old_count; i++)
        access_others_add(&others, access_others_decode(olds[i]->kind, olds[i]->object, a));
    for (size_t i = 0; i < new_count; i++)
        access_others_add_former(&others, access_others_decode(news[i]->kind, news[i]->object, a));
    out->items = ARENA_ARRAY(a, old_count + new_count + 1, struct str);
    for (size_t i = 0; i < new_count; i++) {
        const struct revision_object *o = news[i],
                                     *old = revision_get(restored, o->kind, o->ns, o->name);

        if (may_open(&others, old, o))
            NEXT_SLOT(out->items, out->count, old_count + new_count) =
                describe(o, old ? "changes back" : "is deleted", a);
    }
    for (size_t i = 0; i < old_count; i++) {
        const struct revision_object *o = olds[i];

        if (!revision_get(before, o->kind, o->ns, o->name) && may_open(&others, o, NULL))
            NEXT_SLOT(out->items, out->count, old_count + new_count) = describe(o, "comes back", a);
    }
    access_others_done(&others);
}

/* ---- known revisions ---- */

static bool has_revision(struct revisions *r, const struct revision_entry *e, struct arena *a)
{
    struct revision_entry own;
    struct err unknown;

    return revision_find(r, e->revision, a, &own, &unknown) == 0 && own.at_ms == e->at_ms;
}

/* A database that ends within the backup's history is itself outdated. */
bool lost_revisions_are_known(struct store *restored, struct store *before)
{
    struct err damaged;
    struct revisions *own = revision_open(restored, &damaged),
                     *theirs = before ? revision_open(before, &damaged) : NULL;
    bool are_known = own && theirs;
    struct revision_entry head;
    struct arena a;

    arena_init(&a);
    if (are_known && revision_current(theirs) < revision_current(own))
        are_known = revision_find(theirs, revision_current(theirs), &a, &head, &damaged) == 0 &&
                    !has_revision(own, &head, &a);
    arena_done(&a);
    revision_close(theirs);
    revision_close(own);
    return are_known;
}

/* If it was undone instead, the restore lists what it may open, like any other difference. */
int lost_revisions_keep_confirmation(struct store *restored, struct store *before, int64_t now_ms,
                                     struct arena *a, struct err *err)
{
    struct revisions *own = revision_open(restored, err),
                     *theirs = own ? revision_open(before, err) : NULL;
    const int64_t revision = theirs ? revision_unconfirmed(own) : 0;
    const struct ledger_audit audit = {.now_ms = now_ms,
                                       .actor = STR("restore"),
                                       .source = STR("local"),
                                       .action = STR("confirm"),
                                       .object =
                                           arena_printf(a, "revision %lld", (long long)revision),
                                       .message = STR("its wait ended after the backup was made"),
                                       .revision_before = revision,
                                       .revision = revision};
    int rc = theirs ? 0 : -1;

    if (revision && revision != revision_unconfirmed(theirs))
        rc = revision_confirm(own, &audit, err);
    revision_close(theirs);
    revision_close(own);
    return rc;
}

/* A stamp that was made after the last agreement has the time of that. */
static int give_up(struct revisions *restored, struct revisions *before, struct arena *a,
                   struct hold_agreement *g, size_t *count, struct err *err)
{
    int64_t *times = ARENA_ARRAY(a, TIMES_MAX + 1, int64_t);
    struct revision_entry *entries;
    size_t entry_count, n = 0;

    if (revision_history(before, 0, TIMES_MAX, a, &entries, &entry_count, err))
        return -1;
    for (; n < entry_count && !has_revision(restored, &entries[n], a); n++)
        times[n] = entries[n].at_ms;
    *count = n;
    if (g->at_ms)
        NEXT_SLOT(times, n, TIMES_MAX + 1) = g->at_ms;
    for (size_t i = 0; i < g->time_count && n < TIMES_MAX; i++)
        NEXT_SLOT(times, n, TIMES_MAX + 1) = g->times[i];
    g->times = times;
    g->time_count = n;
    return 0;
}

/* A hold of the database that is replaced goes on. */
static int note_known(struct store *restored, struct store *before, int64_t now_ms, struct arena *a,
                      struct lost_revisions *out, struct err *err)
{
    struct revisions *own = revision_open(restored, err),
                     *theirs = own ? revision_open(before, err) : NULL;
    struct hold_agreement g;
    struct hold_row *rows;
    size_t count;
    int rc = -1;

    if (theirs && hold_agreement_read(before, a, &g, err) == 0 &&
        hold_rows_list(before, a, &rows, &count, err) == 0 &&
        give_up(own, theirs, a, &g, &out->count, err) == 0) {
        find_openings(own, theirs, a, &out->openings);
        if (out->count > 0)
            g.at_ms = MAX(now_ms, g.at_ms + 1);
        if (hold_agreement_write(restored, &g, true, NULL, err) == 0)
            rc = hold_rows_write(restored, rows, count, err);
    }
    revision_close(theirs);
    revision_close(own);
    return rc;
}

/* ---- unknown revisions ---- */

static int list_withdrawn(struct store *s, struct arena *a, struct map *out, struct err *err)
{
    struct absence_row *rows;
    size_t count;

    if (absence_list(s, a, &rows, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        if (rows[i].is_withdrawn)
            map_put(out, rows[i].host, out);
    }
    return 0;
}

/* An Envoy cannot report, and a host that was long gone may never. */
static int await_hosts(struct store *s, const struct map *withdrawn, struct arena *a, bool *awaits,
                       struct err *err)
{
    const struct store_range range = {.prefix = STR(REGISTRY_HOSTS)};
    struct store_kv *hosts;
    struct hold_row *rows;
    size_t host_count, count = 0;

    if (store_list(s, &range, a, &hosts, &host_count, NULL, err))
        return -1;
    rows = ARENA_ARRAY(a, host_count + 1, struct hold_row);
    for (size_t i = 0; i < host_count; i++) {
        struct registry_host h;

        if (registry_decode_host(hosts[i].value, a, &h, err) ||
            hold_row_read(s, h.id, a, &rows[count], err))
            return -1;
        *awaits |= h.state == REGISTRY_ACTIVE;
        if (h.state == REGISTRY_ACTIVE && rows[count].reason == HOLD_NONE &&
            !map_get(withdrawn, h.id) && !registry_is_agentless(s, h.id))
            NEXT_SLOT(rows, count, host_count + 1).reason = HOLD_AWAITED;
    }
    if (*awaits)
        NEXT_SLOT(rows, count, host_count + 1) =
            (struct hold_row){.host = STR(HOLD_ANY_HOST), .reason = HOLD_AWAITED};
    return hold_rows_write(s, rows, count, err);
}

/* What the mesh had given up at the time of the backup, it may have got back since. */
static int note_unknown(struct store *restored, struct arena *a, struct lost_revisions *out,
                        struct err *err)
{
    struct map withdrawn = {0};
    struct hold_agreement g;
    int rc = hold_agreement_read(restored, a, &g, err);

    if (rc == 0 && g.at_ms)
        rc = hold_agreement_write(restored, &(struct hold_agreement){.at_ms = g.at_ms}, false, NULL,
                                  err);
    if (rc == 0)
        rc = list_withdrawn(restored, a, &withdrawn, err);
    if (rc == 0)
        rc = await_hosts(restored, &withdrawn, a, &out->awaits_hosts, err);
    map_done(&withdrawn);
    return rc;
}

int lost_revisions_note(struct store *restored, struct store *before, int64_t now_ms,
                        struct arena *a, struct lost_revisions *out, struct err *err)
{
    return before ? note_known(restored, before, now_ms, a, out, err)
                  : note_unknown(restored, a, out, err);
}
