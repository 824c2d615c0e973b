#include "cmd/ctl/report_redact.h"

#include "mesh/document/redact.h"

/* The members of /config_dump whose texts are names, addresses or choices. The list names what
 * stays, so that a new member is hidden until somebody has considered it. */
static const struct str config_names = STR_INIT(
    "action address aliases app at attribute authority avoidPrevious awaitedServices balance "
    "bucket by caFile canonicalRevision canonicalService certFile certFile2 ciphers client "
    "clientCert clientNames cluster containers creds crlFile curves defaultHost defaultIdentity "
    "digest document domains epoch gatewayPaths header host hosts http identity issuer key "
    "keyFile keyFile2 keysState kind locality localSocket mesh meshCiphers methods mtls name names "
    "namespace network node object on ownAddresses paths protocol provider proxyHeader relayedTo "
    "remove ring routeTable rule sans scheme serverNames service serviceFqdn serviceName "
    "serviceNamespace services sni socket subnet subnets tls trustDomain unit user version "
    "workload workloadNamespace");

static void hide_texts(struct node *n)
{
    if (n->kind == NODE_STRING && n->text.n > 0)
        n->text = STR(SCHEMA_REDACTED);
    for (struct node *c = n->first; c; c = c->next)
        hide_texts(c);
}

/* `keys` are separated by blanks. */
static void hide_members(struct node *n, struct str keys)
{
    for (struct node *c = n->first; c; c = c->next) {
        if (c->key.n > 0 && str_has_word(keys, c->key))
            hide_texts(c);
        else
            hide_members(c, keys);
    }
}

/* Does this condition of a policy compare a caller, an address or a method? */
static bool compares_names(const struct node *n)
{
    struct str attribute = node_text(n, "attribute");

    return str_starts(attribute, STR("source.")) || str_starts(attribute, STR("destination.")) ||
           str_starts(attribute, STR("connection.")) || str_eq(attribute, STR("request.method"));
}

/* An element of a list has the key of the list. */
static void hide_all_but_names(struct node *n, struct str key)
{
    bool is_name = key.n > 0 && str_has_word(config_names, key);

    if (compares_names(n) || str_eq(key, STR("method")))
        return;
    if (n->kind == NODE_STRING && !is_name)
        hide_texts(n);
    for (struct node *c = n->first; c; c = c->next)
        hide_all_but_names(c, n->kind == NODE_MAP ? c->key : key);
}

void report_redact_documents(struct node *list)
{
    const struct node *items = node_get(list, STR("items"));

    for (struct node *n = items ? items->first : NULL; n; n = n->next)
        (void)redact_document(n, REDACT_FOR_OTHERS); /* whether it hid anything does not matter */
}

void report_redact_config(struct node *dump)
{
    hide_all_but_names(dump, STR_NONE);
}

void report_redact_quotes(struct node *response)
{
    hide_members(response, STR("path message"));
    for (struct node *c = response->first; c; c = c->next) {
        if (str_eq(c->key, STR("errors")) || str_eq(c->key, STR("warnings")))
            hide_members(c, STR("detail hint"));
    }
}

/* A URL ends at a blank, or with the JSON string that has it. Punctuation is not part of it. */
static size_t url_length(struct str text)
{
    size_t n = 0;

    while (n < text.n && (unsigned char)text.p[n] > ' ' && text.p[n] != '"')
        n += text.p[n] == '\\' && n + 1 < text.n ? 2 : 1;
    return n > 0 && str_has(STR(",:"), text.p[n - 1]) ? n - 1 : n;
}

/* `url` begins after the scheme. A password may have any character, so the last '@' ends it. If
 * that is part of a query instead, what follows is no host. */
static void add_origin(struct str url, struct buf *out)
{
    size_t end = 0, host = 0;

    while (end < url.n && !str_has(STR("/?#"), url.p[end]))
        end++;
    for (size_t i = 0; i < url.n; i++)
        host = url.p[i] == '@' ? i + 1 : host;
    if (host > end) {
        buf_adds(out, SCHEMA_REDACTED);
        return;
    }
    buf_printf(out, "%s%.*s%s", host > 0 ? SCHEMA_REDACTED "@" : "",
               STR_ARG(str_sub(url, host, end - host)), end < url.n ? "/" SCHEMA_REDACTED : "");
}

void report_redact_urls(struct str text, struct buf *out)
{
    size_t at;

    while (str_find(text, STR("://"), &at)) {
        struct str before = str_sub(text, 0, at + 3);

        buf_add(out, before);
        text = str_sub(text, before.n, text.n);
        if (str_ends(before, STR("spiffe://")))
            continue;
        at = url_length(text);
        add_origin(str_sub(text, 0, at), out);
        text = str_sub(text, at, text.n);
    }
    buf_add(out, text);
}

/* Their lines are "KIND NAMESPACE/NAME: TEXT", also for errors, whose text they can choose. */
static size_t kept_length(struct str line)
{
    static const char *const kinds[] = {"TrafficExtension ", "WasmPlugin "};
    size_t kept = line.n, at, colon;

    for (size_t i = 0; i < COUNT(kinds); i++) {
        if (str_find(line, str_from(kinds[i]), &at) &&
            str_find(str_sub(line, at, line.n), STR(": "), &colon))
            kept = MIN(kept, at + colon + 2);
    }
    return kept;
}

void report_redact_log(struct str log, struct buf *out)
{
    struct str line;

    while (str_next(&log, '\n', &line)) {
        size_t kept = kept_length(line);

        buf_printf(out, "%.*s%s\n", STR_ARG(str_sub(line, 0, kept)),
                   kept < line.n ? SCHEMA_REDACTED : "");
    }
}
