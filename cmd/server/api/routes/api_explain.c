/* POST /v1/explain: how a call is handled, and which documents decide it.
 *
 * {"caller": HOST or SERVICE, "service": NAME, "port": N, "method", "path", "headers": {NAME:
 * VALUE}, "token"}
 * -> {"allowed": BOOL, "steps": [{"name", "result", "document", "rule", "file", "line"}...]} */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/api/routes/taken_ports.h"
#include "cmd/server/explain/explain.h"

#define AT(member) .offset = offsetof(struct explain_query, member)
const struct request_member api_explain_body[] = {
    {"caller", REQUEST_TEXT, AT(caller)},     {"service", REQUEST_TEXT, AT(service)},
    {"port", REQUEST_TEXT, AT(port)},         {"method", REQUEST_TEXT, AT(method)},
    {"path", REQUEST_TEXT, AT(path)},         {"token", REQUEST_TEXT, AT(token)},
    {"headers", REQUEST_OBJECT, AT(headers)}, {0},
};

static struct str find_taken_port(void *call, const struct registry_host *h, uint16_t port)
{
    return taken_ports_find(call, h, port);
}

void api_explain(struct api_call *c)
{
    struct explain_query query = {.find_taken_port = find_taken_port, .arg = c};
    struct explanation *e;
    struct err err;

    api_read_body(c, &query);
    e = explain_new(c->server, &query, &c->arena, &err);
    if (!e) {
        reply_err(c->r, &err);
        return;
    }
    explain_write(e, c->caller.namespaces, api_begin(c));
    explain_free(e);
    api_end(c, 200);
}
