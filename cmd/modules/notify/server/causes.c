#include "cmd/modules/notify/server/causes.h"

#include <ctype.h>

#include "cmd/common/troubles.h"
#include "mesh/base/text.h"
#include "mesh/os/problems.h"

const char *const fact_names[FACTS] = {
    [FACT_NAME] = "alertname",
    [FACT_CODE] = "code",
    [FACT_HOST] = "host",
    [FACT_ZONE] = "zone",
    [FACT_SERVICE] = "service",
    [FACT_SUMMARY] = "summary",
    [FACT_DESCRIPTION] = "description",
    [FACT_REVISION] = "revision",
    [FACT_ACTION] = "action",
};

static struct str key_of(struct str code, struct str host, struct str rest, struct arena *a)
{
    return arena_printf(a, "%.*s %.*s %.*s", STR_ARG(code), STR_ARG(host), STR_ARG(rest));
}

/* Leave out the words that begin with a digit, such as counts and times. */
static struct str without_figures(struct str text, struct arena *a)
{
    char *kept = ARENA_ARRAY(a, text.n + 1, char), *end = kept;
    struct str word;

    while (str_next(&text, ' ', &word)) {
        if (word.n > 0 && !isdigit((unsigned char)word.p[word.n > 1 && word.p[0] == '(']))
            end = str_put(end, word);
    }
    return (struct str){kept, (size_t)(end - kept)};
}

static struct cause of_trouble(const struct trouble *t, struct arena *a)
{
    return (struct cause){
        .key =
            key_of(t->code, t->host, t->is_sentence ? without_figures(t->remedy, a) : STR(""), a),
        .facts = {[FACT_NAME] = STR("WeftProblem"),
                  [FACT_CODE] = t->code,
                  [FACT_HOST] = t->host,
                  [FACT_SUMMARY] = t->cause,
                  [FACT_DESCRIPTION] = t->is_sentence ? t->remedy : t->cause,
                  [FACT_ACTION] = t->remedy}};
}

static struct str describe_change(const struct node *incident, struct arena *a)
{
    const struct node *change = node_get(incident, STR("change"));

    if (!change)
        return STR_NONE;
    return arena_printf(a, "just after revision %.*s (%.*s) of %.*s",
                        STR_ARG(node_text(change, "revision")),
                        STR_ARG(node_text(change, "summary")), STR_ARG(node_text(change, "time")));
}

/* The incidents of a service are one cause, whatever their kinds. An incident about a host that is
 * away is the same cause as its absence. */
static struct cause of_incident(const struct node *n, struct arena *a)
{
    const struct str kind = node_text(n, "kind"), host = node_text(n, "host"),
                     name = node_text(n, "service.name"), ns = node_text(n, "service.namespace"),
                     text = node_text(n, "text"), after = node_text(n, "instanceChange.summary");
    struct cause c = {
        .facts = {[FACT_NAME] = STR("WeftIncident"),
                  [FACT_CODE] = kind,
                  [FACT_HOST] = host,
                  [FACT_ZONE] = node_text(n, "zone"),
                  [FACT_SERVICE] =
                      ns.n ? arena_printf(a, "%.*s.%.*s", STR_ARG(name), STR_ARG(ns)) : name,
                  [FACT_SUMMARY] = node_text(n, "summary"),
                  [FACT_DESCRIPTION] = after.n ? arena_printf(a, "%.*s; it began just after %.*s",
                                                              STR_ARG(text), STR_ARG(after))
                                               : text,
                  [FACT_REVISION] = describe_change(n, a),
                  [FACT_ACTION] = node_text(n, "remedy")},
        .is_critical = node_is_true(n, "critical"),
        .is_victim = node_get(n, STR("causedBy"))};

    if (!time_parse(node_text(n, "since"), &c.since_ms))
        c.since_ms = 0;
    if (str_eq(kind, STR("host")))
        c.key = key_of(STR(TROUBLE_AWAY), host, STR(""), a);
    else if (name.n > 0)
        c.key = key_of(STR("incident"), c.facts[FACT_SERVICE], c.facts[FACT_ZONE], a);
    else
        c.key = key_of(kind, host, c.facts[FACT_ZONE], a);
    return c;
}

/* An agent reports a number as its version, and another proxy its name. */
static const char *proxy_of(const struct node *host)
{
    const struct str version = node_text(host, "version");

    return version.n > 0 && !isdigit((unsigned char)version.p[0]) ? "the proxy" : NULL;
}

static struct cause **append(struct cause **end, struct cause c, struct arena *a)
{
    *end = arena_copy(a, &c, sizeof(c));
    return &(*end)->next;
}

struct causes causes_of(const struct node *status, struct arena *a)
{
    struct causes all = {0};
    struct cause **end = &all.first;

    for (const struct node *n = node_first(status, "traffic"); n; n = n->next)
        end = append(end, of_incident(n, a), a);
    for (const struct trouble *t = troubles_find(a, status, SIZE_MAX, proxy_of).first; t;
         t = t->next) {
        if (!str_eq(t->code, STR(TROUBLE_AWAITED)) &&
            !str_eq(t->code, problem_code_name(PROBLEM_NOTIFY_FAILED)))
            end = append(end, of_trouble(t, a), a);
    }
    for (struct node *n = node_first(status, "hosts"); n; n = n->next) {
        if (host_verdict_of(n).reasons & (BIT(HOST_AWAY) | BIT(HOST_AWAITED)))
            map_put(&all.silent_hosts, node_text(n, "name"), n);
    }
    return all;
}
