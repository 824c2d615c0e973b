#include "cmd/modules/consul/agent/answers.h"

#include "mesh/base/text.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/instance_state.h"

#define PLACES 3

/* The state while one answer is written. */
struct answering {
    const struct consul_query *q;
    struct json_writer w;
    const struct listed_instance *node; /* of catalog/node, once it is written */
    struct map seen;
    struct map seen_in_maintenance; /* nodes */
};

enum subject { SUBJECT_NONE, SUBJECT_SERVICE, SUBJECT_NODE, SUBJECT_STATE };

/* Where the rows of an answer say which instance they are. Two rows are the same instance if they
 * agree in ID and port, and in one of the places. */
struct row_paths {
    const char *id, *port, *places[PLACES];
};

struct answer_route {
    const char *path;
    enum subject subject;
    void (*write)(struct answering *x, const struct listings *all);
    void (*write_row)(struct answering *x, const struct listed_instance *one); /* for write_rows */
    const struct row_paths *paths; /* NULL: the answer is no list of rows */
};

/* ---- parts of answers ---- */

static void write_ip(struct json_writer *w, const char *name, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    json_cstr(w, name, addr_format_ip(a, text));
}

/* Listings have no history, and Consul's agent has the same numbers for its own checks. */
static void write_indexes(struct json_writer *w)
{
    json_uint(w, "CreateIndex", 0);
    json_uint(w, "ModifyIndex", 0);
}

static void write_node_members(struct answering *x, const struct listed_instance *one,
                               const char *meta)
{
    struct json_writer *w = &x->w;
    const bool is_ipv4 = one->host_address.family == 4;
    char id[TEXT_UUID_BYTES];

    /* Traefik tells the instances of hosts apart by it. */
    text_uuid((const uint64_t[]){xxh64(one->host, 0), xxh64(one->host, 1)}, id);
    json_str(w, "ID", (struct str){id, sizeof(id)});
    json_str(w, "Node", one->host);
    write_ip(w, "Address", &one->host_address);
    json_str(w, "Datacenter", x->q->datacenter);
    json_object(w, "TaggedAddresses");
    write_ip(w, "lan", &one->host_address);
    write_ip(w, is_ipv4 ? "lan_ipv4" : "lan_ipv6", &one->host_address);
    write_ip(w, "wan", &one->host_address);
    write_ip(w, is_ipv4 ? "wan_ipv4" : "wan_ipv6", &one->host_address);
    json_end(w);
    json_object(w, meta);
    json_cstr(w, "consul-network-segment", "");
    json_end(w);
}

static void write_node(struct answering *x, const char *name, const struct listed_instance *one)
{
    json_object(&x->w, name);
    write_node_members(x, one, "Meta");
    write_indexes(&x->w);
    json_end(&x->w);
}

/* The names of a service's members in an object of its own, and in a row of the catalog. */
struct service_members {
    const char *id, *name, *tags, *address, *tagged_addresses, *meta, *port, *weights, *override,
        *proxy, *connect;
};

static void write_service_members(struct json_writer *w, const struct service_members *m,
                                  const struct listed_instance *one)
{
    json_str(w, m->id, one->id);
    json_str(w, m->name, one->name);
    json_strs(w, m->tags, one->tags, one->tag_count);
    json_str(w, m->address, one->address);
    if (one->tagged_addresses.n)
        json_raw(w, m->tagged_addresses, one->tagged_addresses);
    json_raw(w, m->meta, one->meta);
    json_uint(w, m->port, one->at.port);
    json_object(w, m->weights);
    json_uint(w, "Passing", one->passing_weight);
    json_uint(w, "Warning", one->warning_weight);
    json_end(w);
    json_bool(w, m->override, one->has_tag_override);
    json_object(w, m->proxy);
    json_raw(w, "MeshGateway", STR("{}"));
    json_raw(w, "Expose", STR("{}"));
    json_end(w);
    json_raw(w, m->connect, STR("{}"));
    write_indexes(w);
}

static void write_service(struct json_writer *w, const char *name,
                          const struct listed_instance *one)
{
    static const struct service_members members = {
        "ID",      "Service",           "Tags",  "Address", "TaggedAddresses", "Meta", "Port",
        "Weights", "EnableTagOverride", "Proxy", "Connect"};

    json_object(w, name);
    write_service_members(w, &members, one);
    json_end(w);
}

/* ---- rows ---- */

void answers_write_check(struct json_writer *w, struct str node, const struct listed_instance *one,
                         const struct listed_check *check)
{
    json_object(w, NULL);
    json_str(w, "Node", node);
    json_str(w, "CheckID", check->id);
    json_str(w, "Name", check->name);
    json_cstr(w, "Status", listed_status_name(check->status));
    json_str(w, "Notes", check->notes);
    json_str(w, "Output", check->output);
    json_str(w, "ServiceID", one ? one->id : STR(""));
    json_str(w, "ServiceName", one ? one->name : STR(""));
    json_strs(w, "ServiceTags", one ? one->tags : NULL, one ? one->tag_count : 0);
    json_str(w, "Type", check->type);
    json_raw(w, "Definition", STR("{}"));
    write_indexes(w);
    json_end(w);
}

static bool has_wanted_state(const struct consul_query *q, const struct listed_check *check)
{
    return q->route->subject != SUBJECT_STATE || str_eq(q->subject, STR("any")) ||
           str_eq(q->subject, str_from(listed_status_name(check->status)));
}

static void write_node_maintenance(struct answering *x, const struct listed_instance *one)
{
    const struct listed_check check = listed_maintenance(STR_NONE, one->node_maintenance, NULL);

    if (one->node_maintenance.n && has_wanted_state(x->q, &check))
        answers_write_check(&x->w, one->host, NULL, &check);
}

static void write_node_liveness(struct answering *x, const struct listed_instance *one)
{
    const struct listed_check check = {
        .id = STR("serfHealth"),
        .name = STR("Serf Health Status"),
        .output = one->is_host_lost ? STR("Agent not live or unreachable")
                                    : STR("Agent alive and reachable"),
        .status = one->is_host_lost ? LISTED_CRITICAL : LISTED_PASSING};

    if (has_wanted_state(x->q, &check))
        answers_write_check(&x->w, one->host, NULL, &check);
}

static void write_service_checks(struct answering *x, const struct listed_instance *one)
{
    for (size_t i = 0; i < one->check_count; i++) {
        if (has_wanted_state(x->q, &one->checks[i]))
            answers_write_check(&x->w, one->host, one, &one->checks[i]);
    }
}

/* The checks of a node come once, with the first of its instances that knows of them. */
static void write_all_checks(struct answering *x, const struct listed_instance *one)
{
    if (one->node_maintenance.n && !map_put(&x->seen_in_maintenance, one->host, x))
        write_node_maintenance(x, one);
    if (!map_put(&x->seen, one->host, x))
        write_node_liveness(x, one);
    write_service_checks(x, one);
}

static void write_health_row(struct answering *x, const struct listed_instance *one)
{
    json_object(&x->w, NULL);
    write_node(x, "Node", one);
    write_service(&x->w, "Service", one);
    json_array(&x->w, "Checks");
    write_node_maintenance(x, one);
    write_node_liveness(x, one);
    write_service_checks(x, one);
    json_end(&x->w);
    json_end(&x->w);
}

static void write_catalog_row(struct answering *x, const struct listed_instance *one)
{
    static const struct service_members members = {"ServiceID",
                                                   "ServiceName",
                                                   "ServiceTags",
                                                   "ServiceAddress",
                                                   "ServiceTaggedAddresses",
                                                   "ServiceMeta",
                                                   "ServicePort",
                                                   "ServiceWeights",
                                                   "ServiceEnableTagOverride",
                                                   "ServiceProxy",
                                                   "ServiceConnect"};

    json_object(&x->w, NULL);
    write_node_members(x, one, "NodeMeta");
    json_cstr(&x->w, "ServiceKind", "");
    write_service_members(&x->w, &members, one);
    json_end(&x->w);
}

static void write_node_row(struct answering *x, const struct listed_instance *one)
{
    if (!map_put(&x->seen, one->host, x))
        write_node(x, NULL, one);
}

static void begin_node(struct answering *x, const struct listed_instance *one)
{
    x->node = one;
    json_object(&x->w, NULL);
    write_node(x, "Node", one);
    json_object(&x->w, "Services");
}

/* The first instance opens the answer of catalog/node. */
static void write_service_of_node(struct answering *x, const struct listed_instance *one)
{
    if (!x->node)
        begin_node(x, one);
    if (map_put(&x->seen, one->id, x))
        return;
    json_key(&x->w, one->id);
    write_service(&x->w, NULL, one);
}

/* ---- whole answers ---- */

static bool is_selected(const struct consul_query *q, const struct listed_instance *one)
{
    for (size_t i = 0; i < q->tag_count; i++) {
        if (!listed_has_tag(one, q->tags[i]))
            return false;
    }
    if (q->route->subject == SUBJECT_NODE)
        return str_eq_nocase(one->host, q->subject);
    if (q->route->subject == SUBJECT_SERVICE && !str_eq_nocase(one->name, q->subject))
        return false;
    return !q->wants_passing || one->status == LISTED_PASSING;
}

static void write_rows_of(struct answering *x, const struct listing *l)
{
    for (size_t i = 0; l && i < l->count; i++) {
        if (is_selected(x->q, &l->instances[i]))
            x->q->route->write_row(x, &l->instances[i]);
    }
}

static void write_selected(struct answering *x, const struct listings *all)
{
    const struct map_entry *e;

    if (x->q->route->subject == SUBJECT_SERVICE) {
        write_rows_of(x, listings_find(all, x->q->subject));
        return;
    }
    for (size_t i = 0; (e = map_each(&all->by_name, &i));)
        write_rows_of(x, e->value);
}

static void write_rows(struct answering *x, const struct listings *all)
{
    json_array(&x->w, NULL);
    write_selected(x, all);
    if (x->q->route->subject != SUBJECT_SERVICE && x->q->self.host.n &&
        is_selected(x->q, &x->q->self))
        x->q->route->write_row(x, &x->q->self);
    json_end(&x->w);
}

static void write_one_node(struct answering *x, const struct listings *all)
{
    write_selected(x, all);
    if (!x->node && str_eq_nocase(x->q->self.host, x->q->subject))
        begin_node(x, &x->q->self);
    if (!x->node) {
        json_null(&x->w, NULL);
        return;
    }
    json_end(&x->w);
    json_end(&x->w);
}

static void write_name(struct answering *x, const struct listing *l, struct str name)
{
    json_key(&x->w, name);
    json_array(&x->w, NULL);
    for (size_t k = 0; k < l->count; k++) {
        const struct listed_instance *one = &l->instances[k];

        for (size_t i = 0; i < one->tag_count && str_eq(one->name, name); i++) {
            if (map_put(&x->seen, one->tags[i], one->tags) == NULL)
                json_str(&x->w, NULL, one->tags[i]);
        }
    }
    json_end(&x->w);
    map_done(&x->seen);
}

static void write_services(struct answering *x, const struct listings *all)
{
    const struct map_entry *e;
    struct map names;

    map_init(&names);
    json_object(&x->w, NULL);
    for (size_t i = 0; (e = map_each(&all->by_name, &i));) {
        const struct listing *l = e->value;

        if (!l->is_known)
            write_name(x, l, l->name);
        for (size_t k = 0; k < l->count; k++) {
            if (!map_put(&names, l->instances[k].name, x))
                write_name(x, l, l->instances[k].name);
        }
    }
    json_end(&x->w);
    map_done(&names);
}

static void write_datacenters(struct answering *x, const struct listings *all)
{
    (void)all;
    json_strs(&x->w, NULL, &x->q->datacenter, 1);
}

static const struct row_paths node_paths = {"", "", {"Node", "Address", ""}};
static const struct row_paths check_paths = {"ServiceID", "", {"Node", "", ""}};
static const struct row_paths catalog_paths = {
    "ServiceID", "ServicePort", {"Node", "Address", "ServiceAddress"}};
static const struct row_paths health_paths = {
    "Service.ID", "Service.Port", {"Node.Node", "Node.Address", "Service.Address"}};

static const struct answer_route routes[] = {
    {"/v1/catalog/datacenters", SUBJECT_NONE, write_datacenters, NULL, NULL},
    {"/v1/catalog/services", SUBJECT_NONE, write_services, NULL, NULL},
    {"/v1/catalog/service/", SUBJECT_SERVICE, write_rows, write_catalog_row, &catalog_paths},
    {"/v1/catalog/nodes", SUBJECT_NONE, write_rows, write_node_row, &node_paths},
    {"/v1/catalog/node/", SUBJECT_NODE, write_one_node, write_service_of_node, NULL},
    {"/v1/health/service/", SUBJECT_SERVICE, write_rows, write_health_row, &health_paths},
    {"/v1/health/checks/", SUBJECT_SERVICE, write_rows, write_service_checks, &check_paths},
    {"/v1/health/node/", SUBJECT_NODE, write_rows, write_all_checks, &check_paths},
    {"/v1/health/state/", SUBJECT_STATE, write_rows, write_all_checks, &check_paths},
};

static bool is_known(const struct consul_query *q, const struct listings *all)
{
    const struct listing *l =
        all && q->route->subject == SUBJECT_SERVICE ? listings_find(all, q->subject) : NULL;

    return q->route->write == write_datacenters || (all && (!l || l->is_known));
}

bool answers_write(const struct consul_query *q, const struct listings *all, struct buf *out)
{
    struct answering x = {.q = q, .w = json_writer(out)};

    if (!is_known(q, all))
        return false;
    map_init(&x.seen);
    map_init(&x.seen_in_maintenance);
    q->route->write(&x, all);
    map_done(&x.seen_in_maintenance);
    map_done(&x.seen);
    return !out->failed;
}

/* ---- queries ---- */

static struct str decode(struct str text, bool is_parameter, struct arena *a)
{
    struct str part, decoded;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    while (is_parameter && str_cut(&text, '+', &part)) {
        percent_decode(part, &b);
        buf_addc(&b, ' ');
    }
    percent_decode(text, &b);
    decoded = arena_str(a, buf_str(&b));
    buf_done(&b);
    return decoded;
}

static const struct answer_route *find_route(struct str path)
{
    for (const struct answer_route *r = routes; r < routes + COUNT(routes); r++) {
        if (r->subject == SUBJECT_NONE ? str_eq(path, str_from(r->path))
                                       : str_starts(path, str_from(r->path)))
            return r;
    }
    return NULL;
}

static int read_wait(struct consul_query *q, struct str value, struct err *err)
{
    int64_t ns;

    if (!str_duration(value, &ns) || ns < 0)
        return err_set(err, ERR_INVALID, "wait must be a duration, such as 30s");
    q->wait_ms = ns ? MAX(ns / 1000000, (int64_t)1) : 0;
    return 0;
}

static int read_passing(struct consul_query *q, struct str value, struct err *err)
{
    const bool is_true = value.n == 0 || str_has_word(STR("1 t T true True TRUE"), value);

    if (!is_true && !str_has_word(STR("0 f F false False FALSE"), value))
        return err_set(err, ERR_INVALID, "passing must be true or false");
    q->wants_passing = is_true && q->route->write_row == write_health_row;
    return 0;
}

/* A parameter that would narrow the answer is refused, and any other unknown one is ignored. */
static int read_parameter(struct consul_query *q, struct str name, struct str value,
                          struct err *err)
{
    if (str_eq(name, STR("passing")))
        return read_passing(q, value, err);
    if (value.n == 0)
        return 0;
    if (str_eq(name, STR("wait")))
        return read_wait(q, value, err);
    if (str_eq(name, STR("index")) && !str_uint(value, 0, UINT64_MAX, &q->index))
        return err_set(err, ERR_INVALID, "index must be a number");
    if (str_eq(name, STR("dc")) && !str_eq_nocase(value, q->datacenter))
        return err_set(err, ERR_INVALID,
                       "weft has only the datacenter %.*s; see consul_datacenter in agent.ini",
                       STR_ARG(q->datacenter));
    if (str_has_word(STR("filter node-meta ns partition peer sameness-group"), name))
        return err_set(err, ERR_INVALID, "weft does not support the parameter %.*s", STR_ARG(name));
    if (str_eq(name, STR("tag")) && q->route->subject == SUBJECT_SERVICE)
        q->tags[q->tag_count++] = value;
    return 0;
}

int answers_read_query(struct str path, struct str datacenter, struct arena *a,
                       struct consul_query *out, struct err *err)
{
    struct consul_query q = {.datacenter = datacenter};
    struct str parameters = path, item;
    size_t count = 0;

    if (!str_cut(&parameters, '?', &path))
        parameters = STR_NONE;
    q.route = find_route(path);
    if (!q.route)
        return err_set(err, ERR_MISSING, "there is no such route");
    q.subject = decode(str_sub(path, strlen(q.route->path), path.n), false, a);
    if (q.route->subject != SUBJECT_NONE && q.subject.n == 0)
        return err_set(err, ERR_INVALID, "a name must follow %s", q.route->path);
    for (struct str rest = parameters; str_next(&rest, '&', &item);)
        count++;
    q.tags = ARENA_ARRAY(a, count + 1, struct str);
    while (str_next(&parameters, '&', &item)) {
        struct str name = item, value = item;

        if (!str_cut(&value, '=', &name))
            value = STR_NONE;
        if (read_parameter(&q, decode(name, true, a), decode(value, true, a), err))
            return -1;
    }
    *out = q;
    return 0;
}

/* ---- merging ---- */

/* Return the key of a row by its place number `i`, or empty if it has no such place. */
static struct str key_of(const struct row_paths *p, size_t i, const struct node *row,
                         struct arena *a)
{
    struct str place = node_text(row, p->places[i]), id = node_text(row, p->id);

    if (place.n == 0)
        return STR_NONE;
    return arena_printf(a, "%zu %.*s %.*s %.*s", i, STR_ARG(node_text(row, p->port)),
                        STR_ARG(place), STR_ARG(id));
}

static bool is_passing(const struct node *row)
{
    const struct node *checks = node_get(row, STR("Checks"));

    for (const struct node *check = checks ? checks->first : NULL; check; check = check->next) {
        if (!str_eq(node_text(check, "Status"), STR("passing")))
            return false;
    }
    return true;
}

/* Has Consul lost its agent on the row's node? That may just have been stopped for good. */
static bool is_stale(const struct node *checks)
{
    for (const struct node *check = checks->first; check; check = check->next) {
        if (str_eq(node_text(check, "CheckID"), STR("serfHealth")))
            return !str_eq(node_text(check, "Status"), STR("passing"));
    }
    return false;
}

/* After a restart of Consul, a check is critical and has no output until it has run. Our verdict
 * can stand in only for that of a service. */
static bool has_not_run(const struct node *check)
{
    return str_eq(node_text(check, "Status"), STR("critical")) &&
           node_text(check, "Output").n == 0 && node_text(check, "ServiceID").n > 0 &&
           !str_contains(node_text(check, "CheckID"), "_maintenance");
}

/* Give Consul's row of an instance our verdict, if that is worse or Consul's is out of date. */
static void merge_checks(struct node *row, const struct node *ours, struct arena *a)
{
    struct node *checks = node_get(row, STR("Checks"));
    const struct node *own = node_get(ours, STR("Checks"));
    bool takes_all, takes_failures;

    if (!checks || checks->kind != NODE_LIST || !own || !own->first)
        return;
    for (struct node *check = checks->first; check && is_passing(ours); check = check->next) {
        if (has_not_run(check))
            node_get(check, STR("Status"))->text = STR("passing");
    }
    if (is_stale(checks)) {
        checks->first = checks->last = NULL;
        checks->count = 0;
    }
    takes_all = checks->count == 0;
    takes_failures = is_passing(row);
    for (const struct node *check = own->first; check; check = check->next) {
        /* An instance that has just moved in has passed its checks only at Consul. */
        if (takes_all || (takes_failures && !str_eq(node_text(check, "Status"), STR("passing")) &&
                          instance_state_of(node_text(check, "Output")) != INSTANCE_UNCHECKED))
            node_append(checks, node_copy(a, check));
    }
}

static struct node *select_passing(const struct node *rows, struct arena *a)
{
    struct node *passing = node_new(a, NODE_LIST);

    for (const struct node *row = rows->first; row; row = row->next) {
        if (is_passing(row))
            node_append(passing, node_copy(a, row));
    }
    return passing;
}

static void merge_rows(const struct row_paths *p, struct node *to, const struct node *from,
                       struct arena *a)
{
    struct map keys;

    map_init(&keys);
    for (struct node *row = to->first; row; row = row->next) {
        for (size_t i = 0; i < PLACES; i++)
            map_put(&keys, key_of(p, i, row, a), row);
    }
    map_del(&keys, STR_NONE);
    for (const struct node *row = from->first; row; row = row->next) {
        struct node *same = NULL;

        for (size_t i = 0; i < PLACES && !same; i++)
            same = map_get(&keys, key_of(p, i, row, a));
        if (same)
            merge_checks(same, row, a);
        else
            node_append(to, node_copy(a, row));
    }
    map_done(&keys);
}

static void merge_texts(struct node *to, const struct node *from, struct arena *a)
{
    for (const struct node *n = from->first; n; n = n->next) {
        const struct node *same = to->first;

        while (same && !str_eq(same->text, n->text))
            same = same->next;
        if (!same)
            node_append(to, node_copy(a, n));
    }
}

/* Add the members that `to` lacks, and to its lists the texts that they lack. */
static void merge_members(struct node *to, const struct node *from, struct arena *a)
{
    for (const struct node *n = from->first; n; n = n->next) {
        struct node *same = node_get(to, n->key);

        if (!same)
            node_set(to, n->key, node_copy(a, n));
        else if (same->kind == NODE_LIST)
            merge_texts(same, n, a);
    }
}

static void merge(const struct answer_route *route, struct node *to, const struct node *from,
                  struct arena *a)
{
    if (route->subject == SUBJECT_NODE && !route->paths) {
        to = node_get(to, STR("Services"));
        from = node_get(from, STR("Services"));
    }
    if (!to || !from || to->kind != from->kind)
        return;
    if (route->paths)
        merge_rows(route->paths, to, from, a);
    else if (to->kind == NODE_MAP)
        merge_members(to, from, a);
}

/* Empty the details of all checks in the tree, whose depth the JSON reader limits. */
static void clear_check_details(struct node *n)
{
    static const struct str names[] = {STR_INIT("Output"), STR_INIT("Notes"),
                                       STR_INIT("Definition")};

    for (struct node *child = n->first; child; child = child->next)
        clear_check_details(child);
    for (size_t i = 0; i < COUNT(names) && node_get(n, STR("CheckID")); i++) {
        struct node *detail = node_get(n, names[i]);

        if (!detail)
            continue;
        if (detail->kind == NODE_STRING)
            detail->text = STR("");
        detail->first = detail->last = NULL;
        detail->count = 0;
    }
}

bool answers_merge(const struct consul_query *q, struct str theirs, struct str ours,
                   struct buf *out, bool *is_ours_short)
{
    struct node *to, *from;
    struct err ignored;
    struct arena a;
    bool is_good;

    arena_init(&a);
    is_good = json_read(theirs, &a, &to, &ignored) == 0 &&
              json_read(ours, &a, &from, &ignored) == 0 &&
              (to->kind == from->kind || to->kind == NODE_NULL || from->kind == NODE_NULL);
    if (is_good) {
        merge(q->route, to, from, &a);
        if (q->hides_check_details)
            clear_check_details(to);
        *is_ours_short = q->route->subject == SUBJECT_SERVICE && to->count > from->count;
        to = to->kind == NODE_NULL ? from : to;
        json_write(q->wants_passing ? select_passing(to, &a) : to, 0, out);
    }
    arena_done(&a);
    return is_good && !out->failed;
}
