#include "cmd/modules/sites/common/publish_calls.h"

#include "cmd/common/tell.h"
#include "cmd/modules/sites/plan/plan.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

#define FILTER_BYTES 4096u /* a longer one is not sent */

const char *publish_parameter(struct call *c, const char *name, struct str value)
{
    const char *parameter;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    buf_printf(&text, "&%s=", name);
    call_escape(&text, value);
    parameter = value.n ? arena_str(&c->arena, buf_str(&text)).p : "";
    buf_done(&text);
    return parameter;
}

int publish_get(struct call *c, const char *path, const char *filter, struct err *err)
{
    const bool filters = *filter && strlen(filter) <= FILTER_BYTES;
    const struct str target =
        filters ? arena_printf(&c->arena, "%s?%s", path, filter + 1) : str_from(path);

    if (call_send(c, "GET", target, "application/json", NULL, STR_NONE, err))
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
    struct buf body;
    struct json_writer w = json_writer(&body);
    struct err err;
    int rc;

    buf_init(&body, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_cstr(&w, "apiVersion", "v1");
    json_cstr(&w, "kind", "List");
    json_node(&w, "items", documents);
    json_end(&w);
    rc = call_send(c, "POST",
                   arena_printf(&c->arena, "/v1/apply?prune&takeOver%s%s", owner, parameters),
                   "application/json", "application/json", buf_str(&body), &err);
    buf_done(&body);
    if (rc)
        return tell_failure(c->user, &err);
    if (c->status == 412)
        return CHANGED_MEANWHILE;
    return c->status < 300 ? -1 : call_refused(c);
}
