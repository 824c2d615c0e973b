/* Which ports of this host are taken in for a service: the registered one with those that Services and ServiceEntries have
 * besides, or those that the Sidecar of the workload lists in their place. What such a list leaves out still comes through
 * the agent, under the same mutual TLS, but as opaque bytes; Istio's proxies hand it on likewise. */
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include "mesh/catalog/catalog.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/gateway.h"
#include "mesh/schema/container_port.h"

#define SSH_PORT 22 /* never redirected: the way in when all else fails */

/* What comes of a workload's Sidecar, for messages. */
struct inbound_builder {
    struct compiler *b;
    const struct local_service *service;
    const struct object *from;
    const struct sidecar *spec;
};

static void left_out(const struct inbound_builder *t, const struct sidecar_ingress *in, const char *why)
{
    struct finding *f =
        findings_add(t->b->f, FIND_CONFLICT, SEVERITY_WARNING, "service %.*s/%.*s: ingress port %u is left out: %s",
                     STR_ARG(t->service->ns), STR_ARG(t->service->name), in->port->number, why);

    f->object = compile_object_name(t->b, t->from);
    f->pointer = STR("/spec/ingress");
}

/* defaultEndpoint: loopback as it is written; every other address means this host's. */
static struct addr application(const struct inbound_builder *t, const struct sidecar_ingress *in, uint16_t number, struct str *socket)
{
    const struct addr *host = model_local_address(t->b->self);
    struct str text = in->default_endpoint;
    struct addr at;
    uint64_t port = number;

    if (text.n == 0)
        return number == t->service->port ? t->service->app : addr_with_port(*host, number);
    if (common_is_socket_path(text)) {
        *socket = str_sub(text, sizeof("unix://") - 1, text.n);
        return addr_of_socket(*socket);
    }
    if (addr_parse(text, &at))
        return addr_is_any(&at) ? addr_with_port(*host, at.port) : at;
    /* ":PORT" is what the kind's check leaves over */
    return addr_with_port(*host, str_uint(str_sub(text, 1, text.n), 1, 65535, &port) ? (uint16_t)port : number);
}

/* captureMode NONE opens `bind`, or the host's own address. */
static struct addr own_socket(const struct inbound_builder *t, const struct sidecar_ingress *in, uint16_t number)
{
    struct addr at;

    if (in->capture != SIDECAR_CAPTURE_NONE)
        return number == t->service->port ? t->service->listen : (struct addr){0};
    if (in->bind.n && addr_parse_ip(in->bind, &at))
        return addr_with_port(at, number);
    return addr_with_port(*model_local_address(t->b->self), number);
}

static bool has_own_port(const struct self *self, uint16_t port)
{
    for (size_t i = 0; i < self->own_port_count; i++) {
        if (self->own_ports[i] == port)
            return true;
    }
    return false;
}

static bool is_excluded(const struct self *self, uint16_t port)
{
    for (size_t i = 0; i < self->excluded_count; i++) {
        if (port >= self->excluded[i].first && port <= self->excluded[i].last)
            return true;
    }
    return false;
}

/* A Sidecar for several workloads of one host lists the ports of all. */
static bool is_anothers(const struct inbound_builder *t, uint16_t port)
{
    if (port == t->service->port)
        return shared_port_is_anothers(t->b, t->service);
    for (size_t i = 0; i < t->b->self->service_count; i++) {
        const struct local_service *s = &t->b->self->services[i];

        if (s != t->service && !s->is_gateway && s->port == port)
            return true;
    }
    return false;
}

static bool sends_to_itself(const struct inbound *in)
{
    return in->listen.family && in->listen.port == in->app.port &&
           (addr_is_any(&in->listen) || addr_eq(&in->listen, &in->app));
}

/* PASSTHROUGH is the application's business: opaque bytes, as HTTPS and TLS are anyhow. */
static void end_tls(const struct sidecar_ingress *in, struct inbound *out)
{
    if (!in->tls || in->tls->mode == SERVER_TLS_PASSTHROUGH)
        return;
    out->tls = in->tls;
    out->protocol = str_eq(in->port->protocol, STR("HTTPS")) ? STR("HTTP") : STR("TCP");
}

/* NULL, or why it is not to be. */
static const char *what_is_wrong(const struct inbound_builder *t, const struct sidecar_ingress *in, const struct inbound *one)
{
    if (has_own_port(t->b->self, one->port) || (!one->app_socket.n && has_own_port(t->b->self, one->app.port)))
        return "it, or its defaultEndpoint, belongs to the agent of this host itself";
    if (in->capture != SIDECAR_CAPTURE_NONE && is_excluded(t->b->self, one->port))
        return "this host does not let it be captured: sshd is there, or exclude_inbound_ports in agent.ini has it";
    if (t->b->self->is_uncaptured && in->capture != SIDECAR_CAPTURE_NONE && one->port != t->service->port)
        return "nothing is redirected on this host; captureMode NONE opens it";
    if (sends_to_itself(one))
        return "the application would be its own address; say where it is by defaultEndpoint";
    return NULL;
}

static void take_ingress(const struct inbound_builder *t, const struct sidecar_ingress *in)
{
    uint16_t number = (uint16_t)in->port->number;
    struct inbound one = {.service = t->service,
                          .port = number,
                          .protocol = in->port->protocol,
                          .listen = own_socket(t, in, number),
                          .pool = in->connection_pool ? in->connection_pool : t->spec->inbound_connection_pool};
    const char *why;

    if (is_anothers(t, number))
        return;
    one.app = application(t, in, number, &one.app_socket);
    end_tls(in, &one);
    why = what_is_wrong(t, in, &one);
    why = why ? why : compile_inbound_port(t->b, &one);
    if (why)
        left_out(t, in, why);
}

static bool lists_port(const struct sidecar *spec, uint16_t port)
{
    for (size_t i = 0; i < spec->ingress_count; i++) {
        if (spec->ingress[i].port->number == port)
            return true;
    }
    return false;
}

/* Does a former port lead to an application whose own port asks for the Sidecar's TLS? */
static bool avoids_tls(const struct sidecar *spec, const struct local_service *s)
{
    if (!spec || !s->successor || s->successor->port == s->port || !addr_eq(&s->app, &s->successor->app))
        return false;
    for (size_t i = 0; i < spec->ingress_count; i++) {
        if (spec->ingress[i].port->number == s->successor->port && spec->ingress[i].tls)
            return true;
    }
    return false;
}

/* ---- what documents offer besides ---- */

static bool has_gateway_port(const struct compiler *b, uint16_t port)
{
    bool is_gateway = false;

    for (size_t i = 0; i < b->self->service_count; i++)
        is_gateway = is_gateway || b->self->services[i].is_gateway;
    for (size_t i = 0; is_gateway && i < b->gateway_count; i++) {
        const struct gateway *g = b->gateways[i]->spec;

        for (size_t k = 0; k < g->servers_count; k++) {
            if (g->servers[k].port.number == port)
                return true;
        }
    }
    return false;
}

/* Clients come there with the mesh's TLS, which the application does not speak. */
static void take_offered(struct inbound_builder *t, const struct offer *offer, const struct service_port *p)
{
    const struct local_service *s = t->service;
    uint16_t target = model_target(s, p->number, p->target_port);
    struct inbound one = {.service = s,
                          .port = target,
                          .protocol = p->protocol,
                          .app = addr_with_port(s->app, target),
                          .pool = t->spec ? t->spec->inbound_connection_pool : NULL,
                          .offer = offer,
                          .offered_port = p->number,
                          .offered = compile_service_in(t->b, s->ns, offer->hosts[0])};

    if (target == s->port || target == SSH_PORT || (t->spec && lists_port(t->spec, target)) || is_anothers(t, target))
        return;
    if (has_own_port(t->b->self, target) || is_excluded(t->b->self, target) || has_gateway_port(t->b, target))
        return;
    (void)compile_inbound_port(t->b, &one); /* what an older document has already stays as that says */
}

static void take_offers(struct inbound_builder *t)
{
    const struct object *o = NULL;
    struct service_port p;
    struct offer offer;

    while ((o = compile_next_offer(t->b, t->service, o, &offer))) {
        for (size_t i = 0; catalog_offered_port(o, i, &p); i++)
            take_offered(t, &offer, &p);
    }
}

void compile_inbound(struct compiler *b, const struct local_service *s)
{
    struct inbound_builder t = {.b = b, .service = s};
    const char *why;
    struct inbound registered = {.service = s, .port = s->port, .listen = s->listen, .app = s->app};

    /* A container that has just restarted: its callers try another instance, where a 403 would be final. */
    if (s->lacks_rules && container_port_is_chosen(&s->labels, s->port))
        return;
    t.from = scope_sidecar(b->documents.items, b->documents.count, b->c->root_namespace, s->ns, &s->labels);
    t.spec = t.from ? t.from->spec : NULL;
    for (size_t i = 0; t.spec && i < t.spec->ingress_count; i++)
        take_ingress(&t, &t.spec->ingress[i]);
    if (!b->self->is_uncaptured)
        take_offers(&t);
    if ((t.spec && lists_port(t.spec, s->port)) || shared_port_is_anothers(b, s) || avoids_tls(t.spec, s))
        return;
    registered.protocol = s->protocol;
    registered.pool = t.spec ? t.spec->inbound_connection_pool : NULL;
    why = compile_inbound_port(b, &registered);
    if (why)
        findings_add(b->f, FIND_CONFLICT, SEVERITY_WARNING, "service %.*s/%.*s gets no traffic from other hosts: %s (%u)",
                     STR_ARG(s->ns), STR_ARG(s->name), why, s->port);
}
