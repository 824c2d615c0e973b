#include "cmd/modules/consul/agent/agent_api.h"

#include <assert.h>

#include "cmd/agent/health/audit_queue.h"
#include "cmd/agent/state/state.h"
#include "cmd/modules/consul/agent/answers.h"
#include "cmd/modules/consul/agent/previous.h"
#include "cmd/modules/consul/agent/reader.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"

#define PREFIX "/v1/agent/"
/* Nomad places services only where Consul is at least 1.8.0. */
#define CONSUL_VERSION "1.16.0"

/* One request. A route writes its answer to `w`, or fails with `err`. */
struct call {
    const struct consul_agent_api *api;
    struct serve_request *request;
    struct str id;  /* what follows the route in the path */
    int64_t writer; /* the client's user if it may write, or else -1 */
    struct arena arena;
    struct json_writer w;
    struct err err;
};

void consul_answer_text(struct serve_request *r, unsigned status, const char *fmt, ...)
{
    struct buf text;
    va_list ap;

    buf_init(&text, PROBLEM_TEXT_MAX);
    va_start(ap, fmt);
    buf_vprintf(&text, fmt, ap);
    va_end(ap);
    serve_answer(r, status, "text/plain; charset=utf-8", buf_str(&text));
    buf_done(&text);
}

static struct str decode(struct call *c, struct str text)
{
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    percent_decode(text, &b);
    text = arena_str(&c->arena, buf_str(&b));
    buf_done(&b);
    return text;
}

/* Find a parameter of the query, which may lack a value. */
static bool find_parameter(struct call *c, const char *name, struct str *value)
{
    struct str query = c->request->query, item, key;

    while (str_next(&query, '&', &item)) {
        char *plain;

        if (!str_cut(&item, '=', &key)) {
            key = item;
            item = STR_NONE;
        }
        if (!str_eq(key, str_from(name)))
            continue;
        plain = arena_alloc(&c->arena, item.n + 1);
        for (size_t i = 0; i < item.n; i++)
            plain[i] = (char)(item.p[i] == '+' ? ' ' : item.p[i]);
        *value = decode(c, (struct str){plain, item.n});
        return true;
    }
    return false;
}

static const struct node *read_body(struct call *c, size_t max_bytes)
{
    struct node *root;

    if (c->request->body.n > max_bytes) {
        (void)err_set(&c->err, ERR_LIMIT, "the request has more than %zu KiB", max_bytes >> 10);
        return NULL;
    }
    if (json_read(c->request->body, &c->arena, &root, &c->err) == 0)
        return root;
    (void)err_wrap(&c->err, "the request is not JSON");
    return NULL;
}

static struct consul_instance *find_instance(struct call *c, struct str id)
{
    struct consul_instance *x = consul_registry_find(c->api->registry, id);

    if (!x)
        (void)err_set(&c->err, ERR_MISSING, "Unknown service ID \"%.*s\"", STR_ARG(id));
    return x;
}

/* ---- reading ---- */

static int get_self(struct call *c)
{
    const struct agent_state *a = c->api->agent;
    struct json_writer *w = &c->w;
    char text[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_object(w, "Config");
    json_str(w, "Datacenter", consul_settings(&a->settings)->datacenter);
    json_cstr(w, "NodeName", a->member.name);
    json_cstr(w, "Version", CONSUL_VERSION);
    json_cstr(w, "Revision", "weft-" WEFT_VERSION);
    json_bool(w, "Server", false);
    json_end(w);
    json_object(w, "DebugConfig");
    json_bool(w, "ConnectEnabled", false);
    json_int(w, "GRPCPort", -1);
    json_int(w, "GRPCTLSPort", -1);
    json_end(w);
    json_object(w, "Member");
    json_cstr(w, "Name", a->member.name);
    json_cstr(w, "Addr", addr_format_ip(&a->self.address, text));
    json_object(w, "Tags");
    json_cstr(w, "build", CONSUL_VERSION ":weft-" WEFT_VERSION);
    json_str(w, "dc", consul_settings(&a->settings)->datacenter);
    json_end(w);
    json_end(w);
    json_end(w);
    return 0;
}

static void write_service(struct call *c, const struct consul_instance *x)
{
    json_object(&c->w, NULL);
    service_definition_write(&x->service, &c->w);
    json_str(&c->w, "Datacenter", consul_settings(&c->api->agent->settings)->datacenter);
    json_end(&c->w);
}

static int get_services(struct call *c)
{
    const struct consul_instance *x;

    json_object(&c->w, NULL);
    EACH_INSTANCE (x, c->api->registry) {
        if (x->leaving_ms)
            continue;
        json_key(&c->w, x->service.id);
        write_service(c, x);
    }
    json_end(&c->w);
    return 0;
}

static int get_service(struct call *c)
{
    const struct consul_instance *x = find_instance(c, c->id);

    if (!x)
        return -1;
    write_service(c, x);
    return 0;
}

static void write_checks(struct call *c, struct str node, const struct consul_instance *x)
{
    const struct node *tags = x->service.tags;
    struct listed_instance one = {.id = x->service.id,
                                  .name = x->service.name,
                                  .tags =
                                      ARENA_ARRAY(&c->arena, tags ? tags->count : 0, struct str)};

    for (const struct node *n = tags ? tags->first : NULL; n; n = n->next)
        one.tags[one.tag_count++] = n->text;
    one.check_count = consul_list_checks(x, &c->arena, &one.checks);
    for (size_t i = 0; i < one.check_count; i++) {
        if (c->writer < 0)
            one.checks[i].output = STR_NONE;
        json_key(&c->w, one.checks[i].id);
        answers_write_check(&c->w, node, &one, &one.checks[i]);
    }
}

/* The checks of an instance that no server has accepted are left out. Nomad then holds the
 * deployment; it would restart the task if they failed, and stop the old tasks if they passed. */
static int get_checks(struct call *c)
{
    const struct str node = str_from(c->api->agent->member.name);
    const struct listed_check maintenance =
        listed_maintenance(STR_NONE, consul_node_maintenance(c->api->registry), &c->arena);
    const struct consul_instance *x;

    consul_offer_note_accepted(c->api->offer, c->api->registry);
    json_object(&c->w, NULL);
    if (c->api->registry->is_in_maintenance) {
        json_key(&c->w, maintenance.id);
        answers_write_check(&c->w, node, NULL, &maintenance);
    }
    EACH_INSTANCE (x, c->api->registry) {
        if (x->is_accepted)
            write_checks(c, node, x);
    }
    json_end(&c->w);
    return 0;
}

/* ---- services ---- */

static int put_service(struct call *c)
{
    const struct consul_agent_api *api = c->api;
    const struct node *body = read_body(c, CONSUL_DEFINITION_BYTES);
    struct service_definition s;
    struct str value;
    const bool replaces =
        find_parameter(c, "replace-existing-checks", &value) && !str_eq(value, STR("false"));

    if (!body || service_definition_read(body, &c->arena, &s, &c->err) ||
        consul_offer_check(api->offer, api->registry, &s, &c->err))
        return -1;
    return consul_register(api->registry, &s, replaces, consul_offer_room(api->offer), &c->err);
}

static int delete_service(struct call *c)
{
    struct consul_instance *x = consul_registry_find(c->api->registry, c->id);

    if (x)
        consul_deregister(x);
    return 0;
}

/* A maintenance is a drain. `x` is NULL for that of the node. */
static void audit_maintenance(struct call *c, const struct consul_instance *x, bool is_on,
                              struct str reason)
{
    const struct str service =
        x ? arena_printf(&c->arena, "%.*s@%s", STR_ARG(x->service.mesh_name), x->name) : STR_NONE;

    reason = arena_printf(&c->arena, "by Consul's API%s%.*s", reason.n ? ": " : "",
                          STR_ARG(str_sub(reason, 0, CONSUL_REASON_BYTES)));
    audit_queue_add_drain(c->api->audit, is_on ? "drain" : "undrain", service, reason,
                          &(struct audit_user){.uid = c->writer});
}

/* Of a service, or of the node if the route has no ID. */
static int put_maintenance(struct call *c)
{
    const bool is_node = str_eq(c->request->path, STR(PREFIX "maintenance"));
    struct consul_instance *x = is_node ? NULL : find_instance(c, c->id);
    struct str value, reason = STR_NONE;
    bool is_on;

    if (!x && !is_node)
        return -1;
    if (!find_parameter(c, "enable", &value) ||
        !(str_eq_nocase(value, STR("true")) || str_eq_nocase(value, STR("false"))))
        return err_set(&c->err, ERR_INVALID, "the parameter enable must be true or false");
    (void)find_parameter(c, "reason", &reason); /* it is optional */
    is_on = str_eq_nocase(value, STR("true"));
    if (is_on != (x ? x->is_in_maintenance : c->api->registry->is_in_maintenance)) {
        if (is_on && audit_queue_check_room(c->api->audit, &c->err))
            return -1;
        audit_maintenance(c, x, is_on, reason);
    }
    if (x)
        consul_set_maintenance(x, is_on, reason);
    else
        consul_set_node_maintenance(c->api->registry, is_on, reason);
    return 0;
}

/* ---- checks ---- */

static int put_check(struct call *c)
{
    const struct node *body = read_body(c, CONSUL_DEFINITION_BYTES);
    struct check_definition d;
    struct consul_instance *x;

    if (!body || check_definition_read(body, STR_NONE, &c->arena, &d, &c->err))
        return -1;
    if (d.service_id.n == 0)
        return err_set(&c->err, ERR_INVALID,
                       "check: it needs a ServiceID, because weft has no checks of a whole host");
    x = find_instance(c, d.service_id);
    return x ? consul_register_check(x, &d, &c->err) : -1;
}

static int delete_check(struct call *c)
{
    struct consul_check *check = consul_registry_find_check(c->api->registry, c->id);

    if (check)
        consul_deregister_check(check);
    return 0;
}

static int report(struct call *c, enum consul_status status, struct str output)
{
    struct consul_check *check = consul_registry_find_check(c->api->registry, c->id);

    if (!check)
        return err_set(&c->err, ERR_MISSING, "Unknown check ID \"%.*s\"", STR_ARG(c->id));
    if (check->definition.check.kind != CHECK_HEARTBEAT)
        return err_set(&c->err, ERR_INVALID, "check \"%.*s\" has no TTL", STR_ARG(c->id));
    consul_check_report(check, status, output);
    return 0;
}

static int report_with_note(struct call *c, enum consul_status status)
{
    struct str note;

    return report(c, status, find_parameter(c, "note", &note) ? note : STR_NONE);
}

static int pass_check(struct call *c)
{
    return report_with_note(c, CONSUL_PASSING);
}

static int warn_check(struct call *c)
{
    return report_with_note(c, CONSUL_WARNING);
}

static int fail_check(struct call *c)
{
    return report_with_note(c, CONSUL_CRITICAL);
}

static int update_check(struct call *c)
{
    const struct node *body = read_body(c, LIMIT_API_BODY_BYTES);
    const struct node *status = consul_member(body, "Status"),
                      *output = consul_member(body, "Output");
    enum consul_status value;

    if (!body)
        return -1;
    if (!status || !consul_status_parse(status->text, &value))
        return err_set(&c->err, ERR_INVALID, "Status must be passing, warning or critical");
    return report(c, value, output ? output->text : STR_NONE);
}

/* ---- routes ---- */

/* A path that ends in '/' is followed by an ID. The first row that matches counts. */
static const struct agent_route {
    const char *method, *path;
    int (*run)(struct call *c);
} routes[] = {
    {"GET", "self", get_self},
    {"GET", "services", get_services},
    {"GET", "checks", get_checks},
    {"PUT", "service/register", put_service},
    {"PUT", "service/deregister/", delete_service},
    {"PUT", "service/maintenance/", put_maintenance},
    {"PUT", "maintenance", put_maintenance},
    {"GET", "service/", get_service},
    {"PUT", "check/register", put_check},
    {"PUT", "check/deregister/", delete_check},
    {"PUT", "check/update/", update_check},
    {"PUT", "check/pass/", pass_check},
    {"PUT", "check/warn/", warn_check},
    {"PUT", "check/fail/", fail_check},
};

static const struct agent_route *find_route(struct str path)
{
    if (!str_starts(path, STR(PREFIX)))
        return NULL;
    path = str_sub(path, strlen(PREFIX), path.n);
    for (const struct agent_route *x = routes; x < routes + COUNT(routes); x++) {
        const struct str own = str_from(x->path);

        if (str_ends(own, STR("/")) ? str_starts(path, own) : str_eq(path, own))
            return x;
    }
    return NULL;
}

bool consul_agent_api_has(const struct serve_request *r)
{
    return find_route(r->path) != NULL;
}

static int check_parameters(struct call *c)
{
    static const char *const names[] = {"filter", "ns", "partition"};
    struct str value;

    for (size_t i = 0; i < COUNT(names); i++) {
        if (find_parameter(c, names[i], &value) && value.n > 0)
            return err_set(&c->err, ERR_INVALID, "weft does not support the parameter %s",
                           names[i]);
    }
    return 0;
}

static void refuse(struct call *c, const struct agent_route *route)
{
    const unsigned status = c->err.code == ERR_MISSING ? 404 : 400;

    if (status == 400 && (route->run == put_service || route->run == put_check))
        consul_note_need(&c->api->agent->settings, "consul registration",
                         "a registration by Consul's API was refused: %s", c->err.text);
    if (!consul_settings(&c->api->agent->settings)->merges ||
        !consul_reader_relay(c->api->reader, c->request))
        consul_answer_text(c->request, status, "%s", c->err.text);
}

void consul_agent_api_handle(const struct consul_agent_api *api, struct serve_request *r,
                             int64_t writer)
{
    const struct agent_route *route = find_route(r->path);
    struct str value;
    struct buf answer;
    struct call c = {.api = api, .request = r, .writer = writer, .w = json_writer(&answer)};

    assert(route);
    if (!str_eq(r->method, str_from(route->method))) {
        serve_header(r, "allow", str_from(route->method));
        consul_answer_text(r, 405, "this route needs %s", route->method);
        return;
    }
    arena_init(&c.arena);
    buf_init(&answer, LIMIT_APPLY_BYTES);
    c.id = decode(&c, str_sub(r->path, strlen(PREFIX) + strlen(route->path), r->path.n));
    if (check_parameters(&c) || route->run(&c)) {
        refuse(&c, route);
    } else {
        if (str_eq(r->method, STR("PUT")) && !find_parameter(&c, "weft-import", &value))
            consul_reader_copy_write(api->reader, r);
        serve_answer(r, 200, answer.n ? "application/json" : NULL, buf_str(&answer));
    }
    buf_done(&answer);
    arena_done(&c.arena);
}
