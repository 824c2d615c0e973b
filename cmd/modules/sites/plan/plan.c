#include "cmd/modules/sites/plan/plan.h"

#include "cmd/modules/sites/plan/parts.h"
#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/expr/match.h"

#define NAME_BYTES   63u /* of a Gateway, and of the value of a label */
#define SUFFIX_BYTES 4u  /* of the hash that tells two names apart */

struct str site_first_host(const struct node *site)
{
    const struct node *host = node_first(site, "hosts");

    return host ? host->text : STR_NONE;
}

const struct node *site_listed(const struct node *sites, const char *member, struct str text)
{
    const struct node *n = node_first(sites, "items");

    while (n && !tree_has(n, member, text))
        n = n->next;
    return n;
}

void candidates_add(struct candidates *c, struct str name)
{
    for (size_t i = 0; i < c->count; i++) {
        if (str_eq(c->items[i], name))
            return;
    }
    if (c->count == CANDIDATES_SHOWN)
        c->has_more = true;
    else
        c->items[c->count++] = name;
}

const char *candidates_format(const struct candidates *c, struct arena *a)
{
    struct str text = c->count ? c->items[0] : STR("none");

    for (size_t i = 1; i < c->count; i++)
        text = arena_printf(a, "%.*s, %.*s", STR_ARG(text), STR_ARG(c->items[i]));
    return arena_printf(a, "%.*s%s", STR_ARG(text), c->has_more ? ", and more" : "").p;
}

/* ---- hosts and names ---- */

/* Turn a host into a name of one label. A hash ends it if it is too long, or `needs_hash`. */
static struct str name_of(struct str host, bool needs_hash, struct arena *a)
{
    struct str rest = host, label, name = STR_NONE;
    uint8_t hash[HASH_BYTES];

    while (str_next(&rest, '.', &label))
        name = arena_printf(a, "%.*s%s%.*s", STR_ARG(name), name.n ? "-" : "",
                            STR_ARG(str_eq(label, STR("*")) ? STR("wildcard") : label));
    if (!needs_hash && name.n <= NAME_BYTES)
        return name;
    hash_sha256(host, hash);
    return arena_printf(a, "%.*s-%s", STR_ARG(str_sub(name, 0, NAME_BYTES - 1 - 2 * SUFFIX_BYTES)),
                        str_cstr(arena_hex(a, hash, SUFFIX_BYTES)));
}

struct str site_label(struct str host, struct arena *a)
{
    struct err ignored;

    return common_check_label_value(host, &ignored) ? name_of(host, true, a) : host;
}

struct str site_plain_name(struct str host, struct arena *a)
{
    return name_of(host, false, a);
}

/* A site keeps its name. a-b.test and a.b.test would have the same, so the second gets a hash. */
static void choose_name(struct planner *p)
{
    struct str plain = site_plain_name(p->first_host, p->a);

    if (p->listed)
        p->plan.name = node_text(p->listed, "name");
    else
        p->plan.name = name_of(p->first_host, site_listed(p->facts->sites, "name", plain), p->a);
}

/* Refuse a host that is named twice, or that another site has. */
static int check_hosts(const struct planner *p, struct err *err)
{
    for (struct site_value *v = p->r->first; (v = site_seek(v, SET_HOSTS)); v = v->next) {
        const struct str host = v->text;
        const struct node *other = site_listed(p->facts->sites, "hosts", host);

        for (struct site_value *k = v->next; (k = site_seek(k, SET_HOSTS)); k = k->next) {
            if (str_eq(k->text, host))
                return err_set(err, ERR_INVALID, "%.*s is named twice", STR_ARG(host));
        }
        if (other && !tree_has(other, "site", p->plan.label))
            return err_set(err, ERR_CONFLICT,
                           "%.*s belongs to the site %.*s (Gateway %.*s/%.*s); name that first to "
                           "change it, or take the host from it with --no-host",
                           STR_ARG(host), STR_ARG(site_first_host(other)),
                           STR_ARG(node_text(other, "namespace")),
                           STR_ARG(node_text(other, "name")));
    }
    return 0;
}

/* Refuse a restricted wildcard that covers the host of another site, whichever of them is new. */
static int check_wildcards(const struct planner *p, const struct node *other, struct err *err)
{
    const bool was_restricted = node_first(p->listed, "restrictions") != NULL;

    for (const struct node *own = p->hosts->first; own; own = own->next) {
        const bool is_new = !tree_has(p->listed, "hosts", own->text);

        for (const struct node *h = node_first(other, "hosts"); h; h = h->next) {
            const bool closes = (is_new || !was_restricted) &&
                                match_host_covers(own->text, h->text) && site_is_restricted(p);

            if (closes || (is_new && node_first(other, "restrictions") &&
                           match_host_covers(h->text, own->text)))
                return err_set(err, ERR_CONFLICT,
                               "the restrictions of %.*s would apply to the site %.*s too; give "
                               "the wildcard a domain of its own, or add --force",
                               STR_ARG(closes ? own->text : h->text),
                               STR_ARG(closes ? h->text : own->text));
        }
    }
    return 0;
}

static int check_other_sites(const struct planner *p, struct err *err)
{
    for (const struct node *n = node_first(p->facts->sites, "items"); n; n = n->next) {
        if (!site_sets(p, SET_FORCE) && !tree_has(n, "site", p->plan.label) &&
            site_shares_gateway(p, n) && check_wildcards(p, n, err))
            return -1;
    }
    return 0;
}

/* ---- settings ---- */

struct str site_given_list(const struct planner *p, enum site_setting id)
{
    struct str text;
    struct buf list;

    buf_init(&list, SIZE_MAX);
    for (struct site_value *v = p->r->first; (v = site_seek(v, id)); v = v->next)
        buf_printf(&list, "%s%.*s", list.n ? "," : "", STR_ARG(v->text));
    text = arena_str(p->a, buf_str(&list));
    buf_done(&list);
    return text;
}

bool site_names_host(const struct planner *p, struct str host)
{
    const struct site_value *v = p->r->first;

    while (v && !(v->setting == SET_HOSTS && str_eq_nocase(v->text, host)))
        v = v->next;
    return v != NULL;
}

int site_each_value(struct planner *p, enum site_setting id, site_value_fn *fn, struct err *err)
{
    for (struct site_value *v = p->r->first; (v = site_seek(v, id)); v = v->next) {
        if (fn(p, v->text, err))
            return err_wrap(err, "--%s", site_settings[id].flag);
    }
    return 0;
}

static bool needs_quotes(struct str word)
{
    for (size_t i = 0; i < word.n; i++) {
        const char c = word.p[i];

        if (!(c >= 'a' && c <= 'z') && !(c >= 'A' && c <= 'Z') &&
            !str_has(STR("0123456789+-./:=@_"), c))
            return true;
    }
    return false;
}

void site_show_value(struct planner *p, enum site_setting id, struct str value)
{
    if (value.n > 0 || site_settings[id].kind == SITE_SWITCH)
        site_add(&p->shown, id, value, p->a);
}

static void list_settings(struct planner *p)
{
    site_list_hosts(p);
    for (const struct node *h = p->hosts->first; h; h = h->next)
        site_show_value(p, SET_HOSTS, h->text);
    site_show_routes(p);
    site_show_policies(p);
    site_show_rule_settings(p);
    site_show_gateways(p);
    site_show_servers(p);
}

static void write_setting(const struct site_value *v, struct buf *out)
{
    const struct str value = v->text;
    const char *quote = needs_quotes(value) ? "'" : "";

    if (v->setting != SET_HOSTS)
        buf_printf(out, " --%s", site_settings[v->setting].flag);
    if (value.n > 0)
        buf_addc(out, value.p[0] == '-' ? '=' : ' ');
    buf_adds(out, quote);
    for (size_t i = 0; i < value.n; i++)
        buf_add(out, value.p[i] == '\'' ? STR("'\\''") : str_sub(value, i, 1));
    buf_adds(out, quote);
}

/* ---- all ---- */

static struct planner begin(const struct site_spec *r, const struct site_facts *facts,
                            struct arena *a)
{
    const struct str host = site_text(r, SET_HOSTS);
    struct planner p = {.r = r,
                        .first_host = host,
                        .facts = facts,
                        .a = a,
                        .plan = {.label = site_label(host, a),
                                 .documents = node_new(a, NODE_LIST),
                                 .present = node_new(a, NODE_LIST),
                                 .notes = node_new(a, NODE_LIST),
                                 .kept = node_new(a, NODE_LIST)}};

    p.listed = site_listed(facts->sites, "site", p.plan.label);
    p.plan.ns = node_text(p.listed, "namespace");
    choose_name(&p);
    site_load_documents(&p);
    return p;
}

int site_plan_make(const struct site_spec *r, const struct site_facts *facts, struct arena *a,
                   struct site_plan *out, struct err *err)
{
    struct planner p = begin(r, facts, a);

    if (site_choose_gateways(&p, err) || check_hosts(&p, err) || site_edit_servers(&p, err) ||
        site_edit_policies(&p, err) || site_edit_routes(&p, err) ||
        site_edit_rule_settings(&p, err) || check_other_sites(&p, err))
        return -1;
    if (p.plan.present->first && site_sets(&p, SET_TO)) {
        list_settings(&p);
        site_note_kept(&p);
    }
    if (site_finish_documents(&p, err))
        return -1;
    *out = p.plan;
    return 0;
}

struct site_spec site_show(struct str host, const struct site_facts *facts, struct arena *a,
                           struct buf *out)
{
    struct site_value first = {SET_HOSTS, host, NULL};
    const struct site_spec r = {&first, &first};
    struct planner p = begin(&r, facts, a);

    list_settings(&p);
    buf_adds(out, "weft publish");
    for (const struct site_value *v = p.shown.first; v; v = v->next)
        write_setting(v, out);
    for (const struct node *d = p.plan.documents->first; d; d = d->next) {
        if (site_is_edited(d))
            buf_printf(
                out,
                "\n# %.*s %.*s/%.*s was edited by hand, and may have more than these flags say",
                STR_ARG(node_text(d, "kind")), STR_ARG(p.plan.ns),
                STR_ARG(node_text(d, "metadata.name")));
    }
    return p.shown;
}
