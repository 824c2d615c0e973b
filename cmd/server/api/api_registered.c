/* Deleting a service that hosts have registered and no longer offer. It is not a document, so this
 * makes no revision. */
#include "cmd/server/api/api.h"
#include "cmd/server/auth/read_access.h"
#include "mesh/kinds/kinds.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

bool api_names_registered(const struct api_call *c)
{
    const struct kind *k = kind_find_any(c->params[1]);

    return k && k->id == KIND_SERVICE &&
           !revision_get(c->server->revisions, str_from(k->name), c->params[0], c->params[2]) &&
           registry_service(c->server->registry, c->params[0], c->params[2]);
}

/* Returns the first condition of the request that applies only to documents, or NULL. */
static const char *find_document_option(struct api_call *c)
{
    static const char *const names[] = {"dryRun", "diff", "expectRevision", "confirm", "calls"};
    struct str value;

    for (size_t i = 0; i < COUNT(names); i++) {
        if (reply_query(c->r, str_from(names[i]), &c->arena, &value) &&
            !str_eq(value, STR("false")))
            return names[i];
    }
    return http_get(c->r->head, STR("if-match"), &value) ? "If-Match" : NULL;
}

static void answer_deleted(struct api_call *c)
{
    struct json_writer *w = api_begin(c);

    json_int(w, "revision", revision_current(c->server->revisions));
    json_bool(w, "dryRun", false);
    json_array(w, "results");
    json_object(w, NULL);
    json_cstr(w, "kind", "Service");
    json_str(w, "namespace", c->params[0]);
    json_str(w, "name", c->params[2]);
    json_cstr(w, "result", "deleted");
    json_end(w);
    json_end(w);
    api_end(c, 200);
}

/* This frees the name, and with it an identity, for other hosts, so an editor may not do it. */
void api_delete_registered(struct api_call *c)
{
    struct str ns = c->params[0], name = c->params[2];
    const struct registry_host *host = registry_offering_host(c->server->registry, ns, name);
    const char *option = find_document_option(c);
    struct ledger_audit audit;
    struct err err;

    if (host &&
        read_access_allows(
            &c->caller, ns)) { /* scripts that delete a document which is already gone expect 404 */
        reply_problem(c->r, 404, "Not Found",
                      arena_printf(&c->arena,
                                   "Service %.*s/%.*s is not there as a document, and is still "
                                   "offered by host %.*s: remove it there first",
                                   STR_ARG(ns), STR_ARG(name), STR_ARG(host->name))
                          .p);
        return;
    }
    if (c->caller.role != ROLE_ADMIN) {
        reply_problem(c->r, 403, "Forbidden", "only an administrator deletes a registered service");
        return;
    }
    if (option) {
        reply_problem(c->r, 400, "Bad Request",
                      arena_printf(&c->arena,
                                   "%s applies to documents, and %.*s is a registered service; "
                                   "nothing was deleted",
                                   option, STR_ARG(name))
                          .p);
        return;
    }
    role_audit(c->server, c->r, "service.delete", &c->arena, &audit);
    audit.object = arena_printf(&c->arena, "service %.*s/%.*s", STR_ARG(ns), STR_ARG(name));
    (void)reply_query(c->r, STR("message"), &c->arena, &audit.message);
    if (registry_service_delete(c->server->registry, ns, name, &audit, &err)) {
        reply_err(c->r, &err);
        return;
    }
    answer_deleted(c);
}
