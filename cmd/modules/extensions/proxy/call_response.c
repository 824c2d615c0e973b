#include "cmd/modules/extensions/proxy/call_response.h"

#include "proxy/http/implied_fields.h"

struct str call_response_local(unsigned status, const char *body, struct arena *a,
                               struct http_head *out)
{
    const struct str text = str_from(body);
    char length[STR_UINT_MAX];

    http_head_init(out, a, false);
    out->status = status;
    if (text.n > 0) {
        http_add(out, STR("content-length"), str_of_uint(text.n, length));
        http_add(out, STR("content-type"), STR("text/plain"));
    }
    return text;
}

bool call_response_of(struct proxy_call *c, struct http_head *out, struct str *body)
{
    struct arena *a = &c->arena;
    struct implied_fields implied = {0};
    char *text;

    if (c->outcome != OUTCOME_ANSWERED) {
        const unsigned status = outcome_status(c->outcome);

        *body = call_response_local(status ? status : 503, outcome_body(c->outcome), a, out);
        return !(c->stream && c->stream->in_has_head);
    }
    http_head_share(out, &c->stream->in_head, a);
    implied_fields_of(out, &implied);
    for (size_t i = 0; i < implied.count; i++)
        http_add(out, implied.items[i].name, implied.items[i].value);
    text = arena_alloc(a, c->answer.n + 1);
    *body = (struct str){text, bytes_copy_out(&c->answer, 0, text, c->answer.n)};
    return true;
}
