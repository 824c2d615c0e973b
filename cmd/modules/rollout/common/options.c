/* Reads the options of a rollout. Errors name the flags, also for the API. */
#include "cmd/modules/rollout/common/parts.h"
#include "mesh/base/duration.h"

#define NS_PER_MS 1000000
#define DAY_MS    86400000

static struct str text_of(const struct node *body, const char *member, const char *otherwise)
{
    return node_path(body, member) ? node_text(body, member) : str_from(otherwise);
}

static bool read_ms(struct str text, int64_t least_ms, int64_t *out)
{
    int64_t ns;

    if (!duration_parse(text, &ns) || ns / NS_PER_MS < least_ms || ns / NS_PER_MS > DAY_MS)
        return false;
    *out = ns / NS_PER_MS;
    return true;
}

static struct str without_percent(struct str text)
{
    return str_sub(text, 0, text.n - str_ends(text, STR("%")));
}

static bool read_steps(struct str list, bool *steps)
{
    uint64_t percent = 0;
    struct str item;

    if (str_ends(list, STR(",")))
        return false;
    while (str_next(&list, ',', &item)) {
        if (!str_uint(without_percent(str_trim(item)), percent + 1, 100, &percent))
            return false;
        steps[percent] = true;
    }
    return percent > 0;
}

static int read_limits(const struct node *body, struct step_limits *l, struct err *err)
{
    const struct str failures = text_of(body, "maxFailures", "1%");
    int64_t p95_ms = 0;

    if (!read_ms(text_of(body, "each", "5m"), 1000, &l->each_ms))
        return err_set(err, ERR_INVALID, "--each takes a duration from 1s to 24h");
    if (!str_ends(failures, STR("%")) || !str_double(without_percent(failures), &l->max_failures) ||
        l->max_failures < 0 || l->max_failures > 100)
        return err_set(err, ERR_INVALID, "--max-failures takes a percentage, such as 0.5%%");
    l->max_failures /= 100;
    if (node_path(body, "maxP95") && !read_ms(node_text(body, "maxP95"), 1, &p95_ms))
        return err_set(err, ERR_INVALID, "--max-p95 takes a duration, such as 300ms");
    l->max_p95_ms = (uint32_t)p95_ms;
    if (!str_uint(text_of(body, "minCalls", "100"), 1, INT32_MAX, &l->min_calls))
        return err_set(err, ERR_INVALID, "--min-calls takes a number from 1");
    return 0;
}

int rollout_read_options(const struct node *body, struct rollout_options *out, struct err *err)
{
    *out = (struct rollout_options){.from = node_text(body, "from"),
                                    .to = node_text(body, "to"),
                                    .hold = node_text(body, "hold"),
                                    .route = node_text(body, "route")};
    if (out->hold.n)
        return body->count > 1u + (out->route.n > 0)
                   ? err_set(err, ERR_INVALID, "--hold has no steps, and takes only --route")
                   : 0;
    if (out->from.n == 0 || out->to.n == 0)
        return err_set(err, ERR_INVALID, "name the versions with --from and --to, or use --hold");
    if (str_eq(out->from, out->to))
        return err_set(err, ERR_INVALID, "--from and --to name the same version");
    if (!read_steps(text_of(body, "steps", "5,25,50,100"), out->steps))
        return err_set(err, ERR_INVALID,
                       "--steps takes rising percentages from 1 to 100, such as 5,25,50,100");
    return read_limits(body, &out->limits, err);
}
