/* Answers of the API: JSON, problems, query parameters. */
#include "cmd/server/state/reply.h"

#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/findings.h"
#include "mesh/format/json_writer.h"
#include "proxy/rpc/request.h"

void reply_json(struct serve_request *r, unsigned status, struct buf *body)
{
    buf_addc(body, '\n');
    if (body->failed) /* half a document is worse than none */
        reply_problem(r, 503, "Service Unavailable", "the answer is too large for this server");
    else
        serve_answer(r, status, "application/json", buf_str(body));
}

unsigned reply_status(enum err_code code)
{
    switch (code) {
    case ERR_NONE:
        return 200;
    case ERR_INVALID:
    case ERR_UNSUPPORTED:
        return 422;
    case ERR_MISSING:
        return 404;
    case ERR_CONFLICT:
        return 409;
    case ERR_DENIED:
        return 403;
    case ERR_IO:
    case ERR_NOT_WRITER:
        return 503;
    case ERR_UNKNOWN:
        return 504;
    case ERR_LIMIT:
        return 413;
    case ERR_FULL:
        return 507;
    }
    return 503;
}

static struct json_writer begin_problem(struct buf *b, unsigned status, const char *title)
{
    struct json_writer w = json_writer(b);

    buf_init(b, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_cstr(&w, "type", "about:blank");
    json_cstr(&w, "title", title);
    json_uint(&w, "status", status);
    return w;
}

static void send_problem(struct serve_request *r, unsigned status, struct json_writer *w)
{
    json_end(w);
    buf_addc(w->out, '\n');
    serve_answer(r, status, "application/problem+json", buf_str(w->out));
    buf_done(w->out);
}

void reply_cause(struct serve_request *r, unsigned status, const char *detail, enum err_cause cause)
{
    struct buf b;
    struct json_writer w = begin_problem(&b, status, http_reason(status));

    json_cstr(&w, "detail", detail);
    json_str_if(&w, "code", str_from(err_cause_name(cause)));
    send_problem(r, status, &w);
}

void reply_problem(struct serve_request *r, unsigned status, const char *title, const char *detail)
{
    struct buf b;
    struct json_writer w = begin_problem(&b, status, title);

    json_cstr(&w, "detail", detail);
    send_problem(r, status, &w);
}

void reply_err(struct serve_request *r, const struct err *err)
{
    unsigned status = reply_status(err->code);

    if (status == 503)
        serve_header(r, "retry-after", STR("5"));
    reply_cause(r, status, err->text, err->cause);
}

void reply_findings(struct serve_request *r, unsigned status, const char *title,
                    const struct findings *f)
{
    struct buf b;
    struct json_writer w = begin_problem(&b, status, title);

    findings_json(f, SEVERITY_ERROR, json_slot(&w, "errors"));
    findings_json(f, SEVERITY_WARNING, json_slot(&w, "warnings"));
    send_problem(r, status, &w);
}

static struct str decode(struct arena *a, struct str s)
{
    struct str out;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    percent_decode(s, &b);
    out = arena_str(a, buf_str(&b));
    buf_done(&b);
    return out;
}

bool reply_segment(struct arena *a, struct str segment, struct str *value)
{
    struct str s = decode(a, segment);

    for (size_t i = 0; i < s.n; i++) {
        if ((unsigned char)s.p[i] <= ' ' || s.p[i] == 0x7f)
            return false;
    }
    *value = s;
    return true;
}

bool reply_query(const struct serve_request *r, struct str name, struct arena *a, struct str *value)
{
    return request_parameter(r->query, name, a, value);
}
