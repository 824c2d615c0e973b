/* TLS from a Gateway to its backends: BackendTLSPolicy, and tls.backend of a Gateway. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"
#include "mesh/base/ascii.h"

/* The names that a server may have are later joined by blanks. */
static int check_uri(struct str s, struct err *err)
{
    bool is_uri = ascii_is_alnum(s.n ? s.p[0] : ' ') && str_contains(s, "://");

    for (size_t i = 0; i < s.n; i++)
        is_uri = is_uri && s.p[i] > ' ' && s.p[i] != '*';
    return is_uri ? 0
                  : err_set(err, ERR_INVALID, "\"%.*s\" is not a URI such as spiffe://DOMAIN/PATH",
                            STR_ARG(s));
}

/* Rows of designated initialisers, which clang-format cannot lay out. */
/* clang-format off */

#define CREDENTIAL_ROWS(default_kind)                                                              \
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), .flags = FIELD_KEEPS_EMPTY,               \
     GWAPI_FREE_0_9, .meaning = "Must be empty."},                                                 \
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), SCHEMA_DEFAULT(default_kind),               \
     GWAPI_FREE_0_9, .meaning = default_kind ", which stands for a Credential."},                  \
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_ref, name), .flags = FIELD_REQUIRED,                    \
     .check = common_check_name, GWAPI_FREE_0_9, .meaning = "Name of the Credential."}

static const struct field certificate_fields[] = {
    CREDENTIAL_ROWS("Secret"),
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_ref, ns), .check = common_check_label,
     GWAPI_FREE_0_9,
     .meaning = "Its namespace; the Gateway's when not given. Another one needs a ReferenceGrant."},
};
static SCHEMA(certificate_schema, "ClientCertificateReference", gwapi_ref, certificate_fields);

static const struct field backend_tls_fields[] = {
    {"clientCertificateRef", FIELD_MESSAGE, SCHEMA_AT(gwapi_backend_tls, certificate),
     .message = &certificate_schema, GWAPI_FREE_0_9,
     .meaning = "The certificate that the gateway shows to backends with a BackendTLSPolicy."},
};
SCHEMA(gwapi_backend_tls_schema, "GatewayBackendTLS", gwapi_backend_tls, backend_tls_fields);

static const struct field target_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_parent, group), .flags = FIELD_KEEPS_EMPTY,
     GWAPI_FREE_0_9, .meaning = "Empty for a Service; " GWAPI_ISTIO_GROUP " for a ServiceEntry."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_parent, kind), SCHEMA_DEFAULT("Service"), GWAPI_FREE_0_9,
     .meaning = "Service or ServiceEntry."},
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_parent, name), .flags = FIELD_REQUIRED,
     .check = common_check_name, GWAPI_SINCE_0_9(EDITOR_BY_KIND),
     .meaning = "Its name, in the policy's namespace."},
    {"sectionName", FIELD_STRING, SCHEMA_AT(gwapi_parent, section_name),
     .check = common_check_name, GWAPI_FREE_0_9,
     .meaning = "Name of one port. Without it, or if the port is gone, the policy applies to "
                "all ports that have no policy of their own."},
};
static SCHEMA(target_schema, "PolicyTargetWithSectionName", gwapi_parent, target_fields);

static const struct field authority_fields[] = {CREDENTIAL_ROWS("ConfigMap")};
static SCHEMA(authority_schema, "LocalObjectReference", gwapi_ref, authority_fields);

static const struct field_value name_types[] = {
    SCHEMA_VALUE("Hostname", GWAPI_NAME_OF_HOST),
    SCHEMA_VALUE("URI", GWAPI_NAME_IS_URI),
    {.name = NULL},
};

static const struct field name_fields[] = {
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_server_name, type), .values = name_types,
     .flags = FIELD_REQUIRED, GWAPI_FREE_0_9, .meaning = "Which of the other two fields is given."},
    {"hostname", FIELD_STRING, SCHEMA_AT(gwapi_server_name, hostname),
     .check = gwapi_check_hostname, .oneof = "name", GWAPI_FREE_0_9, .meaning = "A DNS name."},
    {"uri", FIELD_STRING, SCHEMA_AT(gwapi_server_name, uri), .check = check_uri, .oneof = "name",
     GWAPI_FREE_0_9, .meaning = "A URI, such as a SPIFFE ID."},
};
static SCHEMA(name_schema, "SubjectAltName", gwapi_server_name, name_fields);

static const struct field_value well_known_sets[] = {SCHEMA_VALUE("System", 0), {.name = NULL}};

static const struct field validation_fields[] = {
    {"caCertificateRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_server_check, authorities),
     .message = &authority_schema, .most = 8, GWAPI_FREE_0_9,
     .meaning = "Credentials of the policy's namespace, whose caCertificates are trusted."},
    {"wellKnownCACertificates", FIELD_WORD, SCHEMA_AT(gwapi_server_check, well_known),
     .values = well_known_sets, GWAPI_FREE_0_9,
     .meaning = "Trust the authorities of the gateway's host instead."},
    {"hostname", FIELD_STRING, SCHEMA_AT(gwapi_server_check, hostname), .flags = FIELD_REQUIRED,
     .check = common_check_host, GWAPI_FREE_0_9,
     .meaning = "Server name to ask for. Without subjectAltNames, the certificate must have it."},
    {"subjectAltNames", FIELD_MESSAGES, SCHEMA_LIST(gwapi_server_check, names),
     .message = &name_schema, .most = 5, GWAPI_FREE_0_9,
     .meaning = "Names of which the backend's certificate must have one."},
};
static SCHEMA(validation_schema, "BackendTLSPolicyValidation", gwapi_server_check,
              validation_fields);

static const struct field policy_fields[] = {
    {"targetRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_tls_policy, targets),
     .message = &target_schema, .most = 16, .flags = FIELD_REQUIRED,
     GWAPI_SINCE_0_9(EDITOR_BY_KIND),
     .meaning = "The backends. Of two policies for the same target, the older applies."},
    {"validation", FIELD_MESSAGE, SCHEMA_AT(gwapi_tls_policy, validation),
     .message = &validation_schema, .flags = FIELD_REQUIRED, GWAPI_FREE_0_9,
     .meaning = "What the backend's certificate must be."},
    {"options", FIELD_ANY, SCHEMA_UNSUPPORTED("they are settings of other products; leave them out"),
     .meaning = "Further settings of TLS."},
};
SCHEMA(gwapi_tls_policy_schema, "BackendTLSPolicySpec", gwapi_tls_policy, policy_fields);

/* clang-format on */

static void check_targets(const struct check *c, const struct gwapi_tls_policy *p)
{
    for (size_t i = 0; i < p->targets_count; i++) {
        const struct gwapi_parent *t = &p->targets[i], *first = p->targets;

        if (!gwapi_parent_is_service(t))
            FAIL(c, check_member(t->node, "kind"), FIND_UNSUPPORTED,
                 "a target of kind \"%.*s\" is not supported: use a Service or a ServiceEntry",
                 STR_ARG(t->kind));
        else
            gwapi_check_service(c, t);
        while (!gwapi_is_same_parent(first, t))
            first++;
        if (first != t)
            FAIL(c, t->node, FIND_VALUE, "this target is given twice");
    }
}

void gwapi_tls_policy_validate(const struct check *c, const void *spec)
{
    const struct gwapi_tls_policy *p = spec;
    const struct gwapi_server_check *v = p->validation;

    check_targets(c, p);
    if (!v)
        return;
    if (check_absent(v->node, "caCertificateRefs") ==
        check_absent(v->node, "wellKnownCACertificates"))
        FAIL(c, v->node, FIND_ONEOF, "give either caCertificateRefs or wellKnownCACertificates");
    for (size_t i = 0; i < v->names_count; i++) {
        const char *member = v->names[i].type == GWAPI_NAME_IS_URI ? "uri" : "hostname";

        if (check_absent(v->names[i].node, member))
            FAIL(c, v->names[i].node, FIND_REQUIRED, "a name of this type needs %s", member);
    }
}
