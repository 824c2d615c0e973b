/* Spending a token: a host joins, once per token or as often as it says. */
#include "store/records/ledger_parts.h"

#include "mesh/base/text.h"

#define TRIES       4u     /* when another server was faster */
/* Limit (Hosts): Numeric suffix of a joining host whose name is taken.
 * If exceeded: The join is refused. */
#define SUFFIX_MAX 20000u
#define LABEL_BYTES 63u    /* of a part of a name */

static bool from_allowed(const struct ledger_token *t, const struct addr *source)
{
    struct cidr c;

    for (size_t i = 0; i < t->source_count; i++) {
        if (cidr_parse(t->sources[i], &c) && cidr_has(&c, source))
            return true;
    }
    return t->source_count == 0;
}

static bool same_hash(struct str a, struct str b)
{
    uint8_t x[HASH_BYTES], y[HASH_BYTES];

    return hex_decode(a, x, sizeof(x)) && hex_decode(b, y, sizeof(y)) && hash_eq(x, y);
}

/* What does not depend on whether it was spent. The secret is judged first: who does not have it
 * learns nothing else. */
static int check_bearer(const struct ledger_token *t, const struct ledger_join *j, struct err *err)
{
    char text[ADDR_TEXT_MAX];

    if (!same_hash(t->secret, j->secret_hash))
        return err_set(
            err, ERR_DENIED,
            "the secret of token %.*s is wrong: copy the whole token again, or make a new "
            "one",
            STR_ARG(j->token));
    if (t->revoked)
        return err_set(err, ERR_DENIED, "token %.*s was revoked: make a new one",
                       STR_ARG(j->token));
    if (!from_allowed(t, &j->source))
        return err_set(
            err, ERR_DENIED,
            "token %.*s may not be used from %s: join from an address it allows, or make "
            "one with a wider source range",
            STR_ARG(j->token), addr_format_ip(&j->source, text));
    return 0;
}

static int find_token(struct store *s, const struct ledger_join *j, struct arena *a,
                      struct ledger_token *out, int64_t *seq, struct err *err)
{
    if (ledger_get_token(s, j->token, a, out, seq, err))
        return -1;
    if (!*seq)
        return err_set(
            err, ERR_DENIED,
            "there is no token %.*s on this server: it was made elsewhere or is long over; "
            "make a new one",
            STR_ARG(j->token));
    return check_bearer(out, j, err);
}

static int check_life(const struct ledger_token *t, const struct ledger_join *j, struct err *err)
{
    if (j->now_ms >= t->expires_ms)
        return err_set(err, ERR_DENIED, "token %.*s expired %lld minutes ago: make a new one",
                       STR_ARG(j->token), (long long)((j->now_ms - t->expires_ms) / 60000));
    if (t->uses_left <= 0)
        return err_set(err, ERR_DENIED,
                       "token %.*s was used already (%lld of %lld): make a new one",
                       STR_ARG(j->token), (long long)t->uses_max, (long long)t->uses_max);
    return 0;
}

static int check_join(const struct ledger_join *j, struct err *err)
{
    if (!registry_host_name_ok(j->host_name)) {
        (void)err_set(err, ERR_INVALID,
                      "\"%.*s\" is not a host name: lower-case letters, digits and '-', in parts "
                      "separated by '.'",
                      STR_ARG(j->host_name));
        return err_because(err, CAUSE_BAD_HOST_NAME);
    }
    if (!ledger_is_hash(j->pin) || (!j->admission && !ledger_is_hash(j->secret_hash)))
        return err_set(err, ERR_INVALID, "a pin and a secret's hash are 64 hex digits");
    if (!j->admission && (j->token.n == 0 || j->token.n > 64 || str_has(j->token, '/')))
        return err_set(err, ERR_INVALID, "that is not the id of a token");
    return 0;
}

static int get_host_by_pin(struct store *s, struct str pin, struct arena *a,
                           struct registry_host *out, int64_t *seq, struct err *err)
{
    struct node *m;
    int64_t found;

    *seq = 0;
    if (ledger_get_row(s, registry_pin_path(a, pin), "a bound key", a, &m, &found, err))
        return -1;
    return m ? ledger_get_host(s, node_text(m, "id"), a, out, seq, err) : 0;
}

/* Its answer was lost, or it waits for an approval. */
static int has_no_certificate(struct store *s, struct str host, struct arena *a, bool *out, struct err *err)
{
    struct ledger_certificate *list;
    size_t n = 0;

    if (ledger_certificate_list(s, host, STR_NONE, 1, a, &list, &n, err))
        return -1;
    *out = n == 0;
    return 0;
}

/* The host that this key got from this token, a moment ago or without a certificate since; *replayed false if there is none. */
static int find_replay(struct store *s, const struct ledger_join *j, struct arena *a,
                       struct registry_host *out, bool *replayed, struct err *err)
{
    struct node *m;
    int64_t seq, host_seq;

    *replayed = false;
    if (ledger_get_row(s, ledger_spent_path(a, j->token, j->pin), "a spent token", a, &m, &seq,
                       err))
        return -1;
    if (!m || ledger_get_host(s, node_text(m, "host"), a, out, &host_seq, err))
        return m ? -1 : 0;
    if (host_seq == 0) /* deleted since */
        return 0;
    *replayed = j->now_ms - row_number(m, "at_ms") <= LEDGER_REPLAY_MS;
    return *replayed ? 0 : has_no_certificate(s, out->id, a, replayed, err);
}

/* A join under way: rows as they were read, and the host as it will be. */
struct joining {
    struct ledger_token token;
    int64_t token_seq; /* with an admission, that of the machine's row */
    struct registry_host host;
    int64_t host_seq;          /* 0: a new one */
    struct registry_host gone; /* the ejected host whose name it takes; id empty: none */
    int64_t gone_seq, name_seq;
    bool may_rename;
};

/* Set *is_free if nobody has the name, or a host that gives it up. */
static int look_up_name(struct store *s, struct str name, struct arena *a, struct joining *x,
                        bool *is_free, struct err *err)
{
    struct node *m;

    x->gone = (struct registry_host){0};
    if (ledger_get_row(s, registry_name_path(a, name), "a host's name", a, &m, &x->name_seq, err) ||
        (m && ledger_get_host(s, node_text(m, "id"), a, &x->gone, &x->gone_seq, err)))
        return -1;
    /* Who only asks to be let in keeps no name from those who are let in. The row of an ejected
     * machine is how an operator lets it in again. */
    *is_free = !m || (x->gone.state == REGISTRY_PENDING && !x->token.pending) ||
               (x->gone.state == REGISTRY_EJECTED && !(x->may_rename && x->gone.machine.n > 0));
    return 0;
}

/* "web.example.com" becomes "web-2.example.com". */
static struct str numbered(struct str name, unsigned number, struct arena *a)
{
    const struct str suffix = arena_printf(a, "-%u", number);
    struct str first = name, domain = name;
    const bool has_domain = str_cut(&domain, '.', &first);

    return arena_printf(a, "%.*s%.*s%s%.*s", STR_ARG(str_sub(first, 0, LABEL_BYTES - suffix.n)),
                        STR_ARG(suffix), has_domain ? "." : "",
                        STR_ARG(has_domain ? domain : STR("")));
}

/* A machine that was installed anew has another key. Its name is free once its old self is ejected. */
static int take_name(struct store *s, const struct ledger_join *j, struct arena *a,
                     struct joining *x, struct str *name, struct err *err)
{
    bool is_free = false;

    *name = j->host_name;
    for (unsigned next = 2; registry_host_name_ok(*name); next++) {
        if (look_up_name(s, *name, a, x, &is_free, err))
            return -1;
        if (is_free)
            return 0;
        if (!x->may_rename || next > SUFFIX_MAX)
            break;
        *name = numbered(j->host_name, next, a);
    }
    return err_set(err, ERR_CONFLICT,
                   "the name %.*s is taken by a host with another key. If that is this machine before "
                   "it was installed anew, take the old one out, on the server: weft host eject "
                   "%.*s, then join again. Else choose another name (--name)",
                   STR_ARG(j->host_name), STR_ARG(j->host_name));
}

/* What the host has, and what the token adds. */
static int add_grants(struct registry_host *h, const struct ledger_token *token, struct arena *a,
                      struct err *err)
{
    struct registry_grant *all =
        ARENA_ARRAY(a, h->grant_count + token->grant_count, struct registry_grant);
    size_t n = registry_join_grants(all, 0, h->grants, h->grant_count);

    h->grant_count = registry_join_grants(all, n, token->grants, token->grant_count);
    h->grants = all;
    h->unrestricted = h->unrestricted || token->unrestricted;
    return registry_check_grant_count(h, n, err);
}

/* The row of the host after this join: a new one, or the one that has this key. */
static int make_host(struct store *s, const struct ledger_join *j, struct arena *a,
                     struct joining *x, struct err *err)
{
    struct registry_host *h = &x->host;
    char ulid[TEXT_ULID_MAX];

    if (get_host_by_pin(s, j->pin, a, h, &x->host_seq, err))
        return -1;
    if (!x->host_seq) {
        struct str name;

        x->may_rename = j->is_name_default && (j->admission || x->token.remove_after_ms > 0);
        if (take_name(s, j, a, x, &name, err))
            return -1;
        *h = (struct registry_host){.id = arena_str(a, str_from(text_ulid(j->now_ms, ulid))),
                                    .name = name,
                                    .pin = j->pin,
                                    .state = REGISTRY_PENDING,
                                    .created_ms = j->now_ms};
    }
    if (!x->token.pending)
        h->state = REGISTRY_ACTIVE; /* who is in stays in */
    if (j->address.n)
        h->address = j->address;
    if (add_grants(h, &x->token, a, err))
        return -1;
    if (x->token.label_count) {
        h->labels = x->token.labels;
        h->label_count = x->token.label_count;
    }
    h->remove_after_ms = x->token.remove_after_ms;
    h->joins++;
    h->last_join_ms = j->now_ms;
    h->token = j->token;
    h->admitted_by = j->admission ? j->admission->description : STR_NONE;
    if (j->admission)
        h->machine = ledger_machine_of(j, a);
    return 0;
}

/* The ejected host goes; that its key stays refused is written elsewhere (/eject-pin). */
static void put_gone(struct store_txn *t, const struct joining *x)
{
    struct arena *a = &t->arena;

    store_txn_if_seq(t, registry_host_path(a, x->gone.id), x->gone_seq);
    store_txn_delete(t, registry_host_path(a, x->gone.id));
    store_txn_delete(t, registry_pin_path(a, x->gone.pin));
    store_txn_delete(t, registry_workloads_path(a, x->gone.id));
}

static struct str encode_spent(struct str host, int64_t at_ms, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "host", host);
    json_int(w, "at_ms", at_ms);
    return row_end(&row, a);
}

static void put_use(struct store_txn *t, const struct ledger_join *j, struct joining *x)
{
    if (j->admission) {
        store_txn_if_seq(t, registry_machine_path(&t->arena, x->host.machine), x->token_seq);
        ledger_put_machine(t, &x->host, j->admission);
        return;
    }
    x->token.uses_left--;
    x->token.used_ms = j->now_ms;
    store_txn_if_seq(t, ledger_token_path(&t->arena, j->token), x->token_seq);
    store_txn_put(t, ledger_token_path(&t->arena, j->token),
                  ledger_encode_token(&x->token, &t->arena));
    store_txn_put(t, ledger_spent_path(&t->arena, j->token, j->pin),
                  encode_spent(x->host.id, j->now_ms, &t->arena));
}

static void put_join(struct store_txn *t, const struct ledger_join *j, struct joining *x)
{
    const struct registry_host *h = &x->host;
    struct str id = row_of_str(&t->arena, "id", h->id);
    struct str host = registry_host_path(&t->arena, h->id);

    put_use(t, j, x);
    store_txn_if(t, STORE_ABSENT, arena_printf(&t->arena, "/eject-pin/%.*s", STR_ARG(j->pin)));
    store_txn_if_seq(t, host, x->host_seq);
    store_txn_put(t, host, registry_encode_host(&t->arena, h));
    if (x->host_seq)
        return;
    if (x->gone.id.n)
        put_gone(t, x);
    store_txn_if_seq(t, registry_name_path(&t->arena, h->name), x->name_seq);
    store_txn_put(t, registry_name_path(&t->arena, h->name), id);
    store_txn_if(t, STORE_ABSENT, registry_pin_path(&t->arena, h->pin));
    store_txn_put(t, registry_pin_path(&t->arena, h->pin), id);
}

static void default_audit(const struct ledger_join *j, struct arena *a, struct ledger_audit *out)
{
    char text[ADDR_TEXT_MAX];

    *out = (struct ledger_audit){
        .now_ms = j->now_ms,
        .actor = arena_printf(a, "token %.*s", STR_ARG(j->token)),
        .source = arena_str(a, str_from(addr_format(&j->source, text))),
        .action = STR("host.join"),
        .object = arena_printf(a, "host %.*s", STR_ARG(j->host_name)),
    };
}

/* The token's row is removed some days after it expires, so the audit row names its creator. */
static struct ledger_audit with_creator(const struct ledger_audit *audit,
                                        const struct ledger_token *token, struct arena *a)
{
    struct ledger_audit row = *audit;

    if (token->creator.n)
        row.message = arena_printf(a, "%.*s%stoken created by %.*s", STR_ARG(audit->message),
                                   audit->message.n ? "; " : "", STR_ARG(token->creator));
    return row;
}

/* One try. *done false: another server was faster, look again. */
static int spend_once(struct store *s, const struct ledger_join *j,
                      const struct ledger_audit *audit, struct arena *a, struct registry_host *out,
                      bool *replayed, bool *done, struct err *err)
{
    struct joining x = {0};
    struct ledger_audit row;
    struct store_result result;
    struct store_txn t;
    int rc;

    if (j->admission)
        x.token = j->admission->token;
    else if (find_token(s, j, a, &x.token, &x.token_seq, err))
        return -1;
    if (x.token.is_for_server)
        return err_set(err, ERR_DENIED, "token %.*s is for a server: weft server join",
                       STR_ARG(j->token));
    if (ledger_ejected(s, j->pin))
        return err_set(
            err, ERR_DENIED,
            "the key of this host was ejected: delete its key file, then join with a new "
            "token");
    *done = true;
    if (j->admission ? ledger_find_machine(s, j, a, out, replayed, &x.token_seq, err)
                     : find_replay(s, j, a, out, replayed, err))
        return -1;
    if (*replayed)
        return 0;
    /* The group comes last, so that no room is made for a join that would fail anyway. */
    if ((!j->admission && check_life(&x.token, j, err)) || make_host(s, j, a, &x, err) ||
        (j->admission && ledger_check_group(s, j->admission, a, err)))
        return -1;
    store_txn_init(&t);
    put_join(&t, j, &x);
    row = with_creator(audit, &x.token, &t.arena);
    if (!x.host_seq && !str_eq(x.host.name, j->host_name))
        row.object = x.host.name;
    rc = ledger_audit_add(s, &t, &row, err);
    if (rc == 0)
        rc = store_commit(s, &t, &result, err);
    store_txn_done(&t);
    if (rc == 0) {
        *done = result.succeeded;
        *out = x.host;
    }
    return rc;
}

int ledger_spend_token(struct store *s, const struct ledger_join *join,
                       const struct ledger_audit *audit, struct arena *a, struct registry_host *out,
                       bool *replayed, struct err *err)
{
    struct ledger_audit made;
    struct registry_host h;
    bool again = false, done = false;

    if (check_join(join, err))
        return -1;
    default_audit(join, a, &made);
    for (unsigned i = 0; !done && i < TRIES; i++) {
        if (spend_once(s, join, audit ? audit : &made, a, &h, &again, &done, err))
            return -1;
    }
    if (!done)
        return err_set(err, ERR_CONFLICT, "too many changes at once: try again");
    h.name = arena_str(a, h.name); /* the join's texts need not live as long as the arena */
    h.pin = arena_str(a, h.pin);
    h.address = arena_str(a, h.address);
    h.token = arena_str(a, h.token);
    *out = h;
    if (replayed)
        *replayed = again;
    return 0;
}

/* ---- servers ---- */

static int find_server_token(struct store *s, const struct ledger_join *j, struct arena *a,
                             struct ledger_token *out, int64_t *seq, struct err *err)
{
    if (j->token.n > 64)
        return err_set(err, ERR_INVALID, "that is not the id of a token");
    if (find_token(s, j, a, out, seq, err))
        return -1;
    if (!out->is_for_server)
        return err_set(err, ERR_DENIED,
                       "token %.*s is for hosts; make one with: weft token create --server",
                       STR_ARG(j->token));
    return check_life(out, j, err);
}

int ledger_check_server_token(struct store *s, const struct ledger_join *join, struct err *err)
{
    struct ledger_token token = {0};
    struct arena a;
    int64_t seq;
    int rc;

    arena_init(&a);
    rc = find_server_token(s, join, &a, &token, &seq, err);
    arena_done(&a);
    return rc;
}

int ledger_spend_server_token(struct store *s, const struct ledger_join *join,
                              const struct ledger_audit *audit, struct err *err)
{
    struct ledger_token token = {0};
    struct store_txn t;
    int64_t seq;
    int rc;

    store_txn_init(&t);
    rc = find_server_token(s, join, &t.arena, &token, &seq, err);
    if (rc == 0) {
        const struct ledger_audit row = with_creator(audit, &token, &t.arena);
        struct str path = ledger_token_path(&t.arena, join->token);

        token.uses_left = 0;
        store_txn_if_seq(&t, path, seq);
        store_txn_put(&t, path, ledger_encode_token(&token, &t.arena));
        rc = ledger_write_txn(s, &t, &row, err);
    }
    store_txn_done(&t);
    return rc;
}
