#include "mesh/document/redact_dump.h"

#include "mesh/schema/schema.h"

/* The members whose texts stay. A new one is hidden until somebody has considered it. */
static const struct str config_names = STR_INIT(
    "action address aliases app at attribute authority avoidPrevious awaitedServices balance "
    "bucket by caFile canonicalRevision canonicalService certFile certFile2 ciphers client "
    "clientCert clientNames cluster containers creds crlFile curves defaultHost defaultIdentity "
    "document domains epoch gatewayPaths header host hosts http identity issuer key "
    "keyFile keyFile2 keysState kind locality localSocket mesh meshCiphers methods mtls name names "
    "namespace network node object on ownAddresses paths protocol provider proxyHeader relayedTo "
    "remove ring routeTable rule sans scheme serverNames service serviceFqdn serviceName "
    "serviceNamespace services sni socket subnet subnets tls trustDomain unit user version "
    "workload workloadNamespace");

/* Does this condition of a policy compare a caller, an address or a method? */
static bool compares_names(const struct node *n)
{
    struct str attribute = node_text(n, "attribute");

    return str_starts(attribute, STR("source.")) || str_starts(attribute, STR("destination.")) ||
           str_starts(attribute, STR("connection.")) || str_eq(attribute, STR("request.method"));
}

/* An element of a list has the key of the list. */
static void keep_config_names(struct node *n, struct str key)
{
    if (compares_names(n) || str_eq(key, STR("method")))
        return;
    if (n->kind == NODE_STRING && n->text.n > 0 && !(key.n > 0 && str_has_word(config_names, key)))
        n->text = STR(SCHEMA_REDACTED);
    for (struct node *c = n->first; c; c = c->next)
        keep_config_names(c, n->kind == NODE_MAP ? c->key : key);
}

void redact_config_dump(struct node *root)
{
    keep_config_names(root, STR_NONE);
}
