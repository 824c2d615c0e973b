#include "cmd/server/upkeep/expiries.h"

#include "cmd/server/peers/peers.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/base/metric_text.h"
#include "mesh/base/text.h"
#include "pki/ca.h"
#include "pki/token.h"
#include "store/records/ledger.h"

#define REFUSAL_HOLD_MS 3600000
#define STAGE_GRACE_MS  3600000 /* beyond the lifetime of the certificates that it may wait for */
#define LOSSES_MAX      20u

struct str expiry_time(struct arena *a, int64_t at_ms)
{
    struct str text;
    struct buf b;

    buf_init(&b, 64);
    time_format(&b, at_ms, false);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

/* ---- what a token names ---- */

static bool read_address(const struct expiry *e, struct token *out)
{
    struct err absent;

    return token_parse_address(e->address, out, &absent) == 0;
}

static bool advertises_one(const struct peer_server *x, const struct token *t)
{
    for (struct str rest = x->advertise, one; str_next(&rest, ',', &one);) {
        for (size_t i = 0; i < t->endpoint_count; i++) {
            if (str_eq_nocase(str_trim(one), str_from(t->endpoints[i])))
                return true;
        }
    }
    return false;
}

/* How many of the servers it names, apart from `leaving`, which may be NULL. Without a recorded
 * address, those that were servers when it was made. */
static size_t count_named(const struct server_state *s, const struct expiry *e,
                          const struct peer_server *leaving)
{
    struct token t;
    const bool is_known = read_address(e, &t);
    size_t count = 0;

    for (size_t i = 0; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);

        if (x != leaving)
            count += is_known ? advertises_one(x, &t) : x->enlisted_ms <= e->created_ms;
    }
    return count;
}

enum named_root { ROOT_PRESENT, ROOT_FORMER, ROOT_FORGOTTEN };

/* Of a token of an earlier release only the age is known. */
static enum named_root named_root(const struct ca *ca, const struct expiry *e)
{
    struct cert_info cross;
    uint8_t former[HASH_BYTES];
    struct token t;

    if (!e->created_ms)
        return ROOT_PRESENT;
    if (!read_address(e, &t)) {
        bool is_older = ca_describe_cross(ca, &cross) &&
                        e->created_ms < cross.not_before_ms + LIFETIME_BACKDATE_MS + 1000;

        return is_older ? ROOT_FORMER : ROOT_PRESENT;
    }
    if (hash_eq(t.pin, ca_pin(ca)))
        return ROOT_PRESENT;
    return ca_former_pin(ca, former) && hash_eq(t.pin, former) ? ROOT_FORMER : ROOT_FORGOTTEN;
}

static const char *exception_of(const struct expiry *e)
{
    return e->learns_address ? ", except as a saved login" : "";
}

/* ---- status ---- */

static void announce_end(const struct expiry_list *l, const struct expiry *e, struct problems *p)
{
    bool has_ended = e->end_ms < l->now_ms, has_effect = has_ended && e->effect;

    problems_add(p, e->code, "%.*s %s %.*s%s%s: %.*s", STR_ARG(e->subject),
                 has_ended ? "ended" : "ends", STR_ARG(expiry_time(l->arena, e->end_ms)),
                 has_effect ? ", and " : "", has_effect ? e->effect : "", STR_ARG(e->remedy));
}

static void announce(const struct expiry_list *l, const struct expiry *e, struct problems *p)
{
    const enum problem_code code = e->learns_address ? PROBLEM_NOTE : e->code;
    const enum named_root root = named_root(l->server->ca, e);
    struct cert_info cross;

    if (e->defect)
        problems_add(p, code, "%.*s %s: %.*s", STR_ARG(e->subject), e->defect, STR_ARG(e->remedy));
    else if (root == ROOT_FORGOTTEN)
        problems_add(p, code, "%.*s names a root that was replaced, and does not work%s: %.*s",
                     STR_ARG(e->subject), exception_of(e), STR_ARG(e->remedy));
    else if (e->address.n && count_named(l->server, e, NULL) == 0)
        problems_add(p, code, "%.*s names no present server, and does not work%s: %.*s",
                     STR_ARG(e->subject), exception_of(e), STR_ARG(e->remedy));
    else if (root == ROOT_FORMER && ca_describe_cross(l->server->ca, &cross) &&
             cross.not_after_ms < e->end_ms && cross.not_after_ms - l->now_ms < CA_WARN_ROOT_MS)
        problems_add(p, code, "%.*s names the former root, and %s with it at %.*s%s: %.*s",
                     STR_ARG(e->subject), l->now_ms > cross.not_after_ms ? "ended" : "ends",
                     STR_ARG(expiry_time(l->arena, cross.not_after_ms)), exception_of(e),
                     STR_ARG(e->remedy));
    else if (code != PROBLEM_NOTE && e->address.n && peers_count(l->server->peers) > 1 &&
             count_named(l->server, e, NULL) == 1)
        problems_note(p, "%.*s names only one of the servers, and fails when that one does: %.*s",
                      STR_ARG(e->subject), STR_ARG(e->remedy));
    if (e->is_near)
        announce_end(l, e, p);
}

static void announce_all(const struct server_state *s, bool is_authority_only, struct problems *p)
{
    struct expiry_list l;
    struct arena a;

    arena_init(&a);
    expiry_list_init(&l, s, is_authority_only, &a);
    for (const struct expiry *e = l.first; e; e = e->next)
        announce(&l, e, p);
    arena_done(&a);
}

/* A stage waits for a host that is away until its certificates end, and no longer. */
static void announce_slow_stage(const struct server_state *s, struct problems *p)
{
    struct ca_view v;

    ca_view(s->ca, &v);
    if (v.stage != CA_STEADY && !v.by_hand &&
        loop_wall_ms(s->loop) - v.since_ms > s->settings.leaf_ns / 1000000 + STAGE_GRACE_MS)
        problems_add(p, PROBLEM_ROTATION_STUCK,
                     "the rotation of the authority does not end: weft ca status shows whom it "
                     "waits for, and weft ca next --force goes on without them");
}

/* Nobody reads the error on a machine that joins by itself. */
static void announce_refusal(const struct server_state *s, struct problems *p)
{
    const struct refused_token *last = &s->stats.refused_token;
    struct ledger_token t;
    struct err swept;
    struct arena a;

    if (!last->wall_ms || loop_wall_ms(s->loop) - last->wall_ms > REFUSAL_HOLD_MS)
        return;
    arena_init(&a);
    if (ledger_token_find(s->store, str_from(last->id), &a, &t, &swept) || !t.revoked ||
        t.is_revoked_by_restore)
        problems_add(p, PROBLEM_JOIN_TOKEN_EXPIRY,
                     "a machine was refused at %.*s, because the join token %s has ended: give "
                     "such machines a new one from weft token create, and run weft "
                     "token revoke %s",
                     STR_ARG(expiry_time(&a, last->wall_ms)), last->id, last->id);
    arena_done(&a);
}

void expiries_authority_problems(const struct server_state *s, struct problems *p)
{
    announce_all(s, true, p);
    announce_slow_stage(s, p);
}

void expiries_problems(const struct server_state *s, struct problems *p)
{
    announce_all(s, false, p);
    announce_slow_stage(s, p);
    announce_refusal(s, p);
    key_holders_note(s, p);
}

void expiries_metric(const struct server_state *s, struct buf *out)
{
    struct expiry_list l;
    struct arena a;

    arena_init(&a);
    expiry_list_init(&l, s, false, &a);
    metric_head(out, "weft_expiry_timestamp_seconds", "gauge",
                "When a certificate of an authority, or a long-lived token, ends.");
    for (const struct expiry *e = l.first; e; e = e->next) {
        if (e->kind)
            buf_printf(out, "weft_expiry_timestamp_seconds{kind=\"%s\",name=\"%.*s\"} %lld\n",
                       e->kind, STR_ARG(e->name), (long long)(e->end_ms / 1000));
    }
    arena_done(&a);
}

/* ---- commands ---- */

static void add_loss(struct expiry_loss *loss, const struct expiry *e, const char *why,
                     struct arena *a)
{
    struct str text = arena_printf(a, "%.*s %s%s: %.*s", STR_ARG(e->subject), why, exception_of(e),
                                   STR_ARG(e->remedy));

    if (!loss->sentences)
        loss->sentences = ARENA_ARRAY(a, LOSSES_MAX + 1, struct str);
    if (e->code != PROBLEM_NOTE && !e->learns_address && e->address.n)
        loss->in_use = text;
    if (loss->count < LOSSES_MAX)
        loss->sentences[loss->count++] = text;
    else if (loss->count == LOSSES_MAX)
        loss->sentences[loss->count++] = STR("further tokens stop working too: see weft status");
}

struct expiry_loss expiries_of_removal(const struct server_state *s,
                                       const struct peer_server *leaving, struct arena *a)
{
    const struct str why = arena_printf(
        a, "names no other server than %.*s, and does not work without it", STR_ARG(leaving->name));
    struct expiry_loss loss = {0};
    struct expiry_list l;

    expiry_list_init(&l, s, false, a);
    for (const struct expiry *e = l.first; e; e = e->next) {
        if (!e->created_ms || e->defect || e->end_ms <= l.now_ms || count_named(s, e, leaving) > 0)
            continue;
        if (e->address.n == 0)
            add_loss(&loss, e, "is older than all other servers, and may name none of them", a);
        else if (count_named(s, e, NULL) > 0)
            add_loss(&loss, e, why.p, a);
    }
    return loss;
}

struct expiry_loss expiries_of_rotation(const struct server_state *s, struct arena *a)
{
    struct expiry_loss loss = {0};
    struct expiry_list l;
    struct ca_view v;

    ca_view(s->ca, &v);
    if (!v.next || v.stage == CA_RETURN || hash_eq(v.next->root.pin, ca_pin(s->ca)))
        return loss;
    expiry_list_init(&l, s, false, a);
    for (const struct expiry *e = l.first; e; e = e->next) {
        enum named_root root = named_root(s->ca, e);

        if (e->created_ms && e->end_ms > l.now_ms &&
            (root == ROOT_FORMER || (root == ROOT_PRESENT && !v.has_next_cross)))
            add_loss(&loss, e, "stops working when this rotation ends", a);
    }
    return loss;
}
