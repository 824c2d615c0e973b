/* The server's watch over a change of a site that has worked, in case its author goes away.
 *
 * Flow:      weft publish, or the operation for PUT /v1/sites/{site}, applies the documents with
 *            the parameter `watch`. It then checks the site itself, and confirms the revision or
 *            undoes it. If it has not after a few seconds, the server takes the same steps, with
 *            the author's rights. An undo is only made while the site is as the change left it, so
 *            both may try.
 * Errors:    they are logged. A watch ends with its server; weft status then names a site that is
 *            down, with the revision before its last change (site_problems.c).
 * Threads:   the server's loop; the watch is an operation (operation.h).
 */
#include "cmd/modules/sites/common/publish_undo.h"
#include "cmd/modules/sites/server/api_sites.h"
#include "cmd/server/api/dispatch/operation.h"
#include "cmd/server/change/change.h"
#include "mesh/analysis/relations.h"
#include "mesh/base/duration.h"
#include "mesh/format/json.h"

#define HEAD_START_MS 3000 /* of the author, who is usually done by then */

/* Limit (Servers): Time for which a server watches a change of a site.
 * If exceeded: The site is judged as it is then. */
#define WATCH_MAX_MS 3600000

/* Note the site's item of /v1/sites before the change, if it has one. */
static int read_watch(struct api_call *c, struct change *x, struct node *notes, struct err *err)
{
    struct arena *a = &c->arena;
    const struct node *site;
    struct node *input;
    struct str value;
    int64_t ns;

    if (!reply_query(c->r, STR("watch"), a, &value))
        return 0;
    if (!duration_parse(value, &ns) || ns < 1000000000)
        return err_set(err, ERR_INVALID, "watch is a duration such as 2m, of at least 1s");
    if (!str_starts(x->owner, STR(SITE_OWNER)) || !x->prunes || x->dry_run || x->confirm_ms)
        return err_set(err, ERR_INVALID,
                       "watch needs prune and the owner of a site, and neither dryRun nor confirm");
    x->keeps_former = true;
    site = api_describe_site(c, str_sub(x->owner, strlen(SITE_OWNER), x->owner.n));
    if (!site)
        return 0;
    node_set(notes, STR("siteWatch"), input = node_new(a, NODE_MAP));
    node_set(input, STR("site"), node_copy(a, site));
    node_set(input, STR("timeoutMs"), node_number(a, MIN(ns / 1000000, WATCH_MAX_MS)));
    return 0;
}

static int watch(const struct api_user *user, const struct operation_input *in)
{
    const struct node *input = in->body, *site = NULL;
    const struct site_change c = {.label = node_text(input, "site.site"),
                                  .revision = (int64_t)node_uint(input, "revision"),
                                  .former = node_path(input, "former"),
                                  .documents = node_path(input, "documents"),
                                  .before = {SITE_WORKS, 0, node_path(input, "site")},
                                  .is_of_server = true};
    struct arena arena;
    int code;

    if (!call_pause(user, HEAD_START_MS))
        return EXIT_DONE;
    arena_init(&arena);
    code = publish_wait(user, &c, (int64_t)node_uint(input, "timeoutMs"), &arena, &site);
    if (code != EXIT_DONE)
        (void)publish_undo(user, &c); /* it tells the result */
    arena_done(&arena);
    return code;
}

static void add_document(struct node *list, struct str json, struct arena *a)
{
    struct node *document;
    struct err ignored; /* the store wrote it */

    if (json.n > 0 && json_read(json, a, &document, &ignored) == 0)
        node_append(list, document);
}

static void start_watch(struct api_call *c, struct node *input, const struct change_result *r)
{
    struct arena *a = &c->arena;
    struct node *former, *documents;
    bool has_changed = false;

    node_set(input, STR("revision"), node_number(a, r->revision));
    node_set(input, STR("former"), former = node_new(a, NODE_LIST));
    node_set(input, STR("documents"), documents = node_new(a, NODE_LIST));
    for (size_t i = 0; i < r->count; i++) {
        add_document(former, r->former[i], a);
        add_document(documents, r->changes[i].object, a);
        has_changed |= r->results[i] != REVISION_UNCHANGED;
    }
    if (has_changed)
        operation_start_watch(c, r->revision, input, watch);
}

int site_watch_on_apply(const struct server_apply *q)
{
    struct node *input = node_get(q->notes, STR("siteWatch"));

    if (q->step == SERVER_APPLY_DONE && input)
        start_watch(q->call, input, q->result);
    return q->step == SERVER_APPLY_READ ? read_watch(q->call, q->change, q->notes, q->err) : 0;
}
