#include "cmd/modules/notify/server/causes.h"

#include <ctype.h>

#include "cmd/common/troubles.h"
#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/os/problems.h"

#define KEY_BYTES 8u

const char *const fact_names[FACTS] = {
    "alertname",   "mesh",   "severity", "code",  "host",  "zone",        "service", "summary",
    "description", "action", "revision", "since", "until", "fingerprint", "group",
};

bool facts_are_critical(const struct str facts[FACTS])
{
    return str_eq(facts[FACT_SEVERITY], STR("critical"));
}

static struct str key_of(struct str code, struct str name, struct str rest, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(arena_printf(a, "%.*s %.*s %.*s", STR_ARG(code), STR_ARG(name), STR_ARG(rest)),
                hash);
    return arena_hex(a, hash, KEY_BYTES);
}

/* Of the causes with one key, the first counts. */
static void add(struct map *to, struct str key, const struct cause *c, struct arena *a)
{
    if (!map_get(to, key))
        map_put(to, key, arena_copy(a, c, sizeof(*c)));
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

static void add_trouble(struct causes *all, const struct trouble *t, struct str mesh,
                        struct arena *a)
{
    const struct str wording = t->is_sentence ? without_figures(t->remedy, a) : STR("");
    const struct str summary = t->is_sentence ? t->remedy : t->cause;
    const struct cause c = {{[FACT_NAME] = STR("WeftProblem"),
                             [FACT_MESH] = mesh,
                             [FACT_SEVERITY] = STR("warning"),
                             [FACT_CODE] = t->code,
                             [FACT_HOST] = t->host,
                             [FACT_SUMMARY] = summary,
                             [FACT_DESCRIPTION] = summary,
                             [FACT_ACTION] = t->remedy}};

    add(&all->by_key, key_of(t->code, t->host, wording, a), &c, a);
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
static void add_incident(struct causes *all, const struct node *n, struct str mesh, struct arena *a)
{
    const struct str kind = node_text(n, "kind"), host = node_text(n, "host"),
                     zone = node_text(n, "zone"), name = node_text(n, "service.name"),
                     ns = node_text(n, "service.namespace"), text = node_text(n, "text"),
                     after = node_text(n, "instanceChange.summary");
    const struct cause c = {{
        [FACT_NAME] = STR("WeftIncident"),
        [FACT_MESH] = mesh,
        [FACT_SEVERITY] = node_is_true(n, "critical") ? STR("critical") : STR("warning"),
        [FACT_CODE] = kind,
        [FACT_HOST] = host,
        [FACT_ZONE] = zone,
        [FACT_SERVICE] = ns.n ? arena_printf(a, "%.*s.%.*s", STR_ARG(name), STR_ARG(ns)) : name,
        [FACT_SUMMARY] = node_text(n, "summary"),
        [FACT_DESCRIPTION] = after.n ? arena_printf(a, "%.*s; it began just after %.*s",
                                                    STR_ARG(text), STR_ARG(after))
                                     : text,
        [FACT_ACTION] = node_text(n, "remedy"),
        [FACT_REVISION] = describe_change(n, a),
        [FACT_SINCE] = node_text(n, "since"),
        [FACT_UNTIL] = node_text(n, "until"),
    }};
    struct map *to = node_get(n, STR("causedBy")) ? &all->undecided : &all->by_key;

    if (str_eq(kind, STR("host")))
        add(to, key_of(STR(TROUBLE_AWAY), host, STR(""), a), &c, a);
    else if (name.n > 0)
        add(to, key_of(STR("incident"), c.facts[FACT_SERVICE], zone, a), &c, a);
    else
        add(to, key_of(kind, host, zone, a), &c, a);
}

/* An agent reports a number as its version, and another proxy its name. */
static const char *proxy_of(const struct node *host)
{
    const struct str version = node_text(host, "version");

    return version.n > 0 && !isdigit((unsigned char)version.p[0]) ? "the proxy" : NULL;
}

struct causes causes_of(const struct node *status, struct arena *a)
{
    const struct str mesh = node_text(status, "trustDomain");
    struct causes all = {
        .revision = arena_printf(a, "at revision %.*s", STR_ARG(node_text(status, "revision")))};

    for (const struct node *n = node_first(status, "traffic"); n; n = n->next)
        add_incident(&all, n, mesh, a);
    for (const struct trouble *t = troubles_find(a, status, SIZE_MAX, proxy_of).first; t;
         t = t->next) {
        if (!str_eq(t->code, STR(TROUBLE_AWAITED)) &&
            !str_eq(t->code, problem_code_name(PROBLEM_NOTIFY_FAILED)))
            add_trouble(&all, t, mesh, a);
    }
    for (struct node *n = node_first(status, "hosts"); n; n = n->next) {
        if (host_verdict_of(n).reasons & (BIT(HOST_AWAY) | BIT(HOST_AWAITED)))
            map_put(&all.undecided, node_text(n, "name"), n);
    }
    return all;
}

void causes_done(struct causes *all)
{
    map_done(&all->by_key);
    map_done(&all->undecided);
}
