/* The ports of the workloads that a document selects.
 *
 * A workload has the ports that it registers, and those that Services and ServiceEntries give it.
 * A gateway has those of its Gateways.
 */
#pragma once

#include "mesh/analysis/parts.h"

/* What the selected workloads have, in general and at one port number. */
struct port_survey {
    bool has_service, has_gateway;
    bool has_http; /* a port may carry HTTP */
    bool is_listened_on;
    bool is_incomplete; /* some have ports that are not known, or none yet */
    uint16_t leads_to;  /* where they listen, if callers address the number; else 0 */
    uint16_t example;   /* a port on which a service listens, or 0 */
};

struct port_survey ports_survey(struct world *w, const struct object *o, uint32_t port);
/* A document without a selector or target may be meant for workloads that have not joined yet. */
bool ports_is_aimed(const struct object *o);
/* Is it certain that the document is for workloads that exist, and that none has the port? */
bool ports_lack(struct world *w, const struct object *o, uint32_t port);
/* Is it certain that none of its workloads receives HTTP? */
bool ports_lack_http(const struct port_survey *s);
/* Is it certain that its workloads are services, and that all their ports are declared as HTTP? */
bool ports_are_of_http_services(struct world *w, const struct object *o);
/* Is it certain that they are gateways with servers, of which none asks for a certificate? */
bool ports_are_anonymous(struct world *w, const struct object *o);
/* Are they all services, and does a gateway pass requests to one of them? */
bool ports_is_behind_gateway(struct world *w, const struct object *o);
bool ports_has_sidecar_ingress(struct world *w, struct str ns);
/* Report that the workloads do not have the port. */
void ports_report(struct world *w, const struct check *c, const struct object *o,
                  const struct node *at, uint32_t port, bool is_unsafe);
/* Report a RateLimit or RequestAuthentication whose workloads receive no HTTP. */
void ports_check_http(struct world *w, const struct check *c, const struct object *o);
/* Warn of a port without a protocol, at which a document that reads requests closes connections. */
void ports_check_declared(struct world *w, const struct check *c, const struct object *o);
