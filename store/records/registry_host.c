/* Hosts, and what they may offer. */
#include "store/records/registry_parts.h"

#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"

#define NAME_BYTES 253u

/* -------------------------------------------------------------------- hosts */

bool registry_host_name_ok(struct str name)
{
    struct str label;

    if (name.n == 0 || name.n > NAME_BYTES || name.p[name.n - 1] == '.')
        return false;
    while (str_next(&name, '.', &label)) {
        if (!identity_label_ok(label))
            return false;
    }
    return true;
}

int registry_no_host(struct str id, struct err *err)
{
    return err_set(err, ERR_MISSING, "there is no host %.*s; weft get hosts lists them", STR_ARG(id));
}

int registry_write_txn(struct registry *r, struct store_txn *t, const struct ledger_audit *audit,
                       struct err *err)
{
    if (audit && ledger_audit_add(r->store, t, audit, err))
        return -1;
    return row_commit(r->store, t, "the registry was changed meanwhile: try again", err);
}

/* Put a changed host row, on condition that it is still the one we saw. `t` may hold more. */
static int put_host(struct registry *r, const struct host *old, const struct registry_host *h,
                    struct store_txn *t, const struct ledger_audit *audit, struct err *err)
{
    struct str path = registry_host_path(&t->arena, h->id);
    struct str row = registry_encode_host(&t->arena, h);

    store_txn_if_seq(t, path, old->mod_seq);
    store_txn_put(t, path, row);
    return registry_write_txn(r, t, audit, err);
}

int registry_host_approve(struct registry *r, struct str id, bool unrestricted,
                          const struct registry_grant *grants, size_t count,
                          const struct ledger_audit *audit, struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct registry_host h;
    struct store_txn t;
    int rc;

    if (!old)
        return registry_no_host(id, err);
    if (old->seen.state == REGISTRY_EJECTED)
        return err_set(err, ERR_DENIED,
                       "host %.*s was ejected: its key stays refused; let it join anew with a new "
                       "key",
                       STR_ARG(old->seen.name));
    h = old->seen;
    h.state = REGISTRY_ACTIVE;
    h.unrestricted = unrestricted;
    h.grant_count = unrestricted ? 0 : count;
    store_txn_init(&t);
    h.grants = ARENA_ARRAY(&t.arena, count, struct registry_grant);
    if (count)
        memcpy(h.grants, grants, count * sizeof(*grants));
    rc = put_host(r, old, &h, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

static bool same_grant(const struct registry_grant *a, const struct registry_grant *b)
{
    return str_eq(a->ns, b->ns) && str_eq(a->service, b->service) &&
           str_eq(a->account.n ? a->account : a->service, b->account.n ? b->account : b->service);
}

/* Every name that nobody has: not a grant among others, but the host's member `unrestricted`. */
static bool is_any(const struct registry_grant *g)
{
    return str_eq(g->ns, STR("*")) && str_eq(g->service, STR("*"));
}

size_t registry_join_grants(struct registry_grant *out, size_t n, const struct registry_grant *more,
                            size_t count)
{
    for (size_t i = 0; i < count; i++) {
        size_t k = 0;

        while (k < n && !same_grant(&out[k], &more[i]))
            k++;
        if (k == n)
            out[n++] = more[i];
    }
    return n;
}

int registry_check_grant_count(const struct registry_host *h, size_t former_count, struct err *err)
{
    if (h->grant_count <= MAX(former_count, REGISTRY_GRANTS_MAX))
        return 0;
    return err_set(err, ERR_LIMIT,
                   "host %.*s would have more than %u grants: revoke some, or grant it a whole "
                   "namespace, as in shop/*",
                   STR_ARG(h->name), REGISTRY_GRANTS_MAX);
}

static bool keeps_identity(const struct ledger_loss *loss, struct str ns, struct str account)
{
    return registry_may_be(loss->arg, loss->host, ns, account);
}

static bool has_lost_wildcard(const struct registry_host *former, const struct registry_host *h)
{
    for (size_t i = 0; i < former->grant_count; i++) {
        size_t k = 0;

        while (k < h->grant_count && !same_grant(&former->grants[i], &h->grants[k]))
            k++;
        if (k == h->grant_count && !registry_grant_is_named(&former->grants[i]))
            return true;
    }
    return former->unrestricted && !h->unrestricted;
}

/* The identities of all services that the grants of a host cover. */
static struct str granted_identities(const struct registry *r, const struct registry_host *h,
                                     struct arena *a)
{
    const struct map_entry *entry;
    struct buf words;
    struct str text;

    buf_init(&words, SIZE_MAX / 2);
    for (size_t i = 0; (entry = map_each(&r->services, &i));) {
        const struct registry_service *s = &((const struct service *)entry->value)->seen;

        if (registry_granted(false, h->grants, h->grant_count, s->ns, s->name, s->account))
            buf_printf(&words, "%.*s/%.*s ", STR_ARG(s->ns), STR_ARG(s->account));
    }
    text = arena_str(a, buf_str(&words));
    buf_done(&words);
    return text;
}

/* Revoke the certificates that `h` may no longer have. A host that waits for approval may have
 * some too, if the store has returned to an older state. */
static int revoke_certificates(struct registry *r, const struct registry_host *h, bool is_removed,
                               struct store_txn *t, const struct ledger_audit *audit,
                               struct err *err)
{
    struct ledger_loss loss = {.host = h,
                               .former = is_removed ? NULL : registry_host(r, h->id),
                               .keeps = is_removed ? NULL : keeps_identity,
                               .arg = r,
                               .now_ms = audit ? audit->now_ms : clock_wall_ms()};

    if (h->state == REGISTRY_EJECTED)
        return 0;
    if (loss.former && has_lost_wildcard(loss.former, h)) {
        loss.covered = granted_identities(r, loss.former, &t->arena);
        loss.allow_list_count =
            registry_allow_list(r, h, loss.covered, &t->arena, &loss.allow_list);
    }
    return ledger_revoke(r->store, t, &loss, err);
}

int registry_host_grant(struct registry *r, struct str id, const struct registry_grant *grants,
                        size_t count, const struct ledger_audit *audit, struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct registry_host h;
    struct store_txn t;
    int rc;

    if (!old)
        return registry_no_host(id, err);
    if (old->seen.state == REGISTRY_EJECTED)
        return err_set(err, ERR_CONFLICT, "host %.*s was ejected: let it join anew first",
                       STR_ARG(old->seen.name));
    h = old->seen;
    store_txn_init(&t);
    h.grants = ARENA_ARRAY(&t.arena, old->seen.grant_count + count, struct registry_grant);
    h.grant_count = registry_join_grants(h.grants, 0, old->seen.grants, old->seen.grant_count);
    for (size_t i = 0; i < count; i++) {
        if (is_any(&grants[i]))
            h.unrestricted = true;
        else
            h.grant_count = registry_join_grants(h.grants, h.grant_count, &grants[i], 1);
    }
    rc = registry_check_grant_count(&h, old->seen.grant_count, err);
    if (rc == 0 && !str_eq(registry_host_namespace(&h), registry_host_namespace(&old->seen)))
        rc = revoke_certificates(r, &h, false, &t, audit, err);
    if (rc == 0)
        rc = put_host(r, old, &h, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

static int not_granted(const struct registry_host *h, const struct registry_grant *g,
                       struct err *err)
{
    if (h->unrestricted && !is_any(g))
        return err_set(err, ERR_CONFLICT,
                       "host %.*s has no grant for %.*s/%.*s, but may offer every name that nobody "
                       "has: revoke that first (weft host revoke %.*s '*'), and grant what it needs",
                       STR_ARG(h->name), STR_ARG(g->ns), STR_ARG(g->service), STR_ARG(h->name));
    return err_set(err, ERR_MISSING, "host %.*s has no grant for %.*s/%.*s", STR_ARG(h->name),
                   STR_ARG(g->ns), STR_ARG(g->service));
}

static int remove_grant(struct registry_host *h, const struct registry_grant *g, struct err *err)
{
    size_t n = 0;

    if (is_any(g) && h->unrestricted) {
        h->unrestricted = false;
        return 0;
    }
    for (size_t i = 0; i < h->grant_count; i++) { /* under whatever account */
        if (!str_eq(h->grants[i].ns, g->ns) || !str_eq(h->grants[i].service, g->service))
            h->grants[n++] = h->grants[i];
    }
    if (n == h->grant_count)
        return not_granted(h, g, err);
    h->grant_count = n;
    return 0;
}

int registry_host_revoke(struct registry *r, struct str id, const struct registry_grant *grants,
                         size_t count, const struct ledger_audit *audit, struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct registry_host h;
    struct store_txn t;
    int rc = 0;

    if (!old)
        return registry_no_host(id, err);
    h = old->seen;
    store_txn_init(&t);
    h.grants = ARENA_ARRAY(&t.arena, old->seen.grant_count, struct registry_grant);
    h.grant_count = registry_join_grants(h.grants, 0, old->seen.grants, old->seen.grant_count);
    h.had_revocation = true;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = remove_grant(&h, &grants[i], err);
    if (rc == 0)
        rc = revoke_certificates(r, &h, false, &t, audit, err);
    if (rc == 0)
        rc = put_host(r, old, &h, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

int registry_host_rename(struct registry *r, struct str id, struct str name,
                         const struct ledger_audit *audit, struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct registry_host h;
    struct store_txn t;
    int rc;

    if (!old)
        return registry_no_host(id, err);
    if (str_eq(name, old->seen.name))
        return 0;
    if (!registry_host_name_ok(name))
        return err_set(err, ERR_INVALID,
                       "\"%.*s\" is not a host name: lower-case letters, digits and '-', in parts "
                       "separated by '.'",
                       STR_ARG(name));
    if (map_get(&r->names, name))
        return err_set(err, ERR_CONFLICT, "the name %.*s is taken by another host: choose another",
                       STR_ARG(name));
    h = old->seen;
    h.name = name;
    store_txn_init(&t);
    store_txn_if(&t, STORE_ABSENT, registry_name_path(&t.arena, name));
    store_txn_delete(&t, registry_name_path(&t.arena, old->seen.name));
    store_txn_put(&t, registry_name_path(&t.arena, name),
                  row_of_str(&t.arena, "id", id));
    rc = put_host(r, old, &h, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

int registry_host_set(struct registry *r, struct str id, struct str address,
                      const struct registry_label *labels, size_t count,
                      const struct ledger_audit *audit, struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct registry_host h;
    struct store_txn t;
    int rc = 0;

    if (!old)
        return registry_no_host(id, err);
    if (count > LABELS_MAX)
        return err_set(err, ERR_LIMIT, "a host has at most %u labels, not %zu", LABELS_MAX, count);
    store_txn_init(&t);
    h = old->seen;
    h.address = address;
    h.labels = ARENA_ARRAY(&t.arena, count, struct registry_label);
    h.label_count = count;
    if (count)
        memcpy(h.labels, labels, count * sizeof(*labels));
    if (!str_eq(registry_encode_host(&t.arena, &h), registry_encode_host(&t.arena, &old->seen)))
        rc = put_host(r, old, &h, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

void registry_delete_host_rows(struct store_txn *t, const struct registry_host *h)
{
    store_txn_delete(t, registry_host_path(&t->arena, h->id));
    store_txn_delete(t, registry_name_path(&t->arena, h->name));
    store_txn_delete(t, registry_pin_path(&t->arena, h->pin));
    store_txn_delete(t, registry_workloads_path(&t->arena, h->id));
    store_txn_delete(t, registry_agentless_path(&t->arena, h->id));
    if (h->token.n > 0)
        store_txn_delete(t, ledger_spent_path(&t->arena, h->token, h->pin));
    if (h->machine.n > 0 && h->state == REGISTRY_EJECTED) /* else see ledger_machine_sweep() */
        store_txn_delete(t, registry_machine_path(&t->arena, h->machine));
}

int registry_host_delete(struct registry *r, struct str id, const struct ledger_audit *audit,
                         struct err *err)
{
    const struct host *old = registry_find_host(r, id);
    struct store_txn t;
    int rc;

    if (!old)
        return registry_no_host(id, err);
    store_txn_init(&t);
    store_txn_if_seq(&t, registry_host_path(&t.arena, id), old->mod_seq);
    registry_delete_host_rows(&t, &old->seen);
    rc = revoke_certificates(r, &old->seen, true, &t, audit, err);
    if (rc == 0)
        rc = registry_write_txn(r, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

/* ------------------------------------------------------------------- grants */

static bool grant_field(struct str granted, struct str asked)
{
    return str_eq(granted, STR("*")) || str_eq(granted, asked);
}

bool registry_grant_has_identity(const struct registry_grant *g, struct str ns, struct str account)
{
    return grant_field(g->ns, ns) && grant_field(g->account.n ? g->account : g->service, account);
}

bool registry_grant_is_named(const struct registry_grant *g)
{
    return !str_eq(g->ns, STR("*")) && !str_eq(g->account.n ? g->account : g->service, STR("*"));
}

bool registry_granted(bool unrestricted, const struct registry_grant *grants, size_t count,
                      struct str ns, struct str service, struct str account)
{
    for (size_t i = 0; i < count; i++) {
        struct str owner = grants[i].account.n ? grants[i].account : service;

        if (grant_field(grants[i].ns, ns) && grant_field(grants[i].service, service) &&
            grant_field(owner, account))
            return true;
    }
    return unrestricted;
}

void registry_set_common(struct registry *r, struct str list)
{
    r->common = list;
}

void registry_set_reservations(struct registry *r, registry_reservation_fn *find, void *arg)
{
    r->find_reservation = find;
    r->reservation_arg = arg;
}

/* The account of a common service is its name. */
static bool next_common(struct str *list, struct str *ns, struct str *name)
{
    if (!str_next(list, ',', name))
        return false;
    *name = str_trim(*name);
    *ns = STR("default");
    if (str_has(*name, '/'))
        (void)str_cut(name, '/', ns); /* there is one */
    return true;
}

static bool is_common(const struct registry *r, struct str ns, struct str service,
                      struct str account)
{
    struct str list = r->common, of, name;

    while (str_eq(service, account) && next_common(&list, &of, &name)) {
        if (str_eq(of, ns) && str_eq(name, service))
            return true;
    }
    return false;
}

static bool has_grant_by_name(const struct registry_host *h, struct str ns, struct str name)
{
    for (size_t i = 0; i < h->grant_count; i++) {
        if (str_eq(h->grants[i].service, name) && registry_granted(false, &h->grants[i], 1, ns, name, name))
            return true;
    }
    return false;
}

bool registry_has_grant(const struct registry *r, const struct registry_host *h, struct str ns,
                        struct str service, struct str account)
{
    /* Two names of one port have one account, and a host may have been granted both. */
    return registry_granted(false, h->grants, h->grant_count, ns, service, account) ||
           (has_grant_by_name(h, ns, service) && has_grant_by_name(h, ns, account)) ||
           is_common(r, ns, service, account);
}

/* A grant by name is for the account of that name; another account needs the whole namespace. */
static struct str needed_grant(struct str service, struct str account)
{
    return str_eq(service, account) ? service : STR("*");
}

static int outside(const struct registry_host *h, struct str ns, struct str service,
                   struct str account, struct err *err)
{
    struct buf b;

    buf_init(&b, 400);
    for (size_t i = 0; i < h->grant_count; i++) {
        const struct registry_grant *g = &h->grants[i];

        buf_printf(&b, "%s%.*s/%.*s", i ? ", " : "", STR_ARG(g->ns), STR_ARG(g->service));
        if (g->account.n)
            buf_printf(&b, " (account %.*s)", STR_ARG(g->account));
    }
    err_set(
        err, ERR_DENIED,
        "host %.*s may not offer %.*s/%.*s as account %.*s: it was granted %.*s; on the server: "
        "weft host grant %.*s %.*s/%.*s",
        STR_ARG(h->name), STR_ARG(ns), STR_ARG(service), STR_ARG(account),
        STR_ARG(h->grant_count ? buf_str(&b) : STR("nothing")), STR_ARG(h->name),
        STR_ARG(ns), STR_ARG(has_grant_by_name(h, ns, account) ? service : needed_grant(service, account)));
    buf_done(&b);
    return -1;
}

/* Who offers the service, besides this host; NULL: nobody, not even one that is away. */
static const struct registry_host *offered_by(const struct registry *r,
                                              const struct registry_service *s, struct str but)
{
    const struct offers *o = registry_find_offers(r, s->ns, s->name);

    for (size_t i = 0; i < o->count; i++) {
        if (!str_eq(o->list[i]->host, but))
            return registry_host(r, o->list[i]->host);
    }
    return NULL;
}

/* `s` has the name that the host asks for, or the account. */
static int check_claim(const struct registry *r, const struct registry_host *h, const struct registry_service *s, struct str service,
                       struct str account, struct err *err)
{
    const struct registry_host *other = offered_by(r, s, h->id);

    if (str_eq(s->owner, h->id) || (!other && s->owner.n)) /* or it was free when its owner took it, and was given up */
        return 0;
    return err_set(err, ERR_DENIED,
                   "host %.*s may not offer %.*s/%.*s as account %.*s: the %s belongs to %.*s; "
                   "on the server: weft host grant %.*s %.*s/%.*s",
                   STR_ARG(h->name), STR_ARG(s->ns), STR_ARG(service), STR_ARG(account),
                   str_eq(s->name, service) ? "name" : "account",
                   STR_ARG(other ? other->name : STR("those who have a grant for it")),
                   STR_ARG(h->name), STR_ARG(s->ns), STR_ARG(needed_grant(service, account)));
}

int registry_claimed(const struct registry *r, const struct registry_host *h, struct str ns,
                     struct str service, struct str account, struct err *err)
{
    const struct registry_service *named = registry_service(r, ns, service);
    int rc = named ? check_claim(r, h, named, service, account, err) : 0;
    struct multimap_list others;
    struct arena a;

    arena_init(&a);
    others = multimap_get(&r->accounts, registry_pair(&a, ns, account));
    arena_done(&a);
    for (size_t i = 0; rc == 0 && i < others.count; i++)
        rc = check_claim(r, h, &((const struct service *)others.items[i])->seen, service, account, err);
    return rc;
}

struct str registry_host_namespace(const struct registry_host *h)
{
    struct str ns = STR_NONE;
    bool has_several = false;

    for (size_t i = 0; i < h->grant_count; i++) {
        const struct registry_grant *g = &h->grants[i];

        if (grant_field(g->ns, STR("default")))
            return STR("default");
        if (!str_eq(g->service, STR("*")))
            continue;
        has_several |= ns.n > 0 && !str_eq(ns, g->ns);
        ns = g->ns;
    }
    if (h->unrestricted || (ns.n == 0 && !h->is_of_team))
        return STR("default");
    return ns.n == 0 || has_several ? STR(REGISTRY_NO_NAMESPACE) : ns;
}

bool registry_may_be(const struct registry *r, const struct registry_host *h, struct str ns,
                     struct str account)
{
    struct err ignored;

    if (str_starts(account, STR("host-")))
        return str_eq(ns, registry_host_namespace(h));
    for (size_t i = 0; i < h->grant_count; i++) {
        if (registry_grant_has_identity(&h->grants[i], ns, account))
            return true;
    }
    return is_common(r, ns, account, account) ||
           (h->unrestricted && registry_claimed(r, h, ns, STR(""), account, &ignored) == 0);
}

static struct str allowed_pin(const struct registry_host *h, struct str ns, struct str account,
                              struct arena *a)
{
    uint8_t pin[HASH_BYTES];

    identity_allowed_pin(h->pin, ns, account, pin);
    return arena_hex(a, pin, sizeof(pin));
}

static struct str holding_pin(const struct registry_host *h, struct str name, struct arena *a)
{
    uint8_t pin[HASH_BYTES];

    identity_holding_pin(h->pin, name, pin);
    return arena_hex(a, pin, sizeof(pin));
}

static size_t list_refused(const struct registry *r, const struct registry_host *h,
                           struct str covered, struct arena *a, struct str *pins)
{
    struct str name, ns;
    size_t n = 0;

    while (n < LEDGER_EJECTED_KEYS && str_next(&covered, ' ', &name)) {
        struct str account = name;

        if (str_cut(&account, '/', &ns) && !registry_may_be(r, h, ns, account))
            NEXT_SLOT(pins, n, LEDGER_EJECTED_KEYS) = holding_pin(h, name, a);
    }
    return n;
}

/* Besides the grants and the common services, it has its own mark and the host's identity. */
static size_t allow_list_length(const struct registry *r, const struct registry_host *h)
{
    struct str list = r->common, ns, name;
    size_t n = 2 + h->grant_count;

    while (next_common(&list, &ns, &name))
        n++;
    return n;
}

bool registry_allow_list_is_whole(const struct registry *r, const struct registry_host *h,
                                  const struct registry_grant *revoked, size_t count)
{
    const struct registry_service *s;
    size_t covered = 0;

    if (!registry_may_be(r, h, STR("*"), STR("*")))
        return allow_list_length(r, h) <= LEDGER_EJECTED_KEYS;
    for (size_t i = 0; (s = registry_service_each(r, &i));)
        covered += registry_granted(false, revoked, count, s->ns, s->name, s->account);
    return covered <= LEDGER_EJECTED_KEYS;
}

size_t registry_allow_list(const struct registry *r, const struct registry_host *h,
                           struct str covered, struct arena *a, struct str **out)
{
    const size_t capacity = LEDGER_EJECTED_KEYS;
    struct str list = r->common, ns, name;
    size_t n = 0;

    *out = ARENA_ARRAY(a, capacity, struct str);
    if (allow_list_length(r, h) > capacity || registry_may_be(r, h, STR("*"), STR("*")))
        return list_refused(r, h, covered, a, *out);
    NEXT_SLOT(*out, n, capacity) = holding_pin(h, STR(IDENTITY_ALLOW_LIST), a);
    name = arena_lower(a, arena_printf(a, "host-%.*s", STR_ARG(h->id)));
    NEXT_SLOT(*out, n, capacity) = allowed_pin(h, registry_host_namespace(h), name, a);
    for (const struct registry_grant *g = h->grants; g < h->grants + h->grant_count; g++)
        NEXT_SLOT(*out, n, capacity) =
            allowed_pin(h, g->ns, g->account.n ? g->account : g->service, a);
    while (next_common(&list, &ns, &name))
        NEXT_SLOT(*out, n, capacity) = allowed_pin(h, ns, name, a);
    return n;
}

static bool owns_account(const struct registry *r, const struct registry_host *h, struct str ns,
                         struct str account)
{
    struct multimap_list services;
    bool owns = false;
    struct arena a;

    arena_init(&a);
    services = multimap_get(&r->accounts, registry_pair(&a, ns, account));
    arena_done(&a);
    for (size_t i = 0; i < services.count; i++)
        owns |= str_eq(((const struct service *)services.items[i])->seen.owner, h->id);
    return owns;
}

/* Refuse a name or account that was reserved before this host has taken it. */
static int check_reserved(const struct registry *r, const struct registry_host *h, struct str ns,
                          struct str service, struct str account, struct err *err)
{
    const struct registry_service *s = registry_service(r, ns, service);
    struct str reason = STR_NONE, more = STR("");
    struct arena a;
    int rc = 0;

    if (!r->find_reservation)
        return 0;
    arena_init(&a);
    if (!s || !str_eq(s->owner, h->id))
        rc = r->find_reservation(r->reservation_arg,
                                 &(struct registry_claim){h->id, ns, service, s != NULL}, &a,
                                 &reason, err);
    if (rc == 0 && reason.n == 0 && !owns_account(r, h, ns, account))
        rc = r->find_reservation(r->reservation_arg,
                                 &(struct registry_claim){h->id, ns, account, false}, &a, &reason,
                                 err);
    if (reason.n > 0 && !str_eq(service, account))
        more = arena_printf(&a, " %.*s/%.*s", STR_ARG(ns), STR_ARG(account));
    if (rc == 0 && reason.n > 0)
        rc = err_set(err, ERR_DENIED,
                     "host %.*s may not offer %.*s/%.*s as account %.*s: %.*s; on the server: "
                     "weft host grant %.*s %.*s/%.*s%.*s",
                     STR_ARG(h->name), STR_ARG(ns), STR_ARG(service), STR_ARG(account),
                     STR_ARG(reason), STR_ARG(h->name), STR_ARG(ns), STR_ARG(service),
                     STR_ARG(more));
    arena_done(&a);
    return rc;
}

int registry_may(const struct registry *r, struct str host, struct str ns, struct str service,
                 struct str account, struct err *err)
{
    const struct host *h = registry_find_host(r, host);
    struct str wanted = account.n ? account : service;
    const struct service *s;

    if (!h)
        return registry_no_host(host, err);
    if (h->seen.state == REGISTRY_PENDING)
        return err_set(err, ERR_DENIED,
                       "host %.*s waits for approval: approve it, then it may offer services",
                       STR_ARG(h->seen.name));
    if (h->seen.state == REGISTRY_EJECTED)
        return err_set(err, ERR_DENIED, "host %.*s was ejected: it has to join anew with a new key",
                       STR_ARG(h->seen.name));
    if (!h->seen.unrestricted && !registry_has_grant(r, &h->seen, ns, service, wanted))
        return outside(&h->seen, ns, service, wanted, err);
    if (str_starts(wanted, STR("host-")))
        return err_set(err, ERR_DENIED,
                       "account %.*s is not for services: host-... is what callers of a host are",
                       STR_ARG(wanted));
    s = registry_find_service(r, ns, service);
    if (s && !str_eq(s->seen.account, wanted) && offered_by(r, &s->seen, host))
        return err_set(err, ERR_DENIED,
                       "service %.*s/%.*s belongs to account %.*s, not to %.*s: set account = %.*s "
                       "in its definition, or choose another name",
                       STR_ARG(ns), STR_ARG(service), STR_ARG(s->seen.account), STR_ARG(wanted),
                       STR_ARG(s->seen.account));
    if (registry_has_grant(r, &h->seen, ns, service, wanted))
        return 0;
    if (registry_claimed(r, &h->seen, ns, service, wanted, err))
        return -1;
    return check_reserved(r, &h->seen, ns, service, wanted, err);
}
