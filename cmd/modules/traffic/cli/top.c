/* weft top: how much traffic each service has, how much of it fails, and how long it takes. */
#include <stdio.h>
#include <stdlib.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/diagnose/requests.h"
#include "cmd/modules/traffic/cli/call_figures.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "proxy/telemetry/calls/path_sum.h"

#define HEADING_LINES    (4u + REMARKS_MAX)
#define SERVICE_COLUMNS  37
#define INSTANCE_COLUMNS 45
#define PATH_COLUMNS     50
#define REMARKS_MAX      5u
#define VERSION_COLUMNS  12
#define SHOWN_MS_MAX     9999999u
#define INTERVAL_MS      2000
#define INTERVAL_MAX_S   60

/* The totals of all agents for a service or for one of its versions, as reported by its callers or
 * by its own hosts. */
struct row {
    struct str service, reporter, version;
    struct str endpoint;      /* of a row for one instance */
    struct row *whole;        /* of a version: the row of its service */
    struct row *next_version; /* the row of a service heads the list of its versions */
    struct call_counts counts;
};

static struct row *find_row(struct map *rows, struct arena *a, const struct node *n,
                            struct str version, struct str endpoint)
{
    struct str service = requests_service(n), reporter = node_text(n, "reporter");
    struct str key = arena_printf(a, "%.*s %.*s %.*s\n%.*s", STR_ARG(reporter), STR_ARG(endpoint),
                                  STR_ARG(version), STR_ARG(service));
    struct row *r = map_get(rows, key);

    if (!r) {
        r = ARENA_NEW(a, struct row);
        r->service = service;
        r->reporter = reporter;
        r->version = version;
        r->endpoint = endpoint;
        map_put(rows, key, r);
    }
    return r;
}

static uint64_t count_of(const struct row *r, enum counter which)
{
    return r->counts.n[which];
}

static uint64_t percentile(const struct row *r, unsigned percent)
{
    return call_counts_quantile(&r->counts, percent);
}

static double failed_share(const struct row *r)
{
    return count_of(r, COUNTER_CALLS)
               ? (double)count_of(r, COUNTER_FAILED) / (double)count_of(r, COUNTER_CALLS)
               : 0.0;
}

static uint64_t tries(const struct row *r)
{
    return count_of(r, COUNTER_CALLS) + count_of(r, COUNTER_RETRIED);
}

static double failed_share_of_tries(const struct row *r)
{
    return tries(r) ? (double)(count_of(r, COUNTER_FAILED) + count_of(r, COUNTER_RETRIED)) /
                          (double)tries(r)
                    : 0.0;
}

/* The worst comes first: by the share of failures, then by waiting calls, latency and traffic. */
static int compare(const void *a, const void *b)
{
    const struct row *x = *(const struct row *const *)a, *y = *(const struct row *const *)b;
    int order;

    if (failed_share(x) != failed_share(y))
        return failed_share(x) < failed_share(y) ? 1 : -1;
    if (count_of(x, COUNTER_WAITING) != count_of(y, COUNTER_WAITING))
        return count_of(x, COUNTER_WAITING) < count_of(y, COUNTER_WAITING) ? 1 : -1;
    if (percentile(x, 99) != percentile(y, 99))
        return percentile(x, 99) < percentile(y, 99) ? 1 : -1;
    if (count_of(x, COUNTER_CALLS) != count_of(y, COUNTER_CALLS))
        return count_of(x, COUNTER_CALLS) < count_of(y, COUNTER_CALLS) ? 1 : -1;
    order = str_cmp(x->service, y->service);
    order = order ? order : str_cmp(x->version, y->version);
    return order ? order : str_cmp(x->endpoint, y->endpoint);
}

static struct row **sort_rows(const struct map *rows, struct arena *a)
{
    struct row **all = ARENA_ARRAY(a, rows->count + 1, struct row *);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(rows, &i));)
        all[count++] = e->value;
    qsort(all, count, sizeof(struct row *), compare);
    return all;
}

/* A text that is too long ends with "...". */
static void print_cell(struct str text, size_t width)
{
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    screen_text(&b, text.n ? text : STR("-"));
    if (b.n > width)
        printf("%.*s... ", (int)width - 3, buf_cstr(&b));
    else
        printf("%-*.*s ", (int)width, STR_ARG(buf_str(&b)));
    buf_done(&b);
}

/* End a line with the percentiles up to a 0. Connections and streams have none. */
static void print_percentiles(const struct call_counts *c, const unsigned *percents)
{
    for (; *percents; percents++) {
        if (call_counts_timed(c) == 0)
            printf(" %7s", "-");
        else
            printf(" %7llu",
                   (unsigned long long)MIN(call_counts_quantile(c, *percents), SHOWN_MS_MAX));
    }
    putchar('\n');
}

static void print_table(struct row *const *rows, size_t count, int64_t ms)
{
    printf("%-*s %-*s %-7s %9s %7s %7s %7s %7s\n", SERVICE_COLUMNS, "SERVICE", VERSION_COLUMNS,
           "VERSION", "SEEN BY", "PER S", "FAILED", "P50 MS", "P90 MS", "P99 MS");
    for (size_t i = 0; i < count; i++) {
        const struct row *r = rows[i];

        print_cell(r->service, SERVICE_COLUMNS);
        print_cell(r->version, VERSION_COLUMNS);
        printf("%-7s %9.1f %6.1f%%", str_eq(r->reporter, STR("source")) ? "callers" : "itself",
               (double)count_of(r, COUNTER_CALLS) * 1000 / (double)ms, failed_share(r) * 100);
        print_percentiles(&r->counts, (const unsigned[]){50, 90, 99, 0});
    }
    if (count == 0)
        printf("(no requests)\n");
}

static void print_instances(struct row *const *rows, size_t count, int64_t ms)
{
    if (count > 0)
        printf("\n%-*s %-*s %9s %7s %7s %7s %7s\n", INSTANCE_COLUMNS, "INSTANCE", VERSION_COLUMNS,
               "VERSION", "TRIES/S", "FAILED", "WAITING", "P50 MS", "P99 MS");
    for (size_t i = 0; i < count; i++) {
        const struct row *r = rows[i];

        print_cell(r->endpoint, INSTANCE_COLUMNS);
        print_cell(r->version, VERSION_COLUMNS);
        printf("%9.1f %6.1f%% %7llu", (double)tries(r) * 1000 / (double)ms,
               failed_share_of_tries(r) * 100, (unsigned long long)count_of(r, COUNTER_WAITING));
        print_percentiles(&r->counts, (const unsigned[]){50, 99, 0});
    }
}

static void add_remark(struct buf *b, uint64_t count, const char *what)
{
    if (count > 0)
        buf_printf(b, "%s%llu %s", b->n ? ", " : "", (unsigned long long)count, what);
}

/* What the columns do not show. Only the service's own hosts know what a policy has refused. */
static void print_remarks(struct arena *a, struct row *const *services, size_t count, int64_t ms)
{
    size_t shown = 0;
    struct buf text;

    buf_init(&text, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; i < count && shown < REMARKS_MAX; i++) {
        const struct row *r = services[i];
        bool is_source = str_eq(r->reporter, STR("source"));

        buf_clear(&text);
        add_remark(&text, is_source ? count_of(r, COUNTER_WAITING) : 0, "waiting for an answer");
        add_remark(&text, count_of(r, COUNTER_RETRIED), "retried");
        add_remark(&text, count_of(r, COUNTER_REFUSED), "refused");
        add_remark(&text, is_source ? count_of(r, COUNTER_CLIENT_ERRORS) : 0, "with 4xx");
        if (is_source && count_of(r, COUNTER_CONNECTIONS) > 0)
            buf_printf(&text, "%seach connection about %.*s", text.n ? ", " : "",
                       STR_ARG(figures_of_connections(a, &r->counts)));
        if (text.n == 0)
            continue;
        printf("%s", shown++ ? "" : "\n");
        screen_print(r->service);
        printf(": %.*s; %llu ended in %.1f s\n", STR_ARG(buf_str(&text)),
               (unsigned long long)count_of(r, COUNTER_CALLS), (double)ms / 1000);
    }
    buf_done(&text);
}

static void write_numbers(struct json_writer *w, const struct row *r, int64_t ms)
{
    json_uint(w, "requests", count_of(r, COUNTER_CALLS));
    json_uint(w, "failed", count_of(r, COUNTER_FAILED));
    json_uint(w, "refused", count_of(r, COUNTER_REFUSED));
    json_uint(w, "clientErrors", count_of(r, COUNTER_CLIENT_ERRORS));
    json_uint(w, "tries", tries(r));
    json_uint(w, "waiting", count_of(r, COUNTER_WAITING));
    json_real(w, "perSecond", (double)count_of(r, COUNTER_CALLS) * 1000 / (double)ms, 1);
    json_uint(w, "p50Ms", percentile(r, 50));
    json_uint(w, "p90Ms", percentile(r, 90));
    json_uint(w, "p99Ms", percentile(r, 99));
    if (count_of(r, COUNTER_CONNECTIONS) == 0)
        return;
    json_uint(w, "connections", count_of(r, COUNTER_CONNECTIONS));
    json_uint(w, "connectionMs", count_of(r, COUNTER_CONNECTION_MS));
    json_uint(w, "bytesReceived", count_of(r, COUNTER_BYTES_RECEIVED));
    json_uint(w, "bytesSent", count_of(r, COUNTER_BYTES_SENT));
}

static void write_instances(struct json_writer *w, const struct row *service,
                            struct row *const *instances, int64_t ms)
{
    json_array(w, "instances");
    for (; *instances; instances++) {
        if ((*instances)->whole != service)
            continue;
        json_object(w, NULL);
        json_str(w, "endpoint", (*instances)->endpoint);
        json_str(w, "version", (*instances)->version);
        write_numbers(w, *instances, ms);
        json_end(w);
    }
    json_end(w);
}

/* `instances` ends with NULL. */
static void print_json(struct row *const *services, size_t count, struct row *const *instances,
                       int64_t ms)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_array(&w, "services");
    for (size_t i = 0; i < count; i++) {
        json_object(&w, NULL);
        json_str(&w, "service", services[i]->service);
        json_str(&w, "reporter", services[i]->reporter);
        write_numbers(&w, services[i], ms);
        json_array(&w, "versions");
        for (const struct row *r = services[i]->next_version; r; r = r->next_version) {
            json_object(&w, NULL);
            json_str(&w, "version", r->version);
            write_numbers(&w, r, ms);
            json_end(&w);
        }
        json_end(&w);
        write_instances(&w, services[i], instances, ms);
        json_end(&w);
    }
    json_end(&w);
    json_int(&w, "intervalMs", ms);
    json_end(&w);
    buf_addc(&b, '\n');
    screen_print_json(buf_str(&b));
    buf_done(&b);
}

struct totals {
    struct map services, versions, instances;
};

static void add_report(struct totals *t, struct arena *a, const struct node *n)
{
    const struct node *endpoints = node_get(n, STR("endpoints"));
    struct row *version = find_row(&t->versions, a, n, node_text(n, "version"), STR(""));

    version->whole = find_row(&t->services, a, n, STR(""), STR(""));
    call_json_add(&version->counts, n);
    call_json_add(&version->whole->counts, n);
    for (const struct node *e = endpoints ? endpoints->first : NULL; e; e = e->next) {
        struct row *one = find_row(&t->instances, a, n, version->version, node_text(e, "endpoint"));

        one->whole = version->whole;
        call_json_add(&one->counts, e);
    }
}

static void print(struct call *c, int64_t ms, bool is_json, bool with_instances)
{
    const struct node *reports = node_get(c->root, STR("services"));
    size_t lines = screen_lines(), room = lines > HEADING_LINES ? lines - HEADING_LINES : 1;
    struct row **versions, **services, **instances;
    struct totals t = {0};

    map_init(&t.services);
    map_init(&t.versions);
    map_init(&t.instances);
    for (const struct node *n = reports ? reports->first : NULL; n; n = n->next)
        add_report(&t, &c->arena, n);
    versions = sort_rows(&t.versions, &c->arena);
    services = sort_rows(&t.services, &c->arena);
    instances = sort_rows(&t.instances, &c->arena);
    for (size_t i = t.versions.count; i-- > 0;) {
        versions[i]->next_version = versions[i]->whole->next_version;
        versions[i]->whole->next_version = versions[i];
    }
    if (is_json) {
        print_json(services, t.services.count, instances, ms);
    } else {
        print_table(versions, MIN(t.versions.count, room), ms);
        room -= MIN(t.versions.count + 2, room);
        print_instances(instances, with_instances ? MIN(t.instances.count, room) : 0, ms);
        print_remarks(&c->arena, services, t.services.count, ms);
    }
    map_done(&t.services);
    map_done(&t.versions);
    map_done(&t.instances);
}

/* ---- by path ---- */

static void print_path(struct arena *a, const struct path_sum *s)
{
    const uint64_t *n = s->counts.n;

    print_cell(str_trim(arena_printf(a, "%.*s %.*s", STR_ARG(s->method), STR_ARG(s->path))),
               PATH_COLUMNS);
    printf("%9llu %6.1f%% %7llu", (unsigned long long)n[COUNTER_CALLS],
           100 * (double)n[COUNTER_FAILED] / (double)MAX(n[COUNTER_CALLS], 1),
           (unsigned long long)call_counts_rejected(&s->counts));
    print_percentiles(&s->counts, (const unsigned[]){50, 99, 0});
}

/* Print a table for each service that the name has selected. */
static void print_paths(struct arena *a, struct path_sum *const *sums)
{
    struct map shown;

    map_init(&shown);
    for (struct path_sum *const *first = sums; *first; first++) {
        if (map_put(&shown, (*first)->service, a))
            continue;
        printf("%s", first == sums ? "" : "\n");
        screen_print((*first)->service);
        printf(", as %s, since ", str_eq((*first)->reporter, STR("source")) ? "its callers saw it"
                                                                            : "its hosts saw it");
        screen_print((*first)->since);
        printf("\n%-*s %9s %7s %7s %7s %7s\n", PATH_COLUMNS, "PATH", "REQUESTS", "FAILED", "4XX",
               "P50 MS", "P99 MS");
        for (struct path_sum *const *s = first; *s; s++) {
            if (str_eq((*s)->service, (*first)->service))
                print_path(a, *s);
        }
    }
    if (!*sums)
        printf("(no requests)\n");
    map_done(&shown);
}

static int show_paths(struct requests *r, bool is_json)
{
    static const char *const others[] = {"interval", "count",  "source", "method",
                                         "path",     "status", "failed"};
    bool is_misused = !args_has(r->args, "service");
    struct output_object o;
    struct path_sum **sums;
    struct call c;
    int code;

    for (size_t i = 0; i < COUNT(others); i++)
        is_misused = is_misused || args_has(r->args, others[i]);
    if (is_misused) {
        fprintf(stderr, "weft: --paths needs --service, and prints all its requests once: of the "
                        "other conditions, it takes only --host\n");
        return EXIT_USAGE;
    }
    code = requests_send(r, &c, (struct requests_query){.summary = true, .paths = true});
    if (code >= 0)
        return call_done(&c, code);
    sums = path_sums(&c.arena, node_get(c.root, STR("services")));
    if (is_json) {
        path_sums_write(sums, output_begin(&o));
        output_end(&o);
    } else {
        print_paths(&c.arena, sums);
    }
    return call_done(&c, EXIT_DONE);
}

/* ---- the command ---- */

static bool read_flags(const struct args *a, int64_t *interval_ms, uint64_t *left)
{
    int64_t ns;

    if (args_has(a, "count") &&
        !str_uint(str_from(args_text(a, "count", "")), 1, UINT32_MAX, left)) {
        fprintf(stderr, "weft: --count: write a number from 1 on\n");
        return false;
    }
    if (!args_has(a, "interval"))
        return true;
    if (!duration_parse(str_from(args_text(a, "interval", "")), &ns) || ns < 100000000 ||
        ns > INTERVAL_MAX_S * 1000000000ll) {
        fprintf(stderr, "weft: --interval: write a duration from 100ms to 60s\n");
        return false;
    }
    *interval_ms = ns / 1000000;
    return true;
}

static int top_run(const struct args *a)
{
    struct call calls[2], *now = &calls[0], *before = NULL;
    int64_t interval_ms = INTERVAL_MS, asked_ms = 0, last_ms;
    uint64_t left = UINT64_MAX;
    const bool is_json = output_is_json(a);
    bool is_first = true;
    struct requests r;
    int code;

    if (!read_flags(a, &interval_ms, &left) || !requests_init(&r, a))
        return EXIT_USAGE;
    if (args_has(a, "paths"))
        return show_paths(&r, is_json);
    for (;;) {
        last_ms = asked_ms;
        asked_ms = screen_now_ms();
        code = requests_send(&r, now, (struct requests_query){.summary = true, .after = before});
        if (before)
            (void)call_done(before, 0);
        if (code >= 0)
            return call_done(now, code);
        if (before) {
            if (!is_json)
                screen_begin(is_first);
            print(now, MAX(asked_ms - last_ms, 1), is_json, args_has(a, "service"));
            is_first = false;
            left--;
        }
        if (left == 0 || !screen_wait(interval_ms))
            return call_done(now, EXIT_DONE);
        before = now;
        now = &calls[now == &calls[0]];
    }
}

static const struct flag flags[] = {
    {"interval", 'i', FLAG_TEXT, "DURATION", "Refresh interval (default 2s)."},
    {"count", 'c', FLAG_TEXT, "N", "End after N refreshes."},
    {"paths", 0, FLAG_SWITCH, NULL,
     "With --service: print its requests of the last five to ten minutes by path, once."},
    {"output", 'o', FLAG_TEXT, "table|json",
     "Output format (default table); json has a line for each refresh."},
    REQUESTS_FLAGS,
};

const struct command top_command = {
    "top",
    "[flags]",
    "Show rates, failures and latencies of each service, live.",
    "On the server, those of all hosts; elsewhere, those of this host. Each version of a service "
    "has a line as its "
    "callers see it and one as its own\n"
    "hosts do: latencies differ by the network and by retries. The lines with the greatest share "
    "of failures come first, then the slowest. --service adds a line for each instance. The "
    "counts are exact, except on a\n"
    "busy host with --path, --method or an address as --source.\n\n"
    "  weft top\n  weft top --failed --interval 10s\n  weft top --service shop --count 1 -o json\n"
    "  weft top --service shop --paths",
    flags,
    COUNT(flags),
    0,
    0,
    top_run};
