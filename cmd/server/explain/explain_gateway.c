/* A call from outside the mesh, as a gateway serves it. */
#include "cmd/server/explain/explain_parts.h"

#include "mesh/expr/url.h"
#include "pki/cert.h"

const struct listener *explain_find_gateway(const struct explanation *e, uint16_t port)
{
    const struct snapshot *rules = e->view->rules;

    for (size_t i = 0; i < rules->listener_count; i++) {
        const struct listener *l = rules->listeners[i];

        if (l->kind == LISTENER_GATEWAY && !l->is_chain && l->at.port == port)
            return l->reads_sni && !l->tcp_count
                       ? snapshot_chain_of_host(rules, &l->at, e->stream.in_head.authority)
                       : l;
    }
    return NULL;
}

static const struct local_service *find_owner(const struct self *self, const struct listener *l)
{
    for (size_t i = 0; i < self->service_count; i++) {
        if (self->services[i].is_gateway && str_eq(self->services[i].identity, l->identity))
            return &self->services[i];
    }
    return self->services;
}

/* ---- the handshake ---- */

static enum handshake handshake_of(const struct listener *l)
{
    if (!l->tls)
        return l->is_chain ? HANDSHAKE_TLS : l->http ? HANDSHAKE_NONE : HANDSHAKE_ANY;
    return l->tls->client == TLS_CLIENT_MESH       ? HANDSHAKE_MESH
           : l->tls->client == TLS_CLIENT_REQUIRED ? HANDSHAKE_CLIENT_CERTIFICATE
                                                   : HANDSHAKE_TLS;
}

/* A certificate in a file of the host is not known here. */
static bool may_have_name(const struct tls_text *certificate, struct str name)
{
    struct err unknown;
    struct cert_chain *c = cert_parse_chain(certificate->pem, &unknown);
    bool may = c ? cert_has_name(c, name) : certificate->file.n > 0;

    cert_free(c);
    return may;
}

static void explain_handshake(struct explanation *e, const struct listener *l)
{
    const struct tls_text *texts = l->tls ? l->tls->material.texts : NULL;
    const struct str name = url_host_of(e->stream.in_head.authority);

    e->handshake = handshake_of(l);
    if (e->handshake == HANDSHAKE_CLIENT_CERTIFICATE || e->handshake == HANDSHAKE_MESH)
        explain_add_step(e, STEP_CLIENT,
                         e->handshake == HANDSHAKE_MESH ? STR("it needs a certificate of the mesh")
                                                        : STR("it needs a certificate"));
    e->lacks_name = texts && texts[TLS_TEXT_CERT].pem.n && name.n &&
                    !may_have_name(&texts[TLS_TEXT_CERT], name) &&
                    !may_have_name(&texts[TLS_TEXT_CERT_2], name);
    for (size_t i = 0; l->tls && e->lacks_name && i < l->tls->material.further_count; i += 2)
        e->lacks_name = !may_have_name(&l->tls->material.further[i], name);
    if (e->lacks_name)
        explain_add_step(
            e, STEP_CLIENT,
            arena_printf(
                e->a,
                "it refuses the gateway's certificate, if it checks it: that is not valid for %.*s",
                STR_ARG(name)));
}

void explain_compare_handshakes(const struct prediction *before, struct prediction *after)
{
    static const char *const demands[] = {
        [HANDSHAKE_NONE] = "the gateway no longer speaks TLS at this port",
        [HANDSHAKE_TLS] = "the gateway requires TLS, with a certificate that is not the mesh's",
        [HANDSHAKE_CLIENT_CERTIFICATE] = "the gateway requires TLS with a client certificate",
        [HANDSHAKE_MESH] = "the gateway requires a client certificate of the mesh"};
    const bool connects =
        after->handshake == before->handshake || after->handshake == HANDSHAKE_ANY ||
        (after->handshake == HANDSHAKE_TLS && before->handshake == HANDSHAKE_CLIENT_CERTIFICATE) ||
        (after->handshake == HANDSHAKE_NONE && before->handshake == HANDSHAKE_ANY);

    if (after->is_refused || (connects && (!after->lacks_name || before->lacks_name)))
        return;
    *after = (struct prediction){
        .is_refused = true,
        .result = connects ? STR("the gateway's certificate is not valid for this name")
                           : str_from(demands[after->handshake])};
}

/* ---- the call ---- */

/* A client asks for the host of its URL. */
static struct str server_name_of(const struct explanation *e)
{
    struct str host = url_host_of(e->stream.in_head.authority);

    return arena_lower(e->a, str_sub(host, 0, host.n - str_ends(host, STR("."))));
}

void explain_gateway(struct explanation *e, const struct listener *l, const struct addr *from)
{
    struct judged j = {.client = {.kind = LISTENER_GATEWAY,
                                  .is_tls = l->tls != NULL,
                                  .remote = *from,
                                  .original = e->address}};

    if (l->is_chain)
        j.client.sni = server_name_of(e);
    explain_handshake(e, l);
    e->rules = e->view->rules;
    e->forwarded_for = *from;
    e->is_client_unknown = from->family == 0;
    if (l->tls)
        e->stream.in_head.scheme = STR("https");
    if (!l->http)
        e->is_connection = true;
    if (e->is_connection)
        e->stream.in_head.path = STR_NONE;
    else
        explain_edge_headers(e, l, from);
    http_head_share(&j.stream.in_head, &e->stream.in_head, e->a);
    j.info.stream = e->is_connection ? NULL : &j.stream;
    explain_filters(e, e->view, find_owner(&e->view->self, l), l, &j);
    if (!e->is_refused)
        explain_routes(e, l, &j.info);
    authentication_done(&j.tokens);
}
