#include "cmd/server/explain/kept_rules.h"

#include "cmd/server/auth/role.h"
#include "cmd/server/explain/openings.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/format/json.h"
#include "mesh/kinds/virtual_service.h"
#include "store/records/hold_rows.h"

/* Limit (Servers): Changes, and likewise openings, that are stored of a host with newer rules.
 * If exceeded: The others are counted. */
#define SENTENCES_MAX  100u
#define SENTENCE_BYTES 400u

struct sentences {
    struct arena *arena;
    struct node *list;
    size_t left_out;
};

struct comparison {
    struct server_state *server;
    struct arena scratch;
    struct map own;           /* the key of a resource -> the server's object, unless it differs */
    struct object_list rules; /* as the host has them */
    struct sentences changes, openings;
    bool may_open, is_unreadable;
};

/* The texts come from a host, and are printed. */
static void add_sentence(struct sentences *to, struct str text)
{
    char *copy;

    if (to->list->count == SENTENCES_MAX) {
        to->left_out++;
        return;
    }
    text = str_sub(text, 0, SENTENCE_BYTES);
    copy = arena_alloc(to->arena, text.n + 1);
    for (size_t i = 0; i < text.n; i++)
        copy[i] = str_is_printable_ascii(str_sub(text, i, 1)) ? text.p[i] : '?';
    node_append(to->list, node_string(to->arena, (struct str){copy, text.n}));
}

static const struct node *end_sentences(struct sentences *to)
{
    if (to->left_out > 0)
        node_append(to->list,
                    node_string(to->arena, arena_printf(to->arena, "%zu more", to->left_out)));
    return to->list;
}

static struct str key_of(struct arena *a, const struct object_meta *m)
{
    return arena_printf(a, "object/%s/%.*s/%.*s", m->kind->name, STR_ARG(m->ns), STR_ARG(m->name));
}

static void read_document(struct comparison *c, const struct node *value)
{
    struct findings ignored;
    struct buf text;

    buf_init(&text, LIMIT_RESOURCE_BYTES);
    json_write(value, 0, &text);
    findings_init(&ignored, &c->scratch);
    if (documents_parse(arena_str(&c->scratch, buf_str(&text)), STR("(host)"), SYNTAX_JSON,
                        &c->scratch, &c->rules, &ignored))
        c->is_unreadable = true;
    buf_done(&text);
}

/* The host sends no value of a Credential, so the server's stands in for it. */
static void take_item(struct comparison *c, const struct node *item)
{
    const struct node *value = node_get(item, STR("value"));
    const bool is_kept = !node_is_true(item, "absent");
    const struct str key = node_text(item, "key");
    const struct object *own = map_get(&c->own, key);
    struct str name = key, prefix, kind_name = STR_NONE;
    const struct kind *kind;

    if (!str_cut(&name, '/', &prefix) || !str_cut(&name, '/', &kind_name))
        return;
    kind = kind_find(kind_name);
    c->may_open |= kind && openings_depend_on(kind->id);
    name = derivation_reword(
        publish_derivation(c->server->publish),
        arena_printf(&c->scratch, "%.*s %.*s", STR_ARG(kind_name), STR_ARG(name)), &c->scratch);
    add_sentence(&c->changes, arena_printf(&c->scratch, "%.*s (%s)", STR_ARG(name),
                                           !own      ? "missing on the server"
                                           : is_kept ? "differs"
                                                     : "only on the server"));
    if (own && node_is_true(item, "otherUsers"))
        add_sentence(&c->openings,
                     arena_printf(&c->scratch, "%.*s: other passwords or client certificates",
                                  STR_ARG(name)));
    if (own && !is_kept && own->meta.kind->id == KIND_VIRTUAL_SERVICE &&
        ((const struct virtual_service *)own->spec)->gateways_count > 0)
        add_sentence(&c->openings,
                     arena_printf(&c->scratch, "%.*s: a gateway serves it", STR_ARG(name)));
    if (value || !is_kept)
        map_del(&c->own, key);
    if (value)
        read_document(c, value);
}

static void find_openings(struct comparison *c, const struct registry_host *h)
{
    const struct api_caller reader = {.role = ROLE_ADMIN};
    struct publish *p = c->server->publish;
    struct openings o = {.reader = &reader};
    const struct map_entry *e;
    struct catalog kept;

    for (size_t i = 0; (e = map_each(&c->own, &i));)
        object_list_add(&c->rules, &c->scratch, e->value);
    catalog_init(&kept);
    publish_forecast(p, &c->rules, &kept);
    openings_examine(&o, c->server, &kept, publish_catalog(p), h, &c->scratch);
    c->is_unreadable = o.skipped > 0;
    for (const struct node *n = o.items ? o.items->first : NULL; n; n = n->next) {
        if (str_eq(node_text(n, "effect"), STR("opened")))
            add_sentence(&c->openings, arena_printf(&c->scratch, "%.*s:%.*s (%.*s)",
                                                    STR_ARG(node_text(n, "service")),
                                                    STR_ARG(node_text(n, "port")),
                                                    STR_ARG(node_text(n, "reason"))));
    }
    openings_done(&o);
    catalog_done(&kept);
}

void kept_rules_examine(struct server_state *s, const struct registry_host *h,
                        const struct node *items, struct arena *a, struct hold_row *out)
{
    struct comparison c = {.server = s,
                           .changes = {a, node_new(a, NODE_LIST), 0},
                           .openings = {a, node_new(a, NODE_LIST), 0}};
    size_t count;
    struct object *const *rules = publish_rules(s->publish, &count);

    arena_init(&c.scratch);
    for (size_t i = 0; items->first && i < count; i++)
        map_put(&c.own, key_of(&c.scratch, &rules[i]->meta), rules[i]);
    for (const struct node *n = items->first; n; n = n->next)
        take_item(&c, n);
    if (c.may_open && !c.is_unreadable)
        find_openings(&c, h);
    if (!c.is_unreadable) {
        out->changes = end_sentences(&c.changes);
        out->openings = end_sentences(&c.openings);
    }
    map_done(&c.own);
    arena_done(&c.scratch);
}
