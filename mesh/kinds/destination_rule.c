#include "mesh/kinds/destination_rule.h"

#include "mesh/kinds/check.h"
#include "mesh/kinds/kinds.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct field subset_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(subset, name), .flags = FIELD_REQUIRED,
     .check = common_check_dns_label, .editor = EDITOR_FREE, .meaning = "Name that routes use."},
    {"labels", FIELD_LABELS, SCHEMA_AT(subset, labels), .flags = FIELD_ISTIO_LABELS,
     .editor = EDITOR_FREE, .meaning = "Labels of its endpoints; none is all of them."},
    {"trafficPolicy", FIELD_MESSAGE, SCHEMA_AT(subset, traffic_policy),
     .message = &traffic_policy_schema, .editor = EDITOR_FREE,
     .meaning = "Policy of this subset; a block here replaces the rule's block."},
};
static SCHEMA(subset_schema, "Subset", subset, subset_fields);

static const struct field destination_rule_fields[] = {
    {"host", FIELD_STRING, SCHEMA_AT(destination_rule, host), .flags = FIELD_REQUIRED,
     .check = common_check_wildcard_host, .editor = EDITOR_OWN_SERVICE,
     .meaning = "Service, or services by wildcard."},
    {"trafficPolicy", FIELD_MESSAGE, SCHEMA_AT(destination_rule, traffic_policy),
     .message = &traffic_policy_schema, .editor = EDITOR_FREE, .meaning = "How clients treat it."},
    {"subsets", FIELD_MESSAGES, SCHEMA_LIST(destination_rule, subsets), .message = &subset_schema,
     .editor = EDITOR_FREE, .meaning = "Named parts of its endpoints."},
    {"exportTo", FIELD_STRINGS, SCHEMA_LIST(destination_rule, export_to),
     .check = common_check_export_to, .editor = EDITOR_BY_KIND,
     .meaning = "Namespaces that see it: \".\", \"*\" (the default) or names."},
    {"workloadSelector", FIELD_MESSAGE, SCHEMA_AT(destination_rule, workload_selector),
     .message = &match_labels_schema, .editor = EDITOR_BY_KIND,
     .meaning = "Clients that it applies to; all when not given."},
};
SCHEMA(destination_rule_schema, "DestinationRule", destination_rule, destination_rule_fields);

/* clang-format on */

/* ---- blocks ---- */

static const struct port_traffic_policy *port_entry(const struct traffic_policy *p, uint16_t port)
{
    for (size_t i = 0; i < p->port_level_count; i++) {
        if (p->port_level[i].port.number == port)
            return &p->port_level[i];
    }
    return NULL;
}

/* A policy's blocks go over those of the one before; an entry for the port counts alone, and what
 * it omits is the default. A retry budget and what wraps connections are not among what it replaces. */
void merge_traffic_policy(const struct traffic_policy *p, uint16_t port, struct blocks *out)
{
    const struct port_traffic_policy *l;

    if (!p)
        return;
    if (p->retry_budget)
        out->budget = p->retry_budget;
    if (p->tunnel || p->proxy_protocol) { /* one excludes the other */
        out->tunnel = p->tunnel;
        out->proxy = p->proxy_protocol;
    }
    l = port_entry(p, port);
    if (l) {
        out->balance = l->load_balancer;
        out->pool = l->connection_pool;
        out->tls = l->tls;
        out->outlier = l->outlier_detection;
        return;
    }
    if (p->load_balancer)
        out->balance = p->load_balancer;
    if (p->connection_pool)
        out->pool = p->connection_pool;
    if (p->tls)
        out->tls = p->tls;
    if (p->outlier_detection)
        out->outlier = p->outlier_detection;
}

struct str destination_rule_backend_port(const struct object *o)
{
    const struct destination_rule *r = o->meta.kind->id == KIND_DESTINATION_RULE ? o->spec : NULL;

    if (!r || !r->workload_selector || !r->traffic_policy || !r->traffic_policy->tls)
        return STR_NONE;
    return labels_get(&o->meta.annotations, STR(BACKEND_TLS_ANNOTATION));
}

/* ---- checks ---- */

void destination_rule_validate(const struct check *c, const void *spec)
{
    const struct destination_rule *r = spec;
    if (r->traffic_policy)
        check_policy(c, r->traffic_policy);
    for (size_t i = 0; i < r->subsets_count; i++) {
        const struct subset *s = &r->subsets[i];

        if (s->traffic_policy)
            check_policy(c, s->traffic_policy);
        else if (s->labels.count == 0) /* with a policy it is the way to give one host several */
            WARN(c, s->node, "the subset \"%.*s\" has neither labels nor a trafficPolicy: it is the same as the whole service",
                 STR_ARG(s->name));
        for (size_t j = 0; j < i; j++) {
            if (s->name.n && str_eq(s->name, r->subsets[j].name)) {
                FAIL(c, check_member(s->node, "name"), FIND_VALUE,
                     "the subset \"%.*s\" is declared twice", STR_ARG(s->name));
                break;
            }
        }
    }
    check_export_to(c, r->node, r->export_to, r->export_to_count);
    if (r->workload_selector && r->export_to_count &&
        (r->export_to_count > 1 ||
         (!str_eq(r->export_to[0], STR(".")) && !str_eq(r->export_to[0], c->m->ns))))
        FAIL(c, check_member(r->node, "exportTo"), FIND_VALUE,
             "a DestinationRule with workloadSelector is for its own namespace only: write "
             /* An example, not JSON output */
             "exportTo: [\".\"] or leave it out");
}
