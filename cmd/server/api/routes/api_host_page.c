/* GET /v1/hosts/{host}/pages/{page}: a page of a host's agent, fetched over its session. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/session/requests.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"

static void on_gone(struct serve_request *r)
{
    question_cancel(r->user);
}

static void on_answer(void *arg, const struct node *answer)
{
    const struct node *item = node_at(node_get(answer, STR("items")), 0);
    struct serve_request *r = arg;
    struct arena a;

    arena_init(&a);
    r->on_gone = NULL;
    if (!item)
        reply_problem(r, 503, "Service Unavailable",
                      "the agent does not answer: it may be away; run weft report on the host");
    else if (node_get(item, STR("text")))
        serve_answer(r, 200, "text/plain", node_text(item, "text"));
    else if (str_eq(node_text(item, "status"), STR("404")))
        reply_problem(r, 404, "Not Found", arena_str(&a, node_text(item, "error")).p);
    else
        reply_problem(r, 413, "Content Too Large", arena_str(&a, node_text(item, "error")).p);
    arena_done(&a);
}

void api_get_host_page(struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->params[0]);
    struct node *body = node_new(&c->arena, NODE_MAP), *hosts = node_new(&c->arena, NODE_LIST);

    if (!h)
        h = registry_host_named(c->server->registry, c->params[0]);
    if (!h) {
        reply_problem(c->r, 404, "Not Found", "no host of that name or id (weft get hosts)");
        return;
    }
    node_append(hosts, node_string(&c->arena, h->id));
    node_set(body, STR("hosts"), hosts);
    node_set(body, STR("page"), node_string(&c->arena, c->params[1]));
    c->r->user = question_ask(c->api->questions, body, &(struct record_query){.limit = 1}, true,
                              on_answer, c->r);
    if (!c->r->user) {
        serve_header(c->r, "retry-after", STR("1"));
        reply_problem(c->r, 503, "Service Unavailable", "too many questions to agents at a time");
        return;
    }
    c->r->on_gone = on_gone;
}
