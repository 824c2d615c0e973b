#include "proxy/telemetry/attributes.h"

#include <stdio.h>
#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "mesh/expr/time_form.h"
#include "pki/cert.h"
#include "proxy/telemetry/evaluate.h"
#include "proxy/telemetry/facts.h"

typedef struct attribute_value getter(const struct stream_info *s, const struct attribute_ref *a,
                                      char *scratch);

#define IGNORED __attribute__((unused))

/* Most getters use only one of the arguments. */
#define GETTER(name)                                                                               \
    static struct attribute_value get_##name(IGNORED const struct stream_info *s,                  \
                                             IGNORED const struct attribute_ref *a,                \
                                             IGNORED char *scratch)

/* ---- values ---- */

static const struct attribute_value absent;

static struct attribute_value text(struct str value)
{
    return (struct attribute_value){.is_there = value.n > 0, .text = value};
}

static struct attribute_value number(int64_t value)
{
    return (struct attribute_value){.is_there = true, .number = value};
}

static struct attribute_value address(const struct addr *value)
{
    return (struct attribute_value){.is_there = value->family != 0, .address = value};
}

static struct attribute_value between(int64_t from_ms, int64_t to_ms)
{
    return from_ms && to_ms ? number(MAX(to_ms - from_ms, 0)) : absent;
}

/* ---- the connection ---- */

GETTER(connection_id)
{
    return s->client->id ? number((int64_t)s->client->id) : absent;
}
GETTER(remote)
{
    return address(s->remote.family ? &s->remote : connection_source(s->client));
}
GETTER(direct_remote)
{
    return address(s->client->balancer.family ? &s->client->balancer
                                              : connection_source(s->client));
}
GETTER(local)
{
    return address(&s->client->original);
}
GETTER(server_name)
{
    return text(s->client->sni);
}
GETTER(tls_version)
{
    return text(str_from(s->client->tls_version));
}
GETTER(tls_cipher)
{
    return text(str_from(s->client->tls_cipher));
}
GETTER(mtls)
{
    return number(s->client->is_mutual);
}

/* Return the request's listener, or else its connection's. */
static const struct listener *own(const struct stream_info *s)
{
    static const struct listener none;

    if (s->listener)
        return s->listener;
    return s->client->listener ? s->client->listener : &none;
}

/* Find a key in an element of x-forwarded-client-cert: `KEY=value;KEY="value"`. */
static struct str certificate(struct str rest, struct str key)
{

    while (rest.n > 0) {
        size_t end = 0;
        bool quoted = false,
             found = str_starts(rest, key) && rest.n > key.n && rest.p[key.n] == '=';

        for (; end < rest.n && (quoted || rest.p[end] != ';'); end++) {
            if (rest.p[end] == '\\')
                end++;
            else if (rest.p[end] == '"')
                quoted = !quoted;
        }
        if (found) {
            struct str value = str_sub(rest, key.n + 1, end - key.n - 1);

            return str_starts(value, STR("\"")) ? str_sub(value, 1, value.n - 2) : value;
        }
        rest = str_sub(rest, end + 1, rest.n);
    }
    return STR_NONE;
}

GETTER(peer_uri)
{
    return text(connection_peer_uri(s->client));
}
GETTER(peer_subject)
{
    return text(certificate(s->client->xfcc, STR("Subject")));
}
GETTER(peer_dns)
{
    return text(certificate(s->client->xfcc, STR("DNS")));
}
GETTER(peer_fingerprint)
{
    return text(certificate(s->client->xfcc, STR("Hash")));
}

/* Only gateways forward the certificate itself, but any log may show it. */
static struct str with_certificate(const struct stream_info *s)
{
    return s->client->cert.n > 0 ? s->client->cert : s->client->xfcc;
}

GETTER(peer_cert)
{
    return text(certificate(with_certificate(s), STR("Cert")));
}

/* Parse the URL-encoded PEM certificate on demand. Returns NULL if it was not kept. */
static struct cert_chain *parse_certificate(struct str peer_label, struct cert_info *info)
{
    struct str from = certificate(peer_label, STR("Cert"));
    struct cert_chain *chain;
    struct buf pem;
    struct err ignored;

    if (from.n == 0)
        return NULL;
    buf_init(&pem, from.n + 1);
    percent_decode(from, &pem);
    chain = cert_parse(buf_str(&pem), &ignored);
    buf_done(&pem);
    return chain && cert_describe(chain, 0, info, &ignored) ? cert_free(chain) : chain;
}

static struct attribute_value keep(struct str value, char *scratch)
{
    size_t n = MIN(value.n, ATTRIBUTE_TEXT_MAX);

    if (n > 0)
        memcpy(scratch, value.p, n);
    return text((struct str){scratch, n});
}

GETTER(peer_serial)
{
    struct cert_info info;
    struct cert_chain *chain = parse_certificate(with_certificate(s), &info);

    if (!chain)
        return absent;
    cert_free(chain);
    return keep(str_from(info.serial), scratch);
}

static struct attribute_value issuer(struct str peer_label, char *scratch)
{
    struct cert_info info;
    struct cert_chain *chain = parse_certificate(peer_label, &info);
    struct attribute_value v;
    struct buf name;

    if (!chain)
        return absent;
    buf_init(&name, CERT_FORWARD_MAX);
    cert_format_issuer(chain, &name);
    v = keep(buf_str(&name), scratch);
    buf_done(&name);
    cert_free(chain);
    return v;
}

static struct attribute_value validity(struct str peer_label, bool is_end)
{
    struct cert_info info;
    struct cert_chain *chain = parse_certificate(peer_label, &info);

    if (!chain)
        return absent;
    cert_free(chain);
    return number(is_end ? info.not_after_ms : info.not_before_ms);
}

GETTER(peer_issuer)
{
    return issuer(with_certificate(s), scratch);
}
GETTER(peer_cert_start)
{
    return validity(with_certificate(s), false);
}
GETTER(peer_cert_end)
{
    return validity(with_certificate(s), true);
}
GETTER(own_uri)
{
    return s->client->is_mutual ? text(own(s)->identity) : absent;
}

/* Policies name the principal without the URI's scheme. That of a partner without a SPIFFE ID is
 * empty, so that only "*" matches it. */
GETTER(peer_principal)
{
    static const struct str scheme = STR_INIT("spiffe://");
    const struct str uri = s->client->peer_uri;

    if (!s->client->is_mutual && s->client->partner == PARTNER_NONE)
        return absent;
    if (str_starts(uri, scheme))
        return text(str_sub(uri, scheme.n, uri.n));
    return s->client->is_mutual ? text(uri) : (struct attribute_value){.is_there = true};
}

static const struct identity *peer(const struct stream_info *s)
{
    static const struct identity nobody;

    return s->client->is_mutual && s->client->peer ? s->client->peer : &nobody;
}

/* Policies also see the identity of a partner. */
static const struct identity *peer_or_partner(const struct stream_info *s)
{
    return s->client->partner != PARTNER_NONE && s->client->peer ? s->client->peer : peer(s);
}

static const struct peer_labels *client_labels(const struct stream_info *s)
{
    static const struct peer_labels none;

    return s->client->labels ? &s->client->labels->parsed : &none;
}

GETTER(peer_namespace)
{
    return text(peer_or_partner(s)->ns);
}
GETTER(peer_trust_domain)
{
    return text(peer_or_partner(s)->trust_domain);
}

GETTER(peer_account)
{
    const struct identity *id = peer_or_partner(s);
    size_t n = id->ns.n + 1 + id->account.n;

    if (id->account.n == 0 || n > ATTRIBUTE_TEXT_MAX)
        return absent;
    memcpy(scratch, id->ns.p, id->ns.n);
    scratch[id->ns.n] = '/';
    memcpy(scratch + id->ns.n + 1, id->account.p, id->account.n);
    return text((struct str){scratch, n});
}

/* ---- the request ---- */

static struct str field(const struct http_head *h, struct str name)
{
    struct str value = STR_NONE;

    if (h)
        (void)http_field_get(h, name, &value); /* absent is empty */
    return value;
}

/* Return the client's request, without the headers that a client may not set. */
static const struct http_head *client_request(const struct stream_info *s)
{
    static const struct http_head none;

    return s->stream ? &s->stream->in_head : &none;
}

/* Read a header as it is sent upstream, or as it arrived if the request is not forwarded. */
static struct str field_now(const struct stream_info *s, const struct attribute_ref *a)
{
    const struct http_head *h = s->request ? s->request : client_request(s);
    struct str value = field(h, a->name);

    return value.n == 0 && a->other.n ? field(h, a->other) : value;
}

GETTER(protocol)
{
    return s->stream ? text(http_version(client_request(s))) : absent;
}
GETTER(method)
{
    return text(client_request(s)->method);
}
GETTER(scheme)
{
    return text(client_request(s)->scheme);
}
GETTER(host)
{
    return text(client_request(s)->authority);
}
GETTER(path)
{
    return text(client_request(s)->path);
}
GETTER(url_path)
{
    return text(http_path_only(client_request(s)->path));
}
GETTER(referer)
{
    return text(field(client_request(s), STR("referer")));
}
GETTER(useragent)
{
    return text(field(client_request(s), STR("user-agent")));
}
GETTER(req)
{
    return text(field_now(s, a));
}
GETTER(req_without_query)
{
    return text(http_path_only(field_now(s, a)));
}
GETTER(start_time)
{
    return number(s->started_wall_ms);
}
GETTER(duration)
{
    return between(s->started_ms, s->ended_ms);
}
GETTER(emit_time)
{
    return number(s->started_wall_ms + MAX(s->ended_ms - s->started_ms, 0));
}

/* All values are joined, so that a repeated header cannot evade a rule. An empty header counts as
 * present. */
GETTER(header)
{
    size_t count = http_count(client_request(s), a->name);
    struct str value = count > 1 ? http_list(client_request(s), a->name, true, s->arena)
                                 : field(client_request(s), a->name);

    return (struct attribute_value){.is_there = count > 0 || value.n > 0, .text = value};
}

GETTER(query)
{
    struct str path = client_request(s)->path;

    return text(str_sub(path, http_path_only(path).n + 1, path.n));
}

GETTER(request_id) /* as a rule sets it */
{
    return text(field(s->request ? s->request : client_request(s), STR("x-request-id")));
}

GETTER(trace_id)
{
    return text(s->trace_id);
}
GETTER(span_id)
{
    return text(s->span_id);
}

GETTER(query_param)
{
    struct str path = client_request(s)->path,
               rest = str_sub(path, http_path_only(path).n + 1, path.n), value, name;

    while (str_next(&rest, '&', &value)) {
        if (str_cut(&value, '=', &name) && str_eq(name, a->name))
            return text(value);
    }
    return absent;
}

GETTER(unique_id)
{
    const uint64_t random[2] = {random_u64(), random_u64()};

    text_uuid(random, scratch);
    return text((struct str){scratch, TEXT_UUID_BYTES});
}

static int64_t moment_ms(const struct stream_info *s, enum moment m)
{
    const struct stream *down = s->stream, *up = s->upstream;

    switch (m) {
    case MOMENT_DS_RX_BEG:
        return s->started_ms;
    case MOMENT_DS_RX_END:
        return down ? down->in_ended_ms : 0;
    case MOMENT_US_TX_BEG:
        return s->sent_ms;
    case MOMENT_US_RX_BEG:
        return s->answered_ms;
    case MOMENT_US_RX_END:
        return up ? up->in_ended_ms : 0;
    case MOMENT_DS_TX_BEG:
        return s->replied_ms;
    case MOMENT_DS_TX_END:
        return s->ended_ms;
    case MOMENT_NONE:
    case MOMENTS:
        break;
    }
    return 0;
}

GETTER(request_duration)
{
    return between(s->started_ms, moment_ms(s, MOMENT_DS_RX_END));
}
GETTER(common_duration)
{
    return between(moment_ms(s, moment_find(a->name)), moment_ms(s, moment_find(a->other)));
}

static uint64_t received(const struct stream_info *s)
{
    return s->stream ? s->stream->in_body_bytes : s->bytes_received;
}

GETTER(bytes_received)
{
    return number((int64_t)received(s));
}
GETTER(wire_received)
{
    return number((int64_t)(s->request_head_bytes + received(s)));
}
GETTER(header_bytes_received)
{
    return s->stream ? number((int64_t)s->request_head_bytes) : absent;
}
GETTER(request_total_size)
{
    return s->stream ? number((int64_t)(s->request_head_bytes + received(s))) : absent;
}

/* Join issuer and subject with a byte that neither contains, so that "a/b" and "c" differ from "a"
 * and "b/c". */
GETTER(token_principal)
{
    const struct token_facts *t = s->token;

    if (!t || t->issuer.n == 0 || t->subject.n == 0 ||
        str_has(t->issuer, TOKEN_PRINCIPAL_SEPARATOR) ||
        str_has(t->subject, TOKEN_PRINCIPAL_SEPARATOR))
        return absent;
    return text(arena_printf(s->arena, "%.*s%c%.*s", STR_ARG(t->issuer), TOKEN_PRINCIPAL_SEPARATOR,
                             STR_ARG(t->subject)));
}

const struct node *claim_find(const struct node *claims, struct str path, struct str separator)
{
    size_t at;

    while (claims && str_find(path, separator, &at)) {
        claims = node_get(claims, str_sub(path, 0, at));
        path = str_sub(path, at + separator.n, path.n);
    }
    return claims ? node_get(claims, path) : NULL;
}

static struct attribute_value claim(const struct stream_info *s, struct str name)
{
    const struct token_facts *token = s->token;
    struct attribute_value v = {0};

    if (!token)
        return v;
    v.claim = claim_find(token->claims, name, STR("]["));
    v.is_there = v.claim != NULL;
    for (size_t i = 0; v.is_there && i < token->list_count; i++)
        v.is_words = v.is_words || str_eq(token->lists[i], name);
    return v;
}

bool claim_next(const struct attribute_value *v, size_t *at, struct str *text)
{
    const struct node *n = v->claim;
    struct str rest =
        v->is_words && n->kind == NODE_STRING ? str_sub(n->text, *at, n->text.n) : STR_NONE;

    if (n->kind == NODE_LIST) {
        n = n->first;
        for (size_t i = 0; n && (i < *at || n->kind != NODE_STRING); i++) {
            n = n->next;
            *at = MAX(*at, i + 1);
        }
        ++*at;
        *text = n ? n->text : STR_NONE;
        return n != NULL;
    }
    while (v->is_words && str_next(&rest, ' ', text)) {
        *at = n->text.n - rest.n;
        if (text->n > 0)
            return true;
    }
    if (v->is_words || *at > 0 || n->kind != NODE_STRING)
        return false;
    *at = 1;
    *text = n->text;
    return true;
}

GETTER(claim)
{
    return claim(s, a->name);
}
GETTER(audiences)
{
    return claim(s, STR("aud"));
}
GETTER(presenter)
{
    return claim(s, STR("azp"));
}

GETTER(filter_state)
{
    const struct node *value = facts_get(s, STR_NONE, a->name);

    return value ? text(value->text) : absent;
}
GETTER(metadata)
{
    return text(facts_metadata_text(s, a->name));
}

/* ---- the response ---- */

GETTER(response_code)
{
    return number(s->status);
}

/* Add the reason of a failed connection to the details, as one word. It may come from a forward
 * proxy. */
static struct str details_with(struct str details, struct str why, char *scratch)
{
    size_t n = details.n - 1;

    bounded_check(n, ATTRIBUTE_TEXT_MAX);
    memcpy(scratch, details.p, n); /* but for the last brace */
    NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) = '|';
    for (size_t i = 0; i < why.n && n < ATTRIBUTE_TEXT_MAX - 1; i++) {
        char c = why.p[i];

        if (c <= ' ' || c == 0x7f)
            c = '_';
        NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) = c;
    }
    NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) = '}';
    return (struct str){scratch, n};
}

GETTER(response_code_details)
{
    const char *details = outcome_details(s->outcome);
    const char *why = s->outcome == OUTCOME_UPSTREAM_TLS ? "TLS_error" : s->failure;

    if (s->outcome == OUTCOME_NONE && s->response) /* the upstream response is in progress */
        details = outcome_details(OUTCOME_ANSWERED);
    if (strcmp(details, "-") == 0)
        return absent;
    if (s->outcome == OUTCOME_ACCESS_DENIED || s->outcome == OUTCOME_BAD_TOKEN)
        return text(s->policy);
    if (s->stream && (s->outcome == OUTCOME_CONNECT_FAILED || s->outcome == OUTCOME_UPSTREAM_TLS) &&
        why[0])
        return text(details_with(str_from(details), str_from(why), scratch));
    return text(str_from(details));
}

GETTER(termination_details)
{
    return !s->stream && s->outcome == OUTCOME_ACCESS_DENIED ? text(s->policy) : absent;
}

GETTER(response_flags)
{
    return text(str_from(response_flags_format(outcome_flag(s->outcome) | s->flags, scratch)));
}

GETTER(response_flag_bits)
{
    return number(response_flags_of_envoy(outcome_flag(s->outcome) | s->flags));
}

GETTER(response_flags_long)
{
    return text(str_from(response_flags_format_long(outcome_flag(s->outcome) | s->flags, scratch,
                                                    ATTRIBUTE_TEXT_MAX)));
}

GETTER(grpc_status_number)
{
    return s->is_grpc && s->grpc_status >= 0 ? number(s->grpc_status) : absent;
}

GETTER(grpc_status)
{
    static const char *const names[] = {
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    };

    return s->is_grpc && s->grpc_status >= 0 && (size_t)s->grpc_status < COUNT(names)
               ? text(str_from(names[s->grpc_status]))
               : absent;
}

/* InvalidArgument becomes INVALID_ARGUMENT. */
GETTER(grpc_status_constant)
{
    struct str name = get_grpc_status(s, a, scratch).text;
    size_t n = 0;

    for (size_t i = 0; i < name.n && n < ATTRIBUTE_TEXT_MAX - 1; i++) {
        if (i > 0 && name.n > 2 && name.p[i] >= 'A' && name.p[i] <= 'Z') /* not in OK */
            NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) = '_';
        NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) =
            (char)(name.p[i] >= 'a' ? name.p[i] - 'a' + 'A' : name.p[i]);
    }
    return text((struct str){scratch, n});
}

GETTER(resp)
{
    struct str value = field(s->response, a->name);

    return text(value.n == 0 && a->other.n ? field(s->response, a->other) : value);
}

static struct str trailer(const struct stream *up, struct str name)
{
    for (size_t i = 0; up && i < up->in_trailer_count; i++) {
        if (str_eq_nocase(up->in_trailers[i].name, name))
            return up->in_trailers[i].value;
    }
    return STR_NONE;
}

GETTER(trailer)
{
    struct str value = trailer(s->upstream, a->name);

    return text(value.n == 0 && a->other.n ? trailer(s->upstream, a->other) : value);
}

static uint64_t sent(const struct stream_info *s)
{
    return s->stream ? s->stream->out_body_bytes : s->bytes_sent;
}

GETTER(bytes_sent)
{
    return number((int64_t)sent(s));
}
GETTER(header_bytes_sent)
{
    return s->stream ? number((int64_t)s->response_head_bytes) : absent;
}
GETTER(response_total_size)
{
    return s->stream ? number((int64_t)(s->response_head_bytes + sent(s))) : absent;
}
GETTER(wire_sent)
{
    return number((int64_t)(s->response_head_bytes + sent(s)));
}
GETTER(response_tx_duration)
{
    return between(s->answered_ms, s->ended_ms);
}
GETTER(response_duration)
{
    return between(s->started_ms, s->answered_ms);
}

/* The value is that of the response that the client got. */
GETTER(service_time)
{
    return s->outcome == OUTCOME_NONE || s->outcome == OUTCOME_ANSWERED
               ? between(s->sent_ms, s->answered_ms)
               : absent;
}

/* ---- where it went ---- */

GETTER(upstream_remote)
{
    return address(&s->upstream_host);
}
GETTER(upstream_local)
{
    return address(&s->upstream_local);
}
GETTER(upstream_uri)
{
    return text(s->upstream_uri);
}
GETTER(upstream_own_uri)
{
    return s->upstream_uri.n ? text(own(s)->identity) : absent;
}
GETTER(upstream_tls_version)
{
    return text(str_from(s->upstream_tls_version));
}
GETTER(upstream_tls_cipher)
{
    return text(str_from(s->upstream_tls_cipher));
}

GETTER(upstream_peer_subject)
{
    return text(certificate(s->upstream_cert, STR("Subject")));
}
GETTER(upstream_peer_dns)
{
    return text(certificate(s->upstream_cert, STR("DNS")));
}
GETTER(upstream_peer_cert)
{
    return text(certificate(s->upstream_cert, STR("Cert")));
}
GETTER(upstream_peer_issuer)
{
    return issuer(s->upstream_cert, scratch);
}
GETTER(upstream_peer_cert_start)
{
    return validity(s->upstream_cert, false);
}
GETTER(upstream_peer_cert_end)
{
    return validity(s->upstream_cert, true);
}
GETTER(upstream_protocol)
{
    return s->upstream && s->upstream->in_has_head ? text(http_version(&s->upstream->in_head))
                                                   : absent;
}

/* As the connection was made: see upstream_transport.c. */
GETTER(upstream_server_name)
{
    const struct cluster *c = s->cluster;
    struct str host;
    struct addr ip;

    if (!c || !s->upstream_tls_version)
        return absent;
    host = s->request ? http_host_name(s->request->authority) : c->service_fqdn;
    if (c->origination)
        return text(c->origination->sni.n || addr_parse_ip(host, &ip) ? c->origination->sni : host);
    return text(s->endpoint && s->endpoint->sni.n ? s->endpoint->sni : c->sni);
}

static uint64_t upstream_head_sent(const struct stream_info *s)
{
    return s->upstream && s->upstream->out_head_sent && s->request ? http_head_bytes(s->request)
                                                                   : 0;
}

static uint64_t upstream_head_received(const struct stream_info *s)
{
    return s->upstream && s->upstream->in_has_head ? http_head_bytes(&s->upstream->in_head) : 0;
}

GETTER(upstream_header_sent)
{
    return s->upstream ? number((int64_t)upstream_head_sent(s)) : absent;
}
GETTER(upstream_header_received)
{
    return s->upstream ? number((int64_t)upstream_head_received(s)) : absent;
}

GETTER(upstream_wire_sent)
{
    if (!s->stream)
        return number((int64_t)s->bytes_received);
    return s->upstream ? number((int64_t)(upstream_head_sent(s) + s->upstream->out_body_bytes))
                       : absent;
}

GETTER(upstream_wire_received)
{
    if (!s->stream)
        return number((int64_t)s->bytes_sent);
    return s->upstream ? number((int64_t)(upstream_head_received(s) + s->upstream->in_body_bytes))
                       : absent;
}

GETTER(downstream_failure)
{
    return s->outcome == OUTCOME_HANDSHAKE_FAILED ? text(str_from(s->failure)) : absent;
}

GETTER(upstream_failure)
{
    return text(str_from(s->failure));
}
GETTER(attempt_count)
{
    return number(s->tries);
}
/* One cluster has the calls to the addresses of all members, so the service is appended. */
GETTER(cluster)
{
    struct str fqdn = s->endpoint ? s->endpoint->service : STR_NONE, ns;
    int n;

    if (!s->cluster)
        return absent;
    if (s->cluster->balance != BALANCE_DIALLED || !str_cut(&fqdn, '/', &ns))
        return text(s->cluster->name);
    n = snprintf(scratch, ATTRIBUTE_TEXT_MAX, "%.*s|%.*s", STR_ARG(s->cluster->name),
                 STR_ARG(fqdn));
    return text((struct str){scratch, MIN((size_t)MAX(n, 0), ATTRIBUTE_TEXT_MAX - 1u)});
}
GETTER(route)
{
    return text(s->route);
}
GETTER(listener_name)
{
    return text(own(s)->name);
}
GETTER(log_type)
{
    return text(s->stream ? STR("DownstreamEnd") : STR("TcpConnectionEnd"));
}
GETTER(environment)
{
    return a->name.n ? text(telemetry_environment(s, a->name)) : absent;
}
GETTER(expression)
{
    return absent;
} /* access_format.c evaluates the compiled expression */
GETTER(hostname)
{
    return s->rules ? text(s->rules->node) : absent;
}

GETTER(direction) /* Envoy's numbers: 1 is inbound, 2 outbound, 0 neither */
{
    static const int directions[] = {
        [LISTENER_INBOUND] = 1, [LISTENER_OUTBOUND] = 2, [LISTENER_GATEWAY] = 2};

    return own(s)->name.n ? number(directions[s->client->kind]) : absent;
}

/* ---- who meets whom ---- */

static bool is_source(const struct stream_info *s)
{
    return s->client->kind != LISTENER_INBOUND;
}

static const struct endpoint *endpoint(const struct stream_info *s)
{
    static const struct endpoint none;

    return s->endpoint ? s->endpoint : &none;
}

/* Return the label that the peer sent, or else its certificate's account, which is named like its
 * service. */
static struct str peer_label(const struct stream_info *s, struct str label)
{
    return label.n ? label : peer(s)->account;
}

/* Labels from the upstream agent take precedence over the endpoint's. */
#define MET(member) (s->upstream_labels.member.n ? s->upstream_labels.member : endpoint(s)->member)

/* Define the getters of a source and a destination label. `own_member` is the listener's field. */
#define WORKLOAD(what, own_member, of_client, of_endpoint)                                         \
    GETTER(source_##what)                                                                          \
    {                                                                                              \
        return text(is_source(s) ? own(s)->own_member : (of_client));                              \
    }                                                                                              \
    GETTER(destination_##what)                                                                     \
    {                                                                                              \
        return text(is_source(s) ? (of_endpoint) : own(s)->own_member);                            \
    }

WORKLOAD(workload, workload, peer_label(s, client_labels(s)->workload), MET(workload))
WORKLOAD(namespace, workload_ns, peer(s)->ns, endpoint(s)->workload_ns)
WORKLOAD(app, app, peer_label(s, client_labels(s)->app), MET(app))
WORKLOAD(version, version, client_labels(s)->version, MET(version))
WORKLOAD(service, canonical_service, peer_label(s, client_labels(s)->canonical_service),
         MET(canonical_service))
WORKLOAD(revision, canonical_revision, client_labels(s)->canonical_revision,
         MET(canonical_revision))
WORKLOAD(cluster, network, client_labels(s)->network, MET(network))

/* Define the getters of a downstream and an upstream peer's label. The local application is no
 * peer. */
#define PEER(what)                                                                                 \
    GETTER(downstream_##what)                                                                      \
    {                                                                                              \
        return is_source(s) ? absent : get_source_##what(s, a, scratch);                           \
    }                                                                                              \
    GETTER(upstream_##what)                                                                        \
    {                                                                                              \
        return is_source(s) ? get_destination_##what(s, a, scratch) : absent;                      \
    }

PEER(workload)
PEER(app)
PEER(version)
PEER(service)
PEER(revision)
PEER(cluster)
GETTER(upstream_namespace)
{
    return is_source(s) ? text(endpoint(s)->workload_ns) : absent;
}

/* As Istio describes an endpoint to Envoy: WORKLOAD;NAMESPACE;SERVICE;REVISION;CLUSTER. */
GETTER(upstream_metadata)
{
    struct str parts[] = {
        get_upstream_workload(s, a, scratch).text, get_upstream_namespace(s, a, scratch).text,
        get_upstream_service(s, a, scratch).text, get_upstream_revision(s, a, scratch).text,
        get_upstream_cluster(s, a, scratch).text};
    size_t n = 0;

    if (parts[0].n == 0)
        return absent;
    for (size_t i = 0; i < COUNT(parts) && n + parts[i].n + 1 < ATTRIBUTE_TEXT_MAX; i++) {
        if (i > 0)
            NEXT_SLOT(scratch, n, ATTRIBUTE_TEXT_MAX) = ';';
        if (parts[i].n > 0)
            memcpy(scratch + n, parts[i].p, parts[i].n);
        n += parts[i].n;
    }
    return text((struct str){scratch, n});
}

GETTER(source_principal)
{
    if (is_source(s))
        return s->upstream_uri.n ? text(own(s)->identity) : absent;
    return s->client->is_mutual ? text(s->client->peer_uri) : absent;
}

GETTER(destination_principal)
{
    if (is_source(s))
        return s->endpoint ? text(s->upstream_uri) : absent;
    return s->client->is_mutual ? text(own(s)->identity) : absent;
}

struct service_names {
    struct str fqdn, name, ns;
};

/* The endpoint of a call by address has the key of its service. */
static struct service_names called_service(const struct stream_info *s)
{
    struct service_names n = {.fqdn = endpoint(s)->service};
    struct str rest;

    if (!is_source(s))
        return (struct service_names){own(s)->service_fqdn, own(s)->service_name,
                                      own(s)->service_ns};
    if (!s->cluster)
        return (struct service_names){0};
    if (s->cluster->balance != BALANCE_DIALLED || !str_cut(&n.fqdn, '/', &n.ns))
        return (struct service_names){s->cluster->service_fqdn, s->cluster->service_name,
                                      s->cluster->service_ns};
    n.name = rest = n.fqdn;
    (void)str_cut(&rest, '.', &n.name); /* it has a domain */
    return n;
}

GETTER(destination_host)
{
    return text(called_service(s).fqdn);
}
GETTER(destination_host_name)
{
    return text(called_service(s).name);
}
GETTER(destination_host_namespace)
{
    return text(called_service(s).ns);
}

GETTER(reporter)
{
    return text(is_source(s) ? STR("source") : STR("destination"));
}
GETTER(request_protocol)
{
    return text(!s->stream ? STR("tcp") : s->is_grpc ? STR("grpc") : STR("http"));
}

GETTER(security_policy) /* only the destination knows it */
{
    if (is_source(s))
        return absent;
    return text(s->client->is_mutual ? STR("mutual_tls") : STR("none"));
}

/* ---- the table ---- */

static getter *const getters[ATTRIBUTES] = {
#define ATTRIBUTE(name, operator, path, key, value, scope, getter)                                 \
    [ATTRIBUTE_##name] = get_##getter,
#include "mesh/expr/attribute.def"
#undef ATTRIBUTE
};

struct attribute_value attribute_get(const struct stream_info *s, const struct attribute_ref *a,
                                     char scratch[ATTRIBUTE_TEXT_MAX])
{
    return getters[a->id](s, a, scratch);
}

static struct str number_text(int64_t value, char *scratch)
{
    return str_of_uint((uint64_t)value, scratch);
}

static struct str time_text(int64_t wall_ms, struct str form, char *scratch)
{
    struct buf b;
    size_t n;

    if (form.n == 0)
        return time_form_default(wall_ms, scratch);
    buf_init(&b, ATTRIBUTE_TEXT_MAX);
    time_form_put(&b, wall_ms, form);
    n = b.n;
    memcpy(scratch, b.p, n);
    buf_done(&b);
    return (struct str){scratch, n};
}

/* Mask an address to its block, such as "10.1.0.0/16", to anonymise it. */
static struct str block_text(const struct addr *ip, struct str bits, char *scratch)
{
    struct cidr block;
    struct buf b;

    buf_init(&b, ATTRIBUTE_TEXT_MAX);
    buf_printf(&b, "%s/%.*s", addr_format_ip(ip, scratch), STR_ARG(bits));
    if (cidr_parse(buf_str(&b), &block)) { /* else it has fewer bits */
        buf_clear(&b);
        buf_printf(&b, "%s/%.*s", addr_format_ip(&block.base, scratch), STR_ARG(bits));
        memcpy(scratch, b.p, b.n);
    }
    bits.n = b.n;
    buf_done(&b);
    return (struct str){scratch, strnlen(scratch, bits.n)};
}

struct str attribute_text(const struct stream_info *s, const struct attribute_ref *a,
                          char scratch[ATTRIBUTE_TEXT_MAX])
{
    struct attribute_value v = attribute_get(s, a, scratch);

    if (!v.is_there)
        return STR_NONE;
    switch (attribute_kind(a->id)) {
    case VALUE_NUMBER:
    case VALUE_MS:
    case VALUE_SPAN:
        return number_text(v.number, scratch);
    case VALUE_BOOL:
        return v.number ? STR("true") : STR("false");
    case VALUE_TIME:
        return time_text(v.number, a->name, scratch);
    case VALUE_ADDRESS:
        return str_from(addr_format(v.address, scratch));
    case VALUE_IP:
        return a->name.n > 0 ? block_text(v.address, a->name, scratch)
                             : str_from(addr_format_ip(v.address, scratch));
    case VALUE_PORT:
        return number_text(v.address->port, scratch);
    case VALUE_CLAIM:
        return v.claim->text;
    case VALUE_TEXT:
    case VALUE_FIELD:
    case VALUE_ITEMS:
    case VALUE_ACCOUNT:
    case VALUE_DOMAIN:
    case VALUE_WORD:
    case VALUE_KINDS:
        break;
    }
    return v.text;
}

/* Most values contain no attribute. */
struct str header_value(const struct stream_info *s, const struct header_format *f)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct str out = STR_NONE;
    struct buf b;

    if (f->count == 0)
        return f->text;
    buf_init(&b, LIMIT_HEAD_BYTES);
    for (size_t i = 0; i < f->count; i++) {
        const struct header_piece *p = &f->pieces[i];

        buf_add(&b, p->attribute.id == ATTRIBUTE_NONE ? p->text
                                                      : attribute_text(s, &p->attribute, scratch));
    }
    /* Clients choose some attributes, such as the server name, and a line break would end the
     * field. */
    for (size_t i = 0; i < b.n; i++) {
        if (((uint8_t)b.p[i] < ' ' && b.p[i] != '\t') || b.p[i] == 0x7f)
            b.p[i] = '_';
    }
    if (!b.failed)
        out = arena_str(s->arena, buf_str(&b));
    buf_done(&b);
    return out;
}
