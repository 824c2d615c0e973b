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
