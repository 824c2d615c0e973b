#include "cmd/modules/acme/server/former_certificate.h"

#include "cmd/modules/acme/server/acme_rows.h"
#include "cmd/modules/gateway_api/derive/derive.h"
#include "cmd/modules/gateway_api/server/gateway_api.h"
#include "cmd/server/change/change.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"
#include "pki/cert.h"

static const struct object *find_stored(const struct change *x, const struct object_meta *m)
{
    return validate_index_find(publish_index(x->to->server->publish), m);
}

/* Return the Credential as it will be after the change, or NULL. */
static const struct object *find_changed(const struct change *x, const struct object_meta *m)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (o->meta.kind == m->kind && str_eq(o->meta.name, m->name) && str_eq(o->meta.ns, m->ns))
            return change_deletes(x, i) ? NULL : o;
    }
    return find_stored(x, m);
}

static bool has_acme(const struct object *credential)
{
    return credential && ((const struct credential *)credential->spec)->acme;
}

static int read_row(const struct change *x, const struct object *credential, struct acme_row *out,
                    struct err *err)
{
    return acme_row_read(x->to->server->store,
                         acme_row_name(x->arena, credential->meta.ns, credential->meta.name),
                         x->arena, out, err);
}

static void wipe_key(const struct acme_row *row)
{
    if (row->key.n)
        key_wipe((void *)(uintptr_t)row->key.p, row->key.n);
}

/* Store `row` with this certificate, unless that cannot be read. */
static int write_row(const struct change *x, const struct object *credential, struct acme_row row,
                     struct str chain, struct str key, struct err *err)
{
    struct err ignored;
    struct cert_chain *parsed = cert_parse_chain(chain, &ignored);
    struct buf names;
    int rc;

    if (!parsed)
        return 0;
    buf_init(&names, CERT_BYTES_MAX);
    cert_format_dns_names(parsed, &names);
    row.hosts = buf_str(&names);
    row.directory = STR(ACME_FORMER);
    row.chain = chain;
    row.key = key;
    rc = acme_row_write(x->to->server->store,
                        acme_row_name(x->arena, credential->meta.ns, credential->meta.name), &row,
                        err);
    buf_done(&names);
    cert_free(parsed);
    return rc;
}

/* Give `to` the certificate of `from`, if it is to have one by ACME and serves none. One that is
 * left from a deleted Credential may be for other hosts. */
static int pass_on(const struct change *x, const struct object *from, const struct object *to,
                   struct err *err)
{
    const struct credential *files = from ? from->spec : NULL;
    struct acme_row own = {0}, former = {0};
    int rc;

    if (!files || !has_acme(to))
        return 0;
    rc = read_row(x, to, &own, err);
    if (rc == 0 && files->acme)
        rc = read_row(x, from, &former, err);
    if (rc == 0 && (own.chain.n == 0 || !has_acme(find_stored(x, &to->meta))))
        rc = files->acme ? write_row(x, to, own, former.chain, former.key, err)
                         : write_row(x, to, own, files->certificate, files->private_key, err);
    wipe_key(&own);
    wipe_key(&former);
    return rc;
}

static bool have_common_host(const struct object *gateway, const struct gateway_server *a,
                             const struct gateway_server *b)
{
    for (size_t i = 0; i < a->hosts_count; i++) {
        for (size_t k = 0; k < b->hosts_count; k++) {
            if (str_eq_nocase(host_grant_read(gateway, a->hosts[i]).host,
                              host_grant_read(gateway, b->hosts[k]).host))
                return true;
        }
    }
    return false;
}

/* Return the Credential with which the stored Gateway serves a host of `server`, or empty. */
static struct str former_name(const struct object *stored, const struct gateway_server *server)
{
    const struct gateway *g = stored->spec;

    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        if (s->tls && s->port.number == server->port.number && have_common_host(stored, s, server))
            return s->tls->credential_name;
    }
    return STR_NONE;
}

/* Credentials are those of the namespaces of the gateways that the Gateway selects. */
static int keep_for_server(const struct change *x, const struct object *stored,
                           const struct gateway_server *server, struct err *err)
{
    const struct validate_scope scope = registered_scope(x->to->server);
    struct object_meta from = {.kind = kind_get(KIND_CREDENTIAL)}, to = from;

    from.name = former_name(stored, server);
    to.name = server->tls ? server->tls->credential_name : STR_NONE;
    if (from.name.n == 0 || to.name.n == 0 || str_eq(from.name, to.name))
        return 0;
    for (size_t i = 0; scope.gateway_ns(scope.arg, stored, &i, &from.ns);) {
        to.ns = from.ns;
        if (gateway_reaches(stored, from.ns) &&
            pass_on(x, find_stored(x, &from), find_changed(x, &to), err))
            return -1;
    }
    return 0;
}

static int keep_for_gateway(const struct change *x, const struct object *o, struct err *err)
{
    const struct object *stored = find_stored(x, &o->meta);
    const struct gateway *g = o->spec;

    for (size_t i = 0; stored && i < g->servers_count; i++) {
        if (keep_for_server(x, stored, &g->servers[i], err))
            return -1;
    }
    return 0;
}

static int keep_for_derived(const struct change *x, struct err *err)
{
    struct derivation *after = gateway_api_derive(x);
    const struct object_list all = after ? derivation_documents(after) : (struct object_list){0};
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < all.count; i++) {
        if (all.items[i]->meta.kind->id == KIND_GATEWAY)
            rc = keep_for_gateway(x, all.items[i], err);
    }
    derivation_free(after);
    return rc;
}

int former_certificates_keep(struct change *x, enum server_change_step step)
{
    struct err *err = &x->result->err;
    int rc;

    if (step != SERVER_CHANGE_PREPARE)
        return 0;
    rc = keep_for_derived(x, err);
    for (size_t i = 0; rc == 0 && i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        enum kind_id kind = o->meta.kind->id;

        if (kind == KIND_CREDENTIAL)
            rc = pass_on(x, find_stored(x, &o->meta), o, err);
        else if (kind == KIND_GATEWAY)
            rc = keep_for_gateway(x, o, err);
    }
    return rc ? err_wrap(err, "the certificate in use cannot be kept; nothing was changed") : 0;
}
