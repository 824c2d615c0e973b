#include "cmd/modules/sites/common/publish_calls.h"

#include "cmd/common/tell.h"
#include "cmd/modules/sites/plan/plan.h"
#include "mesh/format/json_writer.h"

#define FILTER_BYTES 4096u /* a longer one is not sent */

const char *publish_parameter(struct call *c, const char *name, struct str value)
{
    return value.n ? arena_printf(&c->arena, "&%s=%s", name, call_escaped(&c->arena, value)).p : "";
}

int publish_get(struct call *c, const char *path, const char *filter, struct err *err)
{
    const bool filters = *filter && strlen(filter) <= FILTER_BYTES;
    const struct str target =
        filters ? arena_printf(&c->arena, "%s?%s", path, filter + 1) : str_from(path);

    if (call_send_json(c, "GET", target, err))
        return -1;
    return filters && c->status == 400 ? publish_get(c, path, "", err) : 0;
}

int publish_fetch(struct call *c, const char *path, const char *filter)
{
    struct err err;

    if (publish_get(c, path, filter, &err))
        return tell_failure(c->user, &err);
    return c->status == 200 ? -1 : call_refused(c);
}

int publish_apply(struct call *c, struct str label, const struct node *documents,
                  const char *parameters)
{
    const char *owner = publish_parameter(c, "owner", site_owner(label, &c->arena));
    struct json_writer *w = call_object(c);
    struct err err;

    json_cstr(w, "apiVersion", "v1");
    json_cstr(w, "kind", "List");
    json_node(w, "items", documents);
    if (call_send_json(c, "POST",
                       arena_printf(&c->arena, "/v1/apply?prune&takeOver%s%s", owner, parameters),
                       &err))
        return tell_failure(c->user, &err);
    if (c->status == 412)
        return CHANGED_MEANWHILE;
    return c->status < 300 ? -1 : call_refused(c);
}
