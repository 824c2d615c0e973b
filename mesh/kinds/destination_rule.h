/* networking.istio.io DestinationRule: how clients treat a service, and its subsets. Fields:
 * mesh/kinds/destination_rule.c; the traffic policy itself: mesh/kinds/common.h. */
#pragma once

#include "mesh/kinds/common.h"

struct subset {
    const struct node *node;
    struct str name; /* unique, a DNS label */
    struct labels labels;
    struct traffic_policy *traffic_policy; /* NULL: the rule's; a block set here replaces the rule's
                                              block */
};

struct destination_rule {
    const struct node *node;
    struct str host;
    struct traffic_policy *traffic_policy; /* NULL if not given */
    struct subset *subsets;
    size_t subsets_count;
    struct str *export_to; /* none: ["*"] */
    size_t export_to_count;
    struct label_selector *workload_selector; /* client workloads; NULL: all */
};

/* Marks a rule that is derived from a BackendTLSPolicy. The value is a port's name, or "*". */
#define BACKEND_TLS_ANNOTATION "weft/backend-tls"

/* Return that value if `o` is such a rule, with a selector and TLS settings; otherwise nothing. */
struct str destination_rule_backend_port(const struct object *o);

/* The traffic policy settings that apply to one port of one subset. */
struct blocks {
    const struct load_balancer *balance;
    const struct connection_pool *pool;
    const struct client_tls *tls;
    const struct object *backend_rule; /* with BACKEND_TLS_ANNOTATION, if `tls` is from one */
    const struct retry_budget *budget;
    const struct tunnel_settings *tunnel;
    const struct outlier_detection *outlier;
    const struct proxy_protocol *proxy;
};

/* Put the blocks that `p` has for the port over those in `out`. `p` may be NULL. */
void merge_traffic_policy(const struct traffic_policy *p, uint16_t port, struct blocks *out);

extern const struct schema destination_rule_schema;
void destination_rule_validate(const struct check *c, const void *spec);
