#include "cmd/server/api/dispatch/input_check.h"

#include <assert.h>
#include <string.h>

#include "cmd/server/api/call/api_parameter.h"
#include "mesh/format/node.h"
#include "proxy/rpc/response_warning.h"

static const struct request_member *parameters_of(const struct api_route *route, struct arena *a)
{
    struct request_member *rows;
    size_t count = 0;

    while (route->query && route->query[count])
        count++;
    rows = ARENA_ARRAY(a, count + 1, struct request_member);
    for (size_t i = 0; i < count; i++) {
        const struct request_member *row = api_parameter_find(str_from(route->query[i]));

        assert(row);
        rows[i] = *row;
    }
    return rows;
}

/* Documents and the messages of xDS have their own readers. */
static bool has_own_reader(const struct api_route *route)
{
    return route->takes_documents || (route->only_reads && !route->body);
}

static int check_body(struct api_call *c, struct request_reader *reader, struct err *err)
{
    static const struct request_member none[] = {{0}};
    const struct request_member *members = c->route->body;
    struct node *body;

    if (strcmp(c->route->method, "GET") == 0 || has_own_reader(c->route))
        return 0;
    if (request_parse(c->r->body, &c->arena, &body, err))
        return -1;
    if (!members && request_is_void(body))
        return 0;
    if (body->kind != NODE_NULL) /* a generated client in Go sends null for an omitted body */
        c->body = body;
    return request_check_object(reader, c->body, members ? members : none, NULL, err);
}

bool input_check(struct api_call *c)
{
    const struct api_route *route = c->route;
    struct request_reader reader = {.arena = &c->arena, .only_reads = api_only_reads(route)};
    unsigned refusal = 0;
    struct err err;

    c->body = node_new(&c->arena, NODE_MAP);
    if (request_check_query(&reader, c->r->query, parameters_of(route, &c->arena), NULL, &err))
        refusal = 400;
    else if (check_body(c, &reader, &err))
        refusal = reply_status(err.code);
    if (refusal) {
        reply_problem(c->r, refusal, http_reason(refusal), err.text);
        return false;
    }
    serve_warn(c->r, reader.warnings, route->has_findings ? WARNING_FINDING : WARNING_SENTENCE);
    return true;
}
