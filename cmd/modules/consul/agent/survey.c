#include "cmd/modules/consul/agent/survey.h"

#include <limits.h>
#include <stdio.h>

#include "cmd/agent/state/state.h"
#include "cmd/modules/consul/agent/answers.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "proxy/rpc/fetch.h"

#define AGAIN_MS  3000 /* between readings of the local agent; a result is kept for as long */
#define ANSWER_MS 20000

enum subject {
    SELF,
    SERVICES,
    CHECKS,
    POLICIES,
    DATACENTERS,
    KEYS,
    SESSIONS,
    QUERIES,
    NODES,
    PARTS
};

/* Policies are read to learn whether the token sees everything. */
static const char *const paths[PARTS] = {
    "/v1/agent/self",          "/v1/agent/services",       "/v1/agent/checks", "/v1/acl/policies",
    "/v1/catalog/datacenters", "/v1/kv/?keys&separator=/", "/v1/session/list", "/v1/query",
    "/v1/internal/ui/nodes"};

struct consul_survey {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct fetch *fetch;
    enum subject next;
    bool is_wanted, is_done; /* the parts after CHECKS */
    struct err failure;      /* of those */
    struct arena arenas[PARTS];
    struct node *answers[PARTS]; /* NULL: there is nothing */
    int64_t since_ms;
};

static void on_answer(void *arg, const struct fetch_answer *a, const struct err *err)
{
    struct consul_survey *s = arg;
    const enum subject part = s->next;

    s->fetch = NULL;
    s->answers[part] = NULL;
    arena_done(&s->arenas[part]);
    arena_init(&s->arenas[part]);
    if (part == SELF)
        s->failure = (struct err){0};
    if (err)
        s->failure = *err;
    else if (a->status == 403)
        (void)err_set(&s->failure, ERR_DENIED,
                      "Consul has ACLs: put a management token into %s/consul.token on one host",
                      s->agent->settings.config_dir);
    else if (!(part == KEYS && a->status == 404) && !(part == POLICIES && a->status == 401) &&
             (a->status != 200 || json_read(arena_str(&s->arenas[part], a->body), &s->arenas[part],
                                            &s->answers[part], &s->failure)))
        (void)err_set(&s->failure, ERR_IO, "Consul's answer to %s, with status %u, is not usable",
                      paths[part], a->status);
    s->is_done = s->is_wanted && (part == NODES || s->failure.text[0]);
    s->is_wanted &= !s->is_done;
    s->next = !s->is_done && (s->is_wanted || part < CHECKS) ? part + 1 : SELF;
    if (s->next != SELF || s->is_done || consul_settings(&s->agent->settings)->merges)
        timer_in(&s->timer, s->next != SELF ? 0 : AGAIN_MS);
}

static void ask(struct task *t, unsigned notes)
{
    struct consul_survey *s = CONTAINER(t, struct consul_survey, task);
    const struct agent_settings *settings = &s->agent->settings;
    struct http_field token = {.name = STR("x-consul-token")};
    struct fetch_request r = {.server = {.addrs = &consul_settings(settings)->previous,
                                         .addr_count = 1,
                                         .mark = settings->marks.own},
                              .path = str_from(paths[s->next]),
                              .fields = &token,
                              .answer_max = ANSWER_BYTES_MAX,
                              .timeout_ms = ANSWER_MS};
    struct err absent; /* Consul then says whether it needs a token */
    char path[PATH_MAX];
    struct buf text;

    (void)notes;
    buf_init(&text, 1024);
    (void)snprintf(path, sizeof(path), "%s/consul.token", settings->config_dir);
    if (file_read(path, &text, &absent) == 0)
        token.value = str_trim(buf_str(&text));
    r.field_count = token.value.n && http_is_value(token.value);
    s->is_done = false;
    if (!s->fetch)
        s->fetch = fetch_start(t->loop, &r, on_answer, s);
    buf_done(&text);
}

static const struct node *first_of(const struct consul_survey *s, enum subject part)
{
    return s->answers[part] ? s->answers[part]->first : NULL;
}

static bool is_same_member(const struct node *ours, const struct node *theirs)
{
    return ours && ours->count ? theirs && node_eq(ours, theirs) : !theirs || theirs->count == 0;
}

/* A reload of Consul's files changes a service there alone. An empty list proves nothing, because
 * Consul hides what the token may not read. */
static bool has_changed_at_consul(const struct consul_survey *s, const struct consul_instance *x)
{
    const struct service_definition *ours = &x->service;
    const struct node *theirs = node_get(s->answers[SERVICES], ours->id);

    if (x->leaving_ms || !first_of(s, SERVICES) ||
        loop_wall_ms(s->agent->loop) - x->changed_ms < 2 * AGAIN_MS)
        return false;
    return !theirs || node_uint(theirs, "Port") != ours->port ||
           !str_eq(node_text(theirs, "Address"), ours->address) ||
           !is_same_member(ours->tags, node_path(theirs, "Tags")) ||
           !is_same_member(ours->meta, node_path(theirs, "Meta"));
}

void consul_survey_notes(const struct consul_survey *s, const struct consul_registry *r,
                         struct problems *p)
{
    const struct consul_instance *x;

    if (!s || !consul_settings(&s->agent->settings)->merges)
        return;
    if (node_first(s->answers[SELF], "DebugConfig.Watches"))
        problems_add(
            p, PROBLEM_NOTE_CONSUL,
            "Consul's configuration has watches, which end with it: run them by consul watch");
    if (node_is_true(s->answers[SELF], "DebugConfig.DNSOnlyPassing"))
        problems_add(p, PROBLEM_NOTE_CONSUL,
                     "Consul's configuration has only_passing, but weft's names include instances "
                     "that warn: let such checks fail, and remove it");
    EACH_INSTANCE (x, r) {
        if (has_changed_at_consul(s, x))
            problems_add(p, PROBLEM_NOTE_CONSUL,
                         "the previous Consul has another definition of %.*s, or none: run "
                         "consul-import.sh again",
                         STR_ARG(x->service.id));
    }
    for (const struct node *n = first_of(s, CHECKS); n; n = n->next) {
        if (consul_registry_find(r, node_text(n, "ServiceID")) &&
            !consul_registry_find_check(r, n->key) && !str_contains(n->key, "_maintenance"))
            problems_note(
                p,
                "only the previous Consul has the check %.*s of %.*s: run consul-import.sh again",
                STR_ARG(n->key), STR_ARG(node_text(n, "ServiceID")));
    }
}

static void write_item(struct json_writer *w, const char *kind, struct str name,
                       const struct node *node)
{
    json_object(w, NULL);
    json_cstr(w, "kind", kind);
    json_str(w, "name", name);
    json_str(w, "node", node_text(node, "Node"));
    json_str(w, "address", node_text(node, "Address"));
    json_end(w);
}

/* Do this host's clients get the instance from the mesh, and has a check of it passed there? */
static bool is_listed(const struct listings *all, const struct node *node,
                      const struct node *service)
{
    const struct listing *l = listings_find(all, node_text(service, "Service"));
    const struct str address = node_text(service, "Address").n ? node_text(service, "Address")
                                                               : node_text(node, "Address");
    struct addr at;

    for (size_t i = 0; l && i < l->count; i++) {
        const struct listed_instance *one = &l->instances[i];

        if (one->at.port == node_uint(service, "Port") && !one->is_unchecked &&
            (str_eq_nocase(one->address, address) ||
             (addr_parse_ip(address, &at) && addr_same_ip(&at, &one->at))))
            return true;
    }
    return false;
}

/* Whether a host of the mesh is this node, and has these checks, is left to the command. */
static void write_node(const struct consul_survey *s, const struct node *node,
                       struct json_writer *w)
{
    const struct node *services = node_first(node, "Services");

    if (services && !services->next && str_eq(node_text(services, "Service"), STR("consul")))
        return; /* it is only a server of Consul */
    write_item(w, services ? "node" : "empty node", node_text(node, "Node"), node);
    for (const struct node *n = node_first(node, "Meta"); n; n = n->next) {
        if (!str_starts(n->key, STR("consul-")))
            write_item(w, "node meta", n->key, node);
    }
    for (const struct node *n = services; n; n = n->next) {
        if (!str_eq(node_text(n, "Service"), STR("consul")) &&
            !is_listed(s->agent->listings, node, n))
            write_item(w, "service", node_text(n, "ID"), node);
    }
    for (const struct node *n = node_first(node, "Checks"); n; n = n->next) {
        if (!str_eq(node_text(n, "CheckID"), STR("serfHealth")))
            write_item(w, "check", node_text(n, "CheckID"), node);
    }
}

static void write_catalog(const struct consul_survey *s, struct json_writer *w)
{
    json_array(w, "items");
    for (const struct node *n = first_of(s, KEYS); n; n = n->next)
        write_item(w, "keys", n->text, NULL);
    for (const struct node *n = first_of(s, SESSIONS); n; n = n->next)
        write_item(w, "session",
                   node_text(n, "Name").n ? node_text(n, "Name") : STR("without a name"), n);
    for (const struct node *n = first_of(s, QUERIES); n; n = n->next)
        write_item(w, "prepared query", node_text(n, "Name"), NULL);
    for (const struct node *n = first_of(s, DATACENTERS); n && n->next; n = n->next)
        write_item(w, "datacenter", n->next->text, NULL);
    for (const struct node *n = first_of(s, NODES); n; n = n->next)
        write_node(s, n, w);
    json_end(w);
}

static void write_host(const struct consul_survey *s, const struct consul_registry *r,
                       struct json_writer *w)
{
    const struct consul_instance *x;
    const struct consul_check *c;
    struct problems p = {0};

    json_cstr(w, "address", addr_format_ip(&s->agent->self.address, (char[ADDR_TEXT_MAX]){0}));
    json_int(w, "uptimeSeconds", (loop_now_ms(s->agent->loop) - s->since_ms) / 1000);
    json_flag(w, "bypassed",
              consul_settings(&s->agent->settings)->previous.port == 8500 &&
                  addr_is_loopback(&consul_settings(&s->agent->settings)->previous));
    json_flag(w, "merges", consul_settings(&s->agent->settings)->merges);
    problems_add_raised(&p);
    consul_survey_notes(s, r, &p);
    json_array(w, "needs");
    for (size_t i = 0; i < p.notes.count; i++) {
        if (str_eq(p.notes.codes[i], problem_code_name(PROBLEM_NOTE_CONSUL)))
            json_str(w, NULL, p.notes.items[i]);
    }
    json_end(w);
    problems_done(&p);
    json_array(w, "checks");
    if (r->is_in_maintenance)
        json_cstr(w, NULL, "_node_maintenance");
    EACH_INSTANCE (x, r) {
        EACH_CHECK (c, x)
            json_str(w, NULL, c->definition.id);
        if (x->is_in_maintenance || x->is_drain_copied)
            json_strf(w, NULL, "_service_maintenance:%.*s", STR_ARG(x->service.id));
    }
    json_end(w);
}

void consul_survey_write(struct consul_survey *s, const struct consul_registry *r,
                         bool with_catalog, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    if (!with_catalog) {
        write_host(s, r, &w);
    } else if (!s->is_done) {
        json_bool(&w, "pending", true);
        s->is_wanted = true;
        if (!s->fetch)
            timer_in(&s->timer, 0);
    } else if (s->failure.text[0] || !s->agent->listings) {
        json_cstr(&w, "error",
                  s->agent->listings ? s->failure.text
                                     : "the agent does not know the mesh's instances");
    } else {
        write_catalog(s, &w);
    }
    s->is_done &= !with_catalog;
    json_end(&w);
}

struct consul_survey *consul_survey_new(struct agent_state *a)
{
    struct consul_survey *s =
        consul_settings(&a->settings)->previous.family ? MEM_NEW(struct consul_survey) : NULL;

    if (!s)
        return NULL;
    s->agent = a;
    s->since_ms = loop_now_ms(a->loop);
    task_init(&s->task, a->loop, ask);
    timer_init(&s->timer, &s->task, 1);
    timer_in(&s->timer, AGAIN_MS);
    return s;
}

void consul_survey_free(struct consul_survey *s)
{
    if (!s)
        return;
    if (s->fetch)
        fetch_cancel(s->fetch);
    for (size_t i = 0; i < PARTS; i++)
        arena_done(&s->arenas[i]);
    timer_stop(&s->timer);
    task_forget(&s->task);
    mem_free(s);
}
