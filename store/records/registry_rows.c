/* How the registry lies in the store:
 *
 *     /reg/host/ID             a host
 *     /reg/hostname/NAME       {"id"}: makes names unique
 *     /reg/pin/PIN             {"id"}: one host per key
 *     /reg/service/NS/NAME     who owns a name
 *     /reg/workloads/ID        all that a host offers, so that a registration is one put
 *     /reg/vip/NS/FQDN         both virtual addresses of a name
 *     /reg/vip4/A /reg/vip6/A  {"ns", "name"}: one name per address
 *     /envoy/ID                what servers remember of a host whose proxy they configure
 *     /running                 {"ms"}: the clock of the member unused_ms in services and addresses
 */
#include "store/records/registry_parts.h"

/* ----------------------------------------------------------------- encoding */

static const char *const state_names[] = {
    [REGISTRY_PENDING] = "pending", [REGISTRY_ACTIVE] = "active", [REGISTRY_EJECTED] = "ejected"};

const char *registry_state_name(enum registry_state state)
{
    return state_names[state];
}

struct str registry_host_path(struct arena *a, struct str id)
{
    return arena_printf(a, "/reg/host/%.*s", STR_ARG(id));
}

struct str registry_name_path(struct arena *a, struct str name)
{
    return arena_printf(a, "/reg/hostname/%.*s", STR_ARG(name));
}

struct str registry_pin_path(struct arena *a, struct str pin)
{
    return arena_printf(a, "/reg/pin/%.*s", STR_ARG(pin));
}

struct str registry_machine_path(struct arena *a, struct str machine)
{
    return arena_printf(a, "/machine/%.*s", STR_ARG(machine));
}

struct str registry_service_path(struct arena *a, struct str ns, struct str name)
{
    return arena_printf(a, "/reg/service/%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

struct str registry_workloads_path(struct arena *a, struct str host)
{
    return arena_printf(a, "/reg/workloads/%.*s", STR_ARG(host));
}

struct str registry_agentless_path(struct arena *a, struct str host_id)
{
    return arena_printf(a, "/envoy/%.*s", STR_ARG(host_id));
}

bool registry_is_agentless(struct store *s, struct str host_id)
{
    struct store_range range = {.limit = 1, .keys_only = true};
    struct err ignored; /* as if there were none */
    struct store_kv *rows;
    struct arena a;
    size_t count = 0;

    arena_init(&a);
    range.prefix = registry_agentless_path(&a, host_id); /* all ids have one length */
    if (store_list(s, &range, &a, &rows, &count, NULL, &ignored))
        count = 0;
    arena_done(&a);
    return count > 0;
}

struct str registry_pair(struct arena *a, struct str ns, struct str name)
{
    return arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

void registry_encode_labels(struct json_writer *w, const struct registry_label *labels,
                            size_t count)
{
    if (count == 0)
        return;
    json_object(w, "labels");
    for (size_t i = 0; i < count; i++) {
        json_key(w, labels[i].name);
        json_str(w, NULL, labels[i].value);
    }
    json_end(w);
}

void registry_encode_grants(struct json_writer *w, const struct registry_grant *grants,
                            size_t count)
{
    json_array(w, "grants");
    for (size_t i = 0; i < count; i++) {
        json_object(w, NULL);
        json_str(w, "ns", grants[i].ns);
        json_str(w, "service", grants[i].service);
        json_str_if(w, "account", grants[i].account);
        json_end(w);
    }
    json_end(w);
}

static void encode_ports(struct json_writer *w, const struct registry_port *ports, size_t count)
{
    json_array(w, "ports");
    for (size_t i = 0; i < count; i++) {
        json_object(w, NULL);
        json_str_if(w, "name", ports[i].name);
        json_str_if(w, "protocol", ports[i].protocol);
        if (ports[i].port)
            json_int(w, "port", ports[i].port);
        json_int(w, "service_port", ports[i].service_port);
        json_end(w);
    }
    json_end(w);
}

struct str registry_encode_host(struct arena *a, const struct registry_host *h)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "id", h->id);
    json_str(w, "name", h->name);
    json_str(w, "pin", h->pin);
    json_str_if(w, "address", h->address);
    json_str(w, "state", str_from(state_names[h->state]));
    json_flag(w, "unrestricted", h->unrestricted);
    json_flag(w, "of_team", h->is_of_team);
    json_flag(w, "had_revocation", h->had_revocation);
    registry_encode_grants(w, h->grants, h->grant_count);
    registry_encode_labels(w, h->labels, h->label_count);
    json_int(w, "joins", h->joins);
    json_int(w, "created_ms", h->created_ms);
    json_int(w, "last_join_ms", h->last_join_ms);
    json_str_if(w, "token", h->token);
    json_str_if(w, "admitted_by", h->admitted_by);
    json_str_if(w, "machine", h->machine);
    if (h->remove_after_ms)
        json_int(w, "remove_after_ms", h->remove_after_ms);
    return row_end(&row, a);
}

struct str registry_encode_workloads(struct arena *a, const struct registry_workload *list,
                                     size_t count)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);
    struct str text;

    json_array(w, "workloads");
    for (size_t i = 0; i < count; i++) {
        const struct registry_workload *one = &list[i];

        json_object(w, NULL);
        json_str(w, "ns", one->ns);
        json_str(w, "service", one->service);
        json_str_if(w, "instance", one->instance);
        json_str(w, "account", one->account);
        json_strs(w, "addresses", one->addresses, one->address_count);
        encode_ports(w, one->ports, one->port_count);
        registry_encode_labels(w, one->labels, one->label_count);
        json_str_if(w, "version", one->version);
        json_str_if(w, "locality", one->locality);
        json_str_if(w, "network", one->network);
        if (one->weight)
            json_int(w, "weight", one->weight);
        json_str_if(w, "withdrawn", one->withdrawn);
        if (one->role_term)
            json_uint(w, "roleTerm", one->role_term);
        json_str_if(w, "consul", one->consul);
        json_flag(w, "member", one->is_member);
        json_flag(w, "deploying", one->is_deploying);
        json_flag(w, "refusing", one->is_refusing);
        json_flag(w, "ownTls", one->has_own_tls);
        json_flag(w, "loopback", one->is_on_loopback);
        json_flag(w, "private", one->keeps_private);
        json_end(w);
    }
    json_end(w);
    text = row_end(&row, a);
    return row.is_cut ? STR_NONE : text;
}

struct str registry_encode_service(struct arena *a, const struct registry_service *s)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "ns", s->ns);
    json_str(w, "name", s->name);
    json_str(w, "account", s->account);
    json_str_if(w, "owner", s->owner);
    json_flag(w, "yields_name", s->yields_name);
    encode_ports(w, s->ports, s->port_count);
    json_int(w, "created_ms", s->created_ms);
    if (s->unused_ms)
        json_int(w, "unused_ms", s->unused_ms);
    return row_end(&row, a);
}

/* ----------------------------------------------------------------- decoding */

void registry_decode_labels(const struct node *map, struct arena *a, struct registry_label **out,
                            size_t *count)
{
    const struct node *labels = node_get(map, STR("labels"));
    size_t n = 0;

    *out = ARENA_ARRAY(a, labels ? labels->count : 0, struct registry_label);
    for (const struct node *l = labels ? labels->first : NULL; l; l = l->next)
        (*out)[n++] = (struct registry_label){arena_str(a, l->key), arena_str(a, l->text)};
    *count = n;
}

void registry_decode_grants(const struct node *map, struct arena *a, struct registry_grant **out,
                            size_t *count)
{
    const struct node *grants = node_get(map, STR("grants"));
    size_t n = 0;

    *out = ARENA_ARRAY(a, grants ? grants->count : 0, struct registry_grant);
    for (const struct node *g = grants ? grants->first : NULL; g; g = g->next)
        (*out)[n++] = (struct registry_grant){arena_str(a, node_text(g, "ns")),
                                              arena_str(a, node_text(g, "service")),
                                              arena_str(a, node_text(g, "account"))};
    *count = n;
}

void registry_decode_ports(const struct node *map, struct arena *a, struct registry_port **out,
                           size_t *count)
{
    const struct node *ports = node_get(map, STR("ports"));
    size_t n = 0;

    *out = ARENA_ARRAY(a, ports ? ports->count : 0, struct registry_port);
    for (const struct node *p = ports ? ports->first : NULL; p; p = p->next)
        (*out)[n++] = (struct registry_port){
            arena_str(a, node_text(p, "name")), arena_str(a, node_text(p, "protocol")),
            (uint16_t)row_number(p, "port"), (uint16_t)row_number(p, "service_port")};
    *count = n;
}

int registry_decode_host(struct str json, struct arena *a, struct registry_host *out,
                         struct err *err)
{
    struct registry_host h = {0};
    struct str state;
    struct node *m;

    if (row_parse(json, "a host", a, &m, err))
        return -1;
    state = node_text(m, "state");
    h.id = arena_str(a, node_text(m, "id"));
    h.name = arena_str(a, node_text(m, "name"));
    h.pin = arena_str(a, node_text(m, "pin"));
    h.address = arena_str(a, node_text(m, "address"));
    h.token = arena_str(a, node_text(m, "token"));
    h.admitted_by = arena_str(a, node_text(m, "admitted_by"));
    h.machine = arena_str(a, node_text(m, "machine"));
    h.state = str_eq(state, STR("active"))    ? REGISTRY_ACTIVE
              : str_eq(state, STR("pending")) ? REGISTRY_PENDING
                                              : REGISTRY_EJECTED;
    h.unrestricted = node_is_true(m, "unrestricted");
    registry_decode_grants(m, a, &h.grants, &h.grant_count);
    h.had_revocation = node_is_true(m, "had_revocation");
    h.is_of_team = node_is_true(m, "of_team");
    for (size_t i = 0; i < h.grant_count; i++)
        h.is_of_team |= str_eq(h.grants[i].service, STR("*"));
    registry_decode_labels(m, a, &h.labels, &h.label_count);
    h.joins = row_number(m, "joins");
    h.created_ms = row_number(m, "created_ms");
    h.last_join_ms = row_number(m, "last_join_ms");
    h.remove_after_ms = row_number(m, "remove_after_ms");
    *out = h;
    return 0;
}

void registry_decode_workload(const struct node *m, struct str host, struct arena *a,
                              struct registry_workload *out)
{
    const struct node *addresses = node_get(m, STR("addresses"));

    *out = (struct registry_workload){
        .host = arena_str(a, host),
        .ns = arena_str(a, node_text(m, "ns")),
        .service = arena_str(a, node_text(m, "service")),
        .instance = arena_str(a, node_text(m, "instance")),
        .account = arena_str(a, node_text(m, "account")),
        .version = arena_str(a, node_text(m, "version")),
        .locality = arena_str(a, node_text(m, "locality")),
        .network = arena_str(a, node_text(m, "network")),
        .weight = (uint32_t)row_number(m, "weight"),
        .withdrawn = arena_str(a, node_text(m, "withdrawn")),
        .role_term = (uint64_t)row_number(m, "roleTerm"),
        .consul = arena_str(a, node_text(m, "consul")),
        .is_member = node_is_true(m, "member"),
        .is_deploying = node_is_true(m, "deploying"),
        .is_refusing = node_is_true(m, "refusing"),
        .has_own_tls = node_is_true(m, "ownTls"),
        .is_on_loopback = node_is_true(m, "loopback"),
        .keeps_private = node_is_true(m, "private"),
    };
    out->addresses = ARENA_ARRAY(a, addresses ? addresses->count : 0, struct str);
    for (const struct node *n = addresses ? addresses->first : NULL; n; n = n->next)
        out->addresses[out->address_count++] = arena_str(a, n->text);
    registry_decode_ports(m, a, &out->ports, &out->port_count);
    registry_decode_labels(m, a, &out->labels, &out->label_count);
}
