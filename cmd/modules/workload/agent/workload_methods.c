#include "cmd/modules/workload/agent/workload_methods.h"

#include "cmd/modules/workload/common/service_jwt.h"
#include "mesh/base/secret.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/protobuf.h"
#include "mesh/snapshot/tls_rules.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/jwk.h"
#include "pki/key_lock.h"

#define SERVICE_PATH "/SpiffeWorkloadAPI/"

/* The numbers of fields, by message. */
enum { MAP_KEY = 1, MAP_VALUE = 2 };
enum { X509_RESPONSE_SVIDS = 1, X509_RESPONSE_FEDERATED = 3 };
enum { X509_ID = 1, X509_CHAIN = 2, X509_KEY = 3, X509_BUNDLE = 4 };
enum { X509_BUNDLES = 2 };
enum { JWT_REQUEST_AUDIENCE = 1, JWT_REQUEST_ID = 2 };
enum { JWT_RESPONSE_SVIDS = 1 };
enum { JWT_ID = 1, JWT_TOKEN = 2 };
enum { JWT_BUNDLES = 1 };
enum { VALIDATE_AUDIENCE = 1, VALIDATE_TOKEN = 2 };
enum { VALID_ID = 1, VALID_CLAIMS = 2 };
enum { STRUCT_FIELDS = 1, VALUE_NUMBER = 2, VALUE_STRING = 3, VALUE_LIST = 6, LIST_VALUES = 1 };

static int refuse_malformed(struct err *err)
{
    return err_set(err, ERR_INVALID, "the request is malformed");
}

/* Open the entry of a trust domain in a map of bundles. The caller writes its value. */
static size_t begin_bundle(struct buf *out, uint32_t field, struct str domain, struct arena *a)
{
    size_t at = protobuf_begin(out, field);

    protobuf_text(out, MAP_KEY, arena_printf(a, "spiffe://%.*s", STR_ARG(domain)));
    return at;
}

/* ---- X.509 ---- */

static void add_certificates(const struct cert_chain *chain, struct buf *out)
{
    for (size_t i = 0; chain && i < cert_count(chain); i++)
        buf_add(out, cert_der(chain, i));
}

static bool is_own_domain(const struct workload_facts *f, struct str domain)
{
    return str_eq(domain, f->trust_domain) || (f->trust && str_has_word(f->trust->aliases, domain));
}

/* Write the roots that the agent itself trusts for a domain. */
static void write_roots(const struct workload_facts *f, struct str domain, uint32_t field,
                        struct buf *out)
{
    const size_t at = protobuf_begin(out, field);
    const bool is_own = is_own_domain(f, domain);

    if (is_own)
        add_certificates(creds_roots(f->creds), out);
    for (size_t i = 0; f->trust && i < f->trust->authority_count; i++) {
        const struct tls_rule_authority *authority = &f->trust->authorities[i];
        struct cert_chain *roots;
        struct err unreadable; /* the server has checked them */

        if (authority->domains.n ? !str_has_word(authority->domains, domain) : !is_own)
            continue;
        roots = cert_parse(authority->certificates, &unreadable);
        add_certificates(roots, out);
        cert_free(roots);
    }
    protobuf_end(out, at);
}

static void write_bundle(const struct workload_facts *f, struct str domain, uint32_t field,
                         struct arena *a, struct buf *out)
{
    const size_t at = begin_bundle(out, field, domain, a);

    write_roots(f, domain, MAP_VALUE, out);
    protobuf_end(out, at);
}

/* Write an entry of the map for each trusted domain but the mesh's own. */
static void write_other_bundles(const struct workload_facts *f, uint32_t field, struct arena *a,
                                struct buf *out)
{
    struct map written;

    if (!f->trust)
        return;
    map_init(&written);
    map_put(&written, f->trust_domain, &written);
    for (size_t i = 0; i <= f->trust->authority_count; i++) {
        struct str domains = i ? f->trust->authorities[i - 1].domains : f->trust->aliases, domain;

        while (str_next(&domains, ' ', &domain)) {
            if (domain.n && !map_put(&written, domain, &written))
                write_bundle(f, domain, field, a, out);
        }
    }
    map_done(&written);
}

static int refuse_early(const struct workload_facts *f, struct err *err)
{
    return err_set(err, ERR_IO, "the service %.*s has no valid certificate yet: see weft status",
                   STR_ARG(f->service->name));
}

/* The agent keeps the certificate of a refused service on disk, and forgets the refusal at a reload
 * or a restart. Only a service whose rules it has is known to be accepted. */
static int fetch_x509_svid(const struct workload_facts *f, struct str request, struct arena *a,
                           struct buf *out, struct err *err)
{
    size_t svid, chain;
    struct secret key;
    int rc;

    (void)request;
    if (!f->creds || f->service->lacks_rules || f->now_ms >= creds_not_after_ms(f->creds))
        return refuse_early(f, err);
    secret_init(&key, KEY_LOCK_PEM_MAX);
    rc = key_pkcs8(creds_key(f->creds, 0), &key, err);
    svid = protobuf_begin(out, X509_RESPONSE_SVIDS);
    protobuf_text(out, X509_ID, creds_uri(f->creds));
    chain = protobuf_begin(out, X509_CHAIN);
    add_certificates(creds_chain(f->creds, 0), out);
    protobuf_end(out, chain);
    protobuf_bytes(out, X509_KEY, secret_str(&key));
    write_roots(f, f->trust_domain, X509_BUNDLE, out);
    protobuf_end(out, svid);
    write_other_bundles(f, X509_RESPONSE_FEDERATED, a, out);
    secret_done(&key);
    return rc;
}

static int fetch_x509_bundles(const struct workload_facts *f, struct str request, struct arena *a,
                              struct buf *out, struct err *err)
{
    (void)request;
    if (!f->creds)
        return refuse_early(f, err);
    write_bundle(f, f->trust_domain, X509_BUNDLES, a, out);
    write_other_bundles(f, X509_BUNDLES, a, out);
    return 0;
}

/* ---- JWT ---- */

/* Find the token that has the audiences of the request, in any order, and no other. */
static const struct label *find_token(const struct local_service *s, const struct node *wanted)
{
    for (size_t i = 0; i < s->jwts.count; i++) {
        const struct label *jwt = &s->jwts.items[i];
        bool is_same = true;

        for (const struct node *n = wanted->first; n; n = n->next)
            is_same &= service_jwt_has_audience(jwt->value, n->text);
        for (struct str rest = jwt->value, one; service_jwt_next_audience(&rest, &one);)
            is_same &= node_list_has(wanted, one);
        if (is_same)
            return jwt;
    }
    return NULL;
}

static int fetch_jwt_svid(const struct workload_facts *f, struct str request, struct arena *a,
                          struct buf *out, struct err *err)
{
    const struct local_service *s = f->service;
    struct node *audiences = node_new(a, NODE_LIST);
    struct str id = STR_NONE, token;
    struct protobuf p = protobuf_read(request);
    const struct label *jwt;
    size_t at;

    while (protobuf_next(&p)) {
        if (p.field == JWT_REQUEST_ID)
            id = p.text;
        if (p.field == JWT_REQUEST_AUDIENCE && p.text.n)
            node_append(audiences, node_string(a, p.text));
    }
    if (p.failed)
        return refuse_malformed(err);
    if (audiences->count == 0)
        return err_set(err, ERR_INVALID, "the request has no audience");
    if (id.n && !str_eq(id, s->identity))
        return err_set(err, ERR_DENIED, "this user has only the identity %.*s",
                       STR_ARG(s->identity));
    jwt = find_token(s, audiences);
    if (!jwt)
        return err_set(err, ERR_DENIED,
                       "the service %.*s has no token for just these audiences: add a key to it in "
                       "services.d, such as jwt.NAME = FIRST, SECOND",
                       STR_ARG(s->name));
    token = f->token(f, jwt);
    if (token.n == 0)
        return err_set(err, ERR_IO, "the service %.*s has no valid token yet: see weft status",
                       STR_ARG(s->name));
    at = protobuf_begin(out, JWT_RESPONSE_SVIDS);
    protobuf_text(out, JWT_ID, s->identity);
    protobuf_text(out, JWT_TOKEN, token);
    protobuf_end(out, at);
    return 0;
}

/* Write the keys without `use`: some libraries skip "sig", and others "jwt-svid". */
static void write_spiffe_keys(struct str jwks, struct arena *a, struct buf *out)
{
    struct json_writer w = json_writer(out);
    const struct node *keys = NULL;
    struct err absent;
    struct node *root;

    if (json_read(jwks, a, &root, &absent) == 0)
        keys = node_get(root, STR("keys"));
    json_object(&w, NULL);
    json_array(&w, "keys");
    for (const struct node *key = keys ? keys->first : NULL; key; key = key->next) {
        json_object(&w, NULL);
        for (const struct node *member = key->first; member; member = member->next) {
            if (str_eq(member->key, STR("use")))
                continue;
            json_key(&w, member->key);
            json_node(&w, NULL, member);
        }
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
}

/* Without keys the bundle is empty, because libraries wait for the first response. */
static int fetch_jwt_bundles(const struct workload_facts *f, struct str request, struct arena *a,
                             struct buf *out, struct err *err)
{
    const size_t entry = begin_bundle(out, JWT_BUNDLES, f->trust_domain, a);
    const size_t value = protobuf_begin(out, MAP_VALUE);

    (void)request;
    (void)err;
    write_spiffe_keys(f->jwks, a, out);
    protobuf_end(out, value);
    protobuf_end(out, entry);
    return 0;
}

static void write_list(const struct node *texts, struct buf *out)
{
    const size_t list = protobuf_begin(out, VALUE_LIST);

    for (const struct node *n = texts->first; n; n = n->next) {
        const size_t value = protobuf_begin(out, LIST_VALUES);

        protobuf_text(out, VALUE_STRING, n->text);
        protobuf_end(out, value);
    }
    protobuf_end(out, list);
}

/* Write a google.protobuf.Struct. The claims of the mesh's tokens are strings and numbers,
 * and `aud` may be a list. */
static void write_claims(const struct node *claims, struct buf *out)
{
    for (const struct node *n = claims->first; n; n = n->next) {
        const size_t entry = protobuf_begin(out, STRUCT_FIELDS);
        uint64_t bits;
        double number;
        size_t value;

        protobuf_text(out, MAP_KEY, n->key);
        value = protobuf_begin(out, MAP_VALUE);
        if (n->kind == NODE_NUMBER && str_double(n->text, &number)) {
            memcpy(&bits, &number, sizeof(bits));
            protobuf_fixed64(out, VALUE_NUMBER, bits);
        } else if (n->kind == NODE_LIST) {
            write_list(n, out);
        } else {
            protobuf_text(out, VALUE_STRING, n->text);
        }
        protobuf_end(out, value);
        protobuf_end(out, entry);
    }
}

static int validate_jwt_svid(const struct workload_facts *f, struct str request, struct arena *a,
                             struct buf *out, struct err *err)
{
    struct service_jwt_verifier v = {.trust_domain = f->trust_domain, .now_ms = f->now_ms};
    struct protobuf p = protobuf_read(request);
    struct str token = STR_NONE;
    struct service_jwt claims;
    struct jwt parts;
    size_t at;
    int rc;

    while (protobuf_next(&p)) {
        if (p.field == VALIDATE_AUDIENCE)
            v.audience = p.text;
        else if (p.field == VALIDATE_TOKEN)
            token = p.text;
    }
    if (p.failed)
        return refuse_malformed(err);
    if (v.audience.n == 0 || token.n == 0)
        return err_set(err, ERR_INVALID, "the request needs an audience and a token");
    v.keys = f->jwks.n ? jwk_set_new(f->jwks, err) : NULL;
    rc = service_jwt_verify(&v, token, a, &parts, &claims, err);
    jwk_set_free(v.keys);
    if (rc)
        return -1;
    protobuf_text(out, VALID_ID, claims.subject);
    at = protobuf_begin(out, VALID_CLAIMS);
    write_claims(parts.claims, out);
    protobuf_end(out, at);
    return 0;
}

/* ---- the table ---- */

static const struct workload_method methods[] = {
    {"FetchX509SVID", true, fetch_x509_svid},      {"FetchX509Bundles", true, fetch_x509_bundles},
    {"FetchJWTSVID", false, fetch_jwt_svid},       {"FetchJWTBundles", true, fetch_jwt_bundles},
    {"ValidateJWTSVID", false, validate_jwt_svid},
};

const struct workload_method *workload_method_find(struct str path)
{
    const struct str name = str_sub(path, strlen(SERVICE_PATH), path.n);

    for (size_t i = 0; str_starts(path, STR(SERVICE_PATH)) && i < COUNT(methods); i++) {
        if (str_eq(name, str_from(methods[i].name)))
            return &methods[i];
    }
    return NULL;
}
