#include "cmd/agent/local/metrics_page.h"

#include <stdio.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/file_certs.h"
#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/outbound.h"
#include "cmd/agent/local/admin.h"
#include "cmd/agent/local/host_problems.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/local/supplied_certs.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"
#include "proxy/rpc/fetch.h"
#include "proxy/telemetry/metrics/exposition.h"
#include "proxy/wire/encoder.h"

#define DAY_S 86400

/* ---- the agent's own metrics ---- */

struct own_row {
    const char *name, *labels, *type, *help;
    int64_t value;
};

static void print_rows(const struct own_row *rows, size_t count, struct buf *out)
{
    for (size_t i = 0; i < count; i++) {
        const struct own_row *r = &rows[i];

        buf_adds(out, metric_head(out, r->name, r->type, r->help));
        if (*r->labels)
            buf_printf(out, "{%s}", r->labels);
        buf_printf(out, " %lld\n", (long long)r->value);
    }
}

static void print_dns(const struct agent_parts *a, struct buf *out)
{
    struct dns_stats s = {0};

    if (!a->names)
        return;
    names_stats(a->names, &s);
    print_rows(
        (const struct own_row[]){
            {"istio_agent_dns_requests_total", "", "counter", "DNS queries received.",
             (int64_t)(s.answered + s.forwarded + s.failed)},
            {"istio_agent_dns_upstream_requests_total", "", "counter",
             "DNS queries forwarded to a nameserver.", (int64_t)s.forwarded},
            {"istio_agent_dns_upstream_failures_total", "", "counter",
             "DNS queries that no nameserver answered.", (int64_t)s.failed},
        },
        3, out);
}

/* The states are Envoy's: 0 live, 1 draining, 2 no configuration yet. */
static int64_t state_of(const struct agent_parts *a)
{
    return a->state->is_draining ? 1 : a->state->is_ready ? 0 : 2;
}

static void print_own(struct agent_parts *a, struct buf *out)
{
    int64_t ends_ms = a->state->settings.standalone_dir ? file_certs_earliest_ms(a->file_certs)
                                                        : certs_earliest_ms(a->certs);
    int64_t left_s = (ends_ms - loop_wall_ms(a->state->loop)) / 1000;
    int64_t first_ms = MIN(ends_ms, supplied_certs_earliest_ms(a));
    int64_t up_s = (loop_now_ms(a->state->loop) - a->state->started_ms) / 1000;
    bool is_captured = a->state->capture && capture_state(a->state->capture) != CAPTURE_REFUSED;
    char backend[64], outbound[64];
    const struct own_row rows[] = {
        {"weft_revision", "", "gauge", "Revision of the configuration in force.",
         (int64_t)a->state->revision},
        {"weft_control_plane_connected", "", "gauge", "1 if the agent has a session with a server.",
         uplink_is_up(a->state->uplink)},
        {"weft_certificate_expiry_seconds", "", "gauge",
         "Time until the first certificate of this host expires.", left_s},
        {"weft_capture_state", backend, "gauge",
         "1 if the intended redirects are in place, by backend.", is_captured},
        {"weft_capture_outbound", outbound, "gauge",
         "Always 1. The label state is mesh or, when all outbound connections are captured, trial, "
         "kept or undone.",
         1},
        {"weft_caller_addresses_shown", "", "gauge",
         "1 if applications see the addresses of their callers.", !admin_hides_callers(a)},
        {"weft_services", "", "gauge", "Services and gateways on this host.",
         (int64_t)a->state->self.service_count},
        {"weft_services_refused", "", "gauge",
         "Services that the server does not let this host offer.",
         (int64_t)a->state->refused.count},
        {"weft_services_drained", "", "gauge", "Services of this host that are drained.",
         (int64_t)drains_count(a->drains)},
        {"istio_agent_cert_expiry_seconds", "resource_name=\"default\"", "gauge",
         "The same as weft_certificate_expiry_seconds.", left_s},
        {"envoy_server_live", "", "gauge", "1 if the agent serves.", state_of(a) == 0},
        {"envoy_server_state", "", "gauge", "0 live, 1 draining, 2 without a configuration.",
         state_of(a)},
        {"envoy_server_uptime", "", "gauge", "Seconds since the start.", up_s},
        {"envoy_server_days_until_first_cert_expiring", "", "gauge",
         "Days until the first certificate expires.",
         (first_ms - loop_wall_ms(a->state->loop)) / 1000 / DAY_S},
        {"envoy_cluster_manager_active_clusters", "", "gauge",
         "Clusters in the active configuration.",
         a->state->snapshot ? (int64_t)a->state->snapshot->cluster_count : 0},
        {"envoy_listener_manager_total_listeners_active", "", "gauge",
         "Listeners in the active configuration.",
         a->state->snapshot ? (int64_t)a->state->snapshot->listener_count : 0},
    };

    (void)snprintf(backend, sizeof(backend), "backend=\"%s\"",
                   a->state->capture ? capture_backend(a->state->capture) : "off");
    (void)snprintf(outbound, sizeof(outbound), "state=\"%s\"", outbound_state(a->outbound));
    print_rows(rows, COUNT(rows), out);
}

static void print_supplied(const struct agent_parts *a, struct buf *out)
{
    int64_t ends_ms = supplied_certs_earliest_ms(a);

    if (ends_ms < INT64_MAX)
        print_rows(
            &(struct own_row){
                "weft_supplied_certificate_expiry_seconds", "", "gauge",
                "Time until the first certificate of a gateway or a DestinationRule expires.",
                (ends_ms - loop_wall_ms(a->state->loop)) / 1000},
            1, out);
}

static void print_conntrack(const struct agent_parts *a, struct buf *out)
{
    struct conntrack_use use;

    if (!a->state->capture || !conntrack_read(CONNTRACK_PROC, &use))
        return;
    print_rows(
        (const struct own_row[]){
            {"weft_conntrack_entries", "", "gauge",
             "Connections that the kernel tracks, also those outside the mesh.",
             (int64_t)use.entries},
            {"weft_conntrack_entries_limit", "", "gauge",
             "Tracked connections at which the kernel drops new ones.", (int64_t)use.limit},
        },
        2, out);
}

static void print_problems(const struct agent_parts *a, struct buf *out)
{
    struct problems p = {0};

    host_problems(a, &p);
    problems_metric(&p, out);
    problems_done(&p);
}

static void print_agent(struct agent_parts *a, struct buf *out)
{
    proxy_other_metrics(a->state->proxy, out);
    /* This belongs to the same metric family as the proxy's clusters. */
    buf_printf(out,
               "# TYPE envoy_cluster_upstream_cx_active "
               "gauge\nenvoy_cluster_upstream_cx_active{cluster_name=\"xds-grpc\"} %d\n",
               uplink_is_up(a->state->uplink));
    print_dns(a, out);
    print_own(a, out);
    print_supplied(a, out);
    print_conntrack(a, out);
    print_problems(a, out);
    health_metrics(a->health, out);
    EACH_MODULE (m, a->state, metrics)
        m->hooks->metrics(m->self, out);
}

/* ---- formats ---- */

static enum exposition_form form_of(const struct serve_request *r)
{
    struct str accept = STR_NONE;

    (void)http_get(r->head, STR("accept"), &accept); /* an absent field stays empty */
    return exposition_wanted(accept);
}

/* ---- scrapes ---- */

#define PART_BYTES    (64u << 10)
#define TURN_BYTES    (512u << 10) /* for each turn, because this thread also serves DNS */
#define PENDING_BYTES (1u << 20)   /* unread output at which writing pauses */
#define PENDING_MS    5

enum { NOTE_MORE = 1 };

/* One request for the page. It waits for the applications, and then responds in parts. */
struct scrape {
    struct scrapes *all;
    struct list_node link;
    struct serve_request *request;
    size_t waiting, count;
    struct page {
        struct scrape *scrape;
        struct fetch *fetch; /* NULL: finished */
        struct str ns, service, text;
    } *pages;
    struct task task;
    struct timer timer;
    struct metrics_sum *sum; /* NULL: not started */
    enum exposition_form form;
    struct encoder *encoder; /* NULL: the page is not compressed */
    struct bytes unsent;     /* what the encoder gets next */
    struct reap reap;
};

struct scrapes {
    struct agent_parts *agent;
    struct list_node running;
    uint64_t total, failed, lines_left_out;
};

static void free_scrape(struct reap *r)
{
    struct scrape *s = CONTAINER(r, struct scrape, reap);

    for (size_t i = 0; i < s->count; i++) {
        str_free(s->pages[i].ns);
        str_free(s->pages[i].service);
        str_free(s->pages[i].text);
    }
    mem_free(s->pages);
    metrics_sum_free(s->sum);
    encoder_free(s->encoder);
    bytes_done(&s->unsent);
    mem_free(s);
}

static void end_scrape(struct scrape *s)
{
    timer_stop(&s->timer);
    task_forget(&s->task);
    for (size_t i = 0; i < s->count; i++) {
        if (s->pages[i].fetch)
            fetch_cancel(s->pages[i].fetch);
        s->pages[i].fetch = NULL;
    }
    list_remove(&s->link);
    loop_reap(s->all->agent->state->loop, &s->reap, free_scrape);
}

static void print_scrapes(const struct scrapes *all, struct buf *out)
{
    print_rows(
        (const struct own_row[]){
            {"istio_agent_scrapes_total", "type=\"application\"", "counter",
             "Scrapes of the metrics of applications.", (int64_t)all->total},
            {"istio_agent_scrape_failures_total", "type=\"application\"", "counter",
             "Failed scrapes of the metrics of applications.", (int64_t)all->failed},
            {"weft_scrape_lines_dropped_total", "", "counter",
             "Malformed lines in the metrics of applications.", (int64_t)all->lines_left_out},
        },
        3, out);
}

/* Returns the size of the queue, which the size of the page bounds. */
static size_t flush(struct scrape *s, bool is_last)
{
    struct bytes encoded, *out = s->encoder ? &encoded : &s->unsent;
    size_t pending = 0;

    bytes_init(&encoded);
    /* A scraper notices that a gzip stream lacks a part. */
    if (s->encoder && !encoder_write(s->encoder, &s->unsent, is_last, &encoded))
        bytes_done(&s->unsent);
    while (out->n > 0) {
        struct str front = bytes_front(out);

        pending = serve_more(s->request, front);
        bytes_drop(out, front.n);
    }
    bytes_done(&encoded);
    return pending;
}

static void add_part(void *arg, struct str part)
{
    struct scrape *s = arg;

    bytes_append(&s->unsent, part);
}

/* Send everything but Istio's metrics. */
static void send_others(struct scrape *s)
{
    struct exposition e;
    struct buf own;

    buf_init(&own, LIMIT_METRICS_BYTES);
    exposition_init(&e, s->form);
    print_agent(s->all->agent, &own);
    print_scrapes(s->all, &own);
    if (!own.failed) /* a truncated line would invalidate the page */
        exposition_add_own(&e, buf_str(&own));
    for (size_t i = 0; i < s->count; i++) {
        const struct exposition_label labels[] = {{STR("namespace"), s->pages[i].ns},
                                                  {STR("service"), s->pages[i].service}};

        s->all->lines_left_out += exposition_add(&e, s->pages[i].text, labels, COUNT(labels));
    }
    exposition_each(&e, add_part, s);
    (void)flush(s, true);
    exposition_done(&e);
    buf_done(&own);
}

static void send_more(struct scrape *s)
{
    size_t sent = 0, pending = 0;
    bool has_more = true;
    struct buf part;

    buf_init(&part, SIZE_MAX / 2);
    while (has_more && sent < TURN_BYTES && pending < PENDING_BYTES) {
        buf_clear(&part);
        has_more = metrics_sum_print(s->sum, s->form == EXPOSITION_OPEN, PART_BYTES, &part);
        add_part(s, buf_str(&part));
        pending = flush(s, false);
        sent += part.n;
    }
    buf_done(&part);
    if (has_more) {
        timer_in(&s->timer, pending < PENDING_BYTES ? 0 : PENDING_MS);
        return;
    }
    send_others(s);
    metrics_sum_delivered(s->sum);
    s->request->on_gone = NULL;
    serve_end(s->request);
    end_scrape(s);
}

static void run(struct task *t, unsigned notes)
{
    (void)notes;
    send_more(CONTAINER(t, struct scrape, task));
}

static void choose_encoding(struct scrape *s)
{
    struct str accepted = STR_NONE;

    (void)http_get(s->request->head, STR("accept-encoding"), &accepted); /* may stay empty */
    if (content_coding_choose(STR("gzip"), accepted) == CODING_GZIP)
        s->encoder = encoder_new(CODING_GZIP);
    if (s->encoder)
        serve_header(s->request, "content-encoding", STR("gzip"));
    serve_header(s->request, "vary", STR("accept, accept-encoding"));
}

/* Scrapers are told apart by their address and their User-Agent. */
static struct metrics_sum *sum_for(const struct scrape *s)
{
    char ip[ADDR_TEXT_MAX], name[256];
    struct str agent = STR_NONE;

    (void)http_get(s->request->head, STR("user-agent"), &agent); /* may stay empty */
    (void)snprintf(name, sizeof(name), "%s %.*s", addr_format_ip(&s->request->peer, ip),
                   STR_ARG(agent));
    return proxy_metrics_sum(s->all->agent->state->proxy, str_from(name));
}

static void begin(struct scrape *s)
{
    s->form = form_of(s->request);
    s->sum = sum_for(s);
    choose_encoding(s);
    serve_begin(s->request, 200, exposition_type(s->form));
    timer_in(&s->timer, 0);
}

static void on_page(void *arg, const struct fetch_answer *a, const struct err *err)
{
    struct page *p = arg;
    struct scrape *s = p->scrape;

    p->fetch = NULL;
    if (!err && a->status == 200)
        p->text = str_copy(a->body);
    else
        s->all->failed++;
    if (--s->waiting == 0)
        begin(s);
}

static void on_gone(struct serve_request *r)
{
    end_scrape(r->user);
}

static void scrape_application(struct scrape *s, const struct local_service *of)
{
    static const struct http_field accept = {STR_INIT("accept"),
                                             STR_INIT("text/plain;version=0.0.4")};
    struct agent_parts *a = s->all->agent;
    struct page *p = &s->pages[s->count++];
    struct addr at = of->app;
    const struct fetch_request r = {
        .server = {.addrs = &at, .addr_count = 1, .mark = a->state->settings.marks.own},
        .path = of->metrics_path,
        .fields = &accept,
        .field_count = 1,
        .answer_max = METRICS_SCRAPE_BYTES,
        .timeout_ms = METRICS_SCRAPE_MS};

    at.port = of->metrics_port;
    *p = (struct page){.scrape = s, .ns = str_copy(of->ns), .service = str_copy(of->name)};
    p->fetch = fetch_start(a->state->loop, &r, on_page, p);
    s->waiting++;
    s->all->total++;
}

static bool merges(const struct agent_parts *a)
{
    const struct mesh_config *m = catalog_mesh_config(&a->state->catalog);

    return !m || m->prometheus_merge;
}

void metrics_page(struct scrapes *all, struct serve_request *r, bool with_applications)
{
    const struct agent_parts *a = all->agent;
    struct scrape *s = MEM_NEW(struct scrape);

    s->all = all;
    s->request = r;
    bytes_init(&s->unsent);
    s->pages = mem_array(a->state->self.service_count, sizeof(*s->pages));
    task_init(&s->task, a->state->loop, run);
    timer_init(&s->timer, &s->task, NOTE_MORE);
    list_push(&all->running, &s->link);
    r->user = s;
    r->on_gone = on_gone;
    for (size_t i = 0; with_applications && merges(a) && i < a->state->self.service_count; i++) {
        if (a->state->self.services[i].metrics_port)
            scrape_application(s, &a->state->self.services[i]);
    }
    if (s->waiting == 0)
        begin(s);
}

struct scrapes *scrapes_new(struct agent_parts *a)
{
    struct scrapes *all = MEM_NEW(struct scrapes);

    all->agent = a;
    list_init(&all->running);
    return all;
}

void scrapes_free(struct scrapes *all)
{
    if (!all)
        return;
    while (!list_is_empty(&all->running)) {
        struct scrape *s = CONTAINER(all->running.next, struct scrape, link);

        s->request->on_gone = NULL;
        end_scrape(s);
    }
    mem_free(all);
}
