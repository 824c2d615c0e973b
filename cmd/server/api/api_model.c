/* Reading documents over HTTP, each as the caller's role may see it. */
#include "cmd/server/api/api_model.h"

#include "cmd/server/api/call/api_page.h"
#include "cmd/server/api/call/api_select.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/module.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/document/derivation.h"
#include "mesh/format/diff.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/kinds/label_query.h"
#include "mesh/schema/namespace_list.h"

const char *const api_list_query[] = {"namespace", "labelSelector", "limit", "continue",
                                      "after",     "wait",          "name",  "site", NULL};

const struct kind *api_find_kind(struct api_call *c, struct str name)
{
    const struct kind *k = kind_find_any(name);

    if (!k)
        reply_problem(c->r, 404, "Not Found", "no such kind; see: weft get --help");
    return k;
}

static struct node *readable_node(const struct api_call *c, struct arena *a, struct str json)
{
    struct node *root;
    struct err err;

    if (json_read(json, a, &root, &err)) /* cannot be: the store wrote it */
        return node_new(a, NODE_MAP);
    return read_access_redact(&c->caller, root) ? root : node_new(a, NODE_MAP);
}

/* Append the values of `stored` that `shown`, its redacted copy, lacks. Their positions are left
 * out, because the diff shows it if one has moved. */
static void add_hidden(const struct node *stored, const struct node *shown, struct buf *out)
{
    const struct node *counterpart = shown ? shown->first : NULL;

    if (stored->text.n && !(shown && str_eq(stored->text, shown->text))) {
        buf_printf(out, "%d %zu ", (int)stored->kind, stored->text.n);
        buf_add(out, stored->text);
    }
    for (const struct node *n = stored->first; n; n = n->next) {
        add_hidden(n, counterpart, out);
        counterpart = counterpart ? counterpart->next : NULL;
    }
}

/* One version of a document: what the caller may see of it, and the values that it may not. */
struct diff_side {
    struct node *document; /* NULL: there is none */
    struct buf yaml, hidden;
};

static void diff_side_init(struct diff_side *side, const struct api_call *c, struct str json,
                           struct arena *a)
{
    struct err ignored; /* the store wrote it */
    struct node *stored;

    side->document = NULL;
    buf_init(&side->yaml, LIMIT_APPLY_BYTES);
    buf_init(&side->hidden, SIZE_MAX);
    if (json.n == 0 || json_read(json, a, &stored, &ignored))
        return;
    side->document = readable_node(c, a, json);
    yaml_write(side->document, &side->yaml);
    add_hidden(stored, side->document, &side->hidden);
}

static void diff_side_done(struct diff_side *side)
{
    buf_done(&side->yaml);
    buf_done(&side->hidden);
}

/* Secrets are hidden before the texts are compared, so the lines tell nothing about them. */
void api_write_diff(struct api_call *c, struct str before, struct str after)
{
    struct diff_side old = {0}, new = {0};
    struct buf diff;
    struct arena a;

    arena_init(&a);
    diff_side_init(&old, c, before, &a);
    diff_side_init(&new, c, after, &a);
    buf_init(&diff, LIMIT_APPLY_BYTES);
    diff_write(buf_str(&old.yaml), buf_str(&new.yaml), &diff);
    json_str(&c->writer, "diff", buf_str(&diff));
    json_flag(&c->writer, "secretChanged",
              before.n && after.n && !str_eq(buf_str(&old.hidden), buf_str(&new.hidden)));
    if (diff.n && old.document && read_access_shows_secret(&c->caller, old.document))
        api_note_secret(c, old.document);
    else if (diff.n && new.document && read_access_shows_secret(&c->caller, new.document))
        api_note_secret(c, new.document);
    buf_done(&diff);
    diff_side_done(&new);
    diff_side_done(&old);
    arena_done(&a);
}

bool api_shows_gateways(const struct api_call *c)
{
    const struct str name = c->params[c->param_count > 1];
    const struct kind *k = kind_find_any(name);

    if (k)
        return k->id == KIND_KUBERNETES_GATEWAY;
    return str_eq_nocase(name, STR("all")) &&
           publish_derivation(c->server->publish)->original_count > 0;
}

/* Its messages quote the document, which the editors of other namespaces may not read. */
static void add_status(struct api_call *c, struct arena *a, struct str kind, struct node *root)
{
    const struct object_meta m = {.kind = kind_find(kind),
                                  .ns = node_text(root, "metadata.namespace"),
                                  .name = node_text(root, "metadata.name")};
    struct node *status = NULL;

    if (!m.kind || !namespace_list_allows(c->caller.namespaces, m.ns))
        return;
    SERVER_MODULES_ASK(status, document_status, c->api, peer_query_hosts(c->peer_query), &m, a);
    if (status)
        node_set(root, STR("status"), status);
}

/* The stored document with what the store knows of it, as the caller may see it. */
static struct node *stored_node(struct api_call *c, struct arena *a, const struct revision_object *o)
{
    struct node *root = readable_node(c, a, o->object), *meta;
    struct buf time;

    if (read_access_shows_secret(&c->caller, root))
        api_note_secret(c, root);
    meta = node_get(root, STR("metadata"));
    if (meta) {
        buf_init(&time, 64);
        time_format(&time, o->created_ms, false);
        node_set(meta, STR("creationTimestamp"), node_string(a, arena_str(a, buf_str(&time))));
        node_set(meta, STR("resourceVersion"),
                 node_string(a, arena_printf(a, "%lld", (long long)o->revision)));
        buf_done(&time);
        add_status(c, a, o->kind, root);
    }
    return root;
}

static bool wants_yaml(const struct api_call *c)
{
    struct str accept;

    return http_get(c->r->head, STR("accept"), &accept) && str_starts(accept, STR("application/yaml"));
}

static void answer_node(struct api_call *c, const struct node *n)
{
    struct buf out;

    buf_init(&out, LIMIT_APPLY_BYTES);
    if (wants_yaml(c)) {
        yaml_write(n, &out);
        serve_answer(c->r, 200, "application/yaml", buf_str(&out));
    } else { /* bounded by what was applied */
        json_write(n, 2, &out);
        reply_json(c->r, 200, &out);
    }
    buf_done(&out);
}

static void etag(struct api_call *c, int64_t revision)
{
    serve_header(c->r, "etag", arena_printf(&c->arena, "\"%lld\"", (long long)revision));
    serve_header(
        c->r, "weft-revision",
        arena_printf(&c->arena, "%lld", (long long)revision_current(c->server->revisions)));
}

const struct kind *api_find_document_kind(struct api_call *c)
{
    const struct kind *k = api_find_kind(c, c->params[1]);

    if (k && !k->is_namespaced)
        c->params[0] = STR_NONE;
    return k;
}

const struct revision_object *api_find_document(struct api_call *c)
{
    const struct kind *k = api_find_document_kind(c);
    const struct revision_object *o;

    if (!k)
        return NULL;
    if (!read_access_allows(&c->caller,
                        namespace_of_document(str_from(k->name), c->params[0], c->params[2]))) {
        api_refuse_reading(c);
        return NULL;
    }
    o = revision_get(c->server->revisions, str_from(k->name), c->params[0], c->params[2]);
    if (!o) {
        struct str detail = arena_printf(&c->arena, "%s %.*s%s%.*s is not there", k->name,
                                         STR_ARG(c->params[0]), k->is_namespaced ? "/" : "", STR_ARG(c->params[2]));

        reply_problem(c->r, 404, "Not Found", detail.p);
    }
    return o;
}

void api_get(struct api_call *c)
{
    const struct revision_object *o = api_find_document(c);
    const struct node *document;

    if (!o)
        return;
    etag(c, o->revision);
    document = stored_node(c, &c->arena, o);
    api_audit_secrets(c);
    answer_node(c, document);
}

/* after=REV&wait=60s: true if the request was parked, or refused. */
static bool long_poll(struct api_call *c, const struct kind *k)
{
    struct str after, wait = STR("60s");
    int64_t revision, ns;

    if (c->waited || !reply_query(c->r, STR("after"), &c->arena, &after))
        return false;
    (void)reply_query(c->r, STR("wait"), &c->arena, &wait);
    if (!str_int(after, 0, INT64_MAX, &revision) || !duration_parse(wait, &ns) || ns < 0 ||
        ns > 600000000000ll) {
        reply_problem(c->r, 400, "Bad Request", "after is a revision, wait a duration up to 10m");
        return true;
    }
    if (!k) {
        reply_problem(c->r, 400, "Bad Request", "after needs one kind; /v1/watch streams all");
        return true;
    }
    return api_park(c, (int)k->id, revision, ns / 1000000);
}

static void begin_json_list(struct api_slices *l, struct str next)
{
    struct json_writer *w = &l->call.writer;

    *w = json_writer(&l->call.out);
    w->indent = 2;
    json_object(w, NULL);
    json_cstr(w, "apiVersion", "v1");
    json_cstr(w, "kind", "List");
    json_str_if(w, "continue", next);
    json_array(w, "items");
}

static void begin_yaml_list(struct api_slices *l, struct str next)
{
    buf_adds(&l->call.out, "apiVersion: v1\nkind: List\n");
    if (next.n)
        buf_printf(&l->call.out, "continue: %.*s\n", STR_ARG(next));
    buf_adds(&l->call.out, "items:");
}

static void write_yaml_item(const struct node *item, struct buf *out)
{
    bool is_first = true;
    struct str rest, line;
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    yaml_write(item, &text);
    for (rest = buf_str(&text); str_next(&rest, '\n', &line); is_first = false) {
        buf_adds(out, is_first ? "\n  - " : line.n ? "\n    " : "\n");
        buf_add(out, line);
    }
    buf_done(&text);
}

static void write_listed(struct api_slices *l, size_t i)
{
    const struct revision_object *rows = l->items;
    const struct node *item;
    struct arena a;

    arena_init(&a);
    item = stored_node(&l->call, &a, &rows[i]);
    if (wants_yaml(&l->call))
        write_yaml_item(item, &l->call.out);
    else
        json_node(&l->call.writer, NULL, item);
    arena_done(&a);
}

static void end_list(struct api_slices *l)
{
    if (wants_yaml(&l->call))
        buf_adds(&l->call.out, l->count ? "\n" : " []\n");
    if (wants_yaml(&l->call) && !l->call.out.failed)
        serve_answer(l->call.r, 200, "application/yaml", buf_str(&l->call.out));
    else
        api_end(&l->call, 200); /* or that it is too large */
}

bool api_select(struct api_call *c, struct arena *a, struct object_list *out)
{
    bool is_all = str_eq_nocase(c->params[0], STR("all"));
    const struct kind *k = is_all ? NULL : api_find_kind(c, c->params[0]);
    struct str ns = STR_NONE, selector = STR_NONE;
    struct object_list all;
    struct label_query query = {0};
    struct err err;

    if (!k && !is_all)
        return false;
    (void)reply_query(c->r, STR("namespace"), a, &ns); /* none: all */
    (void)reply_query(c->r, STR("labelSelector"), a, &selector);
    if (label_query_parse(selector, a, &query, &err)) {
        reply_problem(c->r, 400, "Bad Request", err.text);
        return false;
    }
    if (ns.n && !read_access_allows(&c->caller, ns)) {
        api_refuse_reading(c);
        return false;
    }
    all = api_find_named(c, k, a);
    for (size_t i = 0; i < all.count; i++) {
        const struct object_meta *m = &all.items[i]->meta;

        if (read_access_allows(&c->caller, object_namespace(m)) &&
            label_query_matches(&query, &m->labels))
            object_list_add(out, a, all.items[i]);
    }
    return true;
}

/* A blank sorts before every character of a name, so these keys have the order of the documents. */
static struct str key_of(const void *objects, size_t index, struct arena *a)
{
    const struct object_meta *m = &((const struct object_list *)objects)->items[index]->meta;

    return arena_printf(a, "%s %.*s %.*s", m->kind->name, STR_ARG(m->ns), STR_ARG(m->name));
}

/* All are of one revision: they are copied first. */
void api_list(struct api_call *c)
{
    struct object_list found = {0};
    struct revision_object *copies;
    struct api_slices *l;
    struct api_page page;
    size_t first;

    if (!api_page_read(c, SIZE_MAX, &page) || !api_select(c, &c->arena, &found) ||
        long_poll(c, kind_find_any(c->params[0])))
        return;
    l = api_slices_new(c);
    l->count = found.count;
    first = api_page_cut_sorted(c, &page, key_of, &found, &l->count);
    l->items = copies = ARENA_ARRAY(&l->call.arena, l->count + 1, struct revision_object);
    for (size_t i = 0; i < l->count && first + i < found.count; i++) {
        const struct object_meta *m = &found.items[first + i]->meta;
        const struct revision_object *o =
            revision_get(c->server->revisions, str_from(m->kind->name), m->ns, m->name);

        if (o)
            copies[i] = (struct revision_object){.kind = str_from(m->kind->name),
                                                 .object = arena_str(&l->call.arena, o->object),
                                                 .created_ms = o->created_ms,
                                                 .revision = o->revision};
    }
    (wants_yaml(c) ? begin_yaml_list : begin_json_list)(l, page.next);
    etag(&l->call, revision_current(c->server->revisions));
    api_slices_run(l, write_listed, end_list);
}
