#include "cmd/modules/acme/server/acme_reply.h"

#include "mesh/base/arena.h"
#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/format/node.h"
#include "proxy/wire/retry_after.h"

#define TYPE_PREFIX    "urn:ietf:params:acme:error:"
#define TEXT_BYTES_MAX 700u

int64_t acme_retry_after_ms(const struct http_head *h, int64_t now_ms)
{
    return retry_after_ms(h, now_ms, ACME_WAIT_MAX_MS);
}

static struct str short_type(const struct node *problem)
{
    struct str type = node_text(problem, "type");

    return str_starts(type, STR(TYPE_PREFIX)) ? str_sub(type, sizeof(TYPE_PREFIX) - 1, type.n)
                                              : STR_NONE;
}

bool acme_problem_is(const struct node *problem, const char *type)
{
    return str_eq(short_type(problem), str_from(type));
}

static const struct node *first_subproblem(const struct node *problem)
{
    const struct node *list = node_get(problem, STR("subproblems"));

    return list ? list->first : NULL;
}

/* The text goes to logs and terminals, so all but printable ASCII becomes a space. */
static void add_text(struct buf *out, struct str text)
{
    for (size_t i = 0; i < text.n && out->n < TEXT_BYTES_MAX; i++)
        buf_addc(out, text.p[i] >= ' ' && text.p[i] <= '~' ? text.p[i] : (char)' ');
}

static void add_problem(struct buf *out, const struct node *problem)
{
    struct str detail = node_text(problem, "detail"), type = short_type(problem);

    add_text(out, detail.n ? detail : node_text(problem, "title"));
    if (type.n > 0) {
        add_text(out, STR(" ["));
        add_text(out, type);
        add_text(out, STR("]"));
    }
}

struct str acme_problem_text(const struct node *problem, struct str otherwise, struct arena *a)
{
    struct str text;
    struct buf b;

    buf_init(&b, TEXT_BYTES_MAX + 1);
    add_problem(&b, problem);
    for (const struct node *n = first_subproblem(problem); n; n = n->next) {
        struct str host = node_text(n, "identifier.value");

        add_text(&b, STR("; "));
        add_text(&b, host);
        add_text(&b, host.n ? STR(": ") : STR_NONE);
        add_problem(&b, n);
    }
    if (b.n == 0)
        add_text(&b, otherwise);
    text = arena_str(a, str_trim(buf_str(&b)));
    buf_done(&b);
    return text;
}

static bool quotes(struct str text, struct str word)
{
    struct str part;

    while (str_next(&text, '"', &part)) {
        if (str_eq_nocase(part, word))
            return true;
    }
    return false;
}

const struct node *acme_problem_about(const struct node *problem, struct str host)
{
    for (const struct node *n = first_subproblem(problem); n; n = n->next) {
        if (str_eq_nocase(node_text(n, "identifier.value"), host))
            return n;
    }
    /* An authority that rejects one name may only quote it. */
    return !first_subproblem(problem) && acme_problem_is(problem, "rejectedIdentifier") &&
                   quotes(node_text(problem, "detail"), host)
               ? problem
               : NULL;
}

bool acme_renewal_time(const struct node *info, struct str id, int64_t *at_ms)
{
    uint8_t hash[HASH_BYTES];
    int64_t start_ms, end_ms;

    if (!time_parse(node_text(info, "suggestedWindow.start"), &start_ms) ||
        !time_parse(node_text(info, "suggestedWindow.end"), &end_ms) || end_ms <= start_ms)
        return false;
    hash_sha256(id, hash);
    *at_ms = start_ms + (end_ms - start_ms) / 256 * hash[0];
    return true;
}
