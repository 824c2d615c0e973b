/* TLS contexts, and the secrets that they refer to. Secrets are named after their user, not their
 * content: a renewal then changes no listener, and closes no connection. Authorities are the
 * exception, because Envoy verifies a connection only once. */
#include "cmd/modules/envoy/translate/piece.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/pem.h"
#include "pki/cert.h"
#include "pki/holder.h"
#include "pki/key.h"
#include "pki/x509.h"

#include <stdlib.h>

#include "mesh/base/text.h"
#include "mesh/snapshot/tls_rules.h"

#define MESH_ROOTS   STR(ENVOY_MESH_ROOTS)
#define CERTIFICATES "tls_certificate_sds_secret_configs[]"
#define AUTHORITIES  "combined_validation_context.validation_context_sds_secret_config"
#define VALIDATION   "combined_validation_context.default_validation_context"
#define TICKET_KEYS  "session_ticket_keys_sds_secret_config"

static const struct tls_rules *rules_of(const struct translator *t)
{
    static const struct tls_rules none;

    return t->rules->tls ? t->rules->tls : &none;
}

static void add_words(struct msg m, const char *path, struct str words)
{
    for (struct str one; str_next(&words, ' ', &one);)
        msg_opt_text(m, path, one);
}

static void refer_to_secret(struct translator *t, struct msg reference, struct str name)
{
    msg_text(reference, "name", name);
    envoy_config_source(msg_at(reference, "sds_config"), &t->in->source, XDS_SECRET, name);
}

/* Refer to a secret. Returns true if it is new; then the caller fills `secret`. */
static bool use_secret(struct translator *t, struct msg reference, struct str name,
                       struct msg *secret)
{
    refer_to_secret(t, reference, name);
    return envoy_resource(t, XDS_SECRET, name, secret);
}

/* What every BoringSSL has. Envoy rejects any other name and a repeated curve; agents leave them
 * out, as `weft apply` says. */
#define CIPHERS                                                                                    \
    "ECDHE-ECDSA-AES128-GCM-SHA256 ECDHE-RSA-AES128-GCM-SHA256 ECDHE-ECDSA-AES256-GCM-SHA384 "     \
    "ECDHE-RSA-AES256-GCM-SHA384 ECDHE-ECDSA-CHACHA20-POLY1305 ECDHE-RSA-CHACHA20-POLY1305 "       \
    "ECDHE-ECDSA-AES128-SHA ECDHE-RSA-AES128-SHA ECDHE-ECDSA-AES256-SHA ECDHE-RSA-AES256-SHA "     \
    "AES128-GCM-SHA256 AES256-GCM-SHA384 AES128-SHA AES256-SHA"
#define CURVES "X25519 P-256 P-384 P-521"

/* Returns whether it has added any. */
static bool add_known(struct msg m, const char *path, struct str words, struct str known)
{
    bool has_any = false;

    for (struct str rest = words, one; str_next(&rest, ' ', &one);) {
        if (one.n > 0 && str_has_word(known, one) &&
            !str_has_word(str_sub(words, 0, (size_t)(one.p - words.p)), one)) {
            msg_text(m, path, one);
            has_any = true;
        }
    }
    return has_any;
}

static void add_parameters(struct msg common, unsigned min_version, unsigned max_version,
                           struct str ciphers, struct str curves)
{
    struct msg m = msg_at(common, "tls_params");

    msg_word(m, "tls_minimum_protocol_version", min_version == 13 ? "TLSv1_3" : "TLSv1_2");
    msg_word(m, "tls_maximum_protocol_version", max_version == 12 ? "TLSv1_2" : "TLSv1_3");
    add_known(m, "cipher_suites[]", ciphers, STR(CIPHERS));
    /* Older Envoys reject the hybrid group, so it is named only where it is required. */
    if (!add_known(m, "ecdh_curves[]", curves, STR(CURVES)))
        add_known(m, "ecdh_curves[]", curves, STR("X25519MLKEM768"));
}

/* Names of which the peer's certificate must have one, separated by blanks; a URI may end in '*'.
 */
static void add_peer_names(struct msg common, struct str names)
{
    for (struct str name; str_next(&names, ' ', &name);) {
        struct msg m = msg_at(common, VALIDATION ".match_typed_subject_alt_names[]");
        struct addr ip;

        msg_word(m, "san_type",
                 addr_parse_ip(name, &ip) ? "IP_ADDRESS"
                 : str_has(name, ':')     ? "URI"
                 : str_has(name, '@')     ? "EMAIL"
                                          : "DNS");
        if (name.n > 1 && str_ends(name, STR("*")))
            msg_text(m, "matcher.prefix", str_sub(name, 0, name.n - 1));
        else
            msg_text(m, "matcher.exact", name);
    }
}

/* ---- the mesh's own ---- */

/* Documents may have PEM in forms that only agents read. A text without a block stays as it is. */
static struct str strict_pem(struct translator *t, struct str pem)
{
    char *tidy = pem_tidy(pem);
    const struct str text = *tidy ? arena_str(&t->arena, str_from(tidy)) : pem;

    key_wipe(tidy, strlen(tidy));
    mem_free(tidy);
    return text;
}

static struct str mesh_roots(struct translator *t)
{
    const struct tls_rules *r = rules_of(t);
    struct str roots = t->in->roots;

    for (size_t i = 0; i < r->authority_count; i++) {
        const struct str more = strict_pem(t, r->authorities[i].certificates);

        if (r->authorities[i]
                .domains.n) /* in a shared bundle, a foreign root could sign for our trust domain */
            envoy_problem(t,
                          "Envoy does not trust the caCertificates of %.*s; use an agent for calls "
                          "with that mesh",
                          STR_ARG(r->authorities[i].domains));
        else
            roots = arena_printf(&t->arena, "%.*s\n%.*s", STR_ARG(roots), STR_ARG(more));
    }
    return roots;
}

/* All roots exclude the revoked holders, since a peer chooses the path to its root. */
static struct str constrain_roots(struct translator *t, struct str roots)
{
    struct buf pem;

    if (t->in->revoked_holder_count == 0)
        return roots;
    buf_init(&pem, SIZE_MAX / 2);
    holder_exclude(roots, t->in->revoked_holders, t->in->revoked_holder_count, &pem);
    roots = arena_str(&t->arena, buf_str(&pem));
    buf_done(&pem);
    return roots;
}

static void make_mesh_secrets(struct translator *t, const void *arg)
{
    const struct str *identity = arg;
    struct str chain, key;
    struct msg secret;

    if (envoy_resource(t, XDS_SECRET, *identity, &secret) &&
        t->in->certify(t->in->arg, *identity, &chain, &key, &t->err) == 0) {
        msg_text(secret, "tls_certificate.certificate_chain.inline_string", chain);
        msg_text(secret, "tls_certificate.private_key.inline_string", key);
    }
    if (envoy_resource(t, XDS_SECRET, MESH_ROOTS, &secret))
        msg_text(secret, "validation_context.trusted_ca.inline_string",
                 constrain_roots(t, mesh_roots(t)));
}

static void add_mesh_secrets(struct translator *t, struct msg common, struct str identity)
{
    inputs_begin(&t->inputs, "secrets of the mesh", identity);
    (void)envoy_piece(t, make_mesh_secrets, &identity);
    refer_to_secret(t, msg_at(common, CERTIFICATES), identity);
    refer_to_secret(t, msg_at(common, AUTHORITIES), MESH_ROOTS);
    add_parameters(common, rules_of(t)->mesh_min_version, 13, rules_of(t)->mesh_ciphers, STR_NONE);
}

/* Match these identities under each alias of the trust domain; an empty list matches the whole
 * domain. */
static void add_mesh_names(struct translator *t, struct msg common, struct str names)
{
    struct str own = arena_printf(&t->arena, "spiffe://%.*s/", STR_ARG(t->rules->trust_domain));

    if (names.n == 0)
        names = arena_printf(&t->arena, "%s*", own.p);
    add_peer_names(common, names);
    for (struct str name; str_next(&names, ' ', &name);) {
        struct str aliases = str_starts(name, own) ? rules_of(t)->aliases : STR_NONE,
                   path = str_sub(name, own.n, name.n);

        for (struct str alias; str_next(&aliases, ' ', &alias);)
            add_peer_names(common, arena_printf(&t->arena, "spiffe://%.*s/%.*s", STR_ARG(alias),
                                                STR_ARG(path)));
    }
}

/* Sorted, so that the cluster stays as it is while endpoints come and go. */
static void add_endpoint_names(struct translator *t, struct msg common, const struct cluster *c)
{
    struct str *names = ARENA_ARRAY(&t->arena, c->endpoints->count + 1, struct str);
    size_t count = 0;

    for (size_t i = 0; i < c->endpoints->count; i++) {
        if (c->endpoints->endpoints[i].is_mesh || c->tls == CLUSTER_TLS_MUTUAL)
            names[count++] = c->endpoints->endpoints[i].identity;
    }
    qsort(names, count, sizeof(*names), str_compare);
    for (size_t i = 0; i < MAX(count, 1); i++) {
        if (i == 0 || !str_eq(names[i], names[i - 1]))
            add_mesh_names(t, common, names[i]);
    }
}

/* Envoy has one certificate for each cluster, whichever listener a request came to. */
static struct str caller_identity(const struct translator *t)
{
    const struct self *self = t->in->self;

    for (size_t i = 0; i < self->service_count; i++) {
        if (self->services[i].is_gateway) /* envoy_node_read allows no other service then */
            return self->services[i].identity;
    }
    return t->rules->default_identity;
}

/* A TCP connection goes to another instance only if its handshake fails. The called Envoy reads
 * just the first message before it has reached its application, which is enough for TLS 1.3. But it
 * prefers X25519, and asks for a second message if it gets a key of another group (RFC 8446 section
 * 4.1.4). The hybrid group cannot be offered, because its key would always be sent. */
static void await_application(struct msg common, const struct cluster *c)
{
    if (envoy_awaits_application(c, c->endpoints))
        add_words(common, "tls_params.ecdh_curves[]", STR("P-256 X25519"));
}

void envoy_mesh_tls(struct translator *t, struct msg socket, const struct cluster *c,
                    struct str sni)
{
    struct msg m = msg_extension(socket, "", ENVOY_TLS_SOCKET, MSG_UPSTREAM_TLS_CONTEXT),
               common = msg_at(m, "common_tls_context");

    msg_opt_text(m, "sni", sni);
    add_mesh_secrets(t, common, caller_identity(t));
    await_application(common, c);
    if (c->sans.n)
        add_mesh_names(t, common, c->sans);
    else
        add_endpoint_names(t, common, c);
    if (c->protocol == APP_HTTP && c->http != CLUSTER_HTTP_SAME)
        msg_word(common, "alpn_protocols[]",
                 c->http == CLUSTER_HTTP2 ? "istio-h2" : "istio-http/1.1");
    msg_word(common, "alpn_protocols[]", "istio");
}

/* ---- certificates of others ---- */

static bool is_given(const struct tls_text *text)
{
    return text->file.n || text->pem.n;
}

static void add_text(struct translator *t, struct msg secret, const char *path,
                     const struct tls_text *text)
{
    if (text->pem.n)
        msg_text(msg_at(secret, path), "inline_string", strict_pem(t, text->pem));
    else if (text->file.n)
        msg_text(msg_at(secret, path), "filename", text->file);
}

/* Envoy takes the first certificate for the leaf. */
static struct tls_text leaf_first(struct translator *t, struct tls_text text)
{
    struct err ignored; /* a Credential was checked when it was applied */
    struct cert_chain *chain = text.pem.n ? cert_parse_chain(text.pem, &ignored) : NULL;
    struct buf pem;

    if (!chain)
        return text;
    buf_init(&pem, 2 * CERT_TEXT_MAX);
    cert_pem(chain, &pem);
    text.pem = arena_str(&t->arena, buf_str(&pem));
    buf_done(&pem);
    cert_free(chain);
    return text;
}

/* `pair`: the certificate, and behind it the key. */
static void add_certificate(struct translator *t, struct msg common, struct str user,
                            const char *suffix, const struct tls_text pair[2])
{
    struct msg secret;

    if (is_given(&pair[0]) &&
        use_secret(t, msg_at(common, CERTIFICATES),
                   arena_printf(&t->arena, "%.*s/%s", STR_ARG(user), suffix), &secret)) {
        const struct tls_text chain = leaf_first(t, pair[0]);

        add_text(t, secret, "tls_certificate.certificate_chain", &chain);
        add_text(t, secret, "tls_certificate.private_key", &pair[1]);
    }
}

/* A certificate in a file is not known here. */
static bool has_expired(struct translator *t, const struct tls_text *text)
{
    struct err ignored; /* a Credential was checked when it was applied */
    struct cert_chain *chain = text->pem.n ? cert_parse_chain(text->pem, &ignored) : NULL;
    const struct x509 *leaf = chain ? cert_at(chain, 0) : NULL;
    const int64_t end_ms = leaf ? leaf->not_after_ms : INT64_MAX;

    cert_free(chain);
    if (end_ms < INT64_MAX && end_ms >= t->in->now_ms &&
        (!t->out->expiry_ms || end_ms < t->out->expiry_ms))
        t->out->expiry_ms = end_ms + 1;
    return end_ms < t->in->now_ms;
}

static const struct tls_text *pair_at(const struct tls_material *m, size_t i)
{
    return i < 2 ? &m->texts[i ? TLS_TEXT_CERT_2 : TLS_TEXT_CERT] : &m->further[2 * (i - 2)];
}

/* Envoy would choose an expired certificate. Its secret gets the first valid one instead, which
 * changes no listener. */
static void add_certificates(struct translator *t, struct msg common, struct str user,
                             const struct tls_material *m)
{
    const size_t count = is_given(pair_at(m, 1)) ? 2 + m->further_count / 2 : 1;
    size_t valid = 0;

    while (count > 1 && valid < count && has_expired(t, pair_at(m, valid)))
        valid++;
    for (size_t i = 0; i < count; i++) {
        const bool is_replaced = valid < count && i != valid && has_expired(t, pair_at(m, i));

        add_certificate(t, common, user,
                        i ? arena_printf(&t->arena, "certificate-%zu", i + 1).p : "certificate",
                        pair_at(m, is_replaced ? valid : i));
    }
}

static uint64_t digest_of(const struct tls_text *text, uint64_t seed)
{
    return xxh64(text->pem.n ? text->pem : text->file, seed);
}

/* Envoy takes an empty file for no list, and only Envoy sees the file. */
static bool has_crl_file(const struct tls_material *m)
{
    return m->texts[TLS_TEXT_CRL].file.n && !m->texts[TLS_TEXT_CRL].pem.n;
}

/* Without authorities, as when a Credential is missing, no certificate is accepted: Envoy would
 * accept all. Nor is one with a file of revocations. With other authorities or another `version`,
 * the secret has another name. That replaces its cluster or filter chain, whose connections Envoy
 * then drains. */
static void add_authorities(struct translator *t, struct msg common, struct str user,
                            const struct tls_material *m, uint64_t version)
{
    const struct str name =
        arena_printf(&t->arena, "%.*s/authorities#%016llx", STR_ARG(user),
                     (unsigned long long)digest_of(&m->texts[TLS_TEXT_CA], version));
    struct msg secret;

    if ((!is_given(&m->texts[TLS_TEXT_CA]) && !m->system_authorities) || has_crl_file(m))
        msg_text(common, VALIDATION ".verify_certificate_hash[]",
                 arena_printf(&t->arena, "%0*d", 2 * HASH_BYTES, 0));
    msg_at(common, VALIDATION);
    if (!use_secret(t, msg_at(common, AUTHORITIES), name, &secret))
        return;
    if (is_given(&m->texts[TLS_TEXT_CA]))
        add_text(t, secret, "validation_context.trusted_ca", &m->texts[TLS_TEXT_CA]);
    else
        msg_word(secret, "validation_context.trusted_ca.filename", ENVOY_SYSTEM_AUTHORITIES);
    if (has_crl_file(m)) {
        envoy_problem(t,
                      "Envoy refuses every certificate that caCrl %.*s is for, because it would "
                      "take an empty file for no list; put the list into a Credential with weft "
                      "credential create --crl, and name that in credentialName",
                      STR_ARG(m->texts[TLS_TEXT_CRL].file));
    } else if (is_given(&m->texts[TLS_TEXT_CRL])) {
        add_text(t, secret, "validation_context.crl", &m->texts[TLS_TEXT_CRL]);
        envoy_note(t, STR("Envoy does not end the open connections of a peer that a revocation "
                          "list now names; restart it to end them"));
    }
}

static void add_pins(struct msg common, struct str pins)
{
    for (struct str hex, kind; str_next(&pins, ' ', &hex) && str_cut(&hex, ':', &kind);) {
        uint8_t digest[HASH_BYTES];

        if (str_eq(kind, STR("spki")) && hex_decode(hex, digest, sizeof(digest)))
            msg_bytes(common, VALIDATION ".verify_certificate_spki[]",
                      (struct str){(const char *)digest, sizeof(digest)});
        else
            msg_text(common, VALIDATION ".verify_certificate_hash[]", hex);
    }
}

void envoy_origination(struct translator *t, struct msg socket, const struct cluster *c)
{
    struct msg m = msg_extension(socket, "", ENVOY_TLS_SOCKET, MSG_UPSTREAM_TLS_CONTEXT),
               common = msg_at(m, "common_tls_context");
    const struct origination *o = c->origination;

    /* for requests, their host replaces the service's name, here and below */
    msg_opt_text(m, "sni", o->sni.n ? o->sni : c->service_fqdn);
    add_parameters(common, 12, 13, rules_of(t)->ciphers, rules_of(t)->curves);
    add_certificate(t, common, c->name, "certificate", &o->material.texts[TLS_TEXT_CERT]);
    if (o->skip_verify)
        return;
    add_authorities(t, common, c->name, &o->material,
                    digest_of(&o->material.texts[TLS_TEXT_CRL], 0));
    if (!str_has_word(o->names, STR("*")))
        add_peer_names(common, o->names.n ? o->names : c->service_fqdn);
}

/* Whenever Envoy reads the files again, it would make new keys for session tickets. Servers that
 * verify clients depend on that, since a resumed session is not checked against a new list. */
static void keep_tickets(struct translator *t, struct msg context, const struct tls_material *m)
{
    struct msg secret;

    if (m->texts[TLS_TEXT_CERT].file.n &&
        use_secret(t, msg_at(context, TICKET_KEYS), STR("tickets"), &secret))
        msg_bytes(secret, "session_ticket_keys.keys[].inline_bytes", t->in->ticket_key);
}

void envoy_server_tls(struct translator *t, struct msg socket, const struct listener *l,
                      bool is_http)
{
    static const struct tls_termination of_mesh = {.client = TLS_CLIENT_MESH};
    struct msg m = msg_extension(socket, "", ENVOY_TLS_SOCKET, MSG_DOWNSTREAM_TLS_CONTEXT),
               common = msg_at(m, "common_tls_context");
    const struct tls_termination *end = l->tls ? l->tls : &of_mesh;

    if (is_http)
        add_words(common, "alpn_protocols[]", STR("h2 http/1.1"));
    msg_bool(m, "require_client_certificate",
             end->client == TLS_CLIENT_REQUIRED || end->client == TLS_CLIENT_MESH);
    if (end->client == TLS_CLIENT_MESH) {
        add_mesh_secrets(t, common, l->identity);
        add_mesh_names(t, common, end->client_names);
        add_pins(common, end->client_pins);
        return;
    }
    add_parameters(common, end->min_version, end->max_version, end->ciphers, end->curves);
    add_certificates(t, common, l->name, &end->material);
    if (end->client == TLS_CLIENT_NONE) {
        keep_tickets(t, m, &end->material);
        return;
    }
    /* A new list of revocations is routine, and must not close the connections of all clients. */
    add_authorities(t, common, l->name, &end->material, 0);
    add_peer_names(common, end->client_names);
    if (!has_crl_file(&end->material)) /* one pin that matches admits a certificate */
        add_pins(common, end->client_pins);
}
