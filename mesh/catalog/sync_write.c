/* Services, workloads, members and registrations as the JSON that server and agents send; sync.c
 * reads it.
 *
 * A service has `yieldsName` if another has the better claim to its short name. Its endpoints are
 * `workloads`, `named` ones that the agent resolves itself, `unhealthy` ones, and other `withdrawn`
 * ones that callers may try. Its members have, for each SPIFFE URI, the `strict` and `permissive`
 * addresses at which hosts accept mutual TLS from callers that dial them directly. The key
 * `unpinned` has those addresses that may move to another host. An identity is `selected` if its
 * workloads are registered under other names. */
#include "mesh/catalog/parts.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/instance_state.h"
#include "mesh/snapshot/member_table.h"

static void write_addr(struct json_writer *json, const char *name, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    if (a->family)
        json_str_if(json, name, str_from(a->port ? addr_format(a, text) : addr_format_ip(a, text)));
}

static void write_ports(struct json_writer *json, const struct service_port *ports, size_t count)
{
    json_array(json, "ports");
    for (size_t i = 0; i < count; i++) {
        json_object(json, NULL);
        json_str_if(json, "name", ports[i].name);
        json_uint(json, "number", ports[i].number);
        json_uint(json, "targetPort", ports[i].target_port);
        json_str_if(json, "protocol", ports[i].protocol);
        json_flag(json, "plain", ports[i].is_plain);
        json_flag(json, "anothers", ports[i].is_anothers);
        json_end(json);
    }
    json_end(json);
}

static void write_labels(struct json_writer *json, const struct labels *l)
{
    if (l->count == 0)
        return;
    json_object(json, "labels");
    for (size_t i = 0; i < l->count; i++) {
        json_key(json, l->items[i].key);
        json_str(json, NULL, l->items[i].value);
    }
    json_end(json);
}

static void write_addresses(struct json_writer *json, const struct addr *list, size_t count)
{
    char text[ADDR_TEXT_MAX];

    if (count == 0)
        return;
    json_array(json, "addresses");
    for (size_t i = 0; i < count; i++)
        json_cstr(json, NULL, addr_format_ip(&list[i], text));
    json_end(json);
}

static void write_blocks(struct json_writer *json, const struct service *s)
{
    char text[ADDR_TEXT_MAX];

    if (s->block_count == 0)
        return;
    json_array(json, "blocks");
    for (size_t i = 0; i < s->block_count; i++)
        json_strf(json, NULL, "%s/%u", addr_format_ip(&s->blocks[i].base, text), s->blocks[i].bits);
    json_end(json);
}

static void write_routed(struct json_writer *json, const struct service *s)
{
    if (s->routed_count == 0)
        return;
    json_array(json, "routed");
    for (size_t i = 0; i < s->routed_count; i++) {
        json_object(json, NULL);
        write_addr(json, "address", &s->routed[i].at);
        json_str_if(json, "network", s->routed[i].network);
        json_uint(json, "port", s->routed[i].port);
        json_end(json);
    }
    json_end(json);
    json_str_if(json, "monitors", s->monitors);
}

void catalog_write_service(const struct service *s, struct buf *b)
{
    struct json_writer writer = json_writer(b), *json = &writer;

    json_object(json, NULL);
    json_str_if(json, "namespace", s->ns);
    json_str_if(json, "name", s->name);
    json_str_if(json, "fqdn", s->fqdn);
    write_addr(json, "vip4", &s->vip4);
    write_addr(json, "vip6", &s->vip6);
    write_addresses(json, s->addresses, s->address_count);
    write_blocks(json, s);
    write_ports(json, s->ports, s->port_count);
    json_flag(json, "external", s->is_external);
    json_flag(json, "originalDst", s->is_original_dst);
    json_flag(json, "named", s->is_named);
    json_flag(json, "yieldsName", s->yields_name);
    json_str_if(json, "sans", s->sans);
    json_str_if(json, "sessionCookie", s->session_cookie);
    json_str_if(json, "sessionHeader", s->session_header);
    json_str_if(json, "exportTo", s->export_to);
    write_routed(json, s);
    if (s->since_s)
        json_uint(json, "since", (uint64_t)s->since_s);
    json_end(json);
}

static void write_workload(const struct workload *w, struct json_writer *json)
{
    json_object(json, NULL);
    json_str_if(json, "name", w->name);
    json_str_if(json, "namespace", w->ns);
    json_str_if(json, "account", w->account);
    json_str_if(json, "hostId", w->host_id);
    json_str_if(json, "host", w->host);
    if (w->socket.n)
        json_str_if(json, "socket", w->socket);
    else
        write_addr(json, "address", &w->address);
    json_str_if(json, "dnsName", w->dns_name);
    json_flag(json, "firstAddress", w->uses_first_address);
    write_ports(json, w->ports, w->port_count);
    write_labels(json, &w->labels);
    json_str_if(json, "identity", w->identity);
    json_flag(json, "mesh", w->is_mesh);
    json_uint(json, "weight", w->weight);
    json_str_if(json, "locality", w->locality);
    json_str_if(json, "network", w->network);
    json_flag(json, "gateway", w->is_gateway);
    json_flag(json, "relayed", w->is_relayed);
    json_flag(json, "foreign", w->is_foreign);
    json_flag(json, "lastResort", w->is_last_resort);
    json_flag(json, "deploying", w->is_deploying);
    if (w->marked_until_ms)
        json_int(json, "failingUntilMs", w->marked_until_ms);
    json_str_if(json, "withdrawn", w->withdrawn);
    if (w->refusing_port)
        json_uint(json, "refusingPort", w->refusing_port);
    if (w->role_term)
        json_uint(json, "roleTerm", w->role_term);
    json_end(json);
}

void catalog_write_workloads(struct workload *const *workloads, size_t count, struct buf *b)
{
    struct json_writer writer = json_writer(b), *json = &writer;

    json_object(json, NULL);
    json_array(json, "workloads");
    for (size_t i = 0; i < count; i++)
        write_workload(workloads[i], json);
    json_end(json);
    json_end(json);
}

enum endpoint_list catalog_endpoint_list(const struct workload *w)
{
    if (workload_is_unhealthy(w))
        return ENDPOINTS_UNHEALTHY;
    if (w->withdrawn.n)
        return workload_may_be_tried(w) ? ENDPOINTS_WITHDRAWN : ENDPOINTS_UNLISTED;
    return !w->dns_name.n && !w->socket.n && !w->is_relayed ? ENDPOINTS_ADDRESSED : ENDPOINTS_NAMED;
}

/* The reason for bad health is left out, so that a new one causes no push. Callers need to know
 * only a standby, and an instance that has lost against another. */
void catalog_write_endpoints(struct workload *const *workloads, size_t count, struct buf *b)
{
    static const char *const names[] = {"workloads", "named", "unhealthy", "withdrawn"};
    struct json_writer writer = json_writer(b), *json = &writer;
    enum endpoint_list open = ENDPOINTS_ADDRESSED;

    json_object(json, NULL);
    json_array(json, names[open]);
    for (enum endpoint_list list = open; list < ENDPOINTS_UNLISTED; list++) {
        for (size_t i = 0; i < count; i++) {
            struct workload w;

            if (catalog_endpoint_list(workloads[i]) != list)
                continue;
            if (open != list) {
                json_end(json);
                json_array(json, names[list]);
                open = list;
            }
            w = *workloads[i];
            if (list == ENDPOINTS_UNHEALTHY && instance_state_of(w.withdrawn) != INSTANCE_STANDBY &&
                instance_state_of(w.withdrawn) != INSTANCE_SUPERSEDED)
                w.withdrawn = STR_NONE;
            write_workload(&w, json);
        }
    }
    json_end(json);
    json_end(json);
}

/* Report whether calls by address use mutual TLS at this port. While its agent may be down, only
 * strict ports do. */
static bool is_member_port(const struct workload *w, const struct service_port *p)
{
    return w->is_member && !p->is_plain && !p->is_anothers &&
           (p->is_strict || !w->is_last_resort || w->is_deploying);
}

static void write_member_address(struct json_writer *json, struct addr at, uint16_t port)
{
    char text[ADDR_TEXT_MAX];

    at.port = port;
    json_cstr(json, NULL, addr_format(&at, text));
}

static void write_member_ports(const struct service *s, struct str identity, bool strict,
                               struct json_writer *json)
{
    json_array(json, strict ? "strict" : "permissive");
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        for (size_t k = 0; k < w->port_count && str_eq(w->identity, identity); k++) {
            if (!is_member_port(w, &w->ports[k]) || w->ports[k].is_strict != strict)
                continue;
            write_member_address(json, w->address, w->ports[k].target_port);
            for (size_t j = 0; j < w->other_address_count; j++)
                write_member_address(json, w->other_addresses[j], w->ports[k].target_port);
        }
    }
    json_end(json);
}

/* Any further address may be one that moves, unless it is the host's only one of its family. */
static bool may_float(const struct workload *w, const struct addr *at)
{
    size_t alike = w->address.family == at->family;

    for (size_t i = 0; i < w->other_address_count; i++)
        alike += w->other_addresses[i].family == at->family;
    return alike > 1;
}

/* Returns the number of addresses. `json` may be NULL. */
static size_t write_floating(const struct service *s, struct json_writer *json)
{
    size_t count = 0;

    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        for (size_t j = 0; j < w->other_address_count; j++) {
            for (size_t k = 0; k < w->port_count && may_float(w, &w->other_addresses[j]); k++) {
                if (!is_member_port(w, &w->ports[k]))
                    continue;
                count++;
                if (json)
                    write_member_address(json, w->other_addresses[j], w->ports[k].target_port);
            }
        }
    }
    return count;
}

static bool is_only_selected(const struct service *s, struct str identity)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (str_eq(s->workloads[i]->identity, identity) && str_eq(s->workloads[i]->name, s->name))
            return false;
    }
    return true;
}

void catalog_write_members(const struct service *s, struct buf *b)
{
    struct json_writer writer = json_writer(b), *json = &writer;

    json_object(json, NULL);
    for (size_t i = 0; i < s->workload_count; i++) {
        struct str identity = s->workloads[i]->identity;
        bool is_written = !s->workloads[i]->is_member;

        for (size_t k = 0; k < i && !is_written; k++)
            is_written = s->workloads[k]->is_member && str_eq(s->workloads[k]->identity, identity);
        if (is_written)
            continue;
        json_key(json, identity);
        json_object(json, NULL);
        write_member_ports(s, identity, true, json);
        write_member_ports(s, identity, false, json);
        json_flag(json, "selected", is_only_selected(s, identity));
        json_end(json);
    }
    if (write_floating(s, NULL) > 0) { /* in the form of an identity */
        json_object(json, MEMBER_FLOATING);
        json_array(json, "strict");
        json_end(json);
        json_array(json, "permissive");
        write_floating(s, json);
        json_end(json);
        json_end(json);
    }
    json_end(json);
}

void sync_write_registration(const struct local_service *s, struct buf *b)
{
    sync_write_claim(s, NULL, b);
}

void sync_write_claim(const struct local_service *s, const struct promotion *p, struct buf *b)
{
    struct json_writer writer = json_writer(b), *json = &writer;

    json_object(json, NULL);
    json_str_if(json, "namespace", s->ns);
    json_str_if(json, "name", s->name);
    json_str_if(json, "instance", s->instance);
    json_str_if(json, "account", s->account);
    json_uint(json, "port", s->port);
    json_uint(json, "servicePort", s->service_port);
    json_str_if(json, "protocol", s->protocol);
    write_addr(json, "app", &s->app);
    if (s->listen.family && !addr_is_any(&s->listen))
        write_addr(json, "listen", &s->listen);
    write_labels(json, &s->labels);
    if (s->locality.n)
        json_str_if(json, "locality", s->locality);
    if (s->weight)
        json_uint(json, "weight", s->weight);
    json_str_if(json, "withdrawn", s->withdrawn);
    json_str_if(json, "consul", s->consul);
    json_flag(json, "gateway", s->is_gateway);
    json_flag(json, "member", s->is_member);
    json_flag(json, "deploying", s->is_deploying);
    json_flag(json, "private", catalog_is_on_loopback(s));
    if (p) {
        json_int(json, "promotedAtMs", p->at_ms);
        json_flag(json, "justPromoted", p->is_recent);
    }
    json_flag(json, "refusing", s->is_refusing);
    json_flag(json, "ownTls", s->connects || s->has_workload_api);
    write_addresses(json, s->other_addresses, s->other_address_count);
    json_end(json);
}
