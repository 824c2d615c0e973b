#include "cmd/modules/traffic/server/own_part.h"

#include "cmd/server/auth/read_access.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

struct cut {
    const struct traffic_scope *scope;
    const struct server_state *server;
    struct arena arena;
    struct json_writer w;
};

void own_part_init(struct traffic_scope *scope, const struct server_state *s, struct str namespaces)
{
    const struct api_caller reader = {.namespaces = namespaces, .reads_own = true};
    const struct registry_host *h;

    *scope = (struct traffic_scope){.namespaces = namespaces};
    map_init(&scope->hosts);
    map_init(&scope->own_hosts);
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (!read_access_allows_host(&reader, s->registry, h->id))
            continue;
        map_put(&scope->hosts, h->name, scope);
        if (read_access_allows(&reader, registry_host_namespace(h)))
            map_put(&scope->own_hosts, h->name, scope);
    }
}

void own_part_done(struct traffic_scope *scope)
{
    map_done(&scope->hosts);
    map_done(&scope->own_hosts);
}

/* `names` are separated by spaces. */
static void copy_members(struct cut *c, const struct node *from, struct str names)
{
    for (const struct node *n = from->first; n; n = n->next) {
        if (!str_has_word(names, n->key))
            continue;
        json_key(&c->w, n->key);
        json_node(&c->w, NULL, n);
    }
}

static void cut_service(struct cut *c, const struct node *n)
{
    const struct party p = party_read(n);

    if (scope_owns(c->scope, &p))
        json_node(&c->w, NULL, n);
}

static void cut_host(struct cut *c, const struct node *n)
{
    if (map_get(&c->scope->hosts, n->text))
        json_node(&c->w, NULL, n);
}

static void cut_gap(struct cut *c, const struct node *n)
{
    const struct str host = node_text(n, "host");

    if (host.n == 0 || map_get(&c->scope->hosts, host))
        json_node(&c->w, NULL, n);
}

/* Write a revision that has changed an own document, and name only that. */
static void write_revision(struct cut *c, const char *member, const struct node *mark)
{
    struct revision_entry e = {0};
    struct err err;

    if (!mark || revision_find(c->server->revisions, (int64_t)node_uint(mark, "revision"),
                               &c->arena, &e, &err))
        return;
    for (const struct node *n = e.documents ? e.documents->first : NULL; n; n = n->next) {
        const struct str kind = node_text(n, "kind"), ns = node_text(n, "namespace"),
                         name = node_text(n, "name");

        if (!namespace_list_has(c->scope->namespaces, namespace_of_document(kind, ns, name)))
            continue;
        json_object(&c->w, member);
        copy_members(c, mark, STR("revision time"));
        json_strf(&c->w, "summary", "%.*s %.*s/%.*s", STR_ARG(kind), STR_ARG(ns), STR_ARG(name));
        json_end(&c->w);
        return;
    }
}

static void cut_revision(struct cut *c, const struct node *n)
{
    write_revision(c, NULL, n);
}

static const char *describe_kind(struct str kind)
{
    static const char *const texts[][2] = {
        {"failing", "calls fail"},
        {"waiting", "calls get no answer"},
        {"rejected", "calls are rejected"},
        {"instance", "an instance fails"},
        {"slow-instance", "an instance is slow"},
        {"slow", "calls are slow"},
        {"path", "calls between two hosts fail"},
        {"retries", "calls need retries"},
        {"limit", "a limit is reached"},
        {"avoided", "callers avoid an instance"},
        {"silent", "its calls have stopped"},
        {"surge", "it gets far more calls than usual"},
        {"connections", "connections are turned away"},
    };

    for (size_t i = 0; i < COUNT(texts); i++) {
        if (str_eq(kind, str_from(texts[i][0])))
            return texts[i][1];
    }
    return "something unusual was detected";
}

/* The texts of an incident may name any service or host, so they are written anew. */
static void cut_incident(struct cut *c, const struct node *n)
{
    const struct party service = party_read(node_get(n, STR("service")));
    const struct party caller = party_read(node_get(n, STR("caller")));
    const struct party seen = scope_party(c->scope, &caller);
    struct str text;

    if (!scope_owns(c->scope, &service))
        return;
    text = arena_printf(&c->arena, "%.*s: %s", STR_ARG(party_label(&service, &c->arena)),
                        describe_kind(node_text(n, "kind")));
    json_object(&c->w, NULL);
    copy_members(c, n, STR("id kind severity critical active since until service instance"));
    if (caller.name.n > 0) {
        json_object(&c->w, "caller");
        party_write(&seen, &c->w);
        json_end(&c->w);
    }
    json_str(&c->w, "summary", text);
    json_str(&c->w, "text", text);
    json_cstr(&c->w, "remedy", "");
    write_revision(c, "change", node_get(n, STR("change")));
    json_end(&c->w);
}

static void cut_lists(struct cut *c, const struct node *root)
{
    static const struct {
        const char *name;
        void (*cut)(struct cut *c, const struct node *item);
    } lists[] = {{"services", cut_service},
                 {"silent", cut_host},
                 {"gaps", cut_gap},
                 {"revisions", cut_revision},
                 {"items", cut_incident}};

    for (size_t i = 0; i < COUNT(lists); i++) {
        const struct node *list = node_get(root, str_from(lists[i].name));

        if (!list)
            continue;
        json_array(&c->w, lists[i].name);
        for (const struct node *n = list->first; n; n = n->next)
            lists[i].cut(c, n);
        json_end(&c->w);
    }
}

void own_part_cut(const struct traffic_scope *scope, const struct server_state *s,
                  struct buf *response)
{
    struct cut c = {.scope = scope, .server = s};
    struct node *root;
    struct err err;

    arena_init(&c.arena);
    if (response->failed ||
        json_read(arena_str(&c.arena, buf_str(response)), &c.arena, &root, &err)) {
        response->failed = true;
    } else {
        buf_clear(response);
        c.w = json_writer(response);
        json_object(&c.w, NULL);
        copy_members(&c, root,
                     STR("time since from to start step edges rows omitted estimated incomplete "
                         "silentServers"));
        cut_lists(&c, root);
        json_end(&c.w);
    }
    arena_done(&c.arena);
}
