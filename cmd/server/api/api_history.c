/* What was changed, when and by whom: the revisions. */
#include "cmd/server/api/api.h"
#include "cmd/server/api/api_model.h"
#include "cmd/server/api/call/api_page.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/auth/read_access.h"
#include "mesh/schema/namespace_list.h"

#define SEARCHED_PAGE 100u /* revisions that one request searches for a document */

const char *const api_revisions_query[] = {"limit", "continue", "document", NULL};
const char *const api_revision_query[] = {"from", NULL};

/* ---- the list of revisions ---- */

/* The documents of a revision that the caller may read, or NULL. */
static const struct node *readable_documents(struct api_call *c, const struct revision_entry *e)
{
    struct node *own;

    if (!c->caller.reads_own || !e->documents)
        return e->documents;
    own = node_new(&c->arena, NODE_LIST);
    for (const struct node *n = e->documents->first; n; n = n->next) {
        if (read_access_allows(&c->caller, namespace_of_document(node_text(n, "kind"),
                                                                 node_text(n, "namespace"),
                                                                 node_text(n, "name"))))
            node_append(own, node_copy(&c->arena, n));
    }
    return own->count ? own : NULL;
}

static bool is_readable(struct api_call *c, const struct revision_entry *e)
{
    return !c->caller.reads_own || readable_documents(c, e);
}

static void write_entry(struct api_call *c, const struct revision_entry *e)
{
    const struct revisions *r = c->server->revisions;
    const int64_t unconfirmed = revision_unconfirmed(r);
    const struct node *documents = readable_documents(c, e);
    struct json_writer *w = &c->writer;

    json_int(w, "revision", e->revision);
    json_time(w, "at", e->at_ms);
    if (!is_readable(c, e))
        return;
    json_str(w, "who", e->who);
    json_str(w, "source", e->source);
    json_str_if(w, "action", e->action);
    json_str(w, "message", e->message);
    json_uint(w, "created", e->created);
    json_uint(w, "changed", e->changed);
    json_uint(w, "deleted", e->deleted);
    json_uint(w, "objects", e->objects);
    if (documents)
        json_node(w, "documents", documents);
    if (unconfirmed && e->revision == unconfirmed)
        json_time(w, "confirmBy", revision_undo_ms(r));
    else if (unconfirmed && e->revision > unconfirmed)
        json_int(w, "unconfirmed", unconfirmed);
}

/* What a revision did to the document that the request asks about. */
struct effect {
    enum revision_result result;
    struct revision_object written;
};

/* document=KIND/NAMESPACE/NAME, with any name of the kind. Returns false after responding.
 * *before is lowered to leave out the revisions since the last change of a stored document. */
static bool read_document(struct api_call *c, struct str *key, int64_t *before)
{
    const struct revision_object *stored;
    struct str name, kind, ns;
    const struct kind *k;

    *key = STR_NONE;
    if (!reply_query(c->r, STR("document"), &c->arena, &name))
        return true;
    k = str_cut(&name, '/', &kind) && str_cut(&name, '/', &ns) ? kind_find_any(kind) : NULL;
    if (!k) {
        reply_problem(c->r, 400, "Bad Request", "document is KIND/NAMESPACE/NAME");
        return false;
    }
    if (!read_access_allows(&c->caller, namespace_of_document(str_from(k->name), ns, name))) {
        api_refuse_reading(c);
        return false;
    }
    ns = k->is_namespaced ? ns : STR_NONE;
    *key = revision_key(&c->arena, str_from(k->name), ns, name);
    stored = revision_get(c->server->revisions, str_from(k->name), ns, name);
    if (stored && (*before == 0 || *before > stored->revision))
        *before = stored->revision + 1;
    return true;
}

static int find_effects(struct api_call *c, struct str key, const struct revision_entry *list,
                        size_t count, struct effect **out, struct err *err)
{
    *out = ARENA_ARRAY(&c->arena, count + 1, struct effect);
    for (size_t i = 0; key.n && i < count; i++) {
        if (revision_effect(c->server->revisions, list[i].revision, key, &c->arena,
                            &(*out)[i].result, &(*out)[i].written, err))
            return -1;
    }
    return 0;
}

void api_list_revisions(struct api_call *c)
{
    struct revision_entry *list;
    struct effect *effects;
    struct json_writer *w;
    struct api_page page;
    int64_t before;
    struct str key;
    size_t count;
    struct err err;

    if (!api_page_read_numbered(c, &page, &before) || !read_document(c, &key, &before))
        return;
    if (key.n)
        page.limit = MIN(page.limit, SEARCHED_PAGE);
    if (revision_history(c->server->revisions, before, page.limit + 1, &c->arena, &list, &count,
                         &err) ||
        find_effects(c, key, list, count, &effects, &err)) {
        reply_err(c->r, &err);
        return;
    }
    if (count > page.limit)
        api_page_continue_before(c, &page, list[--count - 1].revision);
    w = api_page_begin(c, &page);
    for (size_t i = 0; i < count; i++) {
        if (key.n ? effects[i].result == REVISION_UNCHANGED : !is_readable(c, &list[i]))
            continue;
        json_object(w, NULL);
        write_entry(c, &list[i]);
        if (key.n)
            json_cstr(w, "result", revision_result_name(effects[i].result));
        if (effects[i].written.file.n) {
            json_str(w, "file", effects[i].written.file);
            json_uint(w, "line", effects[i].written.line);
        }
        json_end(w);
    }
    api_end(c, 200);
}

/* ---- one revision ---- */

static enum api_progress compare(struct api_slices *l)
{
    struct revision_comparison *comparison = l->items;
    bool is_done;
    struct err err;

    if (revision_compare_step(l->call.server->revisions, comparison, &is_done, &err)) {
        api_slices_free(l);
        reply_err(l->call.r, &err);
        return API_ANSWERED;
    }
    l->count = comparison->count;
    return is_done ? API_READY : API_GOING;
}

static void write_pair(struct api_slices *l, size_t i)
{
    const struct revision_comparison *comparison = l->items;
    const struct revision_pair *p = &comparison->pairs[i];
    struct json_writer *w = &l->call.writer;

    if (!read_access_allows(&l->call.caller,
                            namespace_of_document(p->after.kind, p->after.ns, p->after.name)))
        return;
    json_object(w, NULL);
    json_str(w, "kind", p->after.kind);
    json_str(w, "namespace", p->after.ns);
    json_str(w, "name", p->after.name);
    json_cstr(w, "result",
              revision_result_name(p->before.object.n == 0  ? REVISION_CREATED
                                   : p->after.object.n == 0 ? REVISION_DELETED
                                                            : REVISION_CHANGED));
    api_write_diff(&l->call, p->before.object, p->after.object);
    json_end(w);
}

static void end_pairs(struct api_slices *l)
{
    api_end(&l->call, 200);
}

void api_get_revision(struct api_call *c)
{
    struct revisions *r = c->server->revisions;
    struct revision_entry entry = {0};
    struct api_slices *l;
    int64_t to, from;
    struct str text;
    struct err err;

    if (!str_int(c->params[0], 0, INT64_MAX, &to)) {
        reply_problem(c->r, 404, "Not Found", "a revision is a number; see: weft history");
        return;
    }
    from = MAX(to - 1, 0);
    if (reply_query(c->r, STR("from"), &c->arena, &text) && !str_int(text, 0, INT64_MAX, &from)) {
        reply_problem(c->r, 400, "Bad Request", "from is the number of a revision");
        return;
    }
    l = api_slices_new(c);
    l->items = ARENA_NEW(&l->call.arena, struct revision_comparison);
    if ((to > 0 && revision_find(r, to, &c->arena, &entry, &err)) ||
        revision_compare_begin(r, from, to, &l->call.arena, l->items, &err)) {
        api_slices_free(l);
        reply_err(c->r, &err);
        return;
    }
    (void)api_begin(&l->call);
    write_entry(&l->call, &entry);
    json_int(&l->call.writer, "from", from);
    json_array(&l->call.writer, "results");
    l->gather = compare;
    api_slices_run(l, write_pair, end_pairs);
}
